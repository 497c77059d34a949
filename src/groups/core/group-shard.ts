import type { GroupSettings } from '../../engine/common/types.ts';
import { CONSUMER_PROTOCOL } from '../protocol/consumer-protocol.ts';
import {
  heartbeatClassic,
  joinClassic,
  leaveClassic,
  syncClassic,
  toClassic,
  toConsumer,
} from './consumer/classic-members.ts';
import { ConsumerGroup, type HeartbeatAnswer, type HeartbeatRequest } from './consumer/consumer-group.ts';
import type { ConsumerRecord } from './consumer/records.ts';
import type { GroupTopics, TopicMatcher } from './consumer/target.ts';
import { Group, type GroupHost } from './group.ts';
import {
  electProtocol,
  type GroupError,
  type JoinAnswer,
  type JoinRequest,
  lengthOf,
  type Member,
  type MemberIdentity,
  refusedJoin,
  refusedSync,
  type SyncAnswer,
  type SyncRequest,
} from './membership.ts';
import { GroupOffsets, type OffsetRecord, type TransactionalProducer } from './offsets.ts';

const WAITING_HEARTBEAT_MS = 100;
const HEARTBEAT_MIN_MS = 10;

export interface GroupSnapshot {
  readonly generation: number;
  readonly protocolType: string | null;
  readonly protocol: string | null;
  readonly leader: string | null;
  readonly sinceMs: number;
  readonly members: readonly Member[];
}

export interface GroupRecord {
  readonly kind: 'group';
  readonly group: string;
  /** Null deletes the group. */
  readonly value: GroupSnapshot | null;
}

export type ShardRecord = OffsetRecord | GroupRecord | ConsumerRecord;

export interface ShardHost extends GroupSettings {
  readonly matchTopics: TopicMatcher;
  newMemberName(): string;
  /**
   * Appends the records as one batch, and calls `done` once they are committed, or with the reason why they
   * are not. It encodes them before it returns, because members change afterwards. Batches are committed, and
   * `done` is called, in the order of the appends. With a producer the batch belongs to its transaction.
   */
  append(
    records: readonly ShardRecord[],
    done: (error: GroupError, nowMs: number) => void,
    producer?: TransactionalProducer,
  ): void;
}

export interface OffsetCommit extends MemberIdentity {
  readonly group: string;
  /** -1 for a client that is no member. */
  readonly generation: number;
  readonly offsets: readonly Omit<OffsetRecord, 'kind' | 'group'>[];
  /** Undefined for offsets that are valid at once. */
  readonly producer?: TransactionalProducer | undefined;
}

interface ReadTopic {
  readonly topicId: string;
  /** Whether the group has read another topic with the same name before. */
  readonly isNext: boolean;
}

/**
 * The groups of one partition of __consumer_offsets, on the broker that leads it. An assignment or an offset
 * is acknowledged only once its record is committed there.
 */
export class GroupShard {
  readonly offsets: GroupOffsets;
  readonly #host: ShardHost;
  readonly #groupHost: GroupHost;
  readonly #groups = new Map<string, Group>();
  /** The groups in the newer protocol. An id is in one of both maps. */
  readonly #consumers = new Map<string, ConsumerGroup>();
  /** For each group and partition, the topic for which a member last asked for the offset. */
  readonly #reading = new WeakMap<Group | ConsumerGroup, Map<string, ReadTopic>>();

