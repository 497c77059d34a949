/**
 * A protocol that a member supports. For consumers, `name` is the name of an assignor, and `metadata` is the member's
 * subscription. The coordinator passes the metadata to the group's leader.
 */
export interface GroupProtocol {
  readonly name: string;
  readonly metadata: Uint8Array;
}

export interface ClassicMember {
  readonly id: string;
  /** Set for a static member, which keeps its membership and its assignment when it restarts. */
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly clientHost: string;
  sessionTimeoutMs: number;
  rebalanceTimeoutMs: number;
  /** In order of preference. */
  protocols: readonly GroupProtocol[];
  assignment: Uint8Array;
  /** When the session expires. It does not expire while a request of the member is pending. */
  sessionEndsMs: number;
  /** Responds to the member's pending JoinGroup, which waits for the other members. */
  joining: ((result: JoinResult) => void) | undefined;
  /** Responds to the member's pending SyncGroup, which waits for the leader's assignments. */
  syncing: ((result: SyncResult) => void) | undefined;
}

export interface JoinRequest {
  /** '' for a member that has no id yet. */
  readonly memberId: string;
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly clientHost: string;
  readonly sessionTimeoutMs: number;
  readonly rebalanceTimeoutMs: number;
  readonly protocolType: string;
  readonly protocols: readonly GroupProtocol[];
  /**
   * Whether a new member first gets an id and then joins with it. That way, a lost response and a retry do
   * not leave a phantom member in the group.
   */
  readonly needsKnownId: boolean;
}

export interface SyncRequest {
  readonly memberId: string;
  readonly instanceId: string | null;
  readonly generation: number;
  readonly protocolType: string | null;
  readonly protocol: string | null;
  /** The assignments of all members. Empty unless the request comes from the leader. */
  readonly assignments: readonly { readonly memberId: string; readonly assignment: Uint8Array }[];
}

export interface MemberIdentity {
  readonly memberId: string;
  readonly instanceId: string | null;
}

export type GroupError =
  | 'NONE'
  | 'ILLEGAL_GENERATION'
  | 'INCONSISTENT_GROUP_PROTOCOL'
  | 'UNKNOWN_MEMBER_ID'
  | 'REBALANCE_IN_PROGRESS'
  | 'MEMBER_ID_REQUIRED'
  | 'GROUP_MAX_SIZE_REACHED'
  | 'FENCED_INSTANCE_ID'
  | 'NOT_COORDINATOR'
  | 'COORDINATOR_NOT_AVAILABLE'
  | 'COORDINATOR_LOAD_IN_PROGRESS'
  | 'GROUP_ID_NOT_FOUND'
  | 'INVALID_PRODUCER_EPOCH'
  | 'FENCED_MEMBER_EPOCH'
  | 'STALE_MEMBER_EPOCH'
  | 'UNRELEASED_INSTANCE_ID'
  | 'UNSUPPORTED_ASSIGNOR'
  | 'INVALID_REGULAR_EXPRESSION'
  | 'NON_EMPTY_GROUP';

export interface JoinResult {
  readonly error: GroupError;
  readonly memberId: string;
  readonly generation: number;
  readonly protocolType: string | null;
  readonly protocol: string | null;
  readonly leader: string;
  /** All members with their metadata. Only the leader gets them, to assign the partitions. */
  readonly members: readonly (Pick<ClassicMember, 'id' | 'instanceId'> & { readonly metadata: Uint8Array })[];
  /** Set for a static leader that has restarted: it must keep the existing assignments. */
  readonly skipAssignment: boolean;
}

export interface SyncResult {
  readonly error: GroupError;
  readonly protocolType: string | null;
  readonly protocol: string | null;
  readonly assignment: Uint8Array;
}

const NO_BYTES = new Uint8Array(0);

export function failedJoin(error: GroupError, memberId = ''): JoinResult {
  const none = { generation: -1, protocolType: null, protocol: null, leader: '', members: [] };
  return { error, memberId, ...none, skipAssignment: false };
}

export function failedSync(error: GroupError): SyncResult {
  return { error, protocolType: null, protocol: null, assignment: NO_BYTES };
}

export function metadataOf({ protocols }: ClassicMember, protocol: string | null): Uint8Array {
  return protocols.find(({ name }) => name === protocol)?.metadata ?? NO_BYTES;
}

export function isSupportedByAll(
  protocol: string,
  members: Iterable<Pick<ClassicMember, 'protocols'>>,
): boolean {
  for (const { protocols } of members) if (!protocols.some(({ name }) => name === protocol)) return false;
  return true;
}

/**
 * Chooses the group's protocol. Among the protocols that all members support, each member votes for the one that it
 * prefers. In a tie, the protocol that got its first vote earliest wins.
 */
