import {
  answerJoin,
  answerSync,
  electProtocol,
  type GroupError,
  haveSameProtocols,
  isWaiting,
  type JoinAnswer,
  type JoinRequest,
  keepAlive,
  type Member,
  type MemberIdentity,
  Members,
  metadataOf,
  refuse,
  refusedJoin,
  refusedSync,
  type SyncAnswer,
  type SyncRequest,
  update,
} from './membership.ts';

/**
 * empty: the group has no members. It may have committed offsets.
 * joining: a rebalance waits for all members to send JoinGroup.
 * syncing: the members know the new generation. Its leader assigns the partitions.
 * stable: the assignments are committed.
 * dead: the group was deleted, or another broker coordinates it.
 */
export type GroupState = 'empty' | 'joining' | 'syncing' | 'stable' | 'dead';

/** What a group needs of its host. */
export interface GroupHost {
  readonly initialRebalanceDelayMs: number;
  readonly groupMaxSize: number;
  /** Returns a unique part of a new member's id. */
  newMemberName(): string;
  /**
   * Writes the group's present state. `stored` is called once that is committed, or with the reason why it
   * could not be. The host has read everything it needs from the group when this method returns.
   */
  store(group: Group, stored: (error: GroupError, nowMs: number) => void): void;
}

const NOTHING = new Uint8Array(0);
/** How long a new member may take to join with the id that it got. Clients do so at once. */
const RESERVED_MS = 60_000;
/** Member ids begin with the client's name. Kafka's protocol limits their length. */
const CLIENT_NAME_LENGTH_MAX = 1_000;

/**
 * One group in Kafka's classic protocol. Its members join, one of them assigns the partitions, and all fetch
 * their assignment. A group has no clock and no timers: each call gets the time, and tick() does what is due.
 */
export class Group {
  readonly id: string;
  readonly #host: GroupHost;
  readonly #members = new Members();
  #state: GroupState = 'empty';
  #sinceMs: number;
  #generation = 0;
  #protocolType: string | null = null;
  #protocol: string | null = null;
  #leader: string | null = null;
  /** The ids of clients that are about to join, and when each id expires. */
  readonly #reserved = new Map<string, number>();
  /** The members that know the current generation, but have not sent SyncGroup in it yet. */
  readonly #unsynced = new Set<string>();
  /** When a rebalance stops waiting for members, and after it, when members in #unsynced are removed. */
  #deadlineMs = Number.POSITIVE_INFINITY;
  /**
   * The earliest end of an empty group's first rebalance, so that members that start together join the same
   * generation; 0 without a delay.
   */
  #delayEndsMs = 0;
  /** Whether a member has joined since the delay began, which is then extended. */
  #hasNewcomer = false;
  /** The last generation whose assignments were given to the host. */
  #assignedGeneration = -1;
  /** Called once the next record is committed, which no longer has the members that are gone. */
  #removals: ((error: GroupError) => void)[] = [];
  #isStoringRemoval = false;

  constructor(id: string, host: GroupHost, nowMs: number) {
    this.id = id;
    this.#host = host;
    this.#sinceMs = nowMs;
  }

  get members(): ReadonlyMap<string, Member> {
    return this.#members.byId;
  }

  get state(): GroupState {
    return this.#state;
  }

  /** When the group came into its present state. */
  get sinceMs(): number {
    return this.#sinceMs;
  }

  get generation(): number {
    return this.#generation;
  }

  get protocolType(): string | null {
    return this.#protocolType;
  }

  get protocol(): string | null {
    return this.#protocol;
  }

  get leader(): string | null {
    return this.#leader;
  }

