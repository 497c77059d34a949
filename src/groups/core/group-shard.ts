import type { GroupSettings } from '../../engine/common/types.ts';
import type { ProducerIdentity } from '../../transactions/core/transaction.ts';
import { CONSUMER_PROTOCOL } from '../protocol/consumer-protocol.ts';
import {
  heartbeatClassic,
  joinClassic,
  leaveClassic,
  syncClassic,
  toClassic,
  toConsumer,
} from './consumer/classic-members.ts';
import {
  ConsumerGroup,
  failedHeartbeat,
  type HeartbeatResult,
  type MemberHeartbeat,
} from './consumer/consumer-group.ts';
import type { ConsumerRecord } from './consumer/records.ts';
import type { GroupTopics, TopicMatcher } from './consumer/target.ts';
import { Group, type GroupServices } from './group.ts';
import {
  type ClassicMember,
  electProtocol,
  failedJoin,
  failedSync,
  type GroupError,
  type JoinRequest,
  type JoinResult,
  lengthOf,
  type MemberIdentity,
  type SyncRequest,
  type SyncResult,
} from './membership.ts';
import { GroupOffsets, type OffsetRecord } from './offsets.ts';

const WAITING_HEARTBEAT_MS = 100;
const MIN_HEARTBEAT_MS = 10;

export interface GroupSnapshot {
  readonly generation: number;
  readonly protocolType: string | null;
  readonly protocol: string | null;
  readonly leader: string | null;
  readonly sinceMs: number;
  readonly members: readonly ClassicMember[];
}

export interface GroupRecord {
  readonly kind: 'group';
  readonly group: string;
  /** Null deletes the group. */
  readonly value: GroupSnapshot | null;
}

export type ShardRecord = OffsetRecord | GroupRecord | ConsumerRecord;

export interface GroupShardServices extends GroupSettings {
  readonly matchTopics: TopicMatcher;
  newMemberName(): string;
  /**
   * Appends the records, as one batch if they fit. Calls `done` when they are committed, or with an error. Records are
   * committed in the order in which they were appended. If `producer` is given, they belong to that producer's
   * transaction.
   *
   * The records must be encoded before this call returns, because they refer to member objects that change later.
   */
  append(
    records: readonly ShardRecord[],
    done: (error: GroupError, nowMs: number) => void,
    producer?: ProducerIdentity,
  ): void;
}

export interface OffsetCommit extends MemberIdentity {
  readonly group: string;
  /** The member's generation or epoch, or -1 if the client is not a member of the group. */
  readonly generation: number;
  readonly offsets: readonly Omit<OffsetRecord, 'kind' | 'group'>[];
  /** Set for a transactional commit. */
  readonly producer?: ProducerIdentity | undefined;
}

/**
 * The groups of one partition of __consumer_offsets, on the broker that leads it. An assignment or an offset
 * is acknowledged only once its record is committed there.
 */
export class GroupShard {
  readonly offsets: GroupOffsets;
  readonly #services: GroupShardServices;
  readonly #groupServices: GroupServices;
  readonly #classicGroups = new Map<string, Group>();
  /** The groups in the consumer protocol (KIP-848). After loading, no id is in both this map and #classicGroups. */
  readonly #consumerGroups = new Map<string, ConsumerGroup>();

