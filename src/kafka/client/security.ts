// The TLS and SASL options of the TCP client, and its side of a SASL login.

import type { RequestLink } from '../../engine/client/link.ts';
import {
  type ErrorCode,
  requireOneOf,
  requireOptions,
  responseError,
  TidemarkError,
} from '../../engine/common/errors.ts';
import type { ScramMechanism } from '../../engine/common/types.ts';
import { readPem, requireKeyPair } from '../../engine/platform/pem.ts';
import { newUuid } from '../../engine/platform/random.ts';
import type { TlsTrust } from '../../engine/platform/tcp-client.ts';
import { saslAuthenticate, saslHandshake } from '../protocol/access.ts';
import { ScramClient, scramMechanisms } from '../security/scram.ts';
import type { BrokerAddress } from './address.ts';

export interface ClientTlsOptions {
  /**
   * The certificate to trust: the brokers' own, or that of their certificate authority. Give a file path or PEM text.
   * Default: the authorities that Node.js trusts.
   */
  readonly ca?: string;
  /** This client's own certificate and key, if the brokers ask for one. */
  readonly cert?: string;
  readonly key?: string;
}

export interface SaslOptions {
  /** The SASL mechanism. Default: 'SCRAM-SHA-256'. */
  readonly mechanism?: 'PLAIN' | ScramMechanism;
  readonly username: string;
  readonly password: string;
}

export interface SecurityOptions {
  /** Encrypts the connections. */
  readonly tls?: boolean | ClientTlsOptions;
  /** The user to log in as. */
  readonly sasl?: SaslOptions;
}

/** The validated security options. `tls` and `sasl` are undefined if they are not used. */
export interface Security {
  readonly tls: TlsTrust | undefined;
  readonly sasl: Required<SaslOptions> | undefined;
}

const OPTIONS = { timeoutMs: 10_000 };

export function checkSecurity({ tls = false, sasl }: SecurityOptions): Security {
  return {
    tls: tls === false ? undefined : tls === true ? {} : checkTls(tls),
    sasl: sasl === undefined ? undefined : checkSasl(sasl),
  };
}

function checkTls(tls: ClientTlsOptions): TlsTrust {
  requireOptions('tls', tls, ['ca', 'cert', 'key']);
  const files = Object.entries(tls).filter(([, value]) => value !== undefined);
  const trust = Object.fromEntries(files.map(([name, value]) => [name, readPem(`tls.${name}`, value)]));
  requireKeyPair('tls', trust);
  return trust;
}

function checkSasl(sasl: SaslOptions): Required<SaslOptions> {
  requireOptions('sasl', sasl, ['mechanism', 'username', 'password']);
  const { mechanism = 'SCRAM-SHA-256', username, password } = sasl;
  requireOneOf('sasl.mechanism', mechanism, ['PLAIN', ...scramMechanisms] as const);
  // The error message must not show the given values, because it could leak a password.
  if (typeof username !== 'string' || username === '' || typeof password !== 'string' || password === '')
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'sasl.username and sasl.password must be strings that are not empty.',
    );
  return { mechanism, username, password };
}

/**
 * Authenticates a new connection. Resolves to the session's lifetime in milliseconds, or 0 if it never expires. If the
 * broker rejects the login, rejects with the broker's error code.
 */
export async function logIn(
  link: RequestLink,
  address: BrokerAddress,
  { mechanism, username, password }: Required<SaslOptions>,
): Promise<number> {
  let lifetimeMs = 0;
  const handshake = await link.request(saslHandshake, { mechanism }, OPTIONS);
  const handshakeError = responseError(handshake.errorCode);
  if (handshakeError === 'UNSUPPORTED_SASL_MECHANISM')
    throw loginError(
      address,
      handshakeError,
      `It offers ${handshake.mechanisms.join(', ')}, and not ${mechanism}.`,
    );
  if (handshakeError !== 'NONE')
    throw loginError(address, handshakeError, 'It asks for no login. Connect without sasl.');
  const exchange = async (message: string): Promise<string> => {
    const authBytes = Buffer.from(message);
    const response = await link.request(saslAuthenticate, { authBytes }, OPTIONS);
    const { errorCode, errorMessage, authBytes: reply } = response;
    lifetimeMs = response.sessionLifetimeMs;
    const error = responseError(errorCode);
    if (error !== 'NONE') throw loginError(address, error, errorMessage ?? error);
    return Buffer.from(reply).toString();
  };
  if (mechanism === 'PLAIN') {
    await exchange(`\0${username}\0${password}`);
    return lifetimeMs;
  }
  const scram = new ScramClient(mechanism, username, password, newUuid());
  const proof = await scram.prove(await exchange(scram.first));
  if (!scram.verifyServer(await exchange(proof)))
    throw loginError(
      address,
      'SASL_AUTHENTICATION_FAILED',
      'It does not know the password either: it is not genuine.',
    );
  return lifetimeMs;
}

function loginError({ name }: BrokerAddress, code: ErrorCode, reason: string): TidemarkError {
  // End the reason with a full stop, which Apache Kafka's messages lack.
  const message = reason.replace(/[^.?!]$/, '$&.');
  return new TidemarkError(code, `The broker at ${name} has rejected the login. ${message}`);
}
