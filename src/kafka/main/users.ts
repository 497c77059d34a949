// The users who may log in: those of the option `listen.users`, and those in the metadata.
import { createHmac } from 'node:crypto';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../engine/common/types.ts';
import type { Coordinator } from '../../engine/coordinator/coordinator.ts';
import type { UserChange, UserDescription } from '../../engine/shared/admin-requests.ts';
import type { CredentialRequest } from '../../engine/shared/control-messages.ts';
import { credentialOf, MIN_ITERATIONS, saltPassword, scramMechanisms } from '../security/scram.ts';

const SALT_BYTES = 16;

export class Users {
  readonly #coordinator: Coordinator;
  /** The credentials from `listen.users`. They override those in the metadata. */
  #configured: ReadonlyMap<string, readonly ScramCredential[]> = new Map();

  constructor(coordinator: Coordinator) {
    this.#coordinator = coordinator;
  }

  /** Sets the users of `listen.users`. They are not stored, so the next start may name others. */
  async configure(passwords: ReadonlyMap<string, string>): Promise<void> {
    const configured = Array.from(passwords, async ([user, password]) => {
      const credentials = scramMechanisms.map(async (mechanism) => {
        const salt = this.#saltOf(user, mechanism);
        const salted = await saltPassword(mechanism, password, salt, MIN_ITERATIONS);
        return credentialOf(mechanism, salted, salt, MIN_ITERATIONS);
      });
      return [user, await Promise.all(credentials)] as const;
    });
    this.#configured = new Map(await Promise.all(configured));
  }

  /** For an unknown user, returns a decoy credential that no password matches. */
  credentialOf({ user, mechanism }: CredentialRequest): ScramCredential {
    const own = this.#credentialsOf(user);
    const known = mechanism === undefined ? own[0] : own.find((each) => each.mechanism === mechanism);
    // The decoy is always computed. Otherwise the response time would reveal which users exist.
    const decoy = this.#decoy(user, mechanism ?? 'SCRAM-SHA-256');
    return known ?? decoy;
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
    if (this.#configured.has(name)) {
      const message = `The user '${name}' was given at the start of the cluster, by the option listen.users or the file of --users. Change it there, and start again.`;
      throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', message);
    }
    const credentials = set.map(({ mechanism, salt, iterations, saltedPassword }) =>
      credentialOf(mechanism, saltedPassword, salt, iterations),
    );
    await this.#coordinator.changeAccess({ type: 'alter-user', name, set: credentials, remove }, timeoutMs);
  }

  #credentialsOf(user: string): readonly ScramCredential[] {
    return this.#configured.get(user) ?? this.#coordinator.image.user(user);
  }

  #decoy(user: string, mechanism: ScramMechanism): ScramCredential {
    // This must not be the hash of any known key. Otherwise an attacker who learned the secret could log in
    // as an unknown user.
    const key = this.#secretOf('keys', user, mechanism).toString('base64');
    const salt = this.#saltOf(user, mechanism).toString('base64');
    return { mechanism, salt, iterations: MIN_ITERATIONS, storedKey: key, serverKey: key };
  }

  /**
   * Returns the same salt at each login, even after a restart. Otherwise a client could tell which users do
   * not exist.
   */
  #saltOf(user: string, mechanism: ScramMechanism): Buffer {
    return this.#secretOf('salt', user, mechanism).subarray(0, SALT_BYTES);
  }

  #secretOf(use: string, user: string, mechanism: ScramMechanism): Buffer {
    return createHmac('sha512', this.#coordinator.secret).update(`${use} ${mechanism} ${user}`).digest();
  }
}
