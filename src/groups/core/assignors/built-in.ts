import type { Assignor } from './assignor.ts';
import {
  type Assignments,
  addPartition,
  byInstanceId,
  byMemberId,
  emptyDraft,
  type Subscriber,
  subscribersOf,
} from './assignor.ts';
import { cooperativeSticky, sticky } from './sticky.ts';

/**
 * Splits each topic into one contiguous range per subscriber. Topics with the same partition count and the
 * same subscribers are split alike, so that records with the same key reach the same member.
 */
export const range: Assignor = {
  name: 'range',
  isCooperative: false,
  assign(partitionCounts, members) {
    const draft = emptyDraft(members);
    const sorted = [...members].sort(byInstanceId);
    for (const topic of [...partitionCounts.keys()].sort()) {
      const count = partitionCounts.get(topic) ?? 0;
      const subscribers = subscribersOf(topic, sorted);
      const each = Math.floor(count / subscribers.length);
      const withOneMore = count % subscribers.length;
      let partition = 0;
      subscribers.forEach(({ memberId }, n) => {
        const end = partition + each + (n < withOneMore ? 1 : 0);
        for (; partition < end; partition++) addPartition(draft, memberId, topic, partition);
      });
    }
    return draft;
  },
};

export const roundRobin: Assignor = {
  name: 'roundrobin',
  isCooperative: false,
  assign: (partitionCounts, members) => assignRoundRobin(partitionCounts, [...members].sort(byInstanceId)),
};

/** The only assignor of kafkajs. It does not support static members. */
export const kafkajsRoundRobin: Assignor = {
  name: 'RoundRobinAssigner',
  isCooperative: false,
  assign: (partitionCounts, members) => assignRoundRobin(partitionCounts, [...members].sort(byMemberId)),
};

/** Assigns each partition to the next member that subscribes to its topic. */
function assignRoundRobin(
  partitionCounts: ReadonlyMap<string, number>,
  members: readonly Subscriber[],
): Assignments {
  const draft = emptyDraft(members);
  let next = 0;
  for (const topic of [...partitionCounts.keys()].sort()) {
    const subscribers = new Set(subscribersOf(topic, members));
    if (subscribers.size === 0) continue;
    for (let partition = 0; partition < (partitionCounts.get(topic) ?? 0); partition++) {
      while (!subscribers.has(members[next % members.length])) next++;
      addPartition(draft, members[next % members.length].memberId, topic, partition);
      next++;
    }
  }
  return draft;
}

export const assignorsByName: ReadonlyMap<string, Assignor> = new Map(
  [cooperativeSticky, sticky, range, roundRobin, kafkajsRoundRobin].map((assignor) => [
    assignor.name,
    assignor,
  ]),
);
