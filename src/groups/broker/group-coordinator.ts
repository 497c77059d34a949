import type { BrokerServices, MessageSettings } from '../../engine/broker/broker-services.ts';
import { isStaleHost } from '../../engine/broker/messages.ts';
import { OFFSETS_TOPIC } from '../../engine/core/coordinator-partition.ts';
import { SliceScheduler } from '../../engine/platform/slice-scheduler.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { RequestContext } from '../../rpc/broker/context.ts';
import { LedShards } from '../../rpc/broker/led-shards.ts';
import { byTopicName, readAssignment } from '../core/consumer/classic-members.ts';
import { ConsumerGroup } from '../core/consumer/consumer-group.ts';
import type { Group } from '../core/group.ts';
import { GroupShard } from '../core/group-shard.ts';
import type { GroupError } from '../core/membership.ts';
import { MAX_GROUP_BYTES_PER_HOST, NEW_OFFSETS_BYTES_PER_SECOND } from '../limits.ts';
import { CONSUMER_PROTOCOL } from '../protocol/consumer-protocol.ts';
import { OffsetBounds } from './offset-bounds.ts';
import { decodeShardRecord, encodeShardRecord } from './shard-records.ts';
import { matchTopics } from './topic-pattern.ts';

/** The longest time for which a client is muted for committing too many new offsets. */
const MAX_THROTTLE_MS = 30_000;
/** The approximate memory overhead of a member. */
const MEMBER_BYTES = 1_000;
/** How often the memory usage of members is recounted. */
const COUNT_INTERVAL_MS = 2_000;
/** How long a request may wait for its shard to load, and how often it checks. */
const MAX_LOAD_WAIT_MS = 3_000;
const LOAD_POLL_MS = 10;

/** A byte count that decreases over time, at the rate NEW_OFFSETS_BYTES_PER_SECOND. Its value at `atMs` was `bytes`. */
interface DecayingBytes {
  readonly atMs: number;
  readonly bytes: number;
}

/** Coordinates the groups whose partition of __consumer_offsets this broker leads. */
export class GroupCoordinator {
  readonly settings: MessageSettings['groups'];
  readonly bounds: OffsetBounds;
  readonly #shards: LedShards<GroupShard>;
  readonly #broker: BrokerServices;
  readonly #measuring: SliceScheduler;
  readonly #memberBytesByHost = new Map<string, number>();
  /** The bytes of new offsets that each client host has committed. */
  readonly #offsetBytesByHost = new Map<string, DecayingBytes>();
  #countedAtMs = 0;

