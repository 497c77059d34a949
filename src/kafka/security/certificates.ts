// The brokers' TLS certificate: from the user's files, or self-signed.

import { X509Certificate } from 'node:crypto';
// biome-ignore lint/plugin/effects: The certificate is kept in the data directory.
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
// biome-ignore lint/plugin/effects: This only tells addresses from host names.
import { isIP } from 'node:net';
import { dirname, join } from 'node:path';
import { sinceEpochMs } from '../../engine/common/wall-time.ts';
import { guarded } from '../../engine/data-directory/directory-layout.ts';
import { wallClock } from '../../engine/platform/clock.ts';
import { isPem, readPem, requireKeyPair } from '../../engine/platform/pem.ts';
import { newUuid } from '../../engine/platform/random.ts';
import type { TlsKeys } from '../../engine/platform/tcp-server.ts';
import { selfSigned } from './self-signed.ts';

/** Each value is the path of a PEM file, or its text. */
export interface TlsOptions {
  /** The certificate of the brokers, followed by its intermediate certificates. */
  readonly cert: string;
  readonly key: string;
  /** Accepts only clients with a certificate signed by one of these authorities. */
  readonly clientCa?: string;
}

/** The files of the self-signed certificate in the data directory. */
export const SELF_SIGNED_FILES = { cert: 'tls/certificate.pem', key: 'tls/key.pem' } as const;

const DAY_MS = 86_400_000;
const SELF_SIGNED_VALID_DAYS = 3_650;
/** The user is warned this long before a certificate expires. */
const EXPIRY_WARNING_MS = 14 * DAY_MS;
/** A self-signed certificate is backdated by this much, so that clients whose clock is behind accept it. */
const SKEW_MS = DAY_MS;

type Warn = (message: string) => void;

export class Certificates {
  /** The path of the self-signed certificate. */
  readonly ownPath: string | undefined;
  readonly #options: TlsOptions;
  #keys: TlsKeys;

  private constructor(options: TlsOptions, keys: TlsKeys, ownPath: string | undefined) {
    this.ownPath = ownPath;
    this.#options = options;
    this.#keys = keys;
  }

  /**
   * Loads the certificate. If `tls` is true, uses a self-signed certificate for the hosts in `names`. That certificate
   * is stored in `directory`, and reused if it covers these hosts and does not expire soon. Without a directory, it is
   * kept only in memory.
   */
  static open(
    tls: true | TlsOptions,
    directory: string | undefined,
    names: readonly string[],
    warn?: Warn,
  ): Certificates {
    const options = tls === true ? loadSelfSigned(directory, names, warn) : tls;
    const ownPath = tls === true && directory !== undefined ? options.cert : undefined;
    return new Certificates(options, readKeys(options), ownPath);
  }

  get keys(): TlsKeys {
    return this.#keys;
  }

  /**
   * Reads the files again. Returns the new keys, or undefined if they are unchanged. If the files are invalid, throws
   * and keeps the previous keys.
   */
  reload(): TlsKeys | undefined {
    const keys = readKeys(this.#options);
    const before = this.#keys;
    if (keys.cert === before.cert && keys.key === before.key && keys.clientCa === before.clientCa)
      return undefined;
    this.#keys = keys;
    return keys;
  }

  /** A warning if the certificate has expired or expires soon. */
  get warning(): string | undefined {
    const { validTo } = new X509Certificate(this.#keys.cert);
    const remainingMs = Date.parse(validTo) - sinceEpochMs(wallClock());
    if (remainingMs > EXPIRY_WARNING_MS) return undefined;
    const where = isPem(this.#options.cert) ? 'The certificate' : `The certificate ${this.#options.cert}`;
    return remainingMs <= 0
      ? `${where} expired on ${validTo}: clients refuse to connect. Replace the file; no restart is needed.`
      : `${where} expires on ${validTo}. Replace the file before; no restart is needed.`;
  }
}

function loadSelfSigned(directory: string | undefined, names: readonly string[], warn?: Warn): TlsOptions {
  if (directory === undefined) return newCertificate(names);
  const cert = join(directory, SELF_SIGNED_FILES.cert);
  const key = join(directory, SELF_SIGNED_FILES.key);
  const known = guarded('read', cert, () => readIfExists(cert));
  if (known !== undefined && isValidFor(known, names)) return { cert, key };
  guarded('written', cert, () => {
    const made = newCertificate(names);
    mkdirSync(dirname(cert), { recursive: true, mode: 0o755 });
    writeFileSync(key, made.key, { mode: 0o600 });
    writeFileSync(cert, made.cert);
  });
  if (known !== undefined)
    warn?.(
      `The certificate ${cert} was replaced, because it lacked a host name or was about to expire. Give the new file to all clients, and restart them.`,
    );
  return { cert, key };
}

function newCertificate(names: readonly string[]): { readonly cert: string; readonly key: string } {
  const fromMs = sinceEpochMs(wallClock()) - SKEW_MS;
  const serial = Buffer.from(newUuid(), 'base64url');
  return selfSigned({ names, fromMs, untilMs: fromMs + SELF_SIGNED_VALID_DAYS * DAY_MS, serial });
}

function isValidFor(cert: string, names: readonly string[]): boolean {
  const known = new X509Certificate(cert);
  const coversNames = names.every((name) => (isIP(name) === 0 ? known.checkHost(name) : known.checkIP(name)));
  return coversNames && Date.parse(known.validTo) - EXPIRY_WARNING_MS > sinceEpochMs(wallClock());
}

function readKeys({ cert, key, clientCa }: TlsOptions): TlsKeys {
  const keys = {
    cert: readPem('listen.tls.cert', cert),
    key: readPem('listen.tls.key', key),
    clientCa: clientCa === undefined ? undefined : readPem('listen.tls.clientCa', clientCa),
  };
  requireKeyPair('listen.tls', { cert: keys.cert, key: keys.key, ca: keys.clientCa });
  return keys;
}

function readIfExists(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw cause;
  }
}
