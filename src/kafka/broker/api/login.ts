// SASL authentication with PLAIN or SCRAM.
import type { ErrorCode } from '../../../engine/common/errors.ts';
import type { ScramMechanism } from '../../../engine/common/types.ts';
import type { Authenticator, LoginAttempt, LoginId } from '../../../engine/shared/control-messages.ts';
import type { Api } from '../../../rpc/protocol/schema/message.ts';
import { saslAuthenticate, saslHandshake } from '../../protocol/access.ts';
import { apiVersions } from '../../protocol/cluster.ts';
import { readClientFirst, ScramError, ScramServer, scramMechanisms } from '../../security/scram.ts';

type Mechanism = 'PLAIN' | ScramMechanism;
const mechanisms: readonly Mechanism[] = ['PLAIN', ...scramMechanisms];

/** The APIs that a client may use before it has logged in, and after its session has expired. */
const UNAUTHENTICATED_APIS: ReadonlySet<number> = new Set([
  apiVersions.key,
  saslHandshake.key,
  saslAuthenticate.key,
]);
const MAX_NAME_LENGTH = 255;
/**
 * When an authenticated connection logs in again, the login throttle gets this source instead of the client's address.
 * That way, the login does not queue behind the guesses of an attacker at the same address.
 */
const REAUTHENTICATION = 'reauthentication';

export interface LoginServices {
  readonly clock: { nowMs(): number };
  readonly authenticator: Authenticator;
  newNonce(): string;
  /** The time after which a client must reauthenticate, or 0 for never. */
  readonly sessionMs: number;
  /**
   * Reports a failed login. The message omits the user name, because people sometimes enter their password as the name.
   */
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
  readonly #services: LoginServices;
  readonly #clientHost: string;
  #state: 'initial' | 'started' | 'challenged' | 'authenticated' | 'failed' = 'initial';
  #mechanism: Mechanism = 'PLAIN';
  /** Defined while a SCRAM challenge is outstanding. */
  #scram: ScramServer | undefined;
  /** Identifies the login while it waits for the authenticator's result, so that it can be cancelled. */
  #pending: LoginId | undefined;
  #user: string | undefined;
  #expiresAtMs = Number.POSITIVE_INFINITY;

  constructor(services: LoginServices, clientHost: string) {
    this.#services = services;
    this.#clientHost = clientHost;
  }

  /** The user name, or undefined until the client has logged in. A client that logs in again cannot change its user. */
  get user(): string | undefined {
    return this.#user;
  }

  /** Returns why the client may not send this request now, or undefined if it may. */
  rejectionReason({ key, name }: Api): string | undefined {
    if (UNAUTHENTICATED_APIS.has(key)) return undefined;
    if (this.#state !== 'authenticated')
      return `It sent ${name} before it had logged in. Set a user and a password, and the security protocol to SASL_PLAINTEXT or SASL_SSL.`;
    if (this.#services.clock.nowMs() <= this.#expiresAtMs) return undefined;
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
    try {
      const response = await this.#evaluate(Buffer.from(bytes).toString());
      const lifetimeMs = this.#state === 'authenticated' ? this.#services.sessionMs : 0;
      return { error: 'NONE', message: null, bytes: Buffer.from(response), lifetimeMs };
    } catch (error) {
      if (!(error instanceof ScramError)) throw error;
      this.#state = 'failed';
      this.#services.onRejected(this.#clientHost, error.message);
      const code = error instanceof StateError ? 'ILLEGAL_SASL_STATE' : 'SASL_AUTHENTICATION_FAILED';
      return { error: code, message: error.message, bytes: Buffer.alloc(0), lifetimeMs: 0 };
    }
  }

  /**
   * Cancels a login that waits for its password check, so a pending authenticate() may reject. Call this when the
   * connection closes.
   */
  cancel(): void {
    if (this.#pending !== undefined) this.#services.authenticator.cancelLogin(this.#pending);
  }

  async #evaluate(message: string): Promise<string> {
    const state = this.#state;
    const scram = this.#scram;
    // Treat the login as failed until this step succeeds, so that requests that need a login are rejected meanwhile.
    this.#state = 'failed';
    this.#scram = undefined;
    if (scram !== undefined) return this.#logIn(scram.user, scram.readProof(message));
    if (state !== 'started') throw new StateError('A login begins with SaslHandshake.');
    const mechanism = this.#mechanism;
    if (mechanism === 'PLAIN') return this.#logIn(...readPlain(message));
    const client = readClientFirst(message);
    this.#checkName(client.user);
    const challenge = await this.#services.authenticator.challengeFor({ user: client.user, mechanism });
    this.#scram = new ScramServer(mechanism, client, challenge, this.#services.newNonce());
    this.#state = 'challenged';
    return this.#scram.first;
  }

  async #logIn(user: string, secret: LoginAttempt['secret']): Promise<string> {
    this.#checkName(user);
    const { authenticator, clock, sessionMs } = this.#services;
    const source = this.#user === undefined ? this.#clientHost : REAUTHENTICATION;
    this.#pending = { user, id: this.#services.newNonce() };
    const response = await authenticator.logIn({ ...this.#pending, source, secret });
    this.#pending = undefined;
    if (response === undefined) throw new ScramError(INVALID_CREDENTIALS);
    this.#user = user;
    this.#state = 'authenticated';
    if (sessionMs > 0) this.#expiresAtMs = clock.nowMs() + sessionMs;
    return response;
  }

  #checkName(user: string): void {
    if (user.length > MAX_NAME_LENGTH) throw new ScramError(INVALID_CREDENTIALS);
    if (this.#user !== undefined && this.#user !== user)
      throw new ScramError('A connection cannot change its user. Open another one.');
  }
}

/** Reads a message with three parts: the user to act as (may be empty), the user, and the password. */
function readPlain(message: string): [user: string, password: string] {
  const [actsAs, user, password, ...rest] = message.split('\0');
  if (!user || !password || rest.length > 0 || (actsAs !== '' && actsAs !== user))
    throw new ScramError('The message for PLAIN must have a user and a password.');
  return [user, password];
}

/** The message for both a wrong password and an unknown user, so that a client cannot find out which users exist. */
const INVALID_CREDENTIALS = 'The user or the password is wrong.';

class StateError extends ScramError {}
