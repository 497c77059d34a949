// How a client in another process proves who it is, and finds out who the brokers are.

import type { RequestLink } from '../../engine/client/link.ts';
import {
  type ErrorCode,
  requireOneOf,
  requireOptions,
  responseError,
  TidemarkError,
} from '../../engine/common/errors.ts';
import type { ScramMechanism } from '../../engine/common/types.ts';
import { readPem } from '../../engine/platform/pem.ts';
import { newUuid } from '../../engine/platform/random.ts';
import type { TlsTrust } from '../../engine/platform/tcp-client.ts';
import { saslAuthenticate, saslHandshake } from '../protocol/access.ts';
import { ScramClient, scramMechanisms } from '../security/scram.ts';
import type { Address } from './address.ts';

export interface ClientTlsOptions {
  /** The certificate of the brokers, or of their authority: a path or PEM. Default: what Node.js trusts. */
  readonly ca?: string;
  /** This client's own certificate and key, if the brokers ask for one. */
  readonly cert?: string;
  readonly key?: string;
}

export interface SaslOptions {
  /** Default 'SCRAM-SHA-256'. */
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

/** How connections are secured. What is undefined is not used. */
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
  return Object.fromEntries(files.map(([name, value]) => [name, readPem(`tls.${name}`, value)]));
}

function checkSasl(sasl: SaslOptions): Required<SaslOptions> {
  requireOptions('sasl', sasl, ['mechanism', 'username', 'password']);
  const { mechanism = 'SCRAM-SHA-256', username, password } = sasl;
  requireOneOf('sasl.mechanism', mechanism, ['PLAIN', ...scramMechanisms] as const);
  // The message does not show what was given.
  if (typeof username !== 'string' || username === '' || typeof password !== 'string' || password === '')
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'sasl.username and sasl.password must be strings that are not empty.',
    );
  return { mechanism, username, password };
}

/**
 * Logs a new connection in. Resolves to how long the login counts, in milliseconds, or to 0 if it counts for
 * ever. Rejects with SASL_AUTHENTICATION_FAILED if the broker refuses.
 */
export async function logIn(
  link: RequestLink,
  address: Address,
  { mechanism, username, password }: Required<SaslOptions>,
): Promise<number> {
  let lifetimeMs = 0;
  const handshake = await link.request(saslHandshake, { mechanism }, OPTIONS);
  const refusal = responseError(handshake.errorCode);
  if (refusal === 'UNSUPPORTED_SASL_MECHANISM')
    throw refused(address, refusal, `It offers ${handshake.mechanisms.join(', ')}, and not ${mechanism}.`);
  if (refusal !== 'NONE') throw refused(address, refusal, 'It asks for no login. Connect without sasl.');
  const exchange = async (message: string): Promise<string> => {
    const authBytes = Buffer.from(message);
    const response = await link.request(saslAuthenticate, { authBytes }, OPTIONS);
    const { errorCode, errorMessage, authBytes: answer } = response;
    lifetimeMs = response.sessionLifetimeMs;
    const error = responseError(errorCode);
    if (error !== 'NONE') throw refused(address, error, errorMessage ?? error);
    return Buffer.from(answer).toString();
  };
  if (mechanism === 'PLAIN') {
    await exchange(`\0${username}\0${password}`);
    return lifetimeMs;
  }
  const scram = new ScramClient(mechanism, username, password, newUuid());
  const proof = await scram.prove(await exchange(scram.first));
  if (!scram.isGenuine(await exchange(proof)))
    throw refused(
      address,
      'SASL_AUTHENTICATION_FAILED',
      'It does not know the password either: it is not genuine.',
    );
  return lifetimeMs;
}

function refused({ name }: Address, code: ErrorCode, why: string): TidemarkError {
  // Apache Kafka leaves out the full stop.
  const sentence = why.replace(/[^.?!]$/, '$&.');
  return new TidemarkError(code, `The broker at ${name} has refused the login. ${sentence}`);
}
