// Encodes the subscriptions and assignments that group members exchange, in the format of the Java client.
// Only the kafkajs assignor has a format of its own.

import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import type { Subscriber, TopicPartitions } from '../core/assignors/assignor.ts';
import { kafkajsRoundRobin } from '../core/assignors/built-in.ts';
import { cooperativeSticky, sticky } from '../core/assignors/sticky.ts';
import {
  type ConsumerSubscription,
  consumerAssignment,
  consumerSubscription,
  decodeGeneration,
  decodeLastAssignment,
  decodeAssignment as decodeMemberAssignment,
  decodeSubscription as decodeMemberSubscription,
  encodeGeneration,
  encodeLastAssignment,
} from '../protocol/consumer-protocol.ts';

export interface MemberSubscription {
  readonly topics: readonly string[];
  /** The member's last assignment and its generation. Initially empty and -1. */
  readonly owned: TopicPartitions;
  readonly generation: number;
  /**
   * Whether the member keeps the `owned` partitions while it rejoins. True only if all its assignors are cooperative.
   */
  readonly keepsOwned: boolean;
  readonly rack: string | null;
}

const KAFKAJS_VERSION = 0;
const NO_BYTES = new Uint8Array(0);

export function encodeSubscription(assignor: string, subscription: MemberSubscription): Buffer {
  const { topics, owned, generation, keepsOwned, rack } = subscription;
  const message = {
    topics: [...topics].sort(),
    userData: userDataFor(assignor, subscription),
    ownedPartitions: keepsOwned ? listOf(owned) : [],
    generationId: generation,
    rackId: rack,
  };
  return consumerSubscription.encode(message, versionFor(assignor));
}

function userDataFor(assignor: string, { owned, generation }: MemberSubscription): Uint8Array | null {
  switch (assignor) {
    case sticky.name:
      return generation < 0 ? null : encodeLastAssignment({ previousAssignment: listOf(owned), generation });
    case cooperativeSticky.name:
      return encodeGeneration(generation);
    case kafkajsRoundRobin.name:
      // A follower's JoinGroup starts a rebalance only if its subscription has changed. This assignor's subscription
      // has no field for the generation, so the user data carries it.
      return generation < 0 ? NO_BYTES : encodeGeneration(generation);
    default:
      return null;
  }
}

function versionFor(assignor: string): number | undefined {
  return assignor === kafkajsRoundRobin.name ? KAFKAJS_VERSION : undefined;
}

/** A member as listed in the leader's JoinGroup response. */
export interface JoinedMember {
  readonly id: string;
  readonly instanceId: string | null;
  readonly metadata: Uint8Array;
}

export function decodeSubscription(assignor: string, { id, instanceId, metadata }: JoinedMember): Subscriber {
  const subscription = decodeMemberSubscription(metadata);
  return { memberId: id, instanceId, topics: subscription.topics, ...lastAssignment(assignor, subscription) };
}

type Owned = Pick<Subscriber, 'owned' | 'generation'>;

/** Returns the previous assignment that a member reports in its subscription. Ignores malformed user data. */
function lastAssignment(assignor: string, subscription: ConsumerSubscription): Owned {
  const { userData, ownedPartitions, generationId } = subscription;
  const reported = { owned: mapOf(ownedPartitions), generation: generationId };
  if (userData === null || userData.length === 0) return reported;
  try {
    if (assignor === sticky.name) {
      const { previousAssignment, generation } = decodeLastAssignment(userData);
      return { owned: mapOf(previousAssignment), generation };
    }
    // Before version 2, only the user data holds the generation.
    if (assignor === cooperativeSticky.name && generationId < 0)
      return { ...reported, generation: decodeGeneration(userData) };
  } catch (error) {
    if (!(error instanceof MalformedMessageError)) throw error;
  }
  return reported;
}

export function encodeAssignment(assignor: string, partitions: TopicPartitions): Buffer {
  const userData = assignor === kafkajsRoundRobin.name ? NO_BYTES : null;
  return consumerAssignment.encode(
    { assignedPartitions: listOf(partitions), userData },
    versionFor(assignor),
  );
}

export function decodeAssignment(assignment: Uint8Array): TopicPartitions {
  return mapOf(decodeMemberAssignment(assignment).assignedPartitions);
}

type OwnedPartitions = ConsumerSubscription['ownedPartitions'][number];

function listOf(partitions: TopicPartitions): OwnedPartitions[] {
  return [...partitions].map(([topic, numbers]) => ({ topic, partitions: [...numbers] }));
}

/**
 * Converts the list to a map by topic. Merges duplicate entries, because other clients may list a topic more than once.
 */
function mapOf(list: readonly OwnedPartitions[]): TopicPartitions {
  const map = new Map<string, number[]>();
  for (const { topic, partitions } of list) map.set(topic, [...(map.get(topic) ?? []), ...partitions]);
  return map;
}
