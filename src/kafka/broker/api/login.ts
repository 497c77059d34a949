// SASL authentication with PLAIN or SCRAM.
import type { ErrorCode } from '../../../engine/common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../../engine/common/types.ts';
import type { Api } from '../../../rpc/protocol/schema/message.ts';
import { saslAuthenticate, saslHandshake } from '../../protocol/access.ts';
import { apiVersions } from '../../protocol/cluster.ts';
import { FAILURE_DELAY_MS, type FailedLogins } from '../../security/failed-logins.ts';
import {
  readClientFirst,
  ScramError,
  ScramServer,
  scramMechanisms,
  verifyPassword,
} from '../../security/scram.ts';

type Mechanism = 'PLAIN' | ScramMechanism;
const mechanisms: readonly Mechanism[] = ['PLAIN', ...scramMechanisms];

/** The APIs that a client may use before it has logged in, and after its session has expired. */
const UNAUTHENTICATED_APIS: ReadonlySet<number> = new Set([
  apiVersions.key,
  saslHandshake.key,
  saslAuthenticate.key,
]);
const MAX_NAME_LENGTH = 255;

export interface LoginHost {
  readonly clock: { nowMs(): number; schedule(delayMs: number, callback: () => void): () => void };
  /**
   * Returns a user's credential for a mechanism, or any of the user's credentials if no mechanism is given.
   * For an unknown user, returns a credential that no password matches.
   */
  credentialOf(user: string, mechanism: ScramMechanism | undefined): Promise<ScramCredential>;
  newNonce(): string;
  /** The time after which a client must reauthenticate, or 0 for never. */
  readonly sessionMs: number;
  readonly failures: FailedLogins;
  /** The message does not name the user, because people type passwords there by mistake. */
  onRejected(clientHost: string, message: string): void;
}

export interface LoginResponse {
  readonly error: ErrorCode;
  readonly message: string | null;
  readonly bytes: Uint8Array;
  readonly lifetimeMs: number;
}

/** The login of one connection. */
export class Login {
  readonly mechanisms = mechanisms;
  readonly #host: LoginHost;
  readonly #clientHost: string;
  #state: 'initial' | 'started' | 'challenged' | 'authenticated' | 'failed' = 'initial';
  #mechanism: Mechanism = 'PLAIN';
  /** Defined while a SCRAM challenge is outstanding. */
  #scram: ScramServer | undefined;
  #user: string | undefined;
  #expiresAtMs = Number.POSITIVE_INFINITY;

  constructor(host: LoginHost, clientHost: string) {
    this.#host = host;
    this.#clientHost = clientHost;
  }

  /** Undefined until the client has logged in. A client that logs in again cannot change its user. */
  get user(): string | undefined {
    return this.#user;
  }

