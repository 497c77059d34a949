import type { TopicPartitions } from '../assignors/assignor.ts';
import type { GroupProtocol } from '../membership.ts';

/** Maps a topic id and a partition to the epoch in which the member got that partition. */
export type HeldPartitions = ReadonlyMap<string, ReadonlyMap<number, number>>;

/** The metadata that a member sends in its heartbeats. */
export interface MemberProfile {
  /** Set by a static member, which keeps its partitions when it restarts. */
  readonly instanceId: string | null;
  readonly rackId: string | null;
  readonly clientId: string;
  readonly clientHost: string;
  readonly topics: readonly string[];
  /** Subscribes to further topics by name pattern. */
  readonly pattern: string | null;
  /** How long the member may take to revoke partitions. */
  readonly rebalanceTimeoutMs: number;
  /** The server-side assignor that the member prefers. */
  readonly assignor: string | null;
  /** Set for a member that uses the classic protocol. */
  readonly classic: ClassicProfile | null;
}

export interface ClassicProfile {
  readonly sessionTimeoutMs: number;
  readonly protocols: readonly GroupProtocol[];
}

/**
 * stable: the member owns all partitions of its target.
 * revoking: it has to revoke some partitions before it gets new ones.
 * waiting: other members have yet to revoke partitions that it will get.
 */
export type MemberPhase = 'stable' | 'revoking' | 'waiting';

/** A member's current assignment, as it converges on the target. */
export interface MemberProgress {
  /** The member's epoch, or -2 for a static member that has left temporarily. */
  readonly epoch: number;
  readonly previousEpoch: number;
  readonly phase: MemberPhase;
  readonly assigned: HeldPartitions;
  /** The partitions that the member still owns but has to revoke. */
  readonly revoking: HeldPartitions;
}

/** The stored parts of a group. Each has its own record type. */
interface Parts {
  readonly group: { readonly epoch: number; readonly topicsHash: number };
  readonly targetEpoch: { readonly epoch: number; readonly atMs: number };
  readonly profile: MemberProfile;
  readonly target: TopicPartitions;
  readonly progress: MemberProgress;
}

export type PartName = keyof Parts;

/** A record that stores one part of a group. `member` is '' in a group-level record. A null value is a tombstone. */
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
