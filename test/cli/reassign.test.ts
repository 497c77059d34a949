import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { plan } from '../../src/cli/reassign.ts';

function cluster(brokers: number, ...replicas: readonly (readonly number[])[]) {
  const partitions = replicas.map((ids, partition) => {
    const [leader] = ids;
    return { partition, leader, replicas: ids, isr: ids, logStart: 0, hwm: 0 };
  });
  return {
    brokers: Array.from({ length: brokers }, (_, n) => ({ id: n + 1, endpoint: '', rack: null })),
    topics: [{ name: 't', isInternal: false, partitions }],
  };
}

test('replicas that may stay do, and the others are spread', () => {
  const moves = plan(cluster(4, [1, 2], [2, 3], [3, 1]), ['t'], { brokers: [2, 3, 4] });
  assert.equal(moves, [
    { topic: 't', partition: 0, before: [1, 2], after: [4, 2] },
    { topic: 't', partition: 2, before: [3, 1], after: [3, 4] },
  ]);
});

test('partitions that move altogether get different leaders', () => {
  const moves = plan(cluster(6, [1, 2, 3], [2, 3, 1], [3, 1, 2]), ['t'], { brokers: [4, 5, 6] });
  assert.equal(moves.map(({ after }) => after[0]).sort(), [4, 5, 6]);
});

test('brokers that are missing, and too many replicas, are rejected', () => {
  for (const options of [{ brokers: [1, 9] }, { replicas: 0 }, { replicas: 4 }])
    assert.throws(() => plan(cluster(3, [1, 2]), ['t'], options));
});

test.run();
