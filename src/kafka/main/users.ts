// The users who may log in: those of the option `listen.users`, and those in the metadata.
import { createHmac } from 'node:crypto';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { ScramCredential, ScramMechanism } from '../../engine/common/types.ts';
import type { Coordinator } from '../../engine/coordinator/coordinator.ts';
import type { UserChange, UserDescription } from '../../engine/shared/admin-requests.ts';
import type { CredentialRequest } from '../../engine/shared/control-messages.ts';
import { credentialOf, ITERATIONS_MIN, saltPassword, scramMechanisms } from '../security/scram.ts';

const SALT_BYTES = 16;

export class Users {
  readonly #coordinator: Coordinator;
  /** The credentials of the users in the option. For these users nothing else counts. */
  #given: ReadonlyMap<string, readonly ScramCredential[]> = new Map();

  constructor(coordinator: Coordinator) {
    this.#coordinator = coordinator;
  }

  /** Lets these users in with their passwords. They are not stored, so the next start may name others. */
  async give(passwords: ReadonlyMap<string, string>): Promise<void> {
    const given = Array.from(passwords, async ([user, password]) => {
      const credentials = scramMechanisms.map(async (mechanism) => {
        const salt = this.#saltOf(user, mechanism);
        const salted = await saltPassword(mechanism, password, salt, ITERATIONS_MIN);
        return credentialOf(mechanism, salted, salt, ITERATIONS_MIN);
      });
      return [user, await Promise.all(credentials)] as const;
    });
    this.#given = new Map(await Promise.all(given));
  }

  /**
   * Returns a user's credential. For a user that does not exist, it looks like others, but no password fits.
   */
  credentialOf({ user, mechanism }: CredentialRequest): ScramCredential {
    const own = this.#credentialsOf(user);
    const known = mechanism === undefined ? own[0] : own.find((each) => each.mechanism === mechanism);
    // The decoy is always computed. Otherwise the time until the answer would tell who exists.
    const decoy = this.#decoy(user, mechanism ?? 'SCRAM-SHA-256');
    return known ?? decoy;
  }

  /** Describes these users, or all by default. Users that do not exist have no credentials. */
  describe(names?: readonly string[]): UserDescription[] {
    const all = names ?? [...new Set([...this.#given.keys(), ...this.#coordinator.image.userNames()])].sort();
    return all.map((name) => ({
      name,
      credentials: this.#credentialsOf(name).map(({ mechanism, iterations }) => ({ mechanism, iterations })),
    }));
  }

  async alter({ name, set, remove, timeoutMs }: UserChange): Promise<void> {
    if (this.#given.has(name)) {
      const sentence = `The user '${name}' was given at the start of the cluster, by the option listen.users or the file of --users. Change it there, and start again.`;
      throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', sentence);
    }
    const credentials = set.map(({ mechanism, salt, iterations, saltedPassword }) =>
      credentialOf(mechanism, saltedPassword, salt, iterations),
    );
    await this.#coordinator.changeAccess({ type: 'alter-user', name, set: credentials, remove }, timeoutMs);
  }

  #credentialsOf(user: string): readonly ScramCredential[] {
    return this.#given.get(user) ?? this.#coordinator.image.user(user);
  }

  #decoy(user: string, mechanism: ScramMechanism): ScramCredential {
    // This must not be the hash of any known key. Otherwise, whoever learned the secret could log in as a
    // user that does not exist.
    const key = this.#secretOf('keys', user, mechanism).toString('base64');
    const salt = this.#saltOf(user, mechanism).toString('base64');
    return { mechanism, salt, iterations: ITERATIONS_MIN, storedKey: key, serverKey: key };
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
