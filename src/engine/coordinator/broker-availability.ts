import type { OpenedReplica } from '../shared/control-messages.ts';
import type { BrokerRegistry } from './broker-registry.ts';

/**
 * What each broker can be used for: the epoch of its registration, whether it may hold or lead partitions,
 * and which of its logs are usable.
 */
export class BrokerAvailability {
  readonly #brokers: Pick<BrokerRegistry, 'find'>;
  /** Maps a broker to the epoch of its latest registration. */
  readonly #epochs = new Map<number, number>();
  /** Maps a broker to the partitions whose logs it was told to open, and those to the result. */
  readonly #logs = new Map<number, Map<number, OpenedReplica['state']>>();
  /** Brokers whose replicas are being moved away. A broker is listed once for each such request. */
  readonly #draining: number[] = [];
  /** The requests to delete logs that their brokers have not answered yet. */
  readonly #removals = new Set<{ readonly broker: number; readonly partitions: ReadonlySet<number> }>();

  constructor(brokers: Pick<BrokerRegistry, 'find'>) {
    this.#brokers = brokers;
  }

  registered(id: number, epoch: number): void {
    this.#epochs.set(id, epoch);
  }

  /** Returns the epoch of the broker's latest registration, or -1 if it was never registered. */
  epochOf(id: number): number {
    return this.#epochs.get(id) ?? -1;
  }

  isLive(id: number): boolean {
    return this.#brokers.find(id)?.handle.state === 'running';
  }

  /** Whether all replicas of the broker are being moved away: it gets no new ones. */
  isDraining(id: number): boolean {
    return this.#draining.includes(id);
  }

  hasLog(id: number, partition: number): boolean {
    return (this.#logs.get(id)?.get(partition) ?? 'online') === 'online';
  }

  /** Whether the broker was told to open or create this log, at its start or by a reassignment. */
  isAssigned(id: number, partition: number): boolean {
    return this.#logs.get(id)?.has(partition) === true;
  }

  /** Records that the broker was told to create a log. The log counts as usable until the broker reports otherwise. */
  assigned(id: number, partition: number): void {
    if (!this.isAssigned(id, partition)) this.opened(id, [{ id: partition, state: 'online' }]);
  }

  /** Whether a log is missing or corrupt. If only the broker's disk has failed, its next start may open the log. */
  isCorrupt(id: number, partition: number): boolean {
    return this.#logs.get(id)?.get(partition) === 'corrupt';
  }

  /** Records which logs the broker could open. */
  opened(id: number, replicas: Iterable<Pick<OpenedReplica, 'id' | 'state'>>): void {
    const logs = this.#logs.get(id) ?? new Map();
    for (const { id: partition, state } of replicas) logs.set(partition, state);
    this.#logs.set(id, logs);
  }

  /** Forgets logs that `action` tells the broker to delete. isRemoving() is true for them until it has ended. */
  async whileRemoving<T>(id: number, partitions: readonly number[], action: () => Promise<T>): Promise<T> {
    for (const partition of partitions) this.#logs.get(id)?.delete(partition);
    const removal = { broker: id, partitions: new Set(partitions) };
    this.#removals.add(removal);
    try {
      return await action();
    } finally {
      this.#removals.delete(removal);
    }
  }

  /** Whether the broker may still have an old log of this partition that it is going to delete. */
  isRemoving(id: number, partition: number): boolean {
    return [...this.#removals].some(({ broker, partitions }) => broker === id && partitions.has(partition));
  }

  /** Forgets which logs the broker could open, because a restarted broker tries all of its logs again. */
  restarted(id: number): void {
    this.#logs.delete(id);
  }

  /** The broker gets no new replicas while `action` runs. */
  async whileDraining<T>(id: number, action: () => Promise<T>): Promise<T> {
    this.#draining.push(id);
    try {
      return await action();
    } finally {
      this.#draining.splice(this.#draining.indexOf(id), 1);
    }
  }
}
