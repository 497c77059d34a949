import {
  type Assignments,
  type Assignor,
  byInstanceId,
  byMemberId,
  emptyDraft,
  give,
  type Subscriber,
  subscribersOf,
} from './assignor.ts';

export const roundRobin: Assignor = {
  name: 'roundrobin',
  isCooperative: false,
  assign: (partitionCounts, members) => dealOut(partitionCounts, [...members].sort(byInstanceId)),
};

/** The only assignor of kafkajs. It knows no static members. */
export const kafkajsRoundRobin: Assignor = {
  name: 'RoundRobinAssigner',
  isCooperative: false,
  assign: (partitionCounts, members) => dealOut(partitionCounts, [...members].sort(byMemberId)),
};

/** Deals out one partition after the other, each to the next member that subscribes to its topic. */
function dealOut(partitionCounts: ReadonlyMap<string, number>, members: readonly Subscriber[]): Assignments {
  const draft = emptyDraft(members);
  let next = 0;
  for (const topic of [...partitionCounts.keys()].sort()) {
    const subscribers = new Set(subscribersOf(topic, members));
    if (subscribers.size === 0) continue;
    for (let partition = 0; partition < (partitionCounts.get(topic) ?? 0); partition++) {
      while (!subscribers.has(members[next % members.length])) next++;
      give(draft, members[next % members.length].memberId, topic, partition);
      next++;
    }
  }
  return draft;
}
