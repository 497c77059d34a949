import { checkBroker } from '../engine/client/argument-checks.ts';
import { argumentError, requireOneOf } from '../engine/common/errors.ts';
import type { DiskFault } from '../engine/common/status-types.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { pause } from '../engine/platform/timers.ts';

/** Runs an operation while the cluster is open. `started` is the broker that the operation starts. */
type WhileOpen = <T>(operation: () => Promise<T>, started?: number) => Promise<T>;

/** Injects broker, disk and network faults. */
export class Faults {
  readonly #coordinator: Coordinator;
  readonly #whileOpen: WhileOpen;

  /** @internal */
  constructor(coordinator: Coordinator, whileOpen: WhileOpen) {
    this.#coordinator = coordinator;
    this.#whileOpen = whileOpen;
  }

  /**
   * Terminates a broker's thread immediately, like a crash, but the broker stays down until restart().
   * Resolves when its partitions have failed over.
   */
  async kill(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(() => this.#coordinator.lifecycle.kill(broker));
  }

  /** Restarts a broker with its files, or empty with durability 'memory'. A running broker is killed first. */
  async restart(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(() => this.#coordinator.lifecycle.restart(broker), broker);
  }

  /** Blocks a broker's thread until resume(), like a hang. Resolves when the thread has stopped. */
  async pause(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(async () => {
      const { brokers, platform } = this.#coordinator;
      const { handle, heartbeat } = brokers.get(broker);
      brokers.pause(broker);
      while (heartbeat.isPausing && !handle.isEnding) await pause(platform.clock, 1);
    });
  }

  async resume(broker: number): Promise<void> {
    checkBroker(broker);
    await this.#whileOpen(async () => this.#coordinator.brokers.resume(broker));
  }

  /**
   * Disconnects these brokers from all other brokers and from the Raft coordinator. Brokers that are isolated in the
   * same call can still reach each other: isolate([2, 3]) keeps 2 and 3 connected, whereas isolate([2]) followed by
   * isolate([3]) does not. Clients can still reach all brokers.
   */
  async isolate(brokers: readonly number[]): Promise<void> {
    if (!Array.isArray(brokers) || brokers.length === 0)
      throw argumentError('isolate takes an array of broker ids, such as [2, 3]', brokers);
    const ids = Array.from(brokers, (id) => checkBroker(id));
    await this.#whileOpen(async () => this.#coordinator.isolate(ids));
  }

  /** Reconnects all isolated brokers. Brokers that were fenced in the meantime return as followers. */
  async reconnect(): Promise<void> {
    await this.#whileOpen(async () => this.#coordinator.reconnect());
  }

  /**
   * Makes a broker's disk 'slow', 'full' or 'failing'. The fault persists across restarts of the broker, until you
   * clear it with 'healthy'. If a full disk took the broker offline, the broker then restarts by itself. If a failing
   * disk took it offline, call restart().
   *
   * 'wiped' stops the broker, deletes all its data, including its Raft state, and starts it again.
   */
  async disk(broker: number, fault: DiskFault): Promise<void> {
    checkBroker(broker);
    const condition = requireOneOf('a disk', fault, ['slow', 'full', 'failing', 'wiped', 'healthy'] as const);
    const { lifecycle, brokers } = this.#coordinator;
    if (condition === 'wiped') await this.#whileOpen(() => lifecycle.wipe(broker), broker);
    else await this.#whileOpen(() => brokers.injectDiskFault(broker, condition));
  }
}
