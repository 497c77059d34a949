import type { TopicPartitions } from '../assignors/assignor.ts';
import type { GroupProtocol } from '../membership.ts';

/** Maps a topic id and a partition to the epoch in which the member got that partition. */
export type HeldPartitions = ReadonlyMap<string, ReadonlyMap<number, number>>;

/** What a member says of itself. */
export interface MemberProfile {
  /** Set by a static member, which keeps its partitions when it restarts. */
  readonly instanceId: string | null;
  readonly rackId: string | null;
  readonly clientId: string;
  readonly clientHost: string;
  readonly topics: readonly string[];
  /** Matches the names of further topics. */
  readonly pattern: string | null;
  /** How long the member may take to give partitions up. */
  readonly rebalanceTimeoutMs: number;
  /** The server's assignor that the member prefers. */
  readonly assignor: string | null;
  /** Set for a member that uses the classic protocol. */
  readonly classic: ClassicProfile | null;
}

export interface ClassicProfile {
  readonly sessionTimeoutMs: number;
  readonly protocols: readonly GroupProtocol[];
}

/**
 * stable: the member has all partitions of the target.
 * revoking: it has to give up some partitions before it gets new ones.
 * waiting: others have to give up partitions that it will get.
 */
export type MemberPhase = 'stable' | 'revoking' | 'waiting';

/** How far a member has come on its way to the target. */
export interface MemberProgress {
  /** -2 for a static member that has left and will return. */
  readonly epoch: number;
  readonly previousEpoch: number;
  readonly phase: MemberPhase;
  readonly assigned: HeldPartitions;
  /** The partitions that the member still has, but has to give up. */
  readonly revoking: HeldPartitions;
}

/** The parts of a group that are stored, each in records of its own. */
interface Parts {
  readonly group: { readonly epoch: number; readonly topicsHash: number };
  readonly targetEpoch: { readonly epoch: number; readonly atMs: number };
  readonly profile: MemberProfile;
  readonly target: TopicPartitions;
  readonly progress: MemberProgress;
}

export type PartName = keyof Parts;

/** `member` is '' in a record of the whole group. Null deletes the part. */
export type ConsumerRecord = {
  readonly [Part in PartName]: {
    readonly kind: 'consumer';
    readonly group: string;
    readonly part: Part;
    readonly member: string;
    readonly value: Parts[Part] | null;
  };
}[PartName];

export type PartValue<Part extends PartName> = Parts[Part];
