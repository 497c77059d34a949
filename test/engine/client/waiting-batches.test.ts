// Sends that wait for capacity in the producer's buffer, or for their topic's metadata.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { MAX_WAITING_BYTES, MAX_WAITING_RECORDS } from '../../../src/engine/common/limits.ts';
import { isQuick } from '../../tools/quick.ts';
import { SEED } from '../../tools/seed.ts';
import { readBatch } from '../log/batch/record-batch-fixtures.ts';
import { seededRandom } from '../log/seeded-random.ts';
import { assertRejected, outcomeOf, rejection } from './error-assertions.ts';
import { type BenchOptions, nextIteration, ProducerBench } from './producer-fixtures.ts';

const BUFFER_BYTES = 1_000;
const MAY_BE_WRITTEN = /may have been written/;

/** A producer whose buffer is full of one record in flight to partition 0. */
async function fullBench(options: BenchOptions = {}): Promise<ProducerBench> {
  const bench = new ProducerBench({ bufferBytes: BUFFER_BYTES, ...options });
  const value = 'filler'.padEnd(options.bufferBytes ?? BUFFER_BYTES);
  void outcomeOf(bench.producer.send('t', { value, partition: 0 }));
  await nextIteration();
  return bench;
}

const waits: Record<string, () => Promise<ProducerBench>> = {
  capacity: () => fullBench(),
  metadata: async () => Object.assign(new ProducerBench(), { isKnown: false }),
};

for (const [what, start] of Object.entries(waits)) {
  test(`calls that wait for ${what} let the caller reuse its buffers, and keep their order`, async () => {
    const bench = await start();
    const [key, value, header] = [Buffer.alloc(2), Buffer.alloc(20), Buffer.alloc(2)];
    const record = { key, value, headers: { header }, timestamp: 0 };
    const calls: Promise<unknown>[] = [];
    for (let n = 0; n < 200; n++) {
      for (const bytes of [key, value, header]) bytes.fill(n);
      record.timestamp = n;
      calls.push(n % 3 === 0 ? bench.producer.sendBatch('t', [record]) : bench.producer.send('t', record));
    }
    for (const bytes of [key, value, header]) bytes.fill(255);
    const seen: unknown[] = [];
    for (await nextIteration(); bench.sent.length > 0; await nextIteration()) {
      for (const each of readBatch(bench.sent[0].original.bytes))
        if (each.key) seen.push([each.key[1], each.value?.[19], each.headers?.[0][1]?.[1], each.timestamp]);
      bench.settle(0);
    }
    await Promise.all(calls);
    assert.equal(
      seen,
      Array.from({ length: 200 }, (_, n) => [n, n, n, n]),
    );
  });

  test(`the bytes that wait for ${what} are bounded`, async () => {
    const bench = await start();
    const value = new Uint8Array(1_000_000);
    const accepted = Math.ceil(MAX_WAITING_BYTES / value.length);
    const calls = Array.from({ length: accepted }, () => bench.producer.send('t', { value }));
    const late = [bench.producer.send('t', { value }), bench.producer.sendBatch('t', [{ value: 'small' }])];
    for (const call of late) await assertRejected(call, 'BUFFER_EXHAUSTED');
    bench.responses.set(1, (batch) => queueMicrotask(() => batch.settle(0)));
    await bench.reconcileAll();
    await Promise.all(calls);
    await bench.producer.send('t', { value });
  });
}

test('each call waits for maxBlockMs, and not for much longer', async () => {
  const bench = await fullBench({ maxBlockMs: 1_000 });
  const waitedMs: number[] = [];
  for (let nowMs = 0; nowMs < 4_000; nowMs += 30) {
    const sinceMs = bench.clock.nowMs();
    if (nowMs < 2_000)
      bench.producer.send('t', { value: 'late' }).catch(() => waitedMs.push(bench.clock.nowMs() - sinceMs));
    bench.clock.advance(30);
    if (nowMs % 300 === 0) await bench.pass(0);
  }
  assert.is(waitedMs.length, 67);
  for (const ms of waitedMs) assert.ok(ms > 1_000 && ms <= 1_000 + 100 + 300, `${ms} ms`);
});

test('the delivery timeout starts when the buffer admits a record', async () => {
  const bench = await fullBench({ deliveryTimeoutMs: 100 });
  const call = bench.producer.send('t', { value: 'waits' });
  await bench.pass(90);
  bench.settle(0);
  await bench.pass(90);
  bench.settle(1);
  assert.equal(await call, { partition: 0, offset: 1 });
});

