import {
  type GroupError,
  type GroupProtocol,
  isSupportedByAll,
  type JoinAnswer,
  type JoinRequest,
  type Member,
  refusedJoin,
  refusedSync,
  type SyncAnswer,
} from './membership.ts';

/** The members of one group, found by member id or by the instance id of a static member. */
export class Members {
  readonly #byId = new Map<string, Member>();
  readonly #idOfInstance = new Map<string, string>();

  get size(): number {
    return this.#byId.size;
  }

  get byId(): ReadonlyMap<string, Member> {
    return this.#byId;
  }

  [Symbol.iterator](): IterableIterator<Member> {
    return this.#byId.values();
  }

  get(id: string): Member | undefined {
    return this.#byId.get(id);
  }

  ofInstance(instanceId: string | null): Member | undefined {
    const id = instanceId === null ? undefined : this.#idOfInstance.get(instanceId);
    return id === undefined ? undefined : this.#byId.get(id);
  }

  add(member: Member): void {
    this.#byId.set(member.id, member);
    if (member.instanceId !== null) this.#idOfInstance.set(member.instanceId, member.id);
  }

  remove({ id, instanceId }: Member): void {
    this.#byId.delete(id);
    if (instanceId !== null && this.#idOfInstance.get(instanceId) === id)
      this.#idOfInstance.delete(instanceId);
  }

  clear(): void {
    this.#byId.clear();
    this.#idOfInstance.clear();
  }

  /**
   * Checks whether a request comes from a current member. A static member is fenced once another process has
   * taken its place.
   */
  errorOf(memberId: string, instanceId: string | null): GroupError {
    const holder = this.ofInstance(instanceId);
    if (holder !== undefined && holder.id !== memberId) return 'FENCED_INSTANCE_ID';
    const isKnown = this.#byId.has(memberId) && (instanceId === null || holder !== undefined);
    return isKnown ? 'NONE' : 'UNKNOWN_MEMBER_ID';
  }

  /** Whether every member supports one of these protocols. */
  share(protocols: readonly GroupProtocol[]): boolean {
    return protocols.some(({ name }) => isSupportedByAll(name, this));
  }

  get haveAllJoined(): boolean {
    for (const { joining } of this) if (joining === undefined) return false;
    return true;
  }

  /** The longest timeout of a member applies to the whole group. */
  get rebalanceTimeoutMs(): number {
    let longest = 0;
    for (const { rebalanceTimeoutMs } of this) longest = Math.max(longest, rebalanceTimeoutMs);
    return longest;
  }
}

/** A member whose request waits for an answer sends no heartbeats meanwhile. */
export function isWaiting({ joining, syncing }: Member): boolean {
  return joining !== undefined || syncing !== undefined;
}

export function keepAlive(member: Member, nowMs: number): void {
  member.sessionEndsMs = nowMs + member.sessionTimeoutMs;
}

export function update(member: Member, request: JoinRequest, nowMs: number): void {
  member.sessionTimeoutMs = request.sessionTimeoutMs;
  member.rebalanceTimeoutMs = request.rebalanceTimeoutMs;
  member.protocols = request.protocols;
  keepAlive(member, nowMs);
}

/** The wait may have been longer than the session, which therefore begins anew. */
export function answerJoin(member: Member, answer: JoinAnswer, nowMs: number): void {
  const { joining } = member;
  member.joining = undefined;
  keepAlive(member, nowMs);
  joining?.(answer);
}

export function answerSync(member: Member, answer: SyncAnswer, nowMs: number): void {
  const { syncing } = member;
  if (syncing === undefined) return;
  member.syncing = undefined;
  keepAlive(member, nowMs);
  syncing(answer);
}

export function refuse(member: Member, error: GroupError): void {
  member.joining?.(refusedJoin(error, member.id));
  member.syncing?.(refusedSync(error));
  member.joining = undefined;
  member.syncing = undefined;
}
