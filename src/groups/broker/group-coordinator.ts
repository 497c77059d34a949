import type { BrokerHost, MessageSettings } from '../../engine/broker/broker-host.ts';
import { isStaleHost } from '../../engine/broker/messages.ts';
import { MAX_GROUP_BYTES_PER_HOST, NEW_OFFSETS_BYTES_PER_SECOND } from '../../engine/common/limits.ts';
import { OFFSETS_TOPIC } from '../../engine/core/coordinator-partition.ts';
import type { MeasuredGroup } from '../../engine/shared/measurements.ts';
import type { RequestContext } from '../../rpc/broker/context.ts';
import { LedShards } from '../../rpc/broker/led-shards.ts';
import { byTopicName, readAssignment } from '../core/consumer/classic-members.ts';
import { ConsumerGroup } from '../core/consumer/consumer-group.ts';
import type { Group } from '../core/group.ts';
import { GroupShard, type ShardHost } from '../core/group-shard.ts';
import type { GroupError } from '../core/membership.ts';
import { CONSUMER_PROTOCOL } from '../protocol/consumer-protocol.ts';
import { decodeShardRecord, encodeShardRecord } from './shard-records.ts';
import { matchTopics } from './topic-pattern.ts';

/** The longest pause of a client that commits offsets of ever new groups. */
const PAUSE_MAX_MS = 30_000;
/** A member takes about this much by itself. */
const MEMBER_BYTES = 1_000;
/** How often the memory that members use is counted. */
const COUNT_INTERVAL_MS = 2_000;

/** Coordinates the groups whose partition of __consumer_offsets this broker leads. */
export class GroupCoordinator {
  readonly #shards: LedShards<GroupShard>;
  readonly #broker: BrokerHost;
  /** How many bytes the clients of each host keep here. */
  #heldByHost = new Map<string, number>();
  /** How many bytes of new offsets the clients of each host have committed, less what time has forgiven. */
  readonly #offsetsByHost = new Map<string, { readonly atMs: number; readonly bytes: number }>();
  #countedAtMs = 0;