test('a call that times out says if some of its records may have been written', async () => {
  const bench = new ProducerBench({ bufferBytes: 100, maxBlockMs: 10 });
  const records = Array.from({ length: 5 }, () => ({ value: 'x'.repeat(60) }));
  const [begun, waiting] = [0, 1].map(() => outcomeOf(bench.producer.sendBatch('t', records)));
  await bench.pass(11);
  assert.ok(rejection('REQUEST_TIMED_OUT', /2 of the call's 5 records may/)(await begun));
  assert.ok(rejection('BUFFER_EXHAUSTED')(await waiting));
  assert.not.match(String(await waiting), MAY_BE_WRITTEN);
  assert.is((await bench.reconcileAll()).length, 2);
});

test('a call of which one batch is rejected claims that nothing was written only if that is true of all', async () => {
  const bench = new ProducerBench({ partitions: 2, brokers: 2, deliveryTimeoutMs: 10 });
  bench.stopped.add(2);
  const send = (...partitions: number[]): Promise<unknown> =>
    outcomeOf(
      bench.producer.sendBatch(
        't',
        partitions.map((partition) => ({ partition, value: 'x'.repeat(1e5) })),
      ),
    );
  const [partly, unwritten] = [send(0, 1, 1), send(1, 1)];
  await bench.reconcileAll();
  await bench.pass(10);
  assert.ok(rejection('BROKER_FAILED', /1 of the call's 3 records may/)(await partly));
  assert.ok(rejection('BROKER_FAILED', /Nothing was written/)(await unwritten));
});

test('a batch that is admitted because earlier ones have timed out is sent', async () => {
  const bench = new ProducerBench({ partitions: 2, bufferBytes: 1_000, maxBlockMs: 200 });
  const send = (partition: number, bytes: number): Promise<unknown> =>
    outcomeOf(bench.producer.send('t', { partition, value: 'x'.repeat(bytes) }));
  void send(0, 490);
  void send(1, 600);
  const late = [send(1, 900), send(1, 900)];
  await bench.pass(150);
  const small = send(1, 10);
  bench.sent.pop()?.settle(0);
  await bench.pass(51);
  for (const outcome of late) assert.ok(rejection('BUFFER_EXHAUSTED')(await outcome));
  bench.sent.pop()?.settle(1);
  assert.equal(await small, { partition: 1, offset: 1 });
});

test('the wait for metadata counts toward maxBlockMs', async () => {
  const bench = Object.assign(new ProducerBench({ bufferBytes: 1, maxBlockMs: 1_000 }), { isKnown: false });
  const [, late] = ['fits', 'late'].map((value) => outcomeOf(bench.producer.send('t', { value })));
  bench.clock.lag(900);
  await bench.pass(101);
  assert.ok(rejection('BUFFER_EXHAUSTED')(await Promise.race([late, nextIteration()])));
});

test('batches that expire together fail once, although the first makes room for a waiting one', async () => {
  const bench = new ProducerBench({
    bufferBytes: 1_000,
    batchBytes: 400,
    deliveryTimeoutMs: 100,
    maxInitialBatchesInFlight: 1,
  });
  const calls = [490, 490, 490, 10].map((bytes) =>
    outcomeOf(bench.producer.send('t', { value: 'x'.repeat(bytes) })),
  );
  await nextIteration();
  bench.announce(0, { failure: 'KAFKA_STORAGE_ERROR', unavailable: 'The disk is full.' });
  await bench.pass(101);
  for (const outcome of await Promise.all(calls)) assert.instance(outcome, TidemarkError);
  assert.is(bench.producer.bufferedBytes, 0);
});

test('an abandoned producer does not send the records that were waiting', async () => {
  const bench = new ProducerBench({ partitions: 2, brokers: 2, bufferBytes: 100 });
  bench.stopped.add(1);
  const calls = [0, 1].map((partition) => bench.producer.send('t', { partition, value: 'x'.repeat(100) }));
  await nextIteration();
  bench.producer.abandon(new TidemarkError('CLOSED', 'The producer is closed.'));
  await Promise.all(calls.map((call) => Promise.race([assertRejected(call, 'CLOSED'), nextIteration()])));
  assert.is(bench.sent.length, 0);
});

test('records that wait for many partitions still share batches', async () => {
  const bench = await fullBench({ partitions: 50, bufferBytes: 100_000 });
  for (let n = 0; n < 5_000; n++) {
    void bench.producer.send('t', { partition: n % 50, value: 'x' });
    if (n % 10 === 0) await Promise.resolve();
  }
  assert.ok((await bench.reconcileAll()).length <= 1 + 2 * 50);
});

test('open batches do not count as waiting once the buffer has capacity for them', async () => {
  const bench = await fullBench({ partitions: 50, bufferBytes: 1_000_000 });
  const calls = [bench.producer.send('t', { value: 'waits' })];
  bench.settle(0);
  for (let n = 0; n < 1.5 * MAX_WAITING_RECORDS; n++)
    calls.push(bench.producer.send('t', { partition: n % 50, value: null }));
  await bench.reconcileAll();
  await Promise.all(calls);
});

test('lingering batches are sent when a record has to wait for them', async () => {
  const bench = new ProducerBench({ partitions: 3, bufferBytes: 100, lingerMs: 50_000 });
  const calls: Promise<unknown>[] = [];
  for (const [partition, bytes] of [10, 200, 90].entries()) {
    calls.push(bench.producer.send('t', { partition, value: 'x'.repeat(bytes) }));
    if (partition === 0) await nextIteration();
  }
  assert.is((await bench.reconcileAll()).length, 3);
  await Promise.all(calls);
});

test('calls that wait for capacity fail as soon as their topic is deleted', async () => {
  const bench = await fullBench();
  const calls = [bench.producer.send('t', { value: 'a' }), bench.producer.sendBatch('t', [{ value: 'b' }])];
  bench.deleteTopic();
  for (const call of calls) await assertRejected(call, 'UNKNOWN_TOPIC_OR_PARTITION');
});

test('a call that waits for metadata holds up no other topic', async () => {
  const bench = new ProducerBench();
  const unknown = outcomeOf(bench.producer.send('unknown', { value: 'a' }));
  void bench.producer.send('t', { value: 'b' });
  assert.ok(bench.producer.bufferedBytes > 0);
  assert.ok(rejection('UNKNOWN_TOPIC_OR_PARTITION')(await unknown));
});

/** Sends random calls to slow brokers, and compares their outcomes with what the brokers got. */
async function simulate(seed: number): Promise<void> {
  const random = seededRandom(seed);
  const partitions = 1 + random(4);
  const options = { bufferBytes: 1 + random(2_000), batchBytes: 100 + random(600), maxBlockMs: random(600) };
  const bench = new ProducerBench({ partitions, lingerMs: 20 * random(2), ...options });
  const logs = Array.from({ length: partitions }, (): number[] => []);
  const calls: { readonly ids: number[]; readonly sinceMs: number; outcome?: unknown; endMs?: number }[] = [];
  let nextId = 0;
  for (let step = 0; step < 200 || calls.some(({ endMs }) => endMs === undefined); step++) {
    assert.ok(step < 5_000, 'a call is stuck');
    const chance = random(100);
    if (step < 200 && chance < 45) {
      const ids = Array.from({ length: 1 + random(2) * random(12) }, () => nextId++);
      const records = ids.map((id) => ({
        value: `${id}`.padEnd(random(200)),
        partition: random(partitions),
      }));
      const call: (typeof calls)[number] = { ids, sinceMs: bench.clock.nowMs() };
      const end = (outcome: unknown): unknown => Object.assign(call, { outcome, endMs: bench.clock.nowMs() });
      if (ids.length === 1) bench.producer.send('t', records[0]).then((place) => end([place]), end);
      else bench.producer.sendBatch('t', records).then(end, end);
      calls.push(call);
    } else if (chance < 85) {
      const batch = bench.sent.shift();
      const log = logs[batch?.partition ?? 0];
      batch?.settle(log.push(...batch.values.map(Number)) - batch.values.length);
    } else if (chance < 93) bench.clock.advance(random(80));
    else await bench.pass(random(80));
    assert.ok(bench.producer.bufferedBytes < options.bufferBytes + 420, `${bench.producer.bufferedBytes}`);
    if (random(2) === 0) await Promise.resolve();
  }
  const flushed = bench.producer.flush();
  for (const { partition, values } of await bench.reconcileAll()) logs[partition].push(...values.map(Number));
  await flushed;
  assert.is(bench.producer.bufferedBytes, 0);
  for (const log of logs)
    assert.ok(
      log.every((id, n) => n === 0 || id > log[n - 1]),
      `${log}`,
    );
  const written = new Set(logs.flat());
  for (const { ids, sinceMs, outcome, endMs = 0 } of calls) {
    if (outcome instanceof TidemarkError) {
      assert.is(outcome.code, ids.some((id) => written.has(id)) ? 'REQUEST_TIMED_OUT' : 'BUFFER_EXHAUSTED');
      assert.ok(endMs - sinceMs > options.maxBlockMs);
      const [, count = '0'] = /(\d+) of the call's/.exec(outcome.message) ?? [];
      assert.is(ids.filter((id) => written.has(id)).length, Number(count));
    } else {
      const places = outcome as { partition: number; offset: number }[];
      assert.equal(
        places.map(({ partition, offset }) => logs[partition][offset]),
        ids,
      );
    }
  }
}

test('random calls are written in order, or time out and say how many of their records were', async () => {
  for (let round = 0; round < (isQuick ? 30 : 500); round++)
    await simulate(SEED + round).catch((cause) => {
      throw new Error(`seed ${SEED + round}: ${cause.message}`, { cause });
    });
});

test.run();