  /**
   * Whether all partitions are shared out among the present members, or will be by what the host writes now.
   */
  get isAssigned(): boolean {
    if (this.#state === 'syncing') return this.#assignedGeneration === this.#generation;
    return this.#state !== 'joining';
  }

  /** Whether the group has no members, and no client is about to join. */
  get isUnused(): boolean {
    return this.#state === 'empty' && this.#reserved.size === 0;
  }

  /** When tick() has something to do next. */
  get nextDeadlineMs(): number {
    let next = Number.POSITIVE_INFINITY;
    for (const endsMs of this.#reserved.values()) next = Math.min(next, endsMs);
    for (const member of this.#members) if (!isWaiting(member)) next = Math.min(next, member.sessionEndsMs);
    if (this.#state === 'joining') return Math.min(next, this.#delayEndsMs || this.#deadlineMs);
    return this.#unsynced.size > 0 ? Math.min(next, this.#deadlineMs) : next;
  }

  join(request: JoinRequest, nowMs: number, answer: (answer: JoinAnswer) => void): void {
    const { memberId, instanceId } = request;
    const error = this.#joinError(request);
    if (error !== 'NONE') {
      answer(refusedJoin(error, memberId));
      if (error === 'GROUP_MAX_SIZE_REACHED') this.#expel(memberId, nowMs);
      return;
    }
    const member = this.#members.get(memberId);
    const holder = this.#members.ofInstance(instanceId);
    if (member !== undefined) this.#rejoin(member, request, nowMs, answer);
    else if (holder !== undefined) this.#takeOver(holder, request, nowMs, answer);
    else if (this.#reserved.delete(memberId)) this.#admit(memberId, request, nowMs, answer);
    else if (instanceId === null && request.needsKnownId) this.#reserve(request, nowMs, answer);
    else this.#admit(this.#newId(request), request, nowMs, answer);
  }

  sync(request: SyncRequest, nowMs: number, answer: (answer: SyncAnswer) => void): void {
    const error = this.#syncError(request);
    if (error !== 'NONE') {
      answer(refusedSync(error));
      return;
    }
    const member = this.#members.get(request.memberId) as Member;
    this.#unsynced.delete(member.id);
    keepAlive(member, nowMs);
    if (this.#state === 'stable') {
      answer(this.#assignmentOf(member));
      return;
    }
    member.syncing?.(refusedSync('REBALANCE_IN_PROGRESS'));
    member.syncing = answer;
    if (member.id === this.#leader) this.#assign(request);
  }

  heartbeat({ memberId, instanceId }: MemberIdentity, generation: number, nowMs: number): GroupError {
    const error = this.#memberError(memberId, instanceId, generation);
    if (error !== 'NONE') return error;
    keepAlive(this.#members.get(memberId) as Member, nowMs);
    return this.#state === 'joining' ? 'REBALANCE_IN_PROGRESS' : 'NONE';
  }

  /**
   * Removes members. A static member may be named by its instance id alone. Answers with one error for each,
   * once that is committed: otherwise the next coordinator would keep the partitions of the members until
   * their sessions end.
   */
  leave(
    leaving: readonly MemberIdentity[],
    nowMs: number,
    answer: (errors: readonly GroupError[]) => void,
  ): void {
    if (this.#state === 'dead') {
      answer(leaving.map(() => 'COORDINATOR_NOT_AVAILABLE'));
      return;
    }
    const { size } = this.#members;
    const errors = leaving.map(({ memberId, instanceId }): GroupError => {
      if (this.#reserved.delete(memberId)) return 'NONE';
      const id = memberId === '' ? (this.#members.ofInstance(instanceId)?.id ?? '') : memberId;
      const error = this.#members.errorOf(id, instanceId);
      if (error === 'NONE') this.#remove(this.#members.get(id) as Member);
      return error;
    });
    if (this.#members.size === size) {
      this.#completeJoin(nowMs);
      answer(errors);
      return;
    }
    this.rebalance(nowMs);
    this.#removals.push((stored) => answer(errors.map((error) => (error === 'NONE' ? stored : error))));
    this.#storeRemovals();
  }

  /** Why a client may not commit offsets, or NONE. A client that is in no group has the generation -1. */
  commitError({ memberId, instanceId }: MemberIdentity, generation: number, nowMs: number): GroupError {
    if (generation < 0 && this.#state === 'empty') return 'NONE';
    const error = this.#memberError(memberId, instanceId, generation);
    if (error !== 'NONE') return error;
    // The partitions of the new generation are not assigned yet.
    if (this.#state === 'syncing') return 'REBALANCE_IN_PROGRESS';
    keepAlive(this.#members.get(memberId) as Member, nowMs);
    return 'NONE';
  }

  /** Removes silent members, and ends a rebalance whose time is up. */
  tick(nowMs: number): void {
    for (const [id, endsMs] of this.#reserved) if (endsMs <= nowMs) this.#reserved.delete(id);
    const { size } = this.#members;
    const isSyncOver = this.#state !== 'joining' && this.#deadlineMs <= nowMs;
    const lost = [...this.#members].filter((member) => {
      const isSilent = !isWaiting(member) && member.sessionEndsMs <= nowMs;
      return isSilent || (isSyncOver && this.#unsynced.has(member.id));
    });
    for (const member of lost) this.#remove(member);
    if (lost.length > 0) this.rebalance(nowMs);
    else this.#completeJoin(nowMs);
    // If this fails, the next coordinator finds the members again, and removes them as well.
    if (this.#members.size < size) this.#removals.push(() => undefined);
    this.#storeRemovals();
  }

  /** Restores the state that was stored last. */
  restore(
    stored: Pick<Group, 'generation' | 'protocolType' | 'protocol' | 'leader' | 'sinceMs'>,
    members: readonly Member[],
  ): void {
    this.#generation = stored.generation;
    this.#protocolType = stored.protocolType;
    this.#protocol = stored.protocol;
    this.#leader = stored.leader;
    this.#sinceMs = stored.sinceMs;
    this.#members.clear();
    for (const member of members) this.#members.add(member);
    this.#state = members.length === 0 ? 'empty' : 'stable';
  }

  /** Ends restore(). Members get a whole session to find this coordinator. */
  begin(nowMs: number): void {
    for (const member of this.#members) keepAlive(member, nowMs);
    // The partitions of a member that has just left have no owner yet.
    const isUnassigned = this.#members.size > 0 && this.#leader === null;
    // The limit may have been lowered. In the rebalance the last members to join are refused.
    if (isUnassigned || this.#members.size > this.#host.groupMaxSize) this.rebalance(nowMs);
  }

  /** Begins a rebalance, unless one has begun already, and ends it if no member is missing. */
  rebalance(nowMs: number): void {
    if (this.#state !== 'joining') {
      const delayMs = this.#state === 'empty' ? this.#host.initialRebalanceDelayMs : 0;
      this.#delayEndsMs = delayMs > 0 ? nowMs + delayMs : 0;
      this.#hasNewcomer = false;
      this.#deadlineMs = nowMs + Math.max(delayMs, this.#members.rebalanceTimeoutMs);
      this.#unsynced.clear();
      this.#become('joining', nowMs);
      for (const member of this.#members) answerSync(member, refusedSync('REBALANCE_IN_PROGRESS'), nowMs);
    }
    this.#completeJoin(nowMs);
  }

  /** Fails all requests that wait for an answer. */
  end(error: GroupError, nowMs: number): void {
    this.#become('dead', nowMs);
    for (const stored of this.#removals.splice(0)) stored(error);
    for (const member of this.#members) refuse(member, error);
    this.#members.clear();
    this.#reserved.clear();
    this.#unsynced.clear();
  }

  #joinError({ memberId, instanceId, protocolType, protocols }: JoinRequest): GroupError {
    if (this.#state === 'dead') return 'COORDINATOR_NOT_AVAILABLE';
    if (this.#isFullFor(this.#members.get(memberId) ?? this.#members.ofInstance(instanceId)))
      return 'GROUP_MAX_SIZE_REACHED';
    const isSameType = this.#members.size === 0 || protocolType === this.#protocolType;
    if (protocolType === '' || !isSameType || !this.#members.share(protocols))
      return 'INCONSISTENT_GROUP_PROTOCOL';
    const isNew = memberId === '' || this.#reserved.has(memberId);
    return isNew ? 'NONE' : this.#members.errorOf(memberId, instanceId);
  }

  /** In a rebalance only the members that have joined count: the others may not come back. */
  #isFullFor(member: Member | undefined): boolean {
    const { groupMaxSize } = this.#host;
    if (this.#members.size < groupMaxSize) return false;
    if (this.#state !== 'joining') return member === undefined;
    const joined = [...this.#members].filter(({ joining }) => joining !== undefined);
    return member?.joining === undefined && joined.length >= groupMaxSize;
  }

  #expel(memberId: string, nowMs: number): void {
    const member = this.#members.get(memberId);
    const isReserved = this.#reserved.delete(memberId);
    if (member !== undefined) this.#remove(member);
    if (member !== undefined || isReserved) this.#completeJoin(nowMs);
  }

  #memberError(memberId: string, instanceId: string | null, generation: number): GroupError {
    if (this.#state === 'dead') return 'COORDINATOR_NOT_AVAILABLE';
    const error = this.#members.errorOf(memberId, instanceId);
    if (error !== 'NONE') return error;
    return generation === this.#generation ? 'NONE' : 'ILLEGAL_GENERATION';
  }

  #syncError({ memberId, instanceId, generation, protocolType, protocol }: SyncRequest): GroupError {
    const error = this.#memberError(memberId, instanceId, generation);
    if (error !== 'NONE') return error;
    const isSame =
      (protocolType ?? this.#protocolType) === this.#protocolType &&
      (protocol ?? this.#protocol) === this.#protocol;
    if (!isSame) return 'INCONSISTENT_GROUP_PROTOCOL';
    return this.#state === 'joining' ? 'REBALANCE_IN_PROGRESS' : 'NONE';
  }

  #newId({ instanceId, clientId }: JoinRequest): string {
    const name = instanceId ?? clientId;
    return `${name.length > CLIENT_NAME_LENGTH_MAX ? 'member' : name}-${this.#host.newMemberName()}`;
  }

  #reserve(request: JoinRequest, nowMs: number, answer: (answer: JoinAnswer) => void): void {
    const id = this.#newId(request);
    this.#reserved.set(id, nowMs + Math.min(request.sessionTimeoutMs, RESERVED_MS));
    answer(refusedJoin('MEMBER_ID_REQUIRED', id));
  }

  #admit(id: string, request: JoinRequest, nowMs: number, answer: (answer: JoinAnswer) => void): void {
    const { instanceId, clientId, clientHost, protocols, sessionTimeoutMs, rebalanceTimeoutMs } = request;
    if (this.#members.size === 0) this.#protocolType = request.protocolType;
    if (this.#delayEndsMs > 0) this.#hasNewcomer = true;
    this.#members.add({
      id,
      instanceId,
      clientId,
      clientHost,
      sessionTimeoutMs,
      rebalanceTimeoutMs,
      protocols,
      assignment: NOTHING,
      sessionEndsMs: nowMs + sessionTimeoutMs,
      joining: answer,
      syncing: undefined,
    });
    this.rebalance(nowMs);
  }

  /** A static member has restarted. It keeps its assignment, and the process before it is fenced. */
  #takeOver(before: Member, request: JoinRequest, nowMs: number, answer: (answer: JoinAnswer) => void): void {
    refuse(before, 'FENCED_INSTANCE_ID');
    this.#members.remove(before);
    this.#unsynced.delete(before.id);
    const { clientId, clientHost } = request;
    const member: Member = { ...before, id: this.#newId(request), clientId, clientHost };
    this.#members.add(member);
    if (this.#leader === before.id) this.#leader = member.id;
    update(member, request, nowMs);
    member.joining = answer;
    if (this.#state !== 'stable' || electProtocol(this.#members) !== this.#protocol) {
      this.rebalance(nowMs);
      return;
    }
    this.#host.store(this, (error, storedAtMs) => {
      // If a rebalance has begun meanwhile, its end answers this member.
      if (member.joining !== answer || this.#state !== 'stable') return;
      const joined = { ...this.#joined(member), skipAssignment: member.id === this.#leader };
      answerJoin(member, error === 'NONE' ? joined : refusedJoin(error), storedAtMs);
    });
  }

  /**
   * A member may ask again because it has missed the answer. It begins a rebalance if its metadata has
   * changed, or if it is the leader of a stable group: the leader knows reasons that no metadata shows, such
   * as new partitions.
   */
  #rejoin(member: Member, request: JoinRequest, nowMs: number, answer: (answer: JoinAnswer) => void): void {
    const hasChanged = !haveSameProtocols(member.protocols, request.protocols);
    const isLeaderOfStable = this.#state === 'stable' && member.id === this.#leader;
    update(member, request, nowMs);
    if (this.#state !== 'joining' && !hasChanged && !isLeaderOfStable) {
      answer(this.#joined(member));
      return;
    }
    member.joining?.(refusedJoin('REBALANCE_IN_PROGRESS', member.id));
    member.joining = answer;
    this.rebalance(nowMs);
  }

  #remove(member: Member): void {
    refuse(member, 'UNKNOWN_MEMBER_ID');
    this.#members.remove(member);
    this.#unsynced.delete(member.id);
    if (this.#leader === member.id) this.#leader = null;
  }

  /**
   * Members that leave during a write share the next record. An empty group does not wait for that write,
   * because no record may follow its deletion in the log.
   */
  #storeRemovals(): void {
    if (this.#removals.length === 0 || (this.#isStoringRemoval && this.#members.size > 0)) return;
    const removals = this.#removals;
    this.#removals = [];
    this.#isStoringRemoval = true;
    this.#host.store(this, (error) => {
      this.#isStoringRemoval = false;
      for (const stored of removals) stored(error);
      this.#storeRemovals();
    });
  }

  #completeJoin(nowMs: number): void {
    if (this.#state !== 'joining' || this.#isDelayed(nowMs)) return;
    const isComplete = this.#reserved.size === 0 && this.#members.haveAllJoined;
    if (!isComplete && nowMs < this.#deadlineMs) return;
    const members = [...this.#members];
    // Static members keep their place while they are away, until their session ends.
    for (const member of members)
      if (member.joining === undefined && member.instanceId === null) this.#remove(member);
    const hasJoined = members.some(({ joining }) => joining !== undefined);
    if (hasJoined || this.#members.size === 0) this.#beginGeneration(nowMs);
    else this.#deadlineMs = nowMs + this.#members.rebalanceTimeoutMs;
  }

  /** The delay is extended as long as members keep joining, but not beyond the rebalance timeout. */
  #isDelayed(nowMs: number): boolean {
    if (nowMs < this.#delayEndsMs) return true;
    if (this.#delayEndsMs === 0) return false;
    if (this.#hasNewcomer && nowMs < this.#deadlineMs) {
      this.#hasNewcomer = false;
      this.#delayEndsMs = Math.min(nowMs + this.#host.initialRebalanceDelayMs, this.#deadlineMs);
      return true;
    }
    this.#delayEndsMs = 0;
    this.#deadlineMs = nowMs;
    return false;
  }

  #beginGeneration(nowMs: number): void {
    const members = [...this.#members];
    const joined = members.filter(({ joining }) => joining !== undefined);
    this.#generation += 1;
    this.#protocol = electProtocol(members);
    if (!joined.some(({ id }) => id === this.#leader)) this.#leader = joined[0]?.id ?? null;
    if (joined.length === 0) {
      this.#become('empty', nowMs);
      return;
    }
    this.#become('syncing', nowMs);
    this.#deadlineMs = nowMs + this.#members.rebalanceTimeoutMs;
    for (const { id } of members) this.#unsynced.add(id);
    for (const member of joined) answerJoin(member, this.#joined(member), nowMs);
  }

  /** Members get their assignments only after these are committed: a failover must not take them back. */
  #assign({ assignments }: SyncRequest): void {
    const generation = this.#generation;
    // The leader may repeat its request. Only the assignments that the host got first count.
    if (this.#assignedGeneration === generation) return;
    this.#assignedGeneration = generation;
    const given = new Map(assignments.map(({ memberId, assignment }) => [memberId, assignment]));
    for (const member of this.#members) member.assignment = given.get(member.id) ?? NOTHING;
    this.#host.store(this, (error, nowMs) => {
      if (this.#state !== 'syncing' || this.#generation !== generation) return;
      if (error === 'NONE') this.#become('stable', nowMs);
      for (const member of this.#members)
        answerSync(member, error === 'NONE' ? this.#assignmentOf(member) : refusedSync(error), nowMs);
      if (error !== 'NONE') this.rebalance(nowMs);
    });
  }

  #joined(member: Member): JoinAnswer {
    const isLeader = member.id === this.#leader;
    return {
      error: 'NONE',
      memberId: member.id,
      generation: this.#generation,
      protocolType: this.#protocolType,
      protocol: this.#protocol,
      leader: this.#leader ?? '',
      members: Array.from(isLeader ? this.#members : [], (each) => ({
        id: each.id,
        instanceId: each.instanceId,
        metadata: metadataOf(each, this.#protocol),
      })),
      skipAssignment: false,
    };
  }

  #assignmentOf({ assignment }: Member): SyncAnswer {
    return { error: 'NONE', protocolType: this.#protocolType, protocol: this.#protocol, assignment };
  }

  #become(state: GroupState, nowMs: number): void {
    this.#state = state;
    this.#sinceMs = nowMs;
  }
}