  constructor(services: GroupShardServices) {
    this.#services = services;
    this.offsets = new GroupOffsets((records, done, producer) => services.append(records, done, producer));
    this.#groupServices = {
      initialRebalanceDelayMs: services.initialRebalanceDelayMs,
      groupMaxSize: services.groupMaxSize,
      newMemberName: () => services.newMemberName(),
      store: (group, stored) => services.append([recordOf(group)], stored),
    };
  }

  /**
   * Applies a record from the partition's log, with the producer id if its batch is transactional. Call it
   * for every record in order, and then call finishLoading().
   */
  replay(record: ShardRecord, producerId?: number): void {
    if (record.kind === 'offset') {
      this.offsets.replay(record, producerId);
      return;
    }
    if (record.kind === 'consumer') {
      this.#ensureConsumerGroup(record.group).replay(record);
      return;
    }
    const { group: id, value } = record;
    if (value === null) this.#classicGroups.delete(id);
    else this.#ensureClassicGroup(id, value.sinceMs).restore(value, value.members);
  }

  finishLoading(nowMs: number): void {
    for (const group of this.#classicGroups.values()) group.finishLoading(nowMs);
    for (const [id, group] of this.#consumerGroups) {
      if (!group.finishLoading(nowMs)) this.#consumerGroups.delete(id);
      // A classic group with the same id exists only if a migration between the protocols was partly written.
      else this.#classicGroups.delete(id);
    }
  }

  /**
   * Removes the members whose clients are gone. Keeps static members, which may return, unless `dropsStatic` is set.
   */
  dropMembers(isGone: (clientHost: string) => boolean, nowMs: number, dropsStatic = false): void {
    for (const group of this.#classicGroups.values()) {
      const gone = [...group.members.values()].filter(
        ({ instanceId, clientHost }) => (dropsStatic || instanceId === null) && isGone(clientHost),
      );
      const leaving = gone.map(({ id: memberId, instanceId }) => ({ memberId, instanceId }));
      if (leaving.length > 0) group.leave(leaving, nowMs, () => undefined);
    }
    for (const group of this.#consumerGroups.values())
      group.remove(
        [...group.members.values()].filter(
          ({ profile: { instanceId, clientHost } }) =>
            (dropsStatic || instanceId === null) && isGone(clientHost),
        ),
        nowMs,
      );
  }

  /** Called when this broker stops coordinating these groups. Fails the requests that wait for a rebalance. */
  end(nowMs: number): void {
    for (const group of this.#classicGroups.values()) group.close('NOT_COORDINATOR', nowMs);
    this.#classicGroups.clear();
    this.#consumerGroups.clear();
    this.offsets.clear();
  }

  /** The groups in the classic protocol. Excludes groups that consist only of offsets committed by non-members. */
  get classicGroups(): ReadonlyMap<string, Group> {
    return this.#classicGroups;
  }

  /**
   * The heartbeat interval of a member in the consumer protocol. It is short while the member waits for
   * partitions.
   */
  heartbeatIntervalMs(id: string, memberId: string, nowMs: number): number {
    const { consumerHeartbeatMs: regularMs } = this.#services;
    const group = this.#consumerGroups.get(id);
    const isAssigning = group?.state === 'assigning';
    const isWaiting = group?.members.get(memberId)?.progress.phase === 'waiting';
    if (!isAssigning && !isWaiting) return regularMs;
    const waitMs = isAssigning ? Math.ceil(group.assignableFromMs - nowMs) : WAITING_HEARTBEAT_MS;
    return Math.min(regularMs, Math.max(MIN_HEARTBEAT_MS, Math.min(waitMs, WAITING_HEARTBEAT_MS)));
  }

  get consumerGroups(): ReadonlyMap<string, ConsumerGroup> {
    return this.#consumerGroups;
  }

  get(id: string): Group | ConsumerGroup | undefined {
    return this.#classicGroups.get(id) ?? this.#consumerGroups.get(id);
  }

  ids(): string[] {
    return [
      ...new Set([...this.#classicGroups.keys(), ...this.#consumerGroups.keys(), ...this.offsets.groups()]),
    ];
  }

  /** Yields the client host of each member and the bytes that count toward that host's memory limit. */
  *memberBytes(): Iterable<[clientHost: string, bytes: number]> {
    for (const group of this.#classicGroups.values())
      for (const { clientHost, protocols, assignment } of group.members.values())
        yield [clientHost, protocols.reduce((sum, { metadata }) => sum + metadata.length, assignment.length)];
    for (const group of this.#consumerGroups.values())
      for (const { profile } of group.members.values()) {
        const { clientHost, topics, classic } = profile;
        const protocols = classic?.protocols ?? [];
        yield [clientHost, protocols.reduce((sum, { metadata }) => sum + metadata.length, lengthOf(topics))];
      }
  }

  /** Handles the timeouts of all groups. Returns whether any group had a timeout running. */
  tick(nowMs: number): boolean {
    let isBusy = false;
    for (const group of this.#classicGroups.values()) {
      isBusy ||= Number.isFinite(group.nextDeadlineMs);
      if (group.nextDeadlineMs <= nowMs) group.tick(nowMs);
    }
    for (const [id, group] of this.#consumerGroups) {
      isBusy ||= group.members.size > 0;
      group.tick(nowMs);
      this.#downgrade(id, nowMs);
    }
    return isBusy;
  }

  consumerHeartbeat(
    id: string,
    request: MemberHeartbeat,
    topics: GroupTopics,
    nowMs: number,
    respond: (result: HeartbeatResult) => void,
  ): void {
    const error = this.#prepareConsumerGroup(id, request, topics, nowMs);
    if (error === 'NONE') this.#ensureConsumerGroup(id).heartbeat(request, topics, nowMs, respond);
    else respond(failedHeartbeat(error));
    if (request.epoch < 0) this.#downgrade(id, nowMs);
  }

  join(id: string, request: JoinRequest, nowMs: number, respond: (result: JoinResult) => void): void {
    const group = this.#classicGroups.get(id);
    const consumerGroup = this.#consumerGroups.get(id);
    if (consumerGroup !== undefined && consumerGroup.state !== 'empty') {
      joinClassic(consumerGroup, request, this.#services.newMemberName(), nowMs, respond);
      return;
    }
    if (consumerGroup !== undefined) {
      this.#consumerGroups.delete(id);
      this.#services.append(consumerGroup.tombstones(), () => undefined);
    }
    if (group !== undefined) group.join(request, nowMs, respond);
    // A client that already has a member id was in a group that is gone. It has to join without an id.
    else if (request.memberId !== '') respond(failedJoin('UNKNOWN_MEMBER_ID', request.memberId));
    else this.#ensureClassicGroup(id, nowMs).join(request, nowMs, respond);
  }

  sync(id: string, request: SyncRequest, nowMs: number, respond: (result: SyncResult) => void): void {
    const group = this.#classicGroups.get(id);
    const consumerGroup = this.#consumerGroups.get(id);
    if (consumerGroup !== undefined) respond(syncClassic(consumerGroup, request));
    else if (group === undefined) respond(failedSync('UNKNOWN_MEMBER_ID'));
    else group.sync(request, nowMs, respond);
  }

  heartbeat(id: string, member: MemberIdentity, generation: number, nowMs: number): GroupError {
    const consumerGroup = this.#consumerGroups.get(id);
    if (consumerGroup !== undefined) return heartbeatClassic(consumerGroup, member, generation, nowMs);
    return this.#classicGroups.get(id)?.heartbeat(member, generation, nowMs) ?? 'UNKNOWN_MEMBER_ID';
  }

  /** Responds with one error code per member. */
  leave(
    id: string,
    members: readonly MemberIdentity[],
    nowMs: number,
    respond: (errors: readonly GroupError[]) => void,
  ): void {
    const consumerGroup = this.#consumerGroups.get(id);
    const group = this.#classicGroups.get(id);
    if (consumerGroup !== undefined) {
      leaveClassic(consumerGroup, members, nowMs, respond);
      this.#downgrade(id, nowMs);
    } else if (group !== undefined) group.leave(members, nowMs, respond);
    else respond(members.map(() => 'UNKNOWN_MEMBER_ID'));
  }

  /**
   * Validates and stores an offset commit. If the group does not exist, a client that claims to be a member gets
   * GROUP_ID_NOT_FOUND, but a non-member can still commit.
   */
  commit(commit: OffsetCommit, nowMs: number, respond: (error: GroupError) => void): void {
    const { group: id, generation, offsets, producer } = commit;
    const withoutGroup = generation < 0 ? 'NONE' : 'GROUP_ID_NOT_FOUND';
    const group = this.#classicGroups.get(id);
    // Older transactional producers send no member id, so skip the membership check. An outdated producer is still
    // rejected because of its producer epoch.
    const isAnonymous = producer !== undefined && generation < 0 && commit.memberId === '';
    const error = isAnonymous
      ? 'NONE'
      : (group?.commitError(commit, generation, producer !== undefined, nowMs) ??
        this.#consumerGroups.get(id)?.commitError(commit.memberId, generation, offsets) ??
        withoutGroup);
    const records = offsets.map((each): OffsetRecord => ({ kind: 'offset', group: id, ...each }));
    if (error !== 'NONE' || offsets.length === 0) respond(error);
    else this.offsets.write(records, respond, producer);
  }

  has(id: string): boolean {
    return this.get(id) !== undefined || this.offsets.has(id);
  }

  /** Deletes the offsets of these partitions, whether or not the group has members. */
  deleteOffsets(
    id: string,
    partitions: readonly Pick<OffsetRecord, 'topic' | 'partition'>[],
    respond: (error: GroupError) => void,
  ): void {
    if (partitions.length === 0) respond('NONE');
    else
      this.offsets.write(
        partitions.map((each) => ({ ...each, kind: 'offset', group: id, value: null })),
        respond,
      );
  }

  /** Deletes an empty group and its offsets. */
  delete(id: string, respond: (error: GroupError) => void): void {
    const state = this.get(id)?.state ?? 'empty';
    if (!this.has(id)) respond('GROUP_ID_NOT_FOUND');
    else if (state !== 'empty') respond('NON_EMPTY_GROUP');
    else this.#deleteGroup(id, respond);
  }

  /**
   * Deletes the expired offsets of these groups, and the empty groups that have no offsets left. An offset expires when
   * it is older than `offsetsRetentionMs` and its group has been empty for at least that long.
   */
  expire(nowMs: number, ids: readonly string[]): void {
    const beforeMs = nowMs - this.#services.offsetsRetentionMs;
    // Skip groups that are writing an offset. A tombstone would follow the new offset in the log, and delete it.
    const writing = new Set(this.offsets.uncommitted().map(({ group }) => group));
    for (const id of ids) {
      const group = this.get(id);
      if (!this.has(id) || writing.has(id) || group?.isUnused === false) continue;
      const offsets = this.offsets.recordsOf(id);
      const isRecent = (group?.sinceMs ?? 0) > beforeMs;
      const expired = offsets.filter(({ value }) => !isRecent && (value?.committedAtMs ?? 0) <= beforeMs);
      if (expired.length === offsets.length) this.#deleteGroup(id, () => undefined);
      else if (expired.length > 0) this.offsets.write(expired.map(tombstoneOf), () => undefined);
    }
  }

  #ensureClassicGroup(id: string, nowMs: number): Group {
    const known = this.#classicGroups.get(id);
    if (known !== undefined) return known;
    const group = new Group(id, this.#groupServices, nowMs);
    this.#classicGroups.set(id, group);
    return group;
  }

  /**
   * Checks that a heartbeat can be served by a group in the consumer protocol, and upgrades a classic group if needed.
   * Only a joining member may create or upgrade a group.
   */
  #prepareConsumerGroup(
    id: string,
    request: MemberHeartbeat,
    topics: GroupTopics,
    nowMs: number,
  ): GroupError {
    if (request.epoch !== 0) return this.#consumerGroups.has(id) ? 'NONE' : 'GROUP_ID_NOT_FOUND';
    const classic = this.#classicGroups.get(id);
    if (classic === undefined) return 'NONE';
    // Validate the request against an empty group first, so that an invalid request does not cause an upgrade.
    const error = new ConsumerGroup(id, this.#services).validate(request);
    if (error !== 'NONE') return error;
    return this.#upgrade(classic, topics, nowMs) ? 'NONE' : 'GROUP_ID_NOT_FOUND';
  }

  /**
   * Migrates a classic group to the consumer protocol when a member joins with that protocol. The other
   * members keep their partitions and the classic protocol. Returns false unless all of them are consumers.
   */
  #upgrade(group: Group, topics: GroupTopics, nowMs: number): boolean {
    const { id, generation } = group;
    const members = Array.from(group.members.values(), (each) => toConsumer(each, topics)).filter(
      (each) => each !== undefined,
    );
    const isConsumer = group.members.size === 0 || group.protocolType === CONSUMER_PROTOCOL;
    if (!isConsumer || members.length < group.members.size) return false;
    group.close('REBALANCE_IN_PROGRESS', nowMs);
    this.#classicGroups.delete(id);
    this.#services.append([{ kind: 'group', group: id, value: null }], () => undefined);
    if (members.length > 0) this.#ensureConsumerGroup(id).adopt(members, generation, nowMs);
    return true;
  }

  /** Migrates a group back to the classic protocol if all its members use that protocol, and starts a rebalance. */
  #downgrade(id: string, nowMs: number): void {
    const consumerGroup = this.#consumerGroups.get(id);
    const members = consumerGroup && toClassic(consumerGroup);
    if (consumerGroup === undefined || members === undefined) return;
    this.#consumerGroups.delete(id);
    const group = this.#ensureClassicGroup(id, nowMs);
    const [{ id: leader }] = members;
    // Take the generation from the members' epochs, not from the group epoch, which is higher by now. A member would
    // lose its partitions if the generation differed from its epoch.
    const generation = Math.max(
      ...Array.from(consumerGroup.members.values(), ({ progress }) => progress.epoch),
    );
    const protocol = electProtocol(members);
    group.restore({ generation, protocolType: CONSUMER_PROTOCOL, protocol, leader, sinceMs: nowMs }, members);
    group.rebalance(nowMs);
    this.#services.append([...consumerGroup.tombstones(), recordOf(group)], () => undefined);
  }

  #ensureConsumerGroup(id: string): ConsumerGroup {
    const known = this.#consumerGroups.get(id);
    if (known !== undefined) return known;
    const group = new ConsumerGroup(id, this.#services);
    this.#consumerGroups.set(id, group);
    return group;
  }

  #deleteGroup(id: string, respond: (error: GroupError) => void): void {
    const group = this.#classicGroups.get(id);
    const uncommitted = this.offsets.uncommitted().filter((record) => record.group === id);
    const offsets = [...this.offsets.recordsOf(id), ...uncommitted].map(tombstoneOf);
    const applyTombstones = this.offsets.reserve(offsets);
    const consumerGroup = this.#consumerGroups.get(id);
    // A member that joins from now on starts a new group, whose records follow the tombstones in the log.
    this.#consumerGroups.delete(id);
    const tombstones = consumerGroup?.tombstones() ?? [{ kind: 'group', group: id, value: null }];
    this.#services.append([...offsets, ...tombstones], (error, nowMs) => {
      if (error === 'NONE') {
        applyTombstones();
        // Keep the group if a member joined during the write. The group's next record will follow the tombstone.
        if (group?.state === 'empty' && this.#classicGroups.get(id) === group) {
          group.close('COORDINATOR_NOT_AVAILABLE', nowMs);
          this.#classicGroups.delete(id);
        }
      }
      respond(error);
    });
  }
}

/**
 * Returns the record that stores a classic group. While partitions are unassigned, the record names no leader, which
 * makes the next coordinator start a rebalance.
 */
function recordOf(group: Group): GroupRecord {
  const { generation, protocolType, sinceMs, members } = group;
  // A group that was empty has no protocol until its rebalance ends. Members that were loaded without one would make
  // every join fail.
  const protocol = group.protocol ?? electProtocol(members.values());
  const leader = group.isAssigned ? group.leader : null;
  const value = { generation, protocolType, protocol, leader, sinceMs, members: [...members.values()] };
  return { kind: 'group', group: group.id, value };
}

function tombstoneOf(record: OffsetRecord): OffsetRecord {
  return { ...record, value: null };
}
