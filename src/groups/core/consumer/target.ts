import {
  type Assignments,
  type Assignor,
  NO_PARTITIONS,
  type Subscriber,
  type TopicPartitions,
} from '../assignors/assignor.ts';
import { range } from '../assignors/built-in.ts';
import { sticky } from '../assignors/sticky.ts';
import type { ConsumerMember } from './consumer-members.ts';
import type { MemberProfile } from './records.ts';

/** Topic metadata by topic name. */
export type GroupTopics = ReadonlyMap<
  string,
  { readonly topicId: string; readonly partitions: { readonly length: number } }
>;

/** Returns the names that fully match the pattern, or undefined if the pattern is invalid or too expensive. */
export type TopicMatcher = (pattern: string, names: Iterable<string>) => readonly string[] | undefined;

/** The assignors that members can choose from. The first is the default. */
export const serverAssignors: ReadonlyMap<string, Assignor> = new Map([
  ['uniform', sticky],
  ['range', range],
]);

/** The members' subscriptions, resolved against the topics that currently exist. */
export interface Subscriptions {
  /** Maps a topic id to its number of partitions. */
  readonly partitionCounts: ReadonlyMap<string, number>;
  /** Maps a member id to the ids of its topics. */
  readonly ofMember: ReadonlyMap<string, readonly string[]>;
  /**
   * A hash that detects changes in the subscribed topics, their partition counts, or the topics a member may describe.
   */
  readonly hash: number;
}

export function resolveSubscriptions(
  members: Iterable<Pick<ConsumerMember, 'id' | 'profile' | 'mayDescribe'>>,
  topics: GroupTopics,
  matchTopics: TopicMatcher,
): Subscriptions {
  const partitionCounts = new Map<string, number>();
  const ofMember = new Map<string, readonly string[]>();
  const matched = new Map<string, readonly string[]>();
  const hidden: string[] = [];
  for (const { id, profile, mayDescribe = () => true } of members) {
    const { pattern } = profile;
    if (pattern !== null && !matched.has(pattern))
      matched.set(pattern, matchTopics(pattern, topics.keys()) ?? []);
    const found = matched.get(pattern ?? '') ?? [];
    const visible = found.filter(mayDescribe);
    if (visible.length < found.length) hidden.push(`${id}:${visible.join()}`);
    const names = new Set([...profile.topics, ...visible]);
    const topicIds: string[] = [];
    for (const name of names) {
      const topic = topics.get(name);
      if (topic === undefined) continue;
      topicIds.push(topic.topicId);
      partitionCounts.set(topic.topicId, topic.partitions.length);
    }
    ofMember.set(id, topicIds);
  }
  return { partitionCounts, ofMember, hash: hashOf(partitionCounts, hidden) };
}

/** FNV-1a over the topics in a fixed order. */
function hashOf(partitionCounts: ReadonlyMap<string, number>, others: readonly string[]): number {
  const text = [...Array.from(partitionCounts, ([id, count]) => `${id}:${count}`), ...others].sort();
  let hash = 0x811c9dc5;
  for (const character of text.join()) hash = Math.imul(hash ^ character.charCodeAt(0), 0x01000193);
  return hash >>> 0;
}

/** Computes the target assignment. `before` is the previous target. */
export function assignTarget(
  members: Iterable<{ readonly id: string; readonly profile: MemberProfile }>,
  { partitionCounts, ofMember }: Subscriptions,
  assignor: string,
  before: ReadonlyMap<string, TopicPartitions>,
): Assignments {
  const subscribers = Array.from(members, ({ id, profile }): Subscriber => {
    const owned = before.get(id) ?? NO_PARTITIONS;
    const { instanceId } = profile;
    return { memberId: id, instanceId, topics: ofMember.get(id) ?? [], owned, generation: 0 };
  });
  return (serverAssignors.get(assignor) ?? sticky).assign(partitionCounts, subscribers);
}

/** Whether the member's pattern has brought a topic into its target that the member has no permission to describe. */
export function hasForbidden(
  { profile }: Pick<ConsumerMember, 'profile'>,
  target: TopicPartitions,
  topics: GroupTopics,
  mayDescribe: (topic: string) => boolean,
): boolean {
  if (profile.pattern === null || target.size === 0) return false;
  for (const [name, { topicId }] of topics)
    if (target.has(topicId) && !profile.topics.includes(name) && !mayDescribe(name)) return true;
  return false;
}

/** The assignor that most members prefer. Members without a preference do not vote. */
export function electAssignor(profiles: Iterable<MemberProfile>): string {
  const votes = new Map([...serverAssignors.keys()].map((name) => [name, 0]));
  for (const { assignor } of profiles)
    if (assignor !== null) votes.set(assignor, (votes.get(assignor) ?? 0) + 1);
  return [...votes].reduce((best, each) => (each[1] > best[1] ? each : best))[0];
}

export function isSamePartitions(one: TopicPartitions, other: TopicPartitions): boolean {
  if (one.size !== other.size) return false;
  for (const [topicId, partitions] of one) {
    const others = new Set(other.get(topicId));
    if (others.size !== partitions.length || !partitions.every((each) => others.has(each))) return false;
  }
  return true;
}
