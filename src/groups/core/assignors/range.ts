import { type Assignor, byInstanceId, emptyDraft, give, subscribersOf } from './assignor.ts';

/**
 * Cuts each topic into one run of partitions for every subscriber. Topics with the same number of partitions
 * and the same subscribers are cut alike, so that records with the same key reach the same member.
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
        for (; partition < end; partition++) give(draft, memberId, topic, partition);
      });
    }
    return draft;
  },
};