  constructor(host: ShardHost) {
    this.#host = host;
    this.offsets = new GroupOffsets((records, done, producer) => host.append(records, done, producer));
    this.#groupHost = {
      initialRebalanceDelayMs: host.initialRebalanceDelayMs,
      groupMaxSize: host.groupMaxSize,
      newMemberName: () => host.newMemberName(),
      store: (group, stored) => host.append([recordOf(group)], stored),
    };
  }

  /**
   * Applies a record of the partition's log. Call it for all of them in order, with the producer id of a
   * transactional batch, and then begin().
   */
  replay(record: ShardRecord, producerId?: number): void {
    if (record.kind === 'offset') {
      this.offsets.replay(record, producerId);
      return;
    }
    if (record.kind === 'consumer') {
      this.#consumerOf(record.group).replay(record);
      return;
    }
    const { group: id, value } = record;
    if (value === null) this.#groups.delete(id);
    else this.#groupOf(id, value.sinceMs).restore(value, value.members);
  }

  begin(nowMs: number): void {
    for (const group of this.#groups.values()) group.begin(nowMs);
    for (const [id, group] of this.#consumers) {
      if (!group.begin(nowMs)) this.#consumers.delete(id);
      // The group is in both maps only if half of a protocol change was written.
      else this.#groups.delete(id);
    }
  }

  /** Members whose hosts are gone leave at once. Static members keep their places for their return. */
  dropMembers(isGone: (clientHost: string) => boolean, nowMs: number): void {
    for (const group of this.#groups.values()) {
      const gone = [...group.members.values()].filter(
        ({ instanceId, clientHost }) => instanceId === null && isGone(clientHost),
      );
      const leaving = gone.map(({ id: memberId, instanceId }) => ({ memberId, instanceId }));
      if (leaving.length > 0) group.leave(leaving, nowMs, () => undefined);
    }
    for (const group of this.#consumers.values())
      group.remove(
        [...group.members.values()].filter(
          ({ profile: { instanceId, clientHost } }) => instanceId === null && isGone(clientHost),
        ),
        nowMs,
      );
  }

  /** Another broker coordinates these groups from now on. Members whose requests wait are told so. */
  end(nowMs: number): void {
    for (const group of this.#groups.values()) group.end('NOT_COORDINATOR', nowMs);
    this.#groups.clear();
    this.#consumers.clear();
    this.offsets.clear();
  }

  /**
   * The groups in the classic protocol, without those that only have offsets of clients that are no members.
   */
  get groups(): ReadonlyMap<string, Group> {
    return this.#groups;
  }

  /**
   * How long a member in the newer protocol waits before its next heartbeat. It is short if the member may
   * get partitions then.
   */
  heartbeatMsOf(id: string, memberId: string, nowMs: number): number {
    const { consumerHeartbeatMs: regularMs } = this.#host;
    const group = this.#consumers.get(id);
    const isAssigning = group?.state === 'assigning';
    const isWaiting = group?.members.get(memberId)?.progress.phase === 'waiting';
    if (!isAssigning && !isWaiting) return regularMs;
    const waitMs = isAssigning ? Math.ceil(group.assignableFromMs - nowMs) : WAITING_HEARTBEAT_MS;
    return Math.min(regularMs, Math.max(HEARTBEAT_MIN_MS, Math.min(waitMs, WAITING_HEARTBEAT_MS)));
  }

  /** The groups in the newer protocol. */
  get consumers(): ReadonlyMap<string, ConsumerGroup> {
    return this.#consumers;
  }

  ids(): string[] {
    return [...new Set([...this.#groups.keys(), ...this.#consumers.keys(), ...this.offsets.groups()])];
  }

  /** How many bytes each member has sent to be kept here, with the host of its client. */
  *held(): Iterable<[clientHost: string, bytes: number]> {
    for (const group of this.#groups.values())
      for (const { clientHost, protocols, assignment } of group.members.values())
        yield [clientHost, protocols.reduce((sum, { metadata }) => sum + metadata.length, assignment.length)];
    for (const group of this.#consumers.values())
      for (const { profile } of group.members.values()) yield [profile.clientHost, lengthOf(profile.topics)];
  }

  tick(nowMs: number): void {
    for (const group of this.#groups.values()) if (group.nextDeadlineMs <= nowMs) group.tick(nowMs);
    for (const [id, group] of this.#consumers) {
      group.tick(nowMs);
      this.#downgrade(id, nowMs);
    }
  }

  /** Serves a member in the newer protocol. */
  consumerHeartbeat(
    id: string,
    request: HeartbeatRequest,
    topics: GroupTopics,
    nowMs: number,
    answer: (answer: HeartbeatAnswer) => void,
  ): void {
    const classic = this.#groups.get(id);
    const isNew = request.epoch === 0;
    if (classic !== undefined && isNew) {
      // A member that is refused must not move the others to its protocol.
      const error = new ConsumerGroup(id, this.#host).errorOf(request);
      if (error !== 'NONE') {
        answer({ error, epoch: 0, assigned: undefined });
        return;
      }
    }
    const isPossible =
      classic === undefined
        ? isNew || this.#consumers.has(id)
        : isNew && this.#upgrade(classic, topics, nowMs);
    if (isPossible) this.#consumerOf(id).heartbeat(request, topics, nowMs, answer);
    else answer({ error: 'GROUP_ID_NOT_FOUND', epoch: 0, assigned: undefined });
    if (request.epoch < 0) this.#downgrade(id, nowMs);
  }

  join(id: string, request: JoinRequest, nowMs: number, answer: (answer: JoinAnswer) => void): void {
    const group = this.#groups.get(id);
    const consumers = this.#consumers.get(id);
    if (consumers !== undefined && consumers.state !== 'empty') {
      joinClassic(consumers, request, this.#host.newMemberName(), nowMs, answer);
      return;
    }
    if (consumers !== undefined) {
      this.#consumers.delete(id);
      this.#host.append(consumers.deletions(), () => undefined);
    }
    if (group !== undefined) group.join(request, nowMs, answer);
    // A client that has a member id already was in a group that is gone. It has to join without an id.
    else if (request.memberId !== '') answer(refusedJoin('UNKNOWN_MEMBER_ID', request.memberId));
    else this.#groupOf(id, nowMs).join(request, nowMs, answer);
  }

  sync(id: string, request: SyncRequest, nowMs: number, answer: (answer: SyncAnswer) => void): void {
    const group = this.#groups.get(id);
    const consumers = this.#consumers.get(id);
    if (consumers !== undefined) answer(syncClassic(consumers, request));
    else if (group === undefined) answer(refusedSync('UNKNOWN_MEMBER_ID'));
    else group.sync(request, nowMs, answer);
  }

  heartbeat(id: string, member: MemberIdentity, generation: number, nowMs: number): GroupError {
    const consumers = this.#consumers.get(id);
    if (consumers !== undefined) return heartbeatClassic(consumers, member, generation, nowMs);
    return this.#groups.get(id)?.heartbeat(member, generation, nowMs) ?? 'UNKNOWN_MEMBER_ID';
  }

  /** Answers with one error for each member. */
  leave(
    id: string,
    members: readonly MemberIdentity[],
    nowMs: number,
    answer: (errors: readonly GroupError[]) => void,
  ): void {
    const consumers = this.#consumers.get(id);
    const group = this.#groups.get(id);
    if (consumers !== undefined) {
      leaveClassic(consumers, members, nowMs, answer);
      this.#downgrade(id, nowMs);
    } else if (group !== undefined) group.leave(members, nowMs, answer);
    else answer(members.map(() => 'UNKNOWN_MEMBER_ID'));
  }

  /**
   * Notes that a member begins to read this partition where the group has stopped. Returns whether the group
   * has read another topic of this name before, which was deleted. Then all records of this one are new.
   */
  begins(id: string, topic: string, partition: number, topicId: string): boolean {
    const group = this.#groups.get(id) ?? this.#consumers.get(id);
    if (group === undefined || group.members.size === 0) return false;
    const topics = this.#reading.get(group) ?? new Map<string, ReadTopic>();
    this.#reading.set(group, topics);
    const name = `${topic} ${partition}`;
    const before = topics.get(name);
    const isNext = before !== undefined && (before.isNext || before.topicId !== topicId);
    topics.set(name, { topicId, isNext });
    return isNext;
  }

  /**
   * The topic that a member reads under this name. It may have been deleted since, and another one may have
   * its name. Undefined if it is not known.
   */
  topicReadBy(id: string, topic: string, partition: number): string | undefined {
    const group = this.#groups.get(id) ?? this.#consumers.get(id);
    return group && this.#reading.get(group)?.get(`${topic} ${partition}`)?.topicId;
  }

  /** Answers GROUP_ID_NOT_FOUND to a member of a group that is gone. Other clients need no group. */
  commit(commit: OffsetCommit, nowMs: number, answer: (error: GroupError) => void): void {
    const { group: id, generation, offsets, producer } = commit;
    const withoutGroup = generation < 0 ? 'NONE' : 'GROUP_ID_NOT_FOUND';
    const group = this.#groups.get(id);
    // Old transactional producers do not say which member they work for. Their epoch fences them.
    const isNameless = producer !== undefined && generation < 0 && commit.memberId === '';
    const error = isNameless
      ? 'NONE'
      : (group?.commitError(commit, generation, nowMs) ??
        this.#consumers.get(id)?.commitError(commit.memberId, generation, offsets) ??
        withoutGroup);
    const records = offsets.map((each): OffsetRecord => ({ ...each, kind: 'offset', group: id }));
    if (error !== 'NONE' || offsets.length === 0) answer(error);
    else this.offsets.write(records, answer, producer);
  }

  has(id: string): boolean {
    return this.#groups.has(id) || this.#consumers.has(id) || this.offsets.has(id);
  }

  /** Deletes the offsets of these partitions, whether or not the group has members. */
  deleteOffsets(
    id: string,
    partitions: readonly Pick<OffsetRecord, 'topic' | 'partition'>[],
    answer: (error: GroupError) => void,
  ): void {
    if (partitions.length === 0) answer('NONE');
    else
      this.offsets.write(
        partitions.map((each) => ({ ...each, kind: 'offset', group: id, value: null })),
        answer,
      );
  }

  /** Deletes a group without members, with all its offsets. */
  delete(id: string, answer: (error: GroupError) => void): void {
    const group = this.#groups.get(id);
    if (!this.has(id)) answer('GROUP_ID_NOT_FOUND');
    else if ((group ?? this.#consumers.get(id) ?? { state: 'empty' }).state !== 'empty')
      answer('NON_EMPTY_GROUP');
    else this.#forget(id, answer);
  }

  /**
   * Deletes the offsets that are older than the retention, in groups that have had no members for as long,
   * and the groups that have no offsets left.
   */
  expire(nowMs: number): void {
    const beforeMs = nowMs - this.#host.offsetsRetentionMs;
    const busy = new Set(this.offsets.undecided().map(({ group }) => group));
    for (const id of this.ids()) {
      const group = this.#groups.get(id);
      // A deletion would follow an offset that is being written, and delete that too.
      const hasMembers = group?.isUnused === false || (this.#consumers.get(id)?.members.size ?? 0) > 0;
      if (busy.has(id) || hasMembers) continue;
      const offsets = this.offsets.recordsOf(id);
      const isRecent = ((group ?? this.#consumers.get(id))?.sinceMs ?? 0) > beforeMs;
      const expired = offsets.filter(({ value }) => !isRecent && (value?.committedAtMs ?? 0) <= beforeMs);
      if (expired.length === offsets.length) this.#forget(id, () => undefined);
      else if (expired.length > 0) this.offsets.write(expired.map(deletionOf), () => undefined);
    }
  }

  #groupOf(id: string, nowMs: number): Group {
    const known = this.#groups.get(id);
    if (known !== undefined) return known;
    const group = new Group(id, this.#groupHost, nowMs);
    this.#groups.set(id, group);
    return group;
  }

  /**
   * Moves a group to the newer protocol, because a member has joined that uses it. The other members keep
   * their partitions, and the classic protocol. Returns whether all of them are consumers.
   */
  #upgrade(group: Group, topics: GroupTopics, nowMs: number): boolean {
    const { id, generation } = group;
    const members = Array.from(group.members.values(), (each) => toConsumer(each, topics)).filter(
      (each) => each !== undefined,
    );
    const isConsumer = group.members.size === 0 || group.protocolType === CONSUMER_PROTOCOL;
    if (!isConsumer || members.length < group.members.size) return false;
    group.end('REBALANCE_IN_PROGRESS', nowMs);
    this.#groups.delete(id);
    this.#host.append([{ kind: 'group', group: id, value: null }], () => undefined);
    if (members.length > 0) this.#consumerOf(id).adopt(members, generation, nowMs);
    return true;
  }

  /** Moves a group back to the classic protocol once all of its members use that. They join again. */
  #downgrade(id: string, nowMs: number): void {
    const consumers = this.#consumers.get(id);
    const members = consumers && toClassic(consumers);
    if (consumers === undefined || members === undefined) return;
    this.#consumers.delete(id);
    const group = this.#groupOf(id, nowMs);
    const [{ id: leader }] = members;
    // The group's own epoch is higher by now, and members with another one would lose their partitions.
    const generation = Math.max(...Array.from(consumers.members.values(), ({ progress }) => progress.epoch));
    const protocol = electProtocol(members);
    group.restore({ generation, protocolType: CONSUMER_PROTOCOL, protocol, leader, sinceMs: nowMs }, members);
    group.rebalance(nowMs);
    this.#host.append([...consumers.deletions(), recordOf(group)], () => undefined);
  }

  #consumerOf(id: string): ConsumerGroup {
    const known = this.#consumers.get(id);
    if (known !== undefined) return known;
    const group = new ConsumerGroup(id, this.#host);
    this.#consumers.set(id, group);
    return group;
  }

  #forget(id: string, answer: (error: GroupError) => void): void {
    const group = this.#groups.get(id);
    const undecided = this.offsets.undecided().filter((record) => record.group === id);
    const offsets = [...this.offsets.recordsOf(id), ...undecided].map(deletionOf);
    const forgetOffsets = this.offsets.expect(offsets);
    const consumers = this.#consumers.get(id);
    // A member that joins from now on begins a new group, whose records follow the deletion in the log.
    this.#consumers.delete(id);
    const deletions = consumers?.deletions() ?? [{ kind: 'group', group: id, value: null }];
    this.#host.append([...offsets, ...deletions], (error, nowMs) => {
      if (error === 'NONE') {
        forgetOffsets();
        // A member that has joined meanwhile keeps the group: its record will follow the deletion in the log.
        if (group?.state === 'empty' && this.#groups.get(id) === group) {
          group.end('COORDINATOR_NOT_AVAILABLE', nowMs);
          this.#groups.delete(id);
        }
      }
      answer(error);
    });
  }
}

/** If the record has no leader, the next coordinator begins with a rebalance. */
function recordOf(group: Group): GroupRecord {
  const { generation, protocolType, protocol, sinceMs, members } = group;
  const leader = group.isAssigned ? group.leader : null;
  const value = { generation, protocolType, protocol, leader, sinceMs, members: [...members.values()] };
  return { kind: 'group', group: group.id, value };
}

function deletionOf(record: OffsetRecord): OffsetRecord {
  return { ...record, value: null };
}