export function electProtocol(members: Iterable<ClassicMember>): string | null {
  const all = [...members];
  const candidates = new Set(
    all[0]?.protocols.map(({ name }) => name).filter((name) => isSupportedByAll(name, all)),
  );
  const votes = new Map<string, number>();
  for (const { protocols } of all) {
    const choice = protocols.find(({ name }) => candidates.has(name))?.name;
    if (choice !== undefined) votes.set(choice, (votes.get(choice) ?? 0) + 1);
  }
  let elected: string | null = null;
  for (const [name, count] of votes)
    if (elected === null || count > (votes.get(elected) ?? 0)) elected = name;
  return elected;
}

export function haveSameProtocols(one: readonly GroupProtocol[], other: readonly GroupProtocol[]): boolean {
  return (
    one.length === other.length &&
    one.every(({ name, metadata }, n) => name === other[n].name && areEqual(metadata, other[n].metadata))
  );
}

function areEqual(one: Uint8Array, other: Uint8Array): boolean {
  return one.length === other.length && one.every((byte, n) => byte === other[n]);
}

export function lengthOf(parts: readonly { readonly length: number }[]): number {
  return parts.reduce((sum, { length }) => sum + length, 0);
}

/** The members of one group, indexed by member id and instance id. */
export class Members {
  readonly #byId = new Map<string, ClassicMember>();
  readonly #idOfInstance = new Map<string, string>();

  get size(): number {
    return this.#byId.size;
  }

  get byId(): ReadonlyMap<string, ClassicMember> {
    return this.#byId;
  }

  [Symbol.iterator](): IterableIterator<ClassicMember> {
    return this.#byId.values();
  }

  get(id: string): ClassicMember | undefined {
    return this.#byId.get(id);
  }

  getStatic(instanceId: string | null): ClassicMember | undefined {
    const id = instanceId === null ? undefined : this.#idOfInstance.get(instanceId);
    return id === undefined ? undefined : this.#byId.get(id);
  }

  add(member: ClassicMember): void {
    this.#byId.set(member.id, member);
    if (member.instanceId !== null) this.#idOfInstance.set(member.instanceId, member.id);
  }

  remove({ id, instanceId }: ClassicMember): void {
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
   * replaced it.
   */
  validate(memberId: string, instanceId: string | null): GroupError {
    const holder = this.getStatic(instanceId);
    if (holder !== undefined && holder.id !== memberId) return 'FENCED_INSTANCE_ID';
    const isKnown = this.#byId.has(memberId) && (instanceId === null || holder !== undefined);
    return isKnown ? 'NONE' : 'UNKNOWN_MEMBER_ID';
  }

  /** Whether one of these protocols is supported by every member. */
  supportAny(protocols: readonly GroupProtocol[]): boolean {
    return protocols.some(({ name }) => isSupportedByAll(name, this));
  }

  get haveAllJoined(): boolean {
    for (const { joining } of this) if (joining === undefined) return false;
    return true;
  }

  /** The group's rebalance timeout, which is the longest timeout of any member. */
  get rebalanceTimeoutMs(): number {
    let longest = 0;
    for (const { rebalanceTimeoutMs } of this) longest = Math.max(longest, rebalanceTimeoutMs);
    return longest;
  }
}

/** Whether the member has a pending JoinGroup or SyncGroup. It need not send heartbeats while it waits. */
export function isWaiting({ joining, syncing }: ClassicMember): boolean {
  return joining !== undefined || syncing !== undefined;
}

export function keepAlive(member: ClassicMember, nowMs: number): void {
  member.sessionEndsMs = nowMs + member.sessionTimeoutMs;
}

export function updateMember(member: ClassicMember, request: JoinRequest, nowMs: number): void {
  member.sessionTimeoutMs = request.sessionTimeoutMs;
  member.rebalanceTimeoutMs = request.rebalanceTimeoutMs;
  member.protocols = request.protocols;
  keepAlive(member, nowMs);
}

/**
 * Responds to the member's pending JoinGroup. Also restarts its session, because the request may have waited for longer
 * than the session timeout.
 */
export function respondToJoin(member: ClassicMember, result: JoinResult, nowMs: number): void {
  const { joining } = member;
  member.joining = undefined;
  keepAlive(member, nowMs);
  joining?.(result);
}

export function respondToSync(member: ClassicMember, result: SyncResult, nowMs: number): void {
  const { syncing } = member;
  if (syncing === undefined) return;
  member.syncing = undefined;
  keepAlive(member, nowMs);
  syncing(result);
}

export function failPendingRequests(member: ClassicMember, error: GroupError): void {
  member.joining?.(failedJoin(error, member.id));
  member.syncing?.(failedSync(error));
  member.joining = undefined;
  member.syncing = undefined;
}