  constructor(broker: BrokerHost, settings: MessageSettings, newMemberName: () => string) {
    this.#broker = broker;
    const { steadyClock } = broker;
    this.#shards = new LedShards<GroupShard>(broker, {
      topic: OFFSETS_TOPIC,
      create: (append) => {
        const host: ShardHost = {
          ...settings.groups,
          matchTopics: (pattern, names) => matchTopics(pattern, names, () => steadyClock.nowMs()),
          newMemberName,
          append: (records, done, producer) =>
            append(
              records.map((record) => encodeShardRecord(record, steadyClock)),
              done,
              producer,
            ),
        };
        return new GroupShard(host);
      },
      begin: (shard, nowMs) => {
        shard.begin(nowMs);
        // Members of an earlier start were threads of a process that has ended.
        shard.dropMembers((host) => isStaleHost(host, settings.startId), nowMs);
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
    return this.#shards.toRead(context.partitionFor(OFFSETS_TOPIC, group));
  }

  allShards(): readonly GroupShard[] | GroupError {
    return this.#shards.all();
  }

  /** Whether a client of this host may keep so many more bytes in this broker's groups. Counts them if so. */
  hasRoomFor(clientHost: string, bytes: number): boolean {
    const held = (this.#heldByHost.get(clientHost) ?? 0) + bytes + MEMBER_BYTES;
    if (held > MAX_GROUP_BYTES_PER_HOST) return false;
    this.#heldByHost.set(clientHost, held);
    return true;
  }

  /** Returns for how many milliseconds a client of this host is muted after it has committed new offsets. */
  pauseAfter(clientHost: string, newBytes: number): number {
    const nowMs = this.#broker.clock.nowMs();
    const { atMs, bytes } = this.#offsetsByHost.get(clientHost) ?? { atMs: nowMs, bytes: 0 };
    const left = Math.max(0, bytes - ((nowMs - atMs) * NEW_OFFSETS_BYTES_PER_SECOND) / 1_000) + newBytes;
    this.#offsetsByHost.set(clientHost, { atMs: nowMs, bytes: left });
    const excess = left - MAX_GROUP_BYTES_PER_HOST;
    return excess <= 0 ? 0 : Math.min((1_000 * excess) / NEW_OFFSETS_BYTES_PER_SECOND, PAUSE_MAX_MS);
  }

  /** How much of its limit the host with the most members uses, from 0 to 1. */
  get fullness(): number {
    return Math.max(0, ...this.#heldByHost.values()) / MAX_GROUP_BYTES_PER_HOST;
  }

  /** Applies a transaction marker that was committed in a partition of __consumer_offsets. */
  readonly offsetsEnded = (partitionId: number, producerId: number, isCommit: boolean): void =>
    this.#shards.transactionEnded(partitionId, producerId, isCommit);

  /**
   * Ends sessions and rebalances that have timed out. Returns whether a pass has to follow, to write new
   * records.
   */
  tick(): boolean {
    const nowMs = this.#broker.clock.nowMs();
    if (nowMs >= this.#countedAtMs + COUNT_INTERVAL_MS) {
      this.#countedAtMs = nowMs;
      this.#heldByHost = new Map();
      for (const [host, { atMs, bytes }] of this.#offsetsByHost)
        if (((nowMs - atMs) * NEW_OFFSETS_BYTES_PER_SECOND) / 1_000 > bytes) this.#offsetsByHost.delete(host);
      for (const shard of this.#shards.active())
        for (const [host, bytes] of shard.held())
          this.#heldByHost.set(host, (this.#heldByHost.get(host) ?? 0) + bytes + MEMBER_BYTES);
    }
    return this.#shards.tick();
  }

  hostEnded(host: string): void {
    for (const shard of this.#shards.active())
      shard.dropMembers((clientHost) => clientHost === host, this.#broker.steadyClock.nowMs());
  }

  /** Leaves out groups that a new leader has not loaded yet. They are included in the next call. */
  measure(): MeasuredGroup[] {
    const nowMs = this.#broker.steadyClock.nowMs();
    return this.#broker.replicas.flatMap((replica) => {
      if (replica?.isLeader !== true || replica.info.topic !== OFFSETS_TOPIC) return [];
      const shard = this.#shards.of(replica.id);
      return typeof shard === 'string' ? [] : shard.ids().map((id) => measureGroup(shard, id, nowMs));
    });
  }

  close(): void {
    this.#shards.close();
  }
}

function measureGroup(shard: GroupShard, id: string, nowMs: number): MeasuredGroup {
  const group = shard.groups.get(id) ?? shard.consumers.get(id);
  const numbers = new Map<string, number[]>();
  const sinceMs = group?.sinceMs ?? 0;
  const add = (topic: string, partition: number, offset: number, committedAtMs = sinceMs): void => {
    const ofTopic = numbers.get(topic) ?? [];
    numbers.set(topic, ofTopic);
    ofTopic.push(partition, offset, nowMs - Math.max(sinceMs, committedAtMs));
  };
  const committed = shard.offsets.allCommitted(id);
  for (const [topic, partitions] of committed)
    for (const [partition, { offset, committedAtMs }] of partitions)
      add(topic, partition, offset, committedAtMs);
  // A group that has never committed an offset lags too.
  for (const [topic, partitions] of assignedTo(group))
    for (const partition of partitions)
      if (committed.get(topic)?.has(partition) !== true) add(topic, partition, -1);
  const offsets = new Map(Array.from(numbers, ([topic, values]) => [topic, Float64Array.from(values)]));
  return { group: id, state: stateOf(group), members: group?.members.size ?? 0, offsets };
}

function assignedTo(group: Group | ConsumerGroup | undefined): (readonly [string, readonly number[]])[] {
  if (group instanceof ConsumerGroup)
    return [...group.members.values()].flatMap(({ progress }) => [
      ...byTopicName(progress.assigned, group.topics),
    ]);
  if (group?.state !== 'stable' || group.protocolType !== CONSUMER_PROTOCOL) return [];
  return [...group.members.values()].flatMap(({ assignment }) => [...readAssignment(assignment)]);
}

function stateOf(group: Group | ConsumerGroup | undefined): MeasuredGroup['state'] {
  if (group === undefined || group.state === 'empty' || group.state === 'dead') return 'empty';
  return group.state === 'stable' ? 'stable' : 'rebalancing';
}
