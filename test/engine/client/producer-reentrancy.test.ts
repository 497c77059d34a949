import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ProducerOptions } from '../../../src/engine/client/producer-options.ts';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import type { RecordInput, RecordMetadata } from '../../../src/engine/common/types.ts';
import { outcomeOf } from './error-assertions.ts';
import { ProducerBench, valuesOf } from './producer-fixtures.ts';

const rejected = () => new TidemarkError('CORRUPT_MESSAGE', 'The broker rejected the batch.');
const numbered = (count: number, size = 0): RecordInput[] =>
  Array.from({ length: count }, (_, n) => ({ value: `${n}`.padEnd(size, '.') }));

/** Sends to two brokers: the first responds late, the second at once. */
async function mixedResponses(
  options: ProducerOptions,
  respond: (value: string[]) => RecordMetadata | TidemarkError,
) {
  const bench = new ProducerBench({ ...options, partitions: 2, brokers: 2 });
  const got: string[] = [];
  bench.responses.set(2, (batch) => {
    got.push(...valuesOf(batch));
    const responded = respond(valuesOf(batch));
    if (responded instanceof TidemarkError) batch.fail(responded);
    else batch.settle(responded.offset);
  });
  const calls = numbered(12, 100).map((record) => bench.producer.sendBatch('t', [record, record, record]));
  const outcomes = Promise.all(calls.map(outcomeOf));
  const slow = await bench.reconcileAll();
  return { bench, got: [...got, ...slow.flatMap(({ values }) => values)], outcomes: await outcomes };
}

test('no waiting record is written twice if a batch is settled while it is sent', async () => {
  const { got } = await mixedResponses({ acks: 0, bufferBytes: 250, batchBytes: 120 }, () => ({
    partition: 1,
    offset: -1,
  }));
  const counts = new Map<string, number>();
  for (const value of got) counts.set(value, (counts.get(value) ?? 0) + 1);
  assert.equal(
    [...counts.values()],
    Array.from({ length: 12 }, () => 3),
  );
});

test('no call hangs if a batch fails while it is sent', async () => {
  const { bench } = await mixedResponses({ bufferBytes: 250, batchBytes: 120 }, rejected);
  await bench.producer.close();
});

test.run();
