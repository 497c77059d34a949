import { test } from 'uvu';
import { AdminRequests } from '../../src/cluster/admin-requests.ts';
import type { Coordinator } from '../../src/engine/coordinator/coordinator.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';

test('what would make transactions under way unknown to their coordinators is rejected', async () => {
  const done = () => Promise.resolve();
  const topicChanges = { delete: done, createPartitions: done };
  const topics = new Map([['__transaction_state', { partitions: [] }]]);
  const requests = new AdminRequests({ topicChanges, topics, platform: {} } as unknown as Coordinator);
  const name = '__transaction_state';
  const timeoutMs = 1_000;
  for (const request of [
    { type: 'delete-topic', name, timeoutMs },
    { type: 'create-partitions', name, total: 100, timeoutMs },
    { type: 'delete-records', topic: name, offsets: [[0, -1]], timeoutMs },
  ] as const)
    await assertRejected(requests.handle(request), 'INVALID_TOPIC_EXCEPTION');
});

test.run();
