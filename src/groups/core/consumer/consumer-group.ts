import type { TopicPartitions } from '../assignors/assignor.ts';
import type { GroupError } from '../membership.ts';
import { Unwritten } from '../unwritten.ts';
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
 * The epoch of a static member that has left, and keeps its partitions until it returns or its session ends.
 */
const AWAY = -2;
/** How many different expressions for topics the members of a group may have. */
const PATTERNS_MAX = 20;
/** How often a group checks whether the topics that it reads have changed. */
const RESOLVE_EVERY_MS = 1_000;
/** While members keep joining a new group, it waits at most this many times `consumerAssignmentMs`. */
const PAUSES_MAX = 3;
/** A single member waits only this part of `consumerAssignmentMs`, in case others begin together with it. */
const FIRST_PART = 1 / 4;

/** What a group needs of its host. */
export interface ConsumerGroupHost {
  readonly groupMaxSize: number;
  readonly consumerSessionMs: number;
  readonly consumerAssignmentMs: number;
  readonly matchTopics: TopicMatcher;
  append(records: readonly ConsumerRecord[], done: (error: GroupError, nowMs: number) => void): void;
}

export interface HeartbeatRequest
  extends Partial<Pick<MemberProfile, 'rackId' | 'topics' | 'pattern' | 'rebalanceTimeoutMs' | 'assignor'>>,
    Pick<MemberProfile, 'instanceId' | 'clientId' | 'clientHost'> {
  readonly memberId: string;
  /** 0 to join, -1 to leave, -2 for a static member that leaves and will return. */
  readonly epoch: number;
  /** The partitions that the member has now; undefined if that has not changed. */
  readonly owned: TopicPartitions | undefined;
  /** Whether the member may know a topic that its pattern matches. Undefined if it may know all topics. */
  readonly maySee?: ((topic: string) => boolean) | undefined;
  /** Set for a member in the classic protocol. */
  readonly classic?: ClassicProfile;
}

export interface HeartbeatAnswer {
  readonly error: GroupError;
  readonly epoch: number;
  /** The member's partitions, keyed by topic id. Undefined if the member knows them already. */
  readonly assigned: HeldPartitions | undefined;
}

export type ConsumerGroupState = 'empty' | 'assigning' | 'reconciling' | 'stable';

const NO_PARTITIONS: TopicPartitions = new Map();
/**
 * One group in the newer protocol (KIP-848). The group itself decides which partitions each member should
 * have: its target. Each change of members or topics begins a new group epoch with a new target. Each member
 * then moves to that target on its own, with its heartbeats, and has the group's epoch once it is there.
 * Nobody stops for the others.
 */
export class ConsumerGroup {
  readonly id: string;
  readonly #host: ConsumerGroupHost;
  readonly #unwritten: Unwritten<ConsumerRecord>;
  readonly #members: ConsumerMembers;
  readonly #targets = new Map<string, TopicPartitions>();
  #epoch = 0;
  /** The group epoch that the target was made for. */
  #targetEpoch = 0;
  #sinceMs = 0;
  #topicsHash = 0;
  #topics: GroupTopics = new Map();
  #resolvedAtMs = Number.NEGATIVE_INFINITY;
  #assignedAtMs = Number.NEGATIVE_INFINITY;
  /** When the first and the last of the present members joined. */
  #firstJoinMs = Number.NEGATIVE_INFINITY;
  #lastJoinMs = Number.NEGATIVE_INFINITY;

