import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { TidemarkError } from '../common/errors.ts';
import type { TlsTrust } from './tcp-client.ts';

/**
 * Distinguishes the text of a PEM file from a path. The pattern is lenient, because some tools write other lines before
 * `-----BEGIN`. If a key were mistaken for a path, an error message would reveal it.
 */
const PEM = /-----BEGIN |\n/;

export function isPem(pathOrText: string): boolean {
  return PEM.test(pathOrText);
}

/**
 * Returns a certificate or key that is given as text or as a file path. `what` names the option in errors.
 */
export function readPem(what: string, pathOrText: unknown): string {
  if (typeof pathOrText !== 'string' || pathOrText === '')
    throw new TidemarkError('INVALID_ARGUMENT', `${what} must be the path of a PEM file, or its text.`);
  if (isPem(pathOrText)) return pathOrText;
  try {
    return readFileSync(pathOrText, 'utf8');
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    const message = `${what}: the file ${resolve(pathOrText)} cannot be read (${code}).`;
    throw new TidemarkError('INVALID_ARGUMENT', message, { cause });
  }
}

/** Throws unless TLS can use this certificate with this key. `what` names the option in errors. */
export function requireKeyPair(what: string, files: TlsTrust): void {
  try {
    process.getBuiltinModule('node:tls').createSecureContext(files);
  } catch (cause) {
    const { code } = cause as NodeJS.ErrnoException;
    const reason =
      code === 'ERR_OSSL_X509_KEY_VALUES_MISMATCH'
        ? 'the key is not that of the certificate'
        : 'they must be PEM, and the key must have no passphrase';
    const message = `${what}: the files cannot be used: ${reason} (${code}).`;
    throw new TidemarkError('INVALID_ARGUMENT', message, { cause });
  }
}
