/** Maps a topic to some of its partitions. */
export type TopicPartitions = ReadonlyMap<string, readonly number[]>;

/** Maps a member id to the partitions that the member gets. */
export type Assignments = ReadonlyMap<string, TopicPartitions>;

/** A member of a group, as the leader sees it when it assigns the partitions. */
export interface Subscriber {
  readonly memberId: string;
  /** The name of a static member. It stays the same when the member restarts; the member id does not. */
  readonly instanceId: string | null;
  readonly topics: readonly string[];
  /** The member's last assignment, and its generation. Empty and -1 if the member has not said so. */
  readonly owned: TopicPartitions;
  readonly generation: number;
}

/**
 * A way to assign partitions to the members of a group. Members agree on one by its name, and any of them may
 * become the leader that carries it out. So a name stands for the same rules in every client, whatever its
 * language.
 */
export interface Assignor {
  readonly name: string;
  /**
   * Whether members keep their partitions during a rebalance. A partition then moves in two steps: its owner
   * gives it up and joins again, and the next rebalance assigns it. With the other assignors every member
   * gives up all its partitions before it joins.
   */
  readonly isCooperative: boolean;
  /** `partitionCounts` has the topics that exist. The result has every member. */
  assign(partitionCounts: ReadonlyMap<string, number>, members: readonly Subscriber[]): Assignments;
}

/** Assignments that are still being made. */
export type Draft = Map<string, Map<string, number[]>>;

export function emptyDraft(members: readonly Subscriber[]): Draft {
  return new Map(members.map(({ memberId }) => [memberId, new Map()]));
}

export function give(draft: Draft, memberId: string, topic: string, partition: number): void {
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

/** Static members come first, by their instance ids: a restart does not change their place. */
export function byInstanceId(one: Subscriber, other: Subscriber): number {
  if (one.instanceId === null && other.instanceId === null) return byMemberId(one, other);
  if (one.instanceId === null || other.instanceId === null) return one.instanceId === null ? 1 : -1;
  return one.instanceId < other.instanceId ? -1 : 1;
}
