import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import type { RecordInput } from '../../../src/engine/common/types.ts';
import { systemPlatform } from '../../../src/engine/platform/system.ts';
import {
  ExactlyOnce,
  type ExactlyOnceOptions,
  outputRecord,
} from '../../../src/groups/client/exactly-once.ts';
import type { FetchedBatch, PartitionFetcher } from '../../../src/groups/client/partition-fetcher.ts';
import { PartitionProgress } from '../../../src/groups/client/progress.ts';
import type { RecordRunner, WorkBatch } from '../../../src/groups/client/record-runner.ts';

/** A partition of topic 't' that this member has, with one record. */
function batchOf(partition: number): FetchedBatch {
  const fetcher = {
    topic: 't',
    partition,
    isOpen: true,
    progress: new PartitionProgress(0),
    inFlight: 0,
    seek: () => undefined,
  };
  const record = { topic: 't', partition, offset: 0, timestamp: 0, key: null, value: null, headers: [] };
  return { fetcher: fetcher as unknown as PartitionFetcher, records: [record], nextOffset: 1 };
}

test('output whose commit got no response is not written again after another member took one of its partitions', async () => {
  const batches = [batchOf(0), batchOf(1)];
  const [first, lost] = batches;
  const written: (readonly RecordInput[])[] = [];
  const transaction = async (work: (transaction: unknown) => Promise<void>): Promise<void> => {
    await work({
      sendBatch: (_topic: string, records: readonly RecordInput[]) => written.push(records),
      addOffsets: () => Promise.resolve(),
    });
    if (written.length > 1) return;
    // It is committed, and the other member goes on from there.
    (lost.fetcher as { progress: PartitionProgress | undefined }).progress = undefined;
    throw new TidemarkError('REQUEST_TIMED_OUT', 'The coordinator does not respond.');
  };
  const committed = new Map([
    [0, { offset: 1 }],
    [1, { offset: 2 }],
  ]);
  const once = new ExactlyOnce({
    // The round does not end by time.
    platform: { ...systemPlatform, clock: { ...systemPlatform.clock, nowMs: () => 0 } },
    assignment: { take: () => batches.pop() },
    offsets: { commitIn: () => Promise.resolve(), fetch: () => Promise.resolve(new Map([['t', committed]])) },
    producer: { transaction },
    isCancelled: () => false,
  } as unknown as ExactlyOnceOptions);
  const work = {
    add: ({ fetcher, records, nextOffset }: WorkBatch) => {
      for (const record of records)
        once.write(record, [outputRecord('out', { value: `${record.partition}` })]);
      fetcher.progress?.advance(nextOffset);
      return records.length;
    },
    settled: () => Promise.resolve(),
    isFailed: false,
  };
  batches.shift();
  // The pauses between two attempts do not keep the process running.
  const keepAlive = setInterval(() => undefined, 1_000);
  await once.round(first, work as unknown as RecordRunner).finally(() => clearInterval(keepAlive));
  assert.equal(written, [[{ value: '0' }, { value: '1' }]]);
  assert.is(first.fetcher.committed, 1);
});

test.run();
