import { NOTHING_HELD } from './reconcile.ts';
import type { MemberProfile, MemberProgress } from './records.ts';

export interface ConsumerMember {
  readonly id: string;
  profile: MemberProfile;
  progress: MemberProgress;
  /** Checks the member's permission to describe a topic. Undefined until its first heartbeat to this coordinator. */
  mayDescribe: ((topic: string) => boolean) | undefined;
  sessionEndsMs: number;
  /** When the member is removed unless it has revoked its partitions or, for a classic member, has rejoined. */
  stepEndsMs: number;
}

export const JUST_JOINED: MemberProgress = {
  epoch: 0,
  previousEpoch: 0,
  phase: 'waiting',
  assigned: NOTHING_HELD,
  revoking: NOTHING_HELD,
};

export const NEW_PROFILE: Omit<MemberProfile, 'clientId' | 'clientHost' | 'instanceId'> = {
  rackId: null,
  topics: [],
  pattern: null,
  rebalanceTimeoutMs: 300_000,
  assignor: null,
  classic: null,
};

/** The members of one group, indexed by member id, instance id and partition. */
export class ConsumerMembers {
  readonly #byId = new Map<string, ConsumerMember>();
  readonly #idOfInstance = new Map<string, string>();
  /** Maps `topicId:partition` to the id of the member that owns the partition. */
  readonly #owners = new Map<string, string>();
  /** The session timeout, except for classic members, which set their own. */
  readonly #sessionMs: number;

  constructor(sessionMs: number) {
    this.#sessionMs = sessionMs;
  }

  get byId(): ReadonlyMap<string, ConsumerMember> {
    return this.#byId;
  }

  /**
   * Whether the permissions of all members that subscribe by pattern are known. After a failover, they are unknown
   * until each member's first heartbeat. Resolving the patterns before then could wrongly report a change of topics.
   */
  get arePermissionsKnown(): boolean {
    for (const { profile, mayDescribe } of this.#byId.values())
      if (profile.pattern !== null && mayDescribe === undefined) return false;
    return true;
  }

  get(id: string): ConsumerMember | undefined {
    return this.#byId.get(id);
  }

  getStatic(instanceId: string | null): ConsumerMember | undefined {
    return this.#byId.get(this.#idOfInstance.get(instanceId ?? '') ?? '');
  }

  add(id: string, profile: MemberProfile, nowMs: number): ConsumerMember {
    const ends = { sessionEndsMs: 0, stepEndsMs: Number.POSITIVE_INFINITY };
    const member: ConsumerMember = { id, profile, progress: JUST_JOINED, mayDescribe: undefined, ...ends };
    this.keepAlive(member, nowMs);
    this.#byId.set(id, member);
    if (profile.instanceId !== null) this.#idOfInstance.set(profile.instanceId, id);
    return member;
  }

  remove({ id, profile: { instanceId }, progress }: ConsumerMember): void {
    this.#release(id, progress);
    this.#byId.delete(id);
    if (instanceId !== null && this.#idOfInstance.get(instanceId) === id)
      this.#idOfInstance.delete(instanceId);
  }

  keepAlive(member: ConsumerMember, nowMs: number): void {
    member.sessionEndsMs = nowMs + (member.profile.classic?.sessionTimeoutMs ?? this.#sessionMs);
  }

  /** Whether no other member owns the partition. */
  isFreeFor({ id }: ConsumerMember, topicId: string, partition: number): boolean {
    return (this.#owners.get(`${topicId}:${partition}`) ?? id) === id;
  }

  setProgress(member: ConsumerMember, progress: MemberProgress, nowMs: number): void {
    this.#release(member.id, member.progress);
    for (const [topicId, partitions] of [...progress.assigned, ...progress.revoking])
      for (const partition of partitions.keys()) this.#owners.set(`${topicId}:${partition}`, member.id);
    member.progress = progress;
    const isRevoking = progress.phase === 'revoking';
    member.stepEndsMs = isRevoking ? nowMs + member.profile.rebalanceTimeoutMs : Number.POSITIVE_INFINITY;
  }

  #release(memberId: string, { assigned, revoking }: MemberProgress): void {
    for (const [topicId, partitions] of [...assigned, ...revoking])
      for (const partition of partitions.keys())
        if (this.#owners.get(`${topicId}:${partition}`) === memberId)
          this.#owners.delete(`${topicId}:${partition}`);
  }
}
