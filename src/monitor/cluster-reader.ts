import type { BrokerMetrics, ClusterStatus, PartitionStatus } from '../engine/common/status-types.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import { sinceEpochMs } from '../engine/common/wall-time.ts';
import type { Coordinator } from '../engine/coordinator/coordinator.ts';
import { coordinatorPartition, OFFSETS_TOPIC } from '../engine/core/coordinator-partition.ts';
import { isUnderMinIsr } from '../engine/core/replication/min-isr.ts';
import { SliceScheduler } from '../engine/platform/slice-scheduler.ts';
import { type MeasuredReplica, unpackReplicas } from '../engine/shared/measurements.ts';
import type { MeasuredGroup, MeasuredQueue, Measurements } from './extension-measurements.ts';
import { GroupWaits, type Position, WAIT_CHECK_INTERVAL_MS, waitedMs } from './group-waits.ts';
import { usableTopics } from './status.ts';

/** How long a reading waits for a broker's response before it continues without that broker's measurements. */
const MEASURE_TIMEOUT_MS = 1_000;
const MAX_POSITIONS_PER_REQUEST = 256;

export type Labels = Readonly<Record<string, string>>;

export interface PartitionReading
  extends Pick<PartitionStatus, 'id' | 'leader' | 'replicas' | 'isr' | 'logStart' | 'hwm' | 'leo'> {
  readonly topic: string;
  /** The cluster-wide id, whereas `id` is the partition's number in its topic. */
  readonly partitionId: number;
  readonly labels: PartitionLabels;
  readonly isUnderReplicated: boolean;
  /** Whether too few replicas are in sync for a write with acks 'all'. */
  readonly isUnderMinIsr: boolean;
}

/**
 * The labels of a partition's metrics. The objects are reused so that Exposition can cache their text, which makes up
 * most of a scrape.
 */
class PartitionLabels {
  readonly own: Labels;
  readonly #onBroker = new Map<number, Labels>();

  constructor({ topic, partition }: PartitionInfo) {
    this.own = { topic, partition: String(partition) };
  }

  /** Returns the labels of the replica on this broker. */
  on(broker: number): Labels {
    let labels = this.#onBroker.get(broker);
    if (labels === undefined) {
      labels = { broker: String(broker), ...this.own };
      this.#onBroker.set(broker, labels);
    }
    return labels;
  }
}

export interface BrokerReading {
  readonly id: number;
  /**
   * Identifies one run of the broker, and is unique across all brokers and restarts. Each run's counters start at 0.
   */
  readonly incarnation: number;
  readonly state: ClusterStatus['brokers'][number]['state'];
  readonly metrics: BrokerMetrics;
  /** The age of the broker's oldest write that is not synced to disk yet, or 0 if there is none. */
  readonly unsyncedMs: number;
  /** The histograms from which the latency percentiles in `metrics` are computed. */
  readonly commitTimes: Uint32Array;
  readonly replicationTimes: Uint32Array;
  /** Undefined if the broker is down or hangs. */
  readonly measured: Omit<Measurements, 'replicas'> | undefined;
  /** Empty if the broker is down or hangs. */
  readonly replicas: readonly MeasuredReplica[];
}

export interface GroupReading extends Omit<MeasuredGroup, 'offsets'> {
  readonly partitions: readonly {
    readonly topic: string;
    readonly partition: number;
    readonly offset: number;
    readonly lag: number;
    /** How long records have waited without a commit by the group. 0 if the partition is not assigned to a member. */
    readonly idleMs: number;
  }[];
}

/** A snapshot of all data for the metrics. */
export interface ClusterReading {
  /** Milliseconds since 1970. */
  readonly atMs: number;
  /** The same moment on the monotonic clock. */
  readonly nowMs: number;
  readonly controller: number | undefined;
  /** The free bytes on the fullest disk of any broker. Undefined if there is no directory. */
  readonly diskFreeBytes: number | undefined;
  readonly partitions: readonly PartitionReading[];
  /** The same partitions, by the cluster-wide id that brokers use for them. */
  readonly partitionById: ReadonlyMap<number, PartitionReading>;
  readonly brokers: readonly BrokerReading[];
  readonly groups: readonly GroupReading[];
  readonly queues: readonly MeasuredQueue[];
}

/** Returns a follower's lag in records. Without a leader it is unknown, and counts as 0. */
export function lagOf({ leader, leo }: PartitionReading, broker: number): number {
  return leader === -1 || leo[broker] === undefined ? 0 : Math.max(0, leo[leader] - leo[broker]);
}