  constructor(id: string, host: ConsumerGroupHost) {
    this.id = id;
    this.#host = host;
    this.#members = new ConsumerMembers(host.consumerSessionMs);
    this.#unwritten = new Unwritten(host.append, ({ part, member }) => `${part} ${member}`);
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
   * When the group may make a new target. The first one waits for members that begin together: otherwise the
   * first member would get all partitions, and give them up again.
   */
  get assignableFromMs(): number {
    const pauseMs = this.#host.consumerAssignmentMs;
    if (this.#targets.size > 0) return this.#assignedAtMs + pauseMs;
    if (this.members.size <= 1) return this.#firstJoinMs + pauseMs * FIRST_PART;
    return Math.min(this.#lastJoinMs + pauseMs, this.#firstJoinMs + PAUSES_MAX * pauseMs);
  }

  /** When the present target was made, or when the last member left. */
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

  /** The topics that came with the last heartbeat. */
  get topics(): GroupTopics {
    return this.#topics;
  }

  targetOf(memberId: string): TopicPartitions {
    return this.#targets.get(memberId) ?? NO_PARTITIONS;
  }

  /** Restores one record of the log. Call it for all records, and then call begin(). */
  replay(record: ConsumerRecord): void {
    this.#unwritten.restore(record);
  }

  /**
   * Ends replay(). Members get a whole session to find this coordinator. Returns whether the group exists.
   */
  begin(nowMs: number): boolean {
    const progresses = new Map<string, MemberProgress>();
    for (const { part, member, value } of this.#unwritten.records) {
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
      this.#members.move(member, progresses.get(member.id) ?? JUST_JOINED, nowMs);
    return this.#epoch > 0;
  }

  heartbeat(
    request: HeartbeatRequest,
    topics: GroupTopics,
    nowMs: number,
    answer: (answer: HeartbeatAnswer) => void,
  ): void {
    const error = this.errorOf(request);
    if (error !== 'NONE') {
      answer({ error, epoch: 0, assigned: undefined });
      return;
    }
    if (request.epoch < 0) {
      this.#leave(this.#members.get(request.memberId) as ConsumerMember, request.epoch, nowMs);
      this.#unwritten.write((error) => answer({ error, epoch: request.epoch, assigned: undefined }), nowMs);
      return;
    }
    const member = request.epoch === 0 ? this.#join(request, nowMs) : this.#members.get(request.memberId);
    if (member === undefined) throw new Error('A member that the group does not know passed the check.');
    const isUpToDate = request.epoch === member.progress.epoch && request.epoch > 0;
    const known = isUpToDate ? member.progress.assigned : undefined;
    this.#describe(member, request);
    const { maySee = () => true } = request;
    // The target was made by another coordinator, or by this one before it knew what the member may see.
    const isForbidden =
      member.maySee === undefined && hasForbidden(member, this.targetOf(member.id), topics, maySee);
    if (isForbidden) this.#outdate();
    member.maySee = maySee;
    // A member in the classic protocol gets its target at once. Otherwise it would ask again and again.
    this.#refresh(topics, nowMs, request.classic !== undefined || isForbidden);
    this.#advance(member, request.owned, nowMs);
    this.keepAlive(member, nowMs);
    const { epoch, assigned } = member.progress;
    // A member that describes itself completely again has missed an answer.
    const isNews =
      assigned !== known || (request.owned !== undefined && request.rebalanceTimeoutMs !== undefined);
    this.#unwritten.write(
      (error) => answer({ error, epoch, assigned: isNews ? assigned : undefined }),
      nowMs,
    );
  }

  /**
   * Why a client may not commit offsets of these partitions, or NONE. A client that is no member has the
   * epoch -1.
   */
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
    // The member may not have heard of its new epoch yet. The partitions that it has had since the older
    // epoch are its own all the same.
    const isItsOwn = partitions.every(({ topic, partition }) => {
      const id = this.#topics.get(topic)?.topicId ?? '';
      const since = assigned.get(id)?.get(partition) ?? revoking.get(id)?.get(partition);
      return since !== undefined && since <= epoch;
    });
    if (isItsOwn && epoch < current) return 'NONE';
    return member.profile.classic === null ? 'STALE_MEMBER_EPOCH' : 'ILLEGAL_GENERATION';
  }

  /**
   * Why a client may not read offsets with this epoch, or NONE. A client that is no member has the epoch -1.
   */
  fetchError(memberId: string | null, epoch: number): GroupError {
    if (epoch < 0 || memberId === null) return 'NONE';
    const member = this.#members.get(memberId);
    if (member === undefined) return 'UNKNOWN_MEMBER_ID';
    return member.progress.epoch === epoch ? 'NONE' : 'STALE_MEMBER_EPOCH';
  }

  /** Whether any member reads the topic. */
  subscribesTo(topic: string): boolean {
    for (const { topics, pattern } of this.#profiles)
      if (
        topics.includes(topic) ||
        (pattern !== null && this.#host.matchTopics(pattern, [topic])?.length === 1)
      )
        return true;
    return false;
  }

  ofInstance(instanceId: string | null): ConsumerMember | undefined {
    return this.#members.ofInstance(instanceId);
  }

  keepAlive(member: ConsumerMember, nowMs: number): void {
    this.#members.keepAlive(member, nowMs);
  }

  /** Whether the member's next request would bring it closer to its target. */
  hasNextStep(member: ConsumerMember): boolean {
    const { phase, epoch } = member.progress;
    return phase === 'revoking' || epoch < this.#epoch || this.#nextOf(member, undefined) !== member.progress;
  }

  /**
   * Sets a deadline for a member that was told to take its next step. If it does not, the group removes it.
   */
  expectStep(member: ConsumerMember, nowMs: number): void {
    member.stepEndsMs = Math.min(member.stepEndsMs, nowMs + member.profile.rebalanceTimeoutMs);
  }

  /** Takes over the members of a group in the classic protocol, with the partitions that they have. */
  adopt(
    members: readonly {
      readonly id: string;
      readonly profile: MemberProfile;
      readonly assigned: TopicPartitions;
    }[],
    generation: number,
    nowMs: number,
  ): void {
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
      this.#members.move(this.#members.add(id, profile, nowMs), progress, nowMs);
      this.#targets.set(id, assigned);
      this.#put('profile', id, profile);
      this.#put('target', id, assigned);
      this.#put('progress', id, progress);
    }
    this.#outdate();
  }

  /** Removes members that are silent, or do not give up their partitions in time. */
  tick(nowMs: number): void {
    const lost = [...this.members.values()].filter(
      ({ sessionEndsMs, stepEndsMs }) => Math.min(sessionEndsMs, stepEndsMs) <= nowMs,
    );
    this.remove(lost, nowMs);
  }

  /** If the removal cannot be written now, it is written with the next change. */
  remove(
    members: readonly ConsumerMember[],
    nowMs: number,
    stored: (error: GroupError) => void = () => undefined,
  ): void {
    if (members.length === 0) {
      stored('NONE');
      return;
    }
    this.#removeAll(members, nowMs);
    this.#unwritten.write(stored, nowMs);
  }

  /** The records that delete the group from the log. */
  deletions(): ConsumerRecord[] {
    return this.#unwritten.records.map((record) => ({ ...record, value: null }));
  }

  /** Makes a new target if members or topics have changed. Members that join together share one target. */
  #refresh(topics: GroupTopics, nowMs: number, isUrgent: boolean): void {
    this.#topics = topics;
    const isResolved = nowMs < this.#resolvedAtMs + RESOLVE_EVERY_MS || !this.#members.haveSaidRights;
    if (this.#epoch === this.#targetEpoch && isResolved) return;
    if (!isUrgent && nowMs < this.assignableFromMs) {
      if (this.#targetEpoch > 0) return;
      // Members begin with an empty target: with the epoch 0 they would join again.
      this.#putTargetEpoch(this.#epoch, nowMs);
      this.#outdate();
      return;
    }
    this.#resolvedAtMs = nowMs;
    const members = [...this.members.values()];
    const subscriptions = resolveSubscriptions(members, topics, this.#host.matchTopics);
    if (subscriptions.hash !== this.#topicsHash) {
      this.#topicsHash = subscriptions.hash;
      this.#outdate();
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

  /** Each expression takes some milliseconds whenever topics change. Members usually share one. */
  #hasRoomFor(pattern: string): boolean {
    const known = new Set(this.#profiles.map((profile) => profile.pattern));
    return known.has(pattern) || known.size < PATTERNS_MAX;
  }

  /** Why the group refuses the request, or NONE. */
  errorOf({ memberId, instanceId, epoch, owned, assignor, pattern }: HeartbeatRequest): GroupError {
    if (typeof assignor === 'string' && !serverAssignors.has(assignor)) return 'UNSUPPORTED_ASSIGNOR';
    if (pattern && (this.#host.matchTopics(pattern, []) === undefined || !this.#hasRoomFor(pattern)))
      return 'INVALID_REGULAR_EXPRESSION';
    const member = this.#members.get(memberId);
    const holder = this.ofInstance(instanceId);
    const isTaken = holder !== undefined && holder.id !== memberId;
    if (epoch === 0) {
      if (isTaken && holder.progress.epoch !== AWAY && holder.profile.classic === null)
        return 'UNRELEASED_INSTANCE_ID';
      const isFull = this.members.size >= this.#host.groupMaxSize;
      return isFull && member === undefined && holder === undefined ? 'GROUP_MAX_SIZE_REACHED' : 'NONE';
    }
    if (isTaken) return 'FENCED_INSTANCE_ID';
    if (member === undefined) return 'UNKNOWN_MEMBER_ID';
    const { progress } = member;
    if (epoch < 0 || epoch === progress.epoch) return 'NONE';
    // The answer with the new epoch may have been lost.
    const isBehind = epoch === progress.previousEpoch && owned !== undefined && holdsAll(progress, owned);
    return isBehind ? 'NONE' : 'FENCED_MEMBER_EPOCH';
  }

  /** A member that joins again has given up all its partitions. */
  #join(request: HeartbeatRequest, nowMs: number): ConsumerMember {
    const { memberId, instanceId, clientId, clientHost } = request;
    const before = this.#members.get(memberId);
    if (before !== undefined) {
      this.#members.move(before, JUST_JOINED, nowMs);
      return before;
    }
    const holder = this.ofInstance(instanceId);
    const target = this.#targets.get(holder?.id ?? '');
    if (holder !== undefined) this.#remove(holder);
    const profile = { ...NEW_PROFILE, ...holder?.profile, classic: null, instanceId, clientId, clientHost };
    const member = this.#members.add(memberId, profile, nowMs);
    this.#put('profile', memberId, profile);
    this.#lastJoinMs = nowMs;
    if (this.members.size === 1) this.#firstJoinMs = nowMs;
    // A static member that returns takes its partitions back, and nothing changes for the others.
    if (target === undefined) this.#outdate();
    else {
      this.#targets.set(memberId, target);
      this.#put('target', memberId, target);
    }
    return member;
  }

  /** Takes what the member says of itself. What it leaves out has not changed. */
  #describe(member: ConsumerMember, request: HeartbeatRequest): void {
    const { profile: before } = member;
    const profile: MemberProfile = {
      ...before,
      rackId: request.rackId ?? before.rackId,
      clientId: request.clientId,
      clientHost: request.clientHost,
      topics: request.topics ?? before.topics,
      // An empty pattern ends the subscription to one.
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
    if (!isSameSubscription) this.#outdate();
  }

  #leave(member: ConsumerMember, epoch: number, nowMs: number): void {
    if (epoch === AWAY) {
      const progress: MemberProgress = {
        ...member.progress,
        epoch,
        phase: 'waiting',
        revoking: NOTHING_HELD,
      };
      this.#members.move(member, progress, nowMs);
      this.#put('progress', member.id, progress);
      return;
    }
    this.#removeAll([member], nowMs);
  }

  #removeAll(members: readonly ConsumerMember[], nowMs: number): void {
    for (const member of members) this.#remove(member);
    this.#outdate();
    // The offsets of an empty group expire some time after this, also with the next coordinator.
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
    if (progress !== member.progress) {
      this.#members.move(member, progress, nowMs);
      this.#put('progress', member.id, progress);
    }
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

  /** Begins a new group epoch: the target does not fit any more. */
  #outdate(): void {
    if (this.#epoch > this.#targetEpoch) return;
    this.#epoch++;
    this.#putGroup();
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
    this.#unwritten.put({ kind: 'consumer', group: this.id, part, member, value } as ConsumerRecord);
  }
}
