// The users who may log in: those of the option `listen.users`, and those in the metadata.
import { createHmac } from 'node:crypto';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../engine/common/types.ts';
import type { Coordinator } from '../../engine/coordinator/coordinator.ts';
import { yieldToEventLoop } from '../../engine/platform/clock.ts';
import type { UserChange, UserDescription } from '../../engine/shared/admin-requests.ts';
import type {
  Authenticator,
  ChallengeRequest,
  LoginAttempt,
  LoginId,
  ScramChallenge,
} from '../../engine/shared/control-messages.ts';
import {
  credentialOf,
  MIN_ITERATIONS,
  saltPasswordSync,
  scramMechanisms,
  verifyPassword,
  verifyProof,
} from '../security/scram.ts';
import { LoginThrottle } from './login-throttle.ts';

const SALT_BYTES = 16;

export function configuredUserError(name: string): TidemarkError {
  const message = `The user '${name}' was given at the start of the cluster, by the option listen: { users } or the file of --users. Change it there, and start again.`;
  return new TidemarkError('UNACCEPTABLE_CREDENTIAL', message);
}

/** Checks the passwords for all brokers and the HTTP server, so that they share one throttle. */
export class Users implements Authenticator {
  readonly #coordinator: Coordinator;
  readonly #throttle: LoginThrottle;
  /** The credentials from `listen.users`. They override those in the metadata. */
  #configured: ReadonlyMap<string, readonly ScramCredential[]> = new Map();

  constructor(coordinator: Coordinator) {
    this.#coordinator = coordinator;
    this.#throttle = new LoginThrottle(coordinator.platform.clock);
  }

  /**
   * Sets the users of the option `listen.users`. The next start may have different users.
   *
   * The passwords are hashed on this thread, because the application may keep the thread pool busy. That would delay
   * the cluster's start, including when this process takes over a data directory from another process.
   */
  async configure(passwords: ReadonlyMap<string, string>): Promise<void> {
    const configured = new Map<string, ScramCredential[]>();
    for (const [user, password] of passwords) {
      const credentials = scramMechanisms.map((mechanism) => {
        const salt = this.#saltOf(user, mechanism);
        const salted = saltPasswordSync(mechanism, password, salt, MIN_ITERATIONS);
        return credentialOf(mechanism, salted, salt, MIN_ITERATIONS);
      });
      configured.set(user, credentials);
      await yieldToEventLoop();
    }
    this.#configured = configured;
  }

  async challengeFor({ user, mechanism }: ChallengeRequest): Promise<ScramChallenge> {
    // An unknown user gets a fake challenge. Compute it for every user, or the response time would reveal
    // which users exist.
    const decoy = { salt: this.#saltOf(user, mechanism).toString('base64'), iterations: MIN_ITERATIONS };
    const { salt, iterations } = this.#credentialOf(user, mechanism) ?? decoy;
    return { salt, iterations };
  }

  logIn({ user, id, source, secret }: LoginAttempt): Promise<string | undefined> {
    return this.#throttle.run({ user, id }, source, async () => {
      if (typeof secret === 'string')
        return (await verifyPassword(this.#credentialsOf(user).at(0), secret)) ? '' : undefined;
      const credential = this.#credentialOf(user, secret.mechanism);
      return credential && verifyProof(credential, secret);
    });
  }

  cancelLogin(login: LoginId): void {
    this.#throttle.cancel(login);
  }

  /** Describes these users, or all by default. Users that do not exist have no credentials. */
  describe(names?: readonly string[]): UserDescription[] {
    const all =
      names ?? [...new Set([...this.#configured.keys(), ...this.#coordinator.image.userNames()])].sort();
    return all.map((name) => ({
      name,
      credentials: this.#credentialsOf(name).map(({ mechanism, iterations }) => ({ mechanism, iterations })),
    }));
  }

  async alter({ name, set, remove, timeoutMs }: UserChange): Promise<void> {
    if (this.#configured.has(name)) throw configuredUserError(name);
    const credentials = set.map(({ mechanism, salt, iterations, saltedPassword }) =>
      credentialOf(mechanism, saltedPassword, salt, iterations),
    );
    await this.#coordinator.changeAccess({ type: 'alter-user', name, set: credentials, remove }, timeoutMs);
  }

  #credentialsOf(user: string): readonly ScramCredential[] {
    return this.#configured.get(user) ?? this.#coordinator.image.user(user);
  }

  #credentialOf(user: string, mechanism: ScramMechanism): ScramCredential | undefined {
    return this.#credentialsOf(user).find((each) => each.mechanism === mechanism);
  }

  /**
   * Derives a salt from the user name and the cluster's secret. The fake salt of an unknown user thus stays the same,
   * even after a restart, as a real salt does. Otherwise a client could tell which users do not exist.
   */
  #saltOf(user: string, mechanism: ScramMechanism): Buffer {
    const hmac = createHmac('sha512', this.#coordinator.secret).update(`salt ${mechanism} ${user}`);
    return hmac.digest().subarray(0, SALT_BYTES);
  }
}
