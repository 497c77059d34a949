import type { PartitionInfo } from '../common/types.ts';
import type { MetadataPartition } from '../core/metadata/image.ts';
import type { PartitionChangeRecord } from '../core/metadata/records.ts';
import type { PartitionAssignment } from '../shared/control-messages.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { CoordinatorContext } from './context.ts';

/** How long a broker keeps a replica that has moved away, so that it can redirect clients with outdated metadata. */
const REMOVE_AFTER_MS = 500;

type ReplicaMovesDeps = Pick<CoordinatorContext, 'clock' | 'topics' | 'brokers' | 'availability'>;

/** Maps a broker to the partitions that have moved away from it. */
type MovedAway = ReadonlyMap<number, readonly number[]>;

/**
 * Creates and removes the logs of replicas that move between brokers. The log of a new replica is created before the
 * change is announced, and the log of an old replica is deleted afterwards. A broker that is down at the time creates
 * and deletes its logs when it starts.
 */
export class ReplicaMoves {
  readonly #deps: ReplicaMovesDeps;
  /** Maps a broker to the partitions that have moved away from it, but are not announced yet. */
  #movedAway = new Map<number, Set<number>>();

  constructor(deps: ReplicaMovesDeps) {
    this.#deps = deps;
  }

  /** Records a committed change of a partition's replicas. */
  committed({ id, replicas = [] }: PartitionChangeRecord, before: MetadataPartition | undefined): void {
    for (const broker of before?.replicas ?? []) {
      if (replicas.includes(broker)) continue;
      const movedAway = this.#movedAway.get(broker) ?? new Set<number>();
      this.#movedAway.set(broker, movedAway.add(id));
    }
  }

  /** Tells a broker to create the logs of the replicas that reassignments are adding to it. */
  add(handle: BrokerHandle, infos: readonly PartitionInfo[]): void {
    const { id } = handle;
    const { topics, availability } = this.#deps;
    const assignments: PartitionAssignment[] = [];
    for (const info of infos) {
      if (info.adding?.includes(id) !== true || info.isr.includes(id)) continue;
      const assignment = topics.assignmentOf(info.id, false);
      if (assignment === undefined) continue;
      assignments.push(assignment);
      availability.assigned(id, info.id);
    }
    if (assignments.length === 0) return;
    handle.request({ type: 'add', partitions: assignments }, Number.POSITIVE_INFINITY).then(
      (opened) => availability.opened(id, opened),
      // A broker that dies meanwhile creates them when it starts.
      () => undefined,
    );
  }

  /**
   * Returns, for each broker, which of `partitions` have moved away from it since they were last announced. Each move
   * is returned only once.
   */
  takeMovedAway(partitions: readonly number[]): MovedAway {
    const announced = new Set(partitions);
    const taken = new Map<number, readonly number[]>();
    const waiting = new Map<number, Set<number>>();
    for (const [broker, ids] of this.#stillMovedAway(this.#movedAway)) {
      const gone = ids.filter((id) => announced.has(id));
      if (gone.length > 0) taken.set(broker, gone);
      waiting.set(broker, new Set(ids.filter((id) => !announced.has(id))));
    }
    this.#movedAway = waiting;
    return taken;
  }

  /** Deletes the files of these replicas after REMOVE_AFTER_MS, unless they were assigned to the same broker again. */
  remove(movedAway: MovedAway): void {
    if (movedAway.size === 0) return;
    this.#deps.clock.schedule(REMOVE_AFTER_MS, () => {
      const still = this.#stillMovedAway(movedAway);
      for (const { handle } of this.#deps.brokers.all) {
        const partitions = still.get(handle.id);
        if (partitions === undefined || handle.hasEnded) continue;
        const request = { type: 'remove', partitions, haveMoved: true } as const;
        this.#deps.availability
          .whileRemoving(handle.id, partitions, () => handle.request(request, Number.POSITIVE_INFINITY))
          .catch(() => undefined);
      }
    });
  }

  #stillMovedAway(movedAway: ReadonlyMap<number, Iterable<number>>): MovedAway {
    const still = new Map<number, readonly number[]>();
    for (const [broker, ids] of movedAway) {
      const gone = [...ids].filter((id) => this.#deps.topics.replicasOf(id)?.includes(broker) === false);
      if (gone.length > 0) still.set(broker, gone);
    }
    return still;
  }
}
