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
import { UnconfirmedCommitError } from '../../../src/transactions/client/open-transaction.ts';

/** A partition of topic 't' that this member has, with one record. */
function batchOf(partition: number): FetchedBatch {
  const fetcher = {
    topic: 't',
    partition,
    isOpen: true,
    progress: new PartitionProgress(0),
    inFlight: 0,
    resets: 0,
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
      sendBatch: async (_topic: string, records: readonly RecordInput[]) => written.push(records),
      addOffsets: () => Promise.resolve(),
    });
    if (written.length > 1) return;
    // It is committed, and the other member goes on from there.
    lost.fetcher.resets++;
    lost.fetcher.progress = undefined;
    throw new UnconfirmedCommitError(
      'nobody says so.',
      new TidemarkError('BROKER_FAILED', 'The coordinator is gone.'),
    );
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

/** Runs a round whose records have this much output each. A transaction of more than 2 MB times out. */
async function overSlowLink(sizes: readonly number[]) {
  const {
    fetcher,
    records: [record],
  } = batchOf(0);
  const records = sizes.map((_, offset) => ({ ...record, offset }));
  const transaction = async (work: (transaction: unknown) => Promise<void>): Promise<void> => {
    let bytes = 0;
    const sendBatch = async (_topic: string, inputs: readonly { value: Buffer }[]): Promise<void> => {
      for (const { value } of inputs) bytes += value.length;
    };
    await work({ sendBatch, addOffsets: () => Promise.resolve() });
    if (bytes > 2e6) throw new TidemarkError('REQUEST_TIMED_OUT', 'The link is slow.');
  };
  let attempts = 0;
  const once = new ExactlyOnce({
    platform: {
      ...systemPlatform,
      clock: { nowMs: () => 0, schedule: (_: number, run: () => void) => run() },
    },
    assignment: { take: () => undefined },
    producer: { transaction },
    isCancelled: () => ++attempts > 100,
  } as unknown as ExactlyOnceOptions);
  const add = (batch: WorkBatch): number => {
    for (const each of records)
      once.write(each, [outputRecord('out', { value: Buffer.alloc(sizes[each.offset]) })]);
    batch.fetcher.progress?.advance(records.length);
    return records.length;
  };
  const runner = { add, settled: () => undefined } as unknown as RecordRunner;
  const error = await once
    .round({ fetcher, records, nextOffset: records.length }, runner)
    .catch((reason) => reason);
  return [fetcher.committed, error?.code];
}

test('output that times out is committed in smaller transactions, and that of one record is retried without a limit', async () => {
  assert.equal(await overSlowLink(Array.from({ length: 40 }, () => 100_000)), [40, undefined]);
  assert.equal(await overSlowLink([100, 100, 3e6, 100]), [2, undefined]);
});

test.run();
