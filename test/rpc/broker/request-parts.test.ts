import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { slicesOf, withoutDuplicates } from '../../../src/rpc/broker/request-parts.ts';

const partition = (partitionIndex: number, more = {}) => ({ partitionIndex, ...more });

test('a request that only asks names each part once, however its repetitions are nested', () => {
  const topics = [
    { name: 'a', partitions: [partition(0, { timestamp: 1 }), partition(0, { timestamp: 2 })] },
    { name: 'b', partitions: [partition(0)] },
    { name: 'a', partitions: [partition(1), partition(0)] },
  ];
  const body = withoutDuplicates('ListOffsets', { isolationLevel: 0, topics } as never) as unknown;
  assert.equal(body, {
    isolationLevel: 0,
    topics: [
      { name: 'a', partitions: [partition(0, { timestamp: 1 }), partition(1)] },
      { name: 'b', partitions: [partition(0)] },
    ],
  });
  assert.equal(withoutDuplicates('DescribeGroups', { groups: ['g', 'h', 'g'] } as never), {
    groups: ['g', 'h'],
  });
  const all = {
    groups: [
      { groupId: 'g', topics: [{ name: 't' }] },
      { groupId: 'g', topics: null },
    ],
  };
  assert.equal(withoutDuplicates('OffsetFetch', all as never), { groups: [{ groupId: 'g', topics: null }] });
});

test('a request that changes something keeps its repetitions', () => {
  const topics = [{ name: 'a' }, { name: 'a' }];
  assert.equal(withoutDuplicates('CreateTopics', { topics } as never), { topics });
});

test('a long request is served in slices, also one with a single topic, and has one response', () => {
  const many = Array.from({ length: 1_200 }, (_, n) => partition(n));
  for (const topics of [
    [
      { name: 'a', partitions: many },
      { name: 'b', partitions: [partition(0)] },
    ],
    many.map(({ partitionIndex }) => ({ name: `t${partitionIndex}`, partitions: [partition(0)] })),
  ]) {
    const slices = slicesOf('ListOffsets', { topics } as never, 3_000);
    assert.ok(slices !== undefined && slices.requests.length > 2);
    const response = slices.join(slices.requests as never) as unknown;
    assert.equal(response, { topics });
  }
  assert.is(slicesOf('ListOffsets', { topics: [{ name: 'a', partitions: [] }] } as never, 2), undefined);
  assert.is(slicesOf('Produce', { topicData: many } as never, 3_000), undefined);
});

test('an error in one slice counts for the whole part', () => {
  const topics = Array.from({ length: 1_200 }, (_, n) => ({ name: `t${n}` }));
  const slices = slicesOf('OffsetFetch', { groups: [{ groupId: 'g', topics }] } as never, 3_000);
  const responses = slices?.requests.map((_, n) => ({
    groups: [{ groupId: 'g', topics: [], errorCode: n }],
  }));
  const joined = slices?.join(responses as never) as unknown as { groups: { errorCode: number }[] };
  assert.is(joined.groups.length, 1);
  assert.ok(joined.groups[0].errorCode > 0);
});

test('a change of one topic is never split', () => {
  const assignments = Array.from({ length: 1_200 }, () => ({ brokerIds: [1] }));
  const topics = [{ name: 't', count: 1_201, assignments }];
  assert.is(slicesOf('CreatePartitions', { topics } as never, 3_000), undefined);
});

test.run();
