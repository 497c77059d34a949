import { checkBroker } from '../engine/client/argument-checks.ts';
import { requireOneOf, show, TidemarkError } from '../engine/common/errors.ts';
import type { DiskFault } from '../engine/common/status-types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';

/** Runs `act` while the cluster is open. `started` is the broker that starts with it. */
type WhileOpen = <T>(act: () => Promise<T>, started?: number) => Promise<T>;

/** Makes brokers, their disks and the links between them fail. */
export class Faults {
  readonly #coordinator: Coordinator;
  readonly #whileOpen: WhileOpen;

  /** @internal */
  constructor(coordinator: Coordinator, whileOpen: WhileOpen) {
    this.#coordinator = coordinator;
    this.#whileOpen = whileOpen;
  }

  /** Ends a broker's thread at once, as a crash would. Resolves when other brokers lead in its place. */
  async kill(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(() => this.#coordinator.lifecycle.kill(broker));
  }

  /** Starts a broker again, with the data it had. A running broker is killed first. */
  async restart(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(() => this.#coordinator.lifecycle.restart(broker), broker);
  }

  /** Blocks a broker's thread until resume(), as a hang would. */
  async pause(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(async () => this.#coordinator.brokers.pause(broker));
  }

  async resume(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(async () => this.#coordinator.brokers.resume(broker));
  }

  /**
   * Cuts the links between these brokers and all others, and between them and the coordinator. Brokers of one
   * call still see each other: isolate([2, 3]) leaves 2 and 3 together, while isolate([2]) and isolate([3])
   * leave each alone. Clients can reach all brokers.
   */
  async isolate(brokers: readonly number[]): Promise<void> {
    if (!Array.isArray(brokers) || brokers.length === 0)
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `isolate takes an array of broker ids, such as [2, 3]; got ${show(brokers)}.`,
      );
    const ids = Array.from(brokers, (id) => checkBroker(id));
    await this.#whileOpen(async () => this.#coordinator.brokers.isolate(ids));
  }

  /** Restores all links that isolate() has cut. Brokers that were fenced meanwhile return as followers. */
  async heal(): Promise<void> {
    await this.#whileOpen(async () => this.#coordinator.heal());
  }

  /**
   * Makes a broker's disk slow, full or failing until 'sound' ends it, even after restarts. A broker that
   * went offline stays offline until restart(). 'wiped' stops the broker, deletes all its data and its
   * vote's, and starts it again.
   */
  async disk(broker: number, fault: DiskFault): Promise<void> {
    checkBroker(broker);
    const condition = requireOneOf('a disk', fault, ['slow', 'full', 'failing', 'wiped', 'sound'] as const);
    const { lifecycle, brokers } = this.#coordinator;
    if (condition === 'wiped') await this.#whileOpen(() => lifecycle.wipe(broker), broker);
    else await this.#whileOpen(() => brokers.injectDiskFault(broker, condition));
  }
}
