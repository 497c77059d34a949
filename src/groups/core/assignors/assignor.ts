export type TopicPartitions = ReadonlyMap<string, readonly number[]>;

export const NO_PARTITIONS: TopicPartitions = new Map();

/** Maps a member id to its partitions. */
export type Assignments = ReadonlyMap<string, TopicPartitions>;

/** A group member, as the leader sees it when it assigns partitions. */
export interface Subscriber {
  readonly memberId: string;
  /** Identifies a static member. Unlike the member id, it survives a restart. */
  readonly instanceId: string | null;
  readonly topics: readonly string[];
  /** The member's last assignment and its generation. Empty and -1 if the member did not report them. */
  readonly owned: TopicPartitions;
  readonly generation: number;
}

/**
 * A partition assignment strategy. The members of a group agree on a strategy by its name, and any member may become
 * the leader that runs it. So a name has to mean the same rules in every client library.
 */
export interface Assignor {
  readonly name: string;
  /**
   * Whether members keep their partitions during a rebalance. A partition then moves in two steps: its owner
   * revokes it and rejoins, and the next rebalance assigns it. With an eager assignor, every member revokes
   * all its partitions before it rejoins.
   */
  readonly isCooperative: boolean;
  /** Returns the partitions of every member. `partitionCounts` contains only topics that exist. */
  assign(partitionCounts: ReadonlyMap<string, number>, members: readonly Subscriber[]): Assignments;
}

/** Assignments under construction. */
export type Draft = Map<string, Map<string, number[]>>;

export function emptyDraft(members: readonly Subscriber[]): Draft {
  return new Map(members.map(({ memberId }) => [memberId, new Map()]));
}

export function addPartition(draft: Draft, memberId: string, topic: string, partition: number): void {
  const topics = draft.get(memberId);
  const partitions = topics?.get(topic);
  if (partitions === undefined) topics?.set(topic, [partition]);
  else partitions.push(partition);
}

export function subscribersOf(topic: string, members: readonly Subscriber[]): Subscriber[] {
  return members.filter(({ topics }) => topics.includes(topic));
}

export function byMemberId(one: Subscriber, other: Subscriber): number {
  return one.memberId < other.memberId ? -1 : 1;
}

/** Sorts static members first, by instance id, so that a restart does not change their order. */
export function byInstanceId(one: Subscriber, other: Subscriber): number {
  if (one.instanceId === null && other.instanceId === null) return byMemberId(one, other);
  if (one.instanceId === null || other.instanceId === null) return one.instanceId === null ? 1 : -1;
  return one.instanceId < other.instanceId ? -1 : 1;
}