/** Returns a broker's largest lag over all partitions. */
export function largestLag({ partitions }: ClusterReading, broker: number): number {
  return partitions.reduce((most, partition) => Math.max(most, lagOf(partition, broker)), 0);
}

/**
 * Takes readings: snapshots of the cluster's state, from shared memory and from requests to the brokers. Concurrent
 * callers share one reading.
 *
 * @internal
 */
export class ClusterReader {
  /** Divides the work on a large reading, so that the application's thread stays responsive. */
  readonly slices: SliceScheduler;
  readonly #coordinator: Coordinator;
  readonly #status: () => ClusterStatus;
  readonly #requireOpen: () => void;
  /** Caches the labels of each partition, until a metadata change replaces its PartitionInfo object. */
  readonly #labels = new WeakMap<PartitionInfo, PartitionLabels>();
  readonly #waits = new GroupWaits();
  readonly #stopChecking: () => void;
  #reading: Promise<ClusterReading> | undefined;

  constructor(coordinator: Coordinator, status: () => ClusterStatus, requireOpen: () => void) {
    this.#requireOpen = requireOpen;
    this.#coordinator = coordinator;
    this.#status = status;
    this.slices = new SliceScheduler(coordinator.platform.clock);
    this.#stopChecking = coordinator.platform.clock.every(WAIT_CHECK_INTERVAL_MS, () => {
      if (coordinator.topics.has(OFFSETS_TOPIC)) this.read().catch(() => undefined);
    });
  }

  close(): void {
    this.#stopChecking();
  }

  async read(): Promise<ClusterReading> {
    this.#requireOpen();
    this.#reading ??= this.#read().finally(() => {
      this.#reading = undefined;
    });
    return this.#reading;
  }

  async #read(): Promise<ClusterReading> {
    const { brokers: registry, topics } = this.#coordinator;
    const freeBytes = Math.min(...registry.ids.map((id) => registry.diskSpaceOf(id).freeBytes));
    const diskFreeBytes = Number.isFinite(freeBytes) ? freeBytes : undefined;
    const brokers = await Promise.all(
      registry.all.map(async ({ handle, metrics }): Promise<BrokerReading> => {
        const { id, incarnation, state } = handle;
        // A fenced broker usually hangs, so it gets no request. If it was fenced because an injected fault isolates it,
        // it can still respond.
        const isReached = handle.isAlive || (state === 'fenced' && handle.messages.areHeld);
        const response = isReached ? handle.request({ type: 'measure' }, MEASURE_TIMEOUT_MS) : undefined;
        const measured: Measurements | undefined = await response?.catch(() => undefined);
        return {
          id,
          incarnation,
          state,
          metrics: metrics.read(id),
          unsyncedMs: handle.isAlive ? metrics.unsyncedMs(this.#coordinator.platform.clock.nowMs()) : 0,
          commitTimes: metrics.lagHwm.snapshot(),
          replicationTimes: metrics.lagFollower.snapshot(),
          measured,
          replicas: measured === undefined ? [] : unpackReplicas(measured.replicas),
        };
      }),
    );
    const nowMs = this.#coordinator.platform.clock.nowMs();
    const atMs = sinceEpochMs(this.#coordinator.platform.clock.wallClock());
    const status = this.#status();
    const known = new Map(usableTopics(status).map((topic) => [topic.name, topic.partitions]));
    const partitions: PartitionReading[] = [];
    const partitionById = new Map<number, PartitionReading>();
    const byTopic = new Map<string, PartitionReading[]>();
    // Copy the list, so that it still matches `status` if the metadata changes during a yield.
    for (const { name, partitions: infos, config } of [...topics.values()]) {
      const ofTopic: PartitionReading[] = [];
      byTopic.set(name, ofTopic);
      await this.slices.forEach(infos, (info) => {
        const partition = known.get(name)?.[info.partition];
        if (partition === undefined) return 1;
        const { id, replicas, isr, adding = [] } = partition;
        const read = {
          topic: name,
          partitionId: info.id,
          labels: this.#labelsOf(info),
          isUnderReplicated: replicas.some((broker) => !isr.includes(broker) && !adding.includes(broker)),
          isUnderMinIsr: isUnderMinIsr(info, config['min.insync.replicas']),
          ...partition,
        };
        partitions.push(read);
        ofTopic[id] = read;
        partitionById.set(info.id, read);
        return replicas.length;
      });
    }
    this.#waits.forgetUnseen(nowMs);
    const searches: Search[] = [];
    const groups = await this.#groupsOf(brokers, byTopic, nowMs, searches);
    if (searches.length > 0) await Promise.all(brokers.map((broker) => this.#search(broker, searches)));
    return {
      atMs,
      nowMs,
      controller: status.quorum.leaderId,
      diskFreeBytes,
      partitions,
      partitionById,
      brokers,
      groups,
      queues: queuesOf(brokers, byTopic),
    };
  }

  /**
   * Returns the consumer groups with their lags. A former coordinator may still report a group, so a report counts only
   * if its broker currently leads the group's partition of the offsets topic.
   */
  async #groupsOf(
    brokers: readonly BrokerReading[],
    byTopic: ByTopic,
    nowMs: number,
    searches: Search[],
  ): Promise<GroupReading[]> {
    const shards = byTopic.get(OFFSETS_TOPIC) ?? [];
    const groups: GroupReading[] = [];
    for (const { id, measured } of brokers)
      await this.slices.forEach(measured?.groups ?? [], ({ group, state, members, offsets }) => {
        if (shards[coordinatorPartition(group, shards.length)]?.leader !== id) return 1;
        const partitions = this.#lagsOf(group, offsets, byTopic, nowMs, searches);
        groups.push({ group, state, members, partitions });
        return 1 + partitions.length;
      });
    return groups;
  }

  #lagsOf(
    group: string,
    offsets: MeasuredGroup['offsets'],
    byTopic: ByTopic,
    nowMs: number,
    searches: Search[],
  ) {
    const lags: GroupReading['partitions'][number][] = [];
    for (const [topic, numbers] of offsets)
      for (let at = 0; at < numbers.length; at += 3) {
        const [partition, offset, assigned] = numbers.subarray(at);
        const read = byTopic.get(topic)?.[partition];
        // The lag is unknown if the topic was deleted, or if the partition has no leader.
        if (read === undefined || read.hwm < 0) continue;
        const lag = Math.max(0, read.hwm - Math.max(offset, read.logStart));
        const entry = { topic, partition, offset, lag, idleMs: 0 };
        lags.push(entry);
        if (assigned === 0) continue;
        // Track the wait by partition id. A recreated topic gets new ids, so it does not inherit the old topic's waits.
        const id = read.partitionId;
        const position = this.#waits.observe(`${id} ${group}`, offset, read, nowMs);
        if (position === undefined) continue;
        const update = (): void => {
          entry.idleMs = waitedMs(position);
        };
        if (position.isFound) update();
        else if (position.waitingSinceMs !== nowMs)
          searches.push({ leader: read.leader, partition: id, position, update });
      }
    return lags;
  }

  /**
   * Asks a leader whether its logs have records that a consumer would receive after the groups' positions. A lag does
   * not prove that, because it may consist only of transaction markers and aborted records.
   */
  async #search({ id, measured }: BrokerReading, all: readonly Search[]): Promise<void> {
    const searches = all.filter(({ leader }) => leader === id);
    const { brokers, platform } = this.#coordinator;
    const handle = brokers.find(id)?.handle;
    if (measured === undefined || handle === undefined) return;
    // A broker searches only some positions per request, so several requests may be needed. Positions that remain at
    // the deadline are left for the next reading.
    const endMs = platform.clock.nowMs() + MEASURE_TIMEOUT_MS;
    for (let next = 0; next < searches.length && platform.clock.nowMs() < endMs; ) {
      const positions = searches
        .slice(next, next + MAX_POSITIONS_PER_REQUEST)
        .map(({ partition, position }) => ({ partition, offset: position.from }));
      const request = handle.request({ type: 'find-records', positions }, MEASURE_TIMEOUT_MS);
      const results = await request.catch(() => undefined);
      if (results === undefined) return;
      for (const result of results) {
        const { position, update } = searches[next++];
        this.#waits.onSearched(position, result);
        update();
      }
    }
  }

  #labelsOf(info: PartitionInfo): PartitionLabels {
    let labels = this.#labels.get(info);
    if (labels === undefined) {
      labels = new PartitionLabels(info);
      this.#labels.set(info, labels);
    }
    return labels;
  }
}

/**
 * A pending check of whether a record is waiting at a group's position. The check is needed when the group has a lag
 * and has not committed since an earlier reading.
 */
interface Search {
  readonly leader: number;
  readonly partition: number;
  readonly position: Position;
  /** Updates `idleMs` in the current reading, after the search has updated `position`. */
  update(): void;
}

type ByTopic = ReadonlyMap<string, readonly PartitionReading[]>;

function queuesOf(brokers: readonly BrokerReading[], byTopic: ByTopic): ClusterReading['queues'] {
  return brokers.flatMap(({ id, measured }) =>
    (measured?.queues ?? []).filter(({ topic }) => byTopic.get(topic)?.[0]?.leader === id),
  );
}