  /** Returns why the client may not send this request now, or undefined if it may. */
  rejectionReason({ key, name }: Api): string | undefined {
    if (UNAUTHENTICATED_APIS.has(key)) return undefined;
    if (this.#state !== 'authenticated')
      return `It sent ${name} before it had logged in. Set a user and a password, and the security protocol to SASL_PLAINTEXT or SASL_SSL.`;
    if (this.#host.clock.nowMs() <= this.#expiresAtMs) return undefined;
    return `It sent ${name} after its session had expired, and had not logged in again.`;
  }

  start(mechanism: string): ErrorCode {
    const chosen = mechanisms.find((each) => each === mechanism);
    if (chosen === undefined) return 'UNSUPPORTED_SASL_MECHANISM';
    if (this.#state === 'failed' || this.#state === 'challenged') return 'ILLEGAL_SASL_STATE';
    this.#mechanism = chosen;
    this.#state = 'started';
    return 'NONE';
  }

  /** Handles the client's next SASL message. After a failure, the connection must be closed. */
  async authenticate(bytes: Uint8Array): Promise<LoginResponse> {
    const { clock } = this.#host;
    const startedAtMs = clock.nowMs();
    try {
      const response = await this.#evaluate(Buffer.from(bytes).toString());
      const lifetimeMs = this.#state === 'authenticated' ? this.#host.sessionMs : 0;
      return { error: 'NONE', message: null, bytes: Buffer.from(response), lifetimeMs };
    } catch (error) {
      if (!(error instanceof ScramError)) throw error;
      this.#state = 'failed';
      this.#host.onRejected(this.#clientHost, error.message);
      const remainingMs = Math.max(0, startedAtMs + FAILURE_DELAY_MS - clock.nowMs());
      await new Promise<void>((resolve) => clock.schedule(remainingMs, resolve));
      const code = error instanceof StateError ? 'ILLEGAL_SASL_STATE' : 'SASL_AUTHENTICATION_FAILED';
      return { error: code, message: error.message, bytes: Buffer.alloc(0), lifetimeMs: 0 };
    }
  }

  async #evaluate(message: string): Promise<string> {
    const state = this.#state;
    const scram = this.#scram;
    // The client may send nothing else until it has the response.
    this.#state = 'failed';
    this.#scram = undefined;
    if (scram !== undefined) return this.#finishScram(scram, message);
    if (state !== 'started') throw new StateError('A login begins with SaslHandshake.');
    if (this.#mechanism === 'PLAIN') return this.#checkPlain(message);
    const client = readClientFirst(message);
    // A blocked user gets a challenge like any other, and is rejected with its proof.
    if (client.user.length > MAX_NAME_LENGTH) throw new ScramError(INVALID_CREDENTIALS);
    const credential = await this.#host.credentialOf(client.user, this.#mechanism);
    this.#scram = new ScramServer(client, credential, this.#host.newNonce());
    this.#state = 'challenged';
    return this.#scram.first;
  }

  /** Checks a message with three parts: the user to act as (may be empty), the user, and the password. */
  async #checkPlain(message: string): Promise<string> {
    const [actsAs, user, password, ...rest] = message.split('\0');
    if (!user || !password || rest.length > 0 || (actsAs !== '' && actsAs !== user))
      throw new ScramError('The message for PLAIN must have a user and a password.');
    this.#checkRateLimit(user);
    const credential = await this.#host.credentialOf(user, undefined);
    const isValid = await verifyPassword(credential, password);
    // Many connections may have started a login before the first one failed, so check the failures again.
    this.#checkRateLimit(user);
    if (!isValid) this.#fail(user);
    this.#succeed(user);
    return '';
  }

  #finishScram(scram: ScramServer, message: string): string {
    this.#checkRateLimit(scram.user);
    const response = scram.finish(message);
    if (response === undefined) this.#fail(scram.user);
    this.#succeed(scram.user);
    return response;
  }

  #checkRateLimit(user: string): void {
    const { failures, clock } = this.#host;
    if (user.length > MAX_NAME_LENGTH || failures.isBlocked(this.#clientHost, user, clock.nowMs()))
      throw new ScramError(INVALID_CREDENTIALS);
  }

  #fail(user: string): never {
    this.#host.failures.add(this.#clientHost, user, this.#host.clock.nowMs());
    throw new ScramError(INVALID_CREDENTIALS);
  }

  #succeed(user: string): void {
    if (this.#user !== undefined && this.#user !== user)
      throw new ScramError('A connection cannot change its user. Open another one.');
    const { clock, sessionMs } = this.#host;
    this.#user = user;
    this.#state = 'authenticated';
    this.#host.failures.succeeded(this.#clientHost, user);
    if (sessionMs > 0) this.#expiresAtMs = clock.nowMs() + sessionMs;
  }
}

/** Unknown and blocked users get the same message, so that a client cannot find out which users exist. */
const INVALID_CREDENTIALS =
  'The user or the password is wrong, or too many logins from this address have failed in the last minute.';

class StateError extends ScramError {}
