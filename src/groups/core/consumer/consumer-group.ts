import { NO_PARTITIONS, type TopicPartitions } from '../assignors/assignor.ts';
import type { GroupError } from '../membership.ts';
import { RecordWriter } from '../record-writer.ts';
import { type ConsumerMember, ConsumerMembers, JUST_JOINED, NEW_PROFILE } from './consumer-members.ts';
import { holdsAll, NOTHING_HELD, reconcile } from './reconcile.ts';
import type {
  ClassicProfile,
  ConsumerRecord,
  HeldPartitions,
  MemberProfile,
  MemberProgress,
  PartName,
  PartValue,
} from './records.ts';
import {
  assignTarget,
  electAssignor,
  type GroupTopics,
  hasForbidden,
  isSamePartitions,
  resolveSubscriptions,
  serverAssignors,
  type TopicMatcher,
} from './target.ts';

/**
 * The epoch of a static member that has left temporarily. The member keeps its partitions until it returns or its
 * session expires.
 */
const STATIC_LEAVE_EPOCH = -2;
const MAX_PATTERNS_PER_GROUP = 20;
/** How often a group checks whether its subscribed topics have changed. */
const RESOLVE_INTERVAL_MS = 1_000;
/** While members keep joining, a new group waits at most this many times `consumerAssignmentMs`. */
const MAX_INITIAL_DELAYS = 3;
/** While a new group has only one member, it waits this fraction of `consumerAssignmentMs` for more members to join. */
const SINGLE_MEMBER_DELAY_FRACTION = 1 / 4;

export interface ConsumerGroupServices {
  readonly groupMaxSize: number;
  readonly consumerSessionMs: number;
  readonly consumerAssignmentMs: number;
  readonly matchTopics: TopicMatcher;
  append(records: readonly ConsumerRecord[], done: (error: GroupError, nowMs: number) => void): void;
}

export interface MemberHeartbeat
  extends Partial<Pick<MemberProfile, 'rackId' | 'topics' | 'pattern' | 'rebalanceTimeoutMs' | 'assignor'>>,
    Pick<MemberProfile, 'instanceId' | 'clientId' | 'clientHost'> {
  readonly memberId: string;
  /** 0 to join, -1 to leave, -2 for a static member that leaves temporarily. */
  readonly epoch: number;
  /** The partitions that the member owns, or undefined if unchanged. */
  readonly owned: TopicPartitions | undefined;
  /** Whether the member may describe a topic that its pattern matches. Undefined allows all topics. */
  readonly mayDescribe?: ((topic: string) => boolean) | undefined;
  /** Set for a member in the classic protocol. */
  readonly classic?: ClassicProfile;
}

/** A member and its current partitions, taken over from a classic group that migrates to the consumer protocol. */
export interface AdoptedMember {
  readonly id: string;
  readonly profile: MemberProfile;
  readonly assigned: TopicPartitions;
}

export interface HeartbeatResult {
  readonly error: GroupError;
  readonly epoch: number;
  /** The member's partitions by topic id, or undefined if the member already knows them. */
  readonly assigned: HeldPartitions | undefined;
}

export function failedHeartbeat(error: GroupError): HeartbeatResult {
  return { error, epoch: 0, assigned: undefined };
}

export type ConsumerGroupState = 'empty' | 'assigning' | 'reconciling' | 'stable';

/**
 * A group in the consumer protocol (KIP-848). The coordinator computes a target for each member: the partitions that
 * the member should own. Changes of members or topics lead to a new group epoch with new targets. Each member moves
 * toward its target through its own heartbeats, so a rebalance never stops the whole group.
 */
export class ConsumerGroup {
  readonly id: string;
  readonly #services: ConsumerGroupServices;
  readonly #writer: RecordWriter<ConsumerRecord>;
  readonly #members: ConsumerMembers;
  readonly #targets = new Map<string, TopicPartitions>();
  #epoch = 0;
  /** The group epoch that the target was computed for. */
  #targetEpoch = 0;
  #sinceMs = 0;
  #topicsHash = 0;
  #topics: GroupTopics = new Map();
  #resolvedAtMs = Number.NEGATIVE_INFINITY;
  #assignedAtMs = Number.NEGATIVE_INFINITY;
  /** `#firstJoinMs` is when a member last joined the empty group. `#lastJoinMs` is when any member last joined. */
  #firstJoinMs = Number.NEGATIVE_INFINITY;
  #lastJoinMs = Number.NEGATIVE_INFINITY;

