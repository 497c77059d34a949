import type { PartitionInfo } from '../common/types.ts';
import type { MetadataPartition } from '../core/metadata/image.ts';
import type { PartitionChangeRecord } from '../core/metadata/records.ts';
import type { Clock } from '../platform/ports.ts';
import type { OpenedReplica, PartitionAssignment } from '../shared/control-messages.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import type { TopicRegistry } from './topic-registry.ts';

/** How long a broker keeps a replica that has moved away, to redirect clients that do not know yet. */
const REMOVE_AFTER_MS = 500;

interface Needs {
  readonly clock: Clock;
  readonly topics: TopicRegistry;
  readonly brokers: BrokerRegistry;
  readonly availability: BrokerAvailability;
}

/** Maps a broker to the partitions that have left it. */
type Left = ReadonlyMap<number, readonly number[]>;

/**
 * Creates and removes the logs of replicas that move between brokers. A broker creates the log of a new
 * replica before it hears anything else about it. It deletes the log of an old replica after all brokers know
 * of the change. Brokers that are down catch up on this when they start.
 */
export class ReplicaMoves {
  readonly #cluster: Needs;
  /** Maps a broker to the partitions that have moved away from it, but are not announced yet. */
  #left = new Map<number, Set<number>>();

  constructor(cluster: Needs) {
    this.#cluster = cluster;
  }

  /** Notes a committed change of a partition's replicas. */
  committed({ id, replicas = [] }: PartitionChangeRecord, before: MetadataPartition | undefined): void {
    for (const broker of before?.replicas ?? []) {
      if (replicas.includes(broker)) continue;
      const left = this.#left.get(broker) ?? new Set<number>();
      this.#left.set(broker, left.add(id));
    }
  }

  /** Lets a broker create its missing logs of these partitions. */
  add(handle: BrokerHandle, infos: readonly PartitionInfo[]): void {
    const { id } = handle;
    const { topics, availability } = this.#cluster;
    const assignments: PartitionAssignment[] = [];
    for (const info of infos) {
      if (info.adding?.includes(id) !== true || info.isr.includes(id)) continue;
      const assignment = topics.assignmentOf(info.id, false);
      if (assignment !== undefined) assignments.push(assignment);
    }
    if (assignments.length === 0) return;
    handle.request({ type: 'add', partitions: assignments }, Number.POSITIVE_INFINITY).then(
      (opened) => availability.opened(id, opened as OpenedReplica[]),
      // A broker that dies meanwhile creates them when it starts.
      () => undefined,
    );
  }

  /** The partitions that have left brokers since the last call, and have not come back. */
  takeLeft(): Left {
    const left = this.#left;
    this.#left = new Map();
    return this.#stillLeft(left);
  }

  /** Deletes the files of these replicas after a while, unless they have come back by then. */
  remove(left: Left): void {
    if (left.size === 0) return;
    this.#cluster.clock.schedule(REMOVE_AFTER_MS, () => {
      const still = this.#stillLeft(left);
      for (const { handle } of this.#cluster.brokers.all) {
        const partitions = still.get(handle.id);
        if (partitions === undefined || handle.hasEnded) continue;
        const request = { type: 'remove', partitions, haveMoved: true } as const;
        handle.request(request, Number.POSITIVE_INFINITY).catch(() => undefined);
      }
    });
  }

  #stillLeft(left: ReadonlyMap<number, Iterable<number>>): Left {
    const still = new Map<number, readonly number[]>();
    for (const [broker, ids] of left) {
      const gone = [...ids].filter((id) => this.#cluster.topics.replicasOf(id)?.includes(broker) === false);
      if (gone.length > 0) still.set(broker, gone);
    }
    return still;
  }
}