  constructor(broker: BrokerServices, settings: MessageSettings, newMemberName: () => string) {
    this.settings = settings.groups;
    this.bounds = new OffsetBounds(broker);
    this.#broker = broker;
    this.#measuring = new SliceScheduler(broker.clock);
    const { steadyClock } = broker;
    this.#shards = new LedShards<GroupShard>(broker, {
      topic: OFFSETS_TOPIC,
      create: (append) =>
        new GroupShard({
          ...settings.groups,
          matchTopics: (pattern, names) => matchTopics(pattern, names, () => steadyClock.nowMs()),
          newMemberName,
          append: (records, done, producer) =>
            append(
              records.map((record) => encodeShardRecord(record, steadyClock)),
              done,
              producer,
            ),
        }),
      begin: (shard, nowMs, isFromBackup) => {
        shard.finishLoading(nowMs);
        // Remove the non-static members that ran as threads of an earlier cluster process. They exited with that
        // process.
        shard.dropMembers((clientHost) => isStaleHost(clientHost, settings.startId), nowMs);
        // After a restore from a backup, remove all members, so that they cannot commit their old positions. They join
        // again, and continue at the group's restored offsets.
        if (isFromBackup) shard.dropMembers(() => true, nowMs, true);
      },
      replay: (shard, key, value, producerId) => {
        const record = decodeShardRecord(key, value, steadyClock);
        if (record !== undefined) shard.replay(record, producerId);
      },
      transactionEnded: (shard, producerId, isCommit) => shard.offsets.endTransaction(producerId, isCommit),
    });
  }

  /** Returns the shard that holds a group, or an error if this broker cannot serve it now. */
  shardOf(context: Pick<RequestContext, 'partitionFor'>, group: string): GroupShard | GroupError {
    return this.#shards.of(context.partitionFor(OFFSETS_TOPIC, group));
  }

  /** Like shardOf(), but also returns an error if another broker may already lead the partition. */
  shardToRead(context: Pick<RequestContext, 'partitionFor'>, group: string): GroupShard | GroupError {
    return this.#shards.forRead(context.partitionFor(OFFSETS_TOPIC, group));
  }

  isLoading(context: Pick<RequestContext, 'partitionFor'>, group: string): boolean {
    return this.shardToRead(context, group) === 'COORDINATOR_LOAD_IN_PROGRESS';
  }

  /** Resolves when the group's shard is no longer loading, or after MAX_LOAD_WAIT_MS. */
  async whenLoaded(context: Pick<RequestContext, 'partitionFor'>, group: string): Promise<void> {
    for (let ms = 0; ms < MAX_LOAD_WAIT_MS && this.isLoading(context, group); ms += LOAD_POLL_MS)
      await pause(this.#broker.clock, LOAD_POLL_MS);
  }

  allShards(): readonly GroupShard[] | GroupError {
    return this.#shards.all();
  }

  /** Reserves memory for a member of this client host. Returns false if the host would exceed its limit. */
  tryReserve(clientHost: string, bytes: number): boolean {
    const used = (this.#memberBytesByHost.get(clientHost) ?? 0) + bytes + MEMBER_BYTES;
    if (used > MAX_GROUP_BYTES_PER_HOST) return false;
    this.#memberBytesByHost.set(clientHost, used);
    return true;
  }

  /** Counts newly committed offsets, and returns how many milliseconds the client should be muted. */
  throttleMs(clientHost: string, newBytes: number): number {
    const nowMs = this.#broker.clock.nowMs();
    const before = this.#offsetBytesByHost.get(clientHost);
    const outstanding = (before === undefined ? 0 : decayed(before, nowMs)) + newBytes;
    this.#offsetBytesByHost.set(clientHost, { atMs: nowMs, bytes: outstanding });
    const excess = outstanding - MAX_GROUP_BYTES_PER_HOST;
    return excess <= 0 ? 0 : Math.min((1_000 * excess) / NEW_OFFSETS_BYTES_PER_SECOND, MAX_THROTTLE_MS);
  }

  /** The highest memory usage of any client host, as a fraction of the limit. */
  get utilization(): number {
    return Math.max(0, ...this.#memberBytesByHost.values()) / MAX_GROUP_BYTES_PER_HOST;
  }

  /** Applies a transaction marker that was committed in a partition of __consumer_offsets. */
  readonly onTransactionMarker = (partitionId: number, producerId: number, isCommit: boolean): void =>
    this.#shards.transactionEnded(partitionId, producerId, isCommit);

  /** Expires sessions and rebalances. Returns true if the broker loop has to run, to write new records. */
  tick(): boolean {
    const nowMs = this.#broker.clock.nowMs();
    if (nowMs >= this.#countedAtMs + COUNT_INTERVAL_MS) this.#recount(nowMs);
    return this.#shards.tick();
  }

  onClientClosed(host: string): void {
    for (const shard of this.#shards.active())
      shard.dropMembers((clientHost) => clientHost === host, this.#broker.steadyClock.nowMs());
  }

  /** Returns the state, member count and offsets of each group on this broker. Omits groups that are still loading. */
  async measure() {
    const shards = [...this.#broker.heldReplicas]
      .filter(({ isLeader, info }) => isLeader && info.topic === OFFSETS_TOPIC)
      .map(({ id }) => this.#shards.of(id))
      .filter((shard) => typeof shard !== 'string');
    const groups: ReturnType<typeof measureGroup>[] = [];
    for (const shard of shards)
      await this.#measuring.forEach(shard.ids(), (id) => {
        // The group may have been deleted, or its shard ended, during a yield.
        if (!shard.has(id)) return 0;
        const group = measureGroup(shard, id);
        groups.push(group);
        return [...group.offsets.values()].reduce((units, { length }) => units + length / 3, 1);
      });
    return groups;
  }

  close(): void {
    this.#shards.close();
  }

  /**
   * Recounts the memory that the members of each client host use, which frees the reservations of members that have
   * left. Also deletes the counts of offset bytes that have decayed to zero.
   */
  #recount(nowMs: number): void {
    this.#countedAtMs = nowMs;
    this.#memberBytesByHost.clear();
    for (const shard of this.#shards.active())
      for (const [host, bytes] of shard.memberBytes())
        this.#memberBytesByHost.set(host, (this.#memberBytesByHost.get(host) ?? 0) + bytes + MEMBER_BYTES);
    for (const [host, count] of this.#offsetBytesByHost)
      if (decayed(count, nowMs) === 0) this.#offsetBytesByHost.delete(host);
  }
}

function decayed({ atMs, bytes }: DecayingBytes, nowMs: number): number {
  return Math.max(0, bytes - ((nowMs - atMs) * NEW_OFFSETS_BYTES_PER_SECOND) / 1_000);
}

function measureGroup(shard: GroupShard, id: string) {
  const group = shard.get(id);
  const numbers = new Map<string, Map<number, number[]>>();
  const set = (topic: string, partition: number, offset: number, assigned: 0 | 1): void => {
    numbers.set(topic, (numbers.get(topic) ?? new Map()).set(partition, [partition, offset, assigned]));
  };
  for (const [topic, partitions] of shard.offsets.allCommitted(id))
    for (const [partition, { offset }] of partitions) set(topic, partition, offset, 0);
  for (const [topic, partitions] of assignedTo(group))
    for (const partition of partitions)
      set(topic, partition, shard.offsets.committed(id, topic, partition)?.offset ?? -1, 1);
  const offsets = new Map(
    Array.from(numbers, ([topic, rows]) => [topic, Float64Array.from([...rows.values()].flat())]),
  );
  return { group: id, state: stateOf(group), members: group?.members.size ?? 0, offsets };
}

function assignedTo(group: Group | ConsumerGroup | undefined): (readonly [string, readonly number[]])[] {
  if (group instanceof ConsumerGroup)
    return [...group.members.values()].flatMap(({ progress }) => [
      ...byTopicName(progress.assigned, group.topics),
    ]);
  if (group?.state !== 'stable' || group.protocolType !== CONSUMER_PROTOCOL) return [];
  return [...group.members.values()].flatMap(({ assignment }) =>
    readAssignment(assignment).map(({ topic, partitions }) => [topic, partitions] as const),
  );
}

function stateOf(group: Group | ConsumerGroup | undefined): 'empty' | 'rebalancing' | 'stable' {
  if (group === undefined || group.state === 'empty' || group.state === 'dead') return 'empty';
  return group.state === 'stable' ? 'stable' : 'rebalancing';
}
