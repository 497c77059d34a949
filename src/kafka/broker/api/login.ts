// Logs clients in with Kafka's SASL requests. The mechanisms are PLAIN and SCRAM.
import type { ErrorCode } from '../../../engine/common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../../engine/common/types.ts';
import type { Api } from '../../../rpc/protocol/schema/message.ts';
import { saslAuthenticate, saslHandshake } from '../../protocol/access.ts';
import { apiVersions } from '../../protocol/cluster.ts';
import { FAILURE_AFTER_MS, type FailedLogins } from '../../security/failed-logins.ts';
import {
  isPassword,
  readClientFirst,
  ScramError,
  ScramServer,
  scramMechanisms,
} from '../../security/scram.ts';

type Mechanism = 'PLAIN' | ScramMechanism;
const mechanisms: readonly Mechanism[] = ['PLAIN', ...scramMechanisms];

/** The APIs that a client may use before it has logged in, and after its session has expired. */
const OPEN_TO_ALL: ReadonlySet<number> = new Set([apiVersions.key, saslHandshake.key, saslAuthenticate.key]);
const NAME_MAX_LENGTH = 255;

/** The parts of a listener that logins use. */
export interface LoginHost {
  readonly clock: { nowMs(): number; schedule(delayMs: number, callback: () => void): () => void };
  /**
   * Returns a user's credential for a mechanism, or any of the user's credentials if no mechanism is given.
   * If the user does not exist, returns a credential that no password fits.
   */
  credentialOf(user: string, mechanism: ScramMechanism | undefined): Promise<ScramCredential>;
  newNonce(): string;
  /** The time after which a client must log in again, or 0 if it never must. */
  readonly sessionMs: number;
  readonly failures: FailedLogins;
  /**
   * Reports why a login has failed. The sentence does not name the user, because people type passwords there
   * by mistake.
   */
  refused(clientHost: string, sentence: string): void;
}

export interface LoginAnswer {
  readonly error: ErrorCode;
  /** Tells the client why the login has failed. */
  readonly sentence: string | null;
  readonly bytes: Uint8Array;
  readonly lifetimeMs: number;
}

/** The login of one connection. */
export class Login {
  readonly mechanisms = mechanisms;
  readonly #host: LoginHost;
  readonly #clientHost: string;
  #state: 'nobody' | 'begun' | 'challenged' | 'known' | 'failed' = 'nobody';
  #mechanism: Mechanism = 'PLAIN';
  /** Defined while the client has to answer a SCRAM challenge. */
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
  faultOf({ key, name }: Api): string | undefined {
    if (OPEN_TO_ALL.has(key)) return undefined;
    if (this.#state !== 'known')
      return `It sent ${name} before it had logged in. Set a user and a password, and the security protocol to SASL_PLAINTEXT or SASL_SSL.`;
    if (this.#host.clock.nowMs() <= this.#expiresAtMs) return undefined;
    return `It sent ${name} after its session was over, and had not logged in again.`;
  }

  /** Begins a login with the mechanism that the client has chosen. */
  begin(mechanism: string): ErrorCode {
    const chosen = mechanisms.find((each) => each === mechanism);
    if (chosen === undefined) return 'UNSUPPORTED_SASL_MECHANISM';
    if (this.#state === 'failed' || this.#state === 'challenged') return 'ILLEGAL_SASL_STATE';
    this.#mechanism = chosen;
    this.#state = 'begun';
    return 'NONE';
  }

  /** Answers the client's next SASL message. After a failure, the connection must be closed. */
  async take(bytes: Uint8Array): Promise<LoginAnswer> {
    const { clock } = this.#host;
    const beganAtMs = clock.nowMs();
    try {
      const answer = await this.#answer(Buffer.from(bytes).toString());
      const lifetimeMs = this.#state === 'known' ? this.#host.sessionMs : 0;
      return { error: 'NONE', sentence: null, bytes: Buffer.from(answer), lifetimeMs };
    } catch (error) {
      if (!(error instanceof ScramError)) throw error;
      this.#state = 'failed';
      this.#host.refused(this.#clientHost, error.message);
      const restMs = Math.max(0, beganAtMs + FAILURE_AFTER_MS - clock.nowMs());
      await new Promise<void>((resolve) => clock.schedule(restMs, resolve));
      const code = error instanceof StateError ? 'ILLEGAL_SASL_STATE' : 'SASL_AUTHENTICATION_FAILED';
      return { error: code, sentence: error.message, bytes: Buffer.alloc(0), lifetimeMs: 0 };
    }
  }

  async #answer(message: string): Promise<string> {
    const state = this.#state;
    const scram = this.#scram;
    // The client may send nothing else until it has the answer.
    this.#state = 'failed';
    this.#scram = undefined;
    if (scram !== undefined) return this.#finishScram(scram, message);
    if (state !== 'begun') throw new StateError('A login begins with SaslHandshake.');
    if (this.#mechanism === 'PLAIN') return this.#checkPlain(message);
    const client = readClientFirst(message);
    this.#refuseFlood(client.user);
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
    this.#refuseFlood(user);
    const credential = await this.#host.credentialOf(user, undefined);
    const isRight = await isPassword(credential, password);
    // Many connections may have begun a login before the first one failed, so count the failures again.
    this.#refuseFlood(user);
    if (!isRight) this.#fail(user);
    this.#succeed(user);
    return '';
  }

  #finishScram(scram: ScramServer, message: string): string {
    // Many connections may have got a challenge before the first one failed, so count the failures again.
    this.#refuseFlood(scram.user);
    const answer = scram.finish(message);
    if (answer === undefined) this.#fail(scram.user);
    this.#succeed(scram.user);
    return answer;
  }

  #refuseFlood(user: string): void {
    if (user.length > NAME_MAX_LENGTH) throw new ScramError(WRONG);
    if (this.#host.failures.areTooMany(this.#nameFailures(user), this.#host.clock.nowMs()))
      throw new ScramError('Too many logins of this user have failed. Wait a minute, and try again.');
  }

  #fail(user: string): never {
    this.#host.failures.add(this.#nameFailures(user), this.#host.clock.nowMs());
    throw new ScramError(WRONG);
  }

  #succeed(user: string): void {
    if (this.#user !== undefined && this.#user !== user)
      throw new ScramError('A connection cannot change its user. Open another one.');
    const { clock, sessionMs } = this.#host;
    this.#user = user;
    this.#state = 'known';
    this.#host.failures.succeeded(this.#nameFailures(user));
    if (sessionMs > 0) this.#expiresAtMs = clock.nowMs() + sessionMs;
  }

  #nameFailures(user: string): string {
    return `${this.#clientHost} ${user}`;
  }
}

/** Unknown users get the same answer, so that a client cannot find out which users exist. */
const WRONG = 'The user or the password is wrong.';

class StateError extends ScramError {}