  constructor(id: string, services: ConsumerGroupServices) {
    this.id = id;
    this.#services = services;
    this.#members = new ConsumerMembers(services.consumerSessionMs);
    this.#writer = new RecordWriter(services.append, ({ part, member }) => `${part} ${member}`);
  }

  get members(): ReadonlyMap<string, ConsumerMember> {
    return this.#members.byId;
  }

  get epoch(): number {
    return this.#epoch;
  }

  get targetEpoch(): number {
    return this.#targetEpoch;
  }

  /**
   * The time until which a new target assignment is delayed, unless it is urgent. A new group waits briefly for more
   * members to join. Otherwise its first member would get all partitions, and have to revoke most of them again.
   */
  get assignableFromMs(): number {
    const delayMs = this.#services.consumerAssignmentMs;
    if (this.#targets.size > 0) return this.#assignedAtMs + delayMs;
    if (this.members.size <= 1) return this.#firstJoinMs + delayMs * SINGLE_MEMBER_DELAY_FRACTION;
    return Math.min(this.#lastJoinMs + delayMs, this.#firstJoinMs + MAX_INITIAL_DELAYS * delayMs);
  }

  /** When the current target was computed, or when the last member left. */
  get sinceMs(): number {
    return this.#sinceMs;
  }

  get assignor(): string {
    return electAssignor(this.#profiles);
  }

  get state(): ConsumerGroupState {
    if (this.members.size === 0) return 'empty';
    if (this.#epoch > this.#targetEpoch) return 'assigning';
    for (const { progress } of this.members.values())
      if (progress.phase !== 'stable' || progress.epoch !== this.#epoch) return 'reconciling';
    return 'stable';
  }

  get isUnused(): boolean {
    return this.members.size === 0;
  }

  /** The topic metadata as of the last heartbeat. */
  get topics(): GroupTopics {
    return this.#topics;
  }

  targetOf(memberId: string): TopicPartitions {
    return this.#targets.get(memberId) ?? NO_PARTITIONS;
  }

  /** Applies a record from the log. Call finishLoading() after the last one. */
  replay(record: ConsumerRecord): void {
    this.#writer.restore(record);
  }

  /**
   * Rebuilds the group from the replayed records, and returns whether the group exists. Each member gets a full session
   * timeout to find this coordinator.
   */
  finishLoading(nowMs: number): boolean {
    const progresses = new Map<string, MemberProgress>();
    for (const { part, member, value } of this.#writer.records) {
      if (value === null) continue;
      if (part === 'group') {
        this.#epoch = value.epoch;
        this.#topicsHash = value.topicsHash;
      } else if (part === 'targetEpoch') {
        this.#targetEpoch = value.epoch;
        this.#sinceMs = value.atMs;
      } else if (part === 'target') this.#targets.set(member, value);
      else if (part === 'progress') progresses.set(member, value);
      else this.#members.add(member, value, nowMs);
    }
    for (const member of this.members.values())
      this.#members.setProgress(member, progresses.get(member.id) ?? JUST_JOINED, nowMs);
    return this.#epoch > 0;
  }

  heartbeat(
    request: MemberHeartbeat,
    topics: GroupTopics,
    nowMs: number,
    respond: (result: HeartbeatResult) => void,
  ): void {
    const error = this.validate(request);
    if (error !== 'NONE') {
      respond(failedHeartbeat(error));
      return;
    }
    if (request.epoch < 0) {
      this.#leave(this.#members.get(request.memberId) as ConsumerMember, request.epoch, nowMs);
      this.#writer.write((error) => respond({ error, epoch: request.epoch, assigned: undefined }), nowMs);
      return;
    }
    const member = request.epoch === 0 ? this.#join(request, nowMs) : this.#members.get(request.memberId);
    if (member === undefined) throw new Error('An unknown member passed validation.');
    const isUpToDate = request.epoch === member.progress.epoch && request.epoch > 0;
    const known = isUpToDate ? member.progress.assigned : undefined;
    this.#updateProfile(member, request);
    const { mayDescribe = () => true } = request;
    // On the member's first heartbeat to this coordinator, check its target for topics that it may not describe. The
    // target may have been computed by another coordinator, or before the member's permissions were known.
    const isForbidden =
      member.mayDescribe === undefined && hasForbidden(member, this.targetOf(member.id), topics, mayDescribe);
    if (isForbidden) this.#bumpEpoch();
    member.mayDescribe = mayDescribe;
    // For a classic member, compute the target without the usual delay. The member would otherwise keep rejoining.
    this.#refresh(topics, nowMs, request.classic !== undefined || isForbidden);
    this.#advance(member, request.owned, nowMs);
    this.keepAlive(member, nowMs);
    const { epoch, assigned } = member.progress;
    // Send the assignment if it has changed. Also send it if the heartbeat repeats its optional fields, which a member
    // does after it has missed a response.
    const shouldSend =
      assigned !== known || (request.owned !== undefined && request.rebalanceTimeoutMs !== undefined);
    this.#writer.write(
      (error) => respond({ error, epoch, assigned: shouldSend ? assigned : undefined }),
      nowMs,
    );
  }

  /** Checks whether a client may commit offsets of these partitions. A non-member has epoch -1. */
  commitError(
    memberId: string,
    epoch: number,
    partitions: readonly { readonly topic: string; readonly partition: number }[],
  ): GroupError {
    if (epoch < 0 && this.members.size === 0) return 'NONE';
    const member = this.#members.get(memberId);
    if (member === undefined) return 'UNKNOWN_MEMBER_ID';
    const { assigned, revoking, epoch: current } = member.progress;
    if (epoch === current) return 'NONE';
    // The member may not know its new epoch yet. Accept an older epoch if the member has owned all these partitions
    // ever since that epoch.
    const ownsAll = partitions.every(({ topic, partition }) => {
      const id = this.#topics.get(topic)?.topicId ?? '';
      const since = assigned.get(id)?.get(partition) ?? revoking.get(id)?.get(partition);
      return since !== undefined && since <= epoch;
    });
    if (ownsAll && epoch < current) return 'NONE';
    return member.profile.classic === null ? 'STALE_MEMBER_EPOCH' : 'ILLEGAL_GENERATION';
  }

  /** Checks whether a client may fetch offsets with this epoch. A non-member has epoch -1. */
  fetchError(memberId: string | null, epoch: number): GroupError {
    if (epoch < 0 || memberId === null) return 'NONE';
    const member = this.#members.get(memberId);
    if (member === undefined) return 'UNKNOWN_MEMBER_ID';
    return member.progress.epoch === epoch ? 'NONE' : 'STALE_MEMBER_EPOCH';
  }

  subscribesTo(topic: string): boolean {
    for (const { topics, pattern } of this.#profiles)
      if (
        topics.includes(topic) ||
        (pattern !== null && this.#services.matchTopics(pattern, [topic])?.length === 1)
      )
        return true;
    return false;
  }

  getStatic(instanceId: string | null): ConsumerMember | undefined {
    return this.#members.getStatic(instanceId);
  }

  keepAlive(member: ConsumerMember, nowMs: number): void {
    this.#members.keepAlive(member, nowMs);
  }

  /** Whether the member's next request would bring it closer to its target. */
  hasNextStep(member: ConsumerMember): boolean {
    const { phase, epoch } = member.progress;
    return phase === 'revoking' || epoch < this.#epoch || this.#nextOf(member, undefined) !== member.progress;
  }

  /** Gives a classic member its rebalance timeout to rejoin. tick() removes the member if it misses that deadline. */
  expectStep(member: ConsumerMember, nowMs: number): void {
    member.stepEndsMs = Math.min(member.stepEndsMs, nowMs + member.profile.rebalanceTimeoutMs);
  }

  /** Takes over the members of a classic group, with their current partitions. */
  adopt(members: readonly AdoptedMember[], generation: number, nowMs: number): void {
    this.#epoch = generation;
    this.#putTargetEpoch(generation, nowMs);
    for (const { id, profile, assigned } of members) {
      const held = Array.from(
        assigned,
        ([topicId, partitions]) => [topicId, new Map(partitions.map((each) => [each, generation]))] as const,
      );
      const epochs = { epoch: generation, previousEpoch: generation };
      const progress: MemberProgress = {
        ...epochs,
        phase: 'stable',
        assigned: new Map(held),
        revoking: NOTHING_HELD,
      };
      this.#members.setProgress(this.#members.add(id, profile, nowMs), progress, nowMs);
      this.#targets.set(id, assigned);
      this.#put('profile', id, profile);
      this.#put('target', id, assigned);
      this.#put('progress', id, progress);
    }
    this.#bumpEpoch();
  }

  /** Removes members whose session has expired, or that did not revoke their partitions in time. */
  tick(nowMs: number): void {
    const expired = [...this.members.values()].filter(
      ({ sessionEndsMs, stepEndsMs }) => Math.min(sessionEndsMs, stepEndsMs) <= nowMs,
    );
    this.remove(expired, nowMs);
  }

  /** Removes members. If storing the removal fails, its records are included in the group's next write. */
  remove(
    members: readonly ConsumerMember[],
    nowMs: number,
    onStored: (error: GroupError) => void = () => undefined,
  ): void {
    if (members.length === 0) {
      onStored('NONE');
      return;
    }
    this.#removeAll(members, nowMs);
    this.#writer.write(onStored, nowMs);
  }

  tombstones(): ConsumerRecord[] {
    return this.#writer.records.map((record) => ({ ...record, value: null }));
  }

  /** Computes a new target if members or topics have changed. Members that join together share one target. */
  #refresh(topics: GroupTopics, nowMs: number, isUrgent: boolean): void {
    this.#topics = topics;
    const isResolved = nowMs < this.#resolvedAtMs + RESOLVE_INTERVAL_MS || !this.#members.arePermissionsKnown;
    if (this.#epoch === this.#targetEpoch && isResolved) return;
    if (!isUrgent && nowMs < this.assignableFromMs) {
      if (this.#targetEpoch > 0) return;
      // The first real target is delayed, so give the members an empty target with an epoch above 0. A member that
      // stayed at epoch 0 would join again with its next heartbeat.
      this.#putTargetEpoch(this.#epoch, nowMs);
      this.#bumpEpoch();
      return;
    }
    this.#resolvedAtMs = nowMs;
    const members = [...this.members.values()];
    const subscriptions = resolveSubscriptions(members, topics, this.#services.matchTopics);
    if (subscriptions.hash !== this.#topicsHash) {
      this.#topicsHash = subscriptions.hash;
      this.#bumpEpoch();
      this.#putGroup();
    }
    if (this.#epoch === this.#targetEpoch) return;
    this.#assignedAtMs = nowMs;
    const targets = assignTarget(members, subscriptions, this.assignor, this.#targets);
    for (const [memberId, target] of targets) {
      if (isSamePartitions(target, this.targetOf(memberId))) continue;
      this.#targets.set(memberId, target);
      this.#put('target', memberId, target);
    }
    this.#putTargetEpoch(this.#epoch, nowMs);
  }

  get #profiles(): MemberProfile[] {
    return Array.from(this.members.values(), ({ profile }) => profile);
  }

  /**
   * Whether the group stays within its limit of distinct patterns if a member uses this pattern. The limit exists
   * because matching a pattern against all topics takes milliseconds.
   */
  #acceptsPattern(pattern: string): boolean {
    const known = new Set(this.#profiles.map((profile) => profile.pattern));
    return known.has(pattern) || known.size < MAX_PATTERNS_PER_GROUP;
  }

  validate({ memberId, instanceId, epoch, owned, assignor, pattern }: MemberHeartbeat): GroupError {
    if (typeof assignor === 'string' && !serverAssignors.has(assignor)) return 'UNSUPPORTED_ASSIGNOR';
    if (pattern && (this.#services.matchTopics(pattern, []) === undefined || !this.#acceptsPattern(pattern)))
      return 'INVALID_REGULAR_EXPRESSION';
    const member = this.#members.get(memberId);
    const holder = this.getStatic(instanceId);
    const isTaken = holder !== undefined && holder.id !== memberId;
    if (epoch === 0) {
      if (isTaken && holder.progress.epoch !== STATIC_LEAVE_EPOCH && holder.profile.classic === null)
        return 'UNRELEASED_INSTANCE_ID';
      const isFull = this.members.size >= this.#services.groupMaxSize;
      return isFull && member === undefined && holder === undefined ? 'GROUP_MAX_SIZE_REACHED' : 'NONE';
    }
    if (isTaken) return 'FENCED_INSTANCE_ID';
    if (member === undefined) return 'UNKNOWN_MEMBER_ID';
    const { progress } = member;
    if (epoch < 0 || epoch === progress.epoch) return 'NONE';
    // Also accept the previous epoch, because the response with the new epoch may have been lost.
    const isBehind = epoch === progress.previousEpoch && owned !== undefined && holdsAll(progress, owned);
    return isBehind ? 'NONE' : 'FENCED_MEMBER_EPOCH';
  }

  /** Adds a member. If a known member joins again, it has released all its partitions, so its progress is reset. */
  #join(request: MemberHeartbeat, nowMs: number): ConsumerMember {
    const { memberId, instanceId, clientId, clientHost } = request;
    const before = this.#members.get(memberId);
    if (before !== undefined) {
      this.#members.setProgress(before, JUST_JOINED, nowMs);
      return before;
    }
    const holder = this.getStatic(instanceId);
    const target = this.#targets.get(holder?.id ?? '');
    if (holder !== undefined) this.#remove(holder);
    const profile = { ...NEW_PROFILE, ...holder?.profile, classic: null, instanceId, clientId, clientHost };
    const member = this.#members.add(memberId, profile, nowMs);
    this.#put('profile', memberId, profile);
    this.#lastJoinMs = nowMs;
    if (this.members.size === 1) this.#firstJoinMs = nowMs;
    // A returning static member takes its partitions back, and nothing changes for the others.
    if (target === undefined) this.#bumpEpoch();
    else {
      this.#targets.set(memberId, target);
      this.#put('target', memberId, target);
    }
    return member;
  }

  /** Updates the member's metadata. Omitted fields stay unchanged, except for `classic`. */
  #updateProfile(member: ConsumerMember, request: MemberHeartbeat): void {
    const { profile: before } = member;
    const profile: MemberProfile = {
      ...before,
      rackId: request.rackId ?? before.rackId,
      clientId: request.clientId,
      clientHost: request.clientHost,
      topics: request.topics ?? before.topics,
      // An empty pattern cancels the pattern subscription.
      pattern: (request.pattern ?? before.pattern) || null,
      rebalanceTimeoutMs: request.rebalanceTimeoutMs ?? before.rebalanceTimeoutMs,
      assignor: request.assignor ?? before.assignor,
      classic: request.classic ?? null,
    };
    if (JSON.stringify(profile) === JSON.stringify(before)) return;
    member.profile = profile;
    this.#put('profile', member.id, profile);
    const isSameSubscription =
      profile.topics.join() === before.topics.join() &&
      profile.pattern === before.pattern &&
      profile.assignor === before.assignor;
    if (!isSameSubscription) this.#bumpEpoch();
  }

  #leave(member: ConsumerMember, epoch: number, nowMs: number): void {
    if (epoch !== STATIC_LEAVE_EPOCH) this.#removeAll([member], nowMs);
    else
      this.#putProgress(
        member,
        { ...member.progress, epoch, phase: 'waiting', revoking: NOTHING_HELD },
        nowMs,
      );
  }

  #removeAll(members: readonly ConsumerMember[], nowMs: number): void {
    for (const member of members) this.#remove(member);
    this.#bumpEpoch();
    // Store the time, so that the next coordinator also knows when the empty group's offsets expire.
    if (this.members.size === 0) this.#putTargetEpoch(this.#targetEpoch, nowMs);
  }

  #remove(member: ConsumerMember): void {
    const { id } = member;
    this.#members.remove(member);
    this.#targets.delete(id);
    for (const part of ['profile', 'target', 'progress'] as const) this.#put(part, id, null);
  }

  #advance(member: ConsumerMember, owned: TopicPartitions | undefined, nowMs: number): void {
    const progress = this.#nextOf(member, owned);
    if (progress !== member.progress) this.#putProgress(member, progress, nowMs);
    if (progress.phase !== 'revoking') member.stepEndsMs = Number.POSITIVE_INFINITY;
  }

  #nextOf(member: ConsumerMember, owned: TopicPartitions | undefined): MemberProgress {
    return reconcile(member.progress, {
      target: this.targetOf(member.id),
      targetEpoch: this.#targetEpoch,
      owned,
      isFree: (topicId, partition) => this.#members.isFreeFor(member, topicId, partition),
    });
  }

  /** Marks the target as outdated by starting a new group epoch. Does nothing if the target is already outdated. */
  #bumpEpoch(): void {
    if (this.#epoch > this.#targetEpoch) return;
    this.#epoch++;
    this.#putGroup();
  }

  #putProgress(member: ConsumerMember, progress: MemberProgress, nowMs: number): void {
    this.#members.setProgress(member, progress, nowMs);
    this.#put('progress', member.id, progress);
  }

  #putTargetEpoch(epoch: number, atMs: number): void {
    this.#targetEpoch = epoch;
    this.#sinceMs = atMs;
    this.#put('targetEpoch', '', { epoch, atMs });
  }

  #putGroup(): void {
    this.#put('group', '', { epoch: this.#epoch, topicsHash: this.#topicsHash });
  }

  #put<Part extends PartName>(part: Part, member: string, value: PartValue<Part> | null): void {
    this.#writer.put({ kind: 'consumer', group: this.id, part, member, value } as ConsumerRecord);
  }
}
