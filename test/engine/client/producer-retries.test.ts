// How a producer deals with batches that are rejected or whose fate is unknown. The test simulates the brokers.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';
import type { RecordInput } from '../../../src/engine/common/types.ts';
import { assertRejected, outcomeOf, rejection } from './error-assertions.ts';
import { type BenchOptions, nextIteration, ProducerBench, type SentBatch } from './producer-fixtures.ts';
import { SAFE_AFTER_SEND } from './safe-codes.ts';

const failure = (code: ErrorCode): TidemarkError => new TidemarkError(code, `It was ${code}.`);

const numbered = (count: number, from = 0): RecordInput[] =>
  Array.from({ length: count }, (_, n) => ({ value: `${from + n}`.padEnd(100, '.') }));

const namesOf = (batches: readonly SentBatch[]): number[] =>
  batches.map(({ values }) => Number.parseInt(values[0], 10));

/** Sends each record in a batch of its own. */
async function benchWith(records: number, options: BenchOptions = {}) {
  const bench = new ProducerBench({ batchBytes: 150, brokers: 1, ...options });
  const sends = numbered(records).map((record) => outcomeOf(bench.producer.send('t', record)));
  await nextIteration();
  return { bench, sends };
}

function take(bench: ProducerBench): SentBatch {
  const batch = bench.sent.shift();
  if (batch === undefined) throw new Error('nothing was sent');
  return batch;
}

const passing = [
  'NOT_LEADER_OR_FOLLOWER',
  'FENCED_LEADER_EPOCH',
  'UNKNOWN_LEADER_EPOCH',
  'BROKER_FAILED',
  'CONCURRENT_TRANSACTIONS',
  'LEADER_NOT_AVAILABLE',
  'NOT_ENOUGH_REPLICAS',
  'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
  'REQUEST_TIMED_OUT',
  'KAFKA_STORAGE_ERROR',
  'UNKNOWN_TOPIC_OR_PARTITION',
] as const;

for (const code of passing) {
  for (const options of [{}, { idempotent: false }, { acks: 1 }] as const) {
    test(`${code} is nothing that a caller hears of: ${JSON.stringify(options)}`, async () => {
      const { bench, sends } = await benchWith(1, options);
      const first = take(bench);
      first.fail(failure(code));
      await bench.untilSent();
      const second = take(bench);
      assert.equal(second.values, first.values);
      assert.equal(second.producer, first.producer);
      second.settle(7);
      assert.equal(await sends[0], { partition: 0, offset: 7 });
      assert.is(bench.producer.bufferedBytes, 0);
    });
  }
}

for (const code of ['CORRUPT_MESSAGE', 'MESSAGE_TOO_LARGE', 'INVALID_RECORD'] as const) {
  test(`${code} fails its records at once, and no others`, async () => {
    const { bench, sends } = await benchWith(3);
    assert.equal(namesOf(bench.sent), [0, 1, 2]);
    take(bench).fail(failure(code));
    for (const batch of bench.sent.splice(0)) batch.fail(failure('OUT_OF_ORDER_SEQUENCE_NUMBER'));
    assert.ok(rejection(code)(await sends[0]));
    await nextIteration();
    assert.equal(namesOf(bench.sent), [1, 2]);
    assert.equal(
      bench.sent.map(({ producer }) => [producer.epoch, producer.sequence]),
      [
        [1, 0],
        [1, 1],
      ],
    );
    take(bench).settle(0);
    take(bench).settle(1);
    assert.equal(await Promise.all(sends.slice(1)), [
      { partition: 0, offset: 0 },
      { partition: 0, offset: 1 },
    ]);
  });
}

test('no more than twenty batches of a partition are in flight, and sequences count records', async () => {
  const { bench } = await benchWith(50);
  assert.equal(
    namesOf(bench.sent),
    Array.from({ length: 20 }, (_, n) => n),
  );
  const settled = await bench.reconcileAll();
  assert.equal(
    settled.map(({ producer }) => producer.sequence),
    Array.from({ length: 50 }, (_, n) => n),
  );
});

test('no batch overtakes the first one where a new producer may begin with any number', async () => {
  const { bench } = await benchWith(10, { maxInitialBatchesInFlight: 1 });
  assert.equal(namesOf(bench.sent), [0]);
  take(bench).fail(failure('NOT_LEADER_OR_FOLLOWER'));
  bench.announce(0, { epoch: 1 });
  assert.equal(namesOf(bench.sent), [0]);
  take(bench).settle(0);
  await nextIteration();
  assert.equal(namesOf(bench.sent), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
  await bench.reconcileAll();
});

test('after a change of leader, batches in flight go to the new one at once, in order and with the same numbers', async () => {
  const { bench, sends } = await benchWith(22);
  bench.settle(0);
  const before = bench.sent.splice(0, 2);
  before[1].fail(failure('NOT_LEADER_OR_FOLLOWER'));
  before[0].fail(failure('NOT_LEADER_OR_FOLLOWER'));
  // The rest hangs in the channel of the old leader, which never responds.
  bench.announce(0, { leader: 2, epoch: 1 });
  const again = Array.from({ length: 20 }, (_, n) => 1 + n);
  assert.equal(namesOf(bench.sent), again);
  assert.ok(bench.sent.every(({ broker, epoch }) => broker === 2 && epoch === 1));
  assert.equal(
    bench.sent.map(({ producer }) => producer.sequence),
    again,
  );
  for (let offset = 1; offset < 22; offset++) take(bench).settle(offset);
  assert.equal(
    await Promise.all(sends),
    Array.from({ length: 22 }, (_, offset) => ({ partition: 0, offset })),
  );
});

test('without sequence numbers, the old leader must respond before anything is sent to the new one', async () => {
  const { bench, sends } = await benchWith(3, { idempotent: false });
  const [first, second, third] = bench.sent.splice(0);
  bench.announce(0, { leader: 2, epoch: 1 });
  second.settle(5);
  assert.is(bench.sent.length, 0);
  first.fail(failure('NOT_LEADER_OR_FOLLOWER'));
  assert.is(bench.sent.length, 0);
  third.fail(failure('NOT_LEADER_OR_FOLLOWER'));
  assert.equal(namesOf(bench.sent), [0, 2]);
  take(bench).settle(6);
  take(bench).settle(7);
  assert.equal(
    await Promise.all(sends),
    [6, 5, 7].map((offset) => ({ partition: 0, offset })),
  );
});

test('a send that waits for a leader goes on as soon as there is one', async () => {
  const { bench, sends } = await benchWith(1, { isRunning: false });
  await bench.pass(30_000);
  assert.is(bench.sent.length, 0);
  bench.start(1);
  await nextIteration();
  take(bench).fail(failure('NOT_LEADER_OR_FOLLOWER'));
  bench.announce(0, { leader: -1, epoch: 1, unavailable: 'Nobody leads it.' });
  assert.is(bench.sent.length, 0);
  bench.announce(0, { leader: 1, epoch: 2, unavailable: undefined });
  assert.is(bench.sent[0].epoch, 2);
  await bench.reconcileAll();
  assert.equal(await sends[0], { partition: 0, offset: 0 });
});

test('records that were rejected for too few replicas are sent again when one returns to the ISR', async () => {
  const { bench } = await benchWith(1, { config: { 'min.insync.replicas': 1 } });
  // After this many failures the next attempt would be about a second away.
  for (let tries = 0; tries < 6; tries++) {
    take(bench).fail(failure('NOT_ENOUGH_REPLICAS'));
    bench.announce(0, { isr: tries % 2 === 0 ? [1, 2] : [1] });
  }
  assert.is(bench.sent.length, 1);
  await bench.reconcileAll();
});

test('a topic with fewer replicas than min.insync.replicas fails sends with acks all at once', async () => {
  const { bench, sends } = await benchWith(1, { config: { 'min.insync.replicas': 3 } });
  take(bench).fail(failure('NOT_ENOUGH_REPLICAS'));
  assert.ok(rejection('NOT_ENOUGH_REPLICAS', /can never succeed/)(await sends[0]));
});

test('the pauses between attempts double up to a second, give or take a fifth', async () => {
  const { bench } = await benchWith(1);
  for (const meanMs of [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000]) {
    take(bench).fail(failure('NOT_ENOUGH_REPLICAS'));
    const pauseMs = await bench.untilSent();
    // The timer rounds up, and adds a millisecond.
    assert.ok(pauseMs > 0.8 * meanMs && pauseMs <= 1.2 * meanMs + 1, `${pauseMs} ms instead of ${meanMs}`);
  }
  await bench.reconcileAll();
});

test('after deliveryTimeoutMs the code of a record says whether it may be written', async () => {
  const { bench, sends } = await benchWith(2, { deliveryTimeoutMs: 1_000 });
  const batches = bench.sent.splice(0);
  bench.responses.set(1, (batch) => {
    batch.sent();
    queueMicrotask(() => batch.fail(failure('NOT_ENOUGH_REPLICAS')));
  });
  batches[0].fail(failure('BROKER_FAILED'));
  batches[1].fail(failure('NOT_ENOUGH_REPLICAS'));
  for (let passedMs = 0; passedMs < 1_000; passedMs += 10) {
    assert.ok(bench.producer.bufferedBytes > 200, `a record has failed after ${passedMs} ms`);
    await bench.pass(10);
  }
  assert.ok(rejection('REQUEST_TIMED_OUT', /1000 ms.*may have been written/s)(await sends[0]));
  assert.ok(rejection('NOT_ENOUGH_REPLICAS', /1000 ms.*Nothing was written/s)(await sends[1]));
  assert.is(bench.producer.bufferedBytes, 0);
  // Late copies of them may still arrive: the new epoch keeps later batches apart from those.
  bench.responses.clear();
  const next = outcomeOf(bench.producer.send('t', { value: 'next' }));
  await bench.untilSent();
  const { producer } = bench.sent[0];
  assert.equal(producer, { id: 1, epoch: 1, sequence: 0 });
  bench.settle(9);
  assert.equal(await next, { partition: 0, offset: 9 });
});

test('a batch without a response fails after deliveryTimeoutMs, and a later response is ignored', async () => {
  const { bench, sends } = await benchWith(2, { deliveryTimeoutMs: 30 });
  const [first, second] = [...bench.sent];
  await bench.pass(29);
  assert.is(bench.sent.length, 2);
  await bench.pass(1);
  assert.ok(rejection('REQUEST_TIMED_OUT', /may have been written/)(await sends[0]));
  assert.ok(rejection('REQUEST_TIMED_OUT')(await sends[1]));
  assert.is(bench.sent.length, 0, 'both are abandoned');
  assert.not(first === second);
});

test('after a batch was given up, later ones that may be written are sent with their old numbers first', async () => {
  const { bench, sends } = await benchWith(3);
  const [first, second, third] = bench.sent.splice(0);
  first.fail(failure('MESSAGE_TOO_LARGE'));
  second.fail(failure('BROKER_FAILED'));
  third.fail(failure('BROKER_FAILED'));
  assert.ok(rejection('MESSAGE_TOO_LARGE')(await sends[0]));
  await bench.untilSent();
  assert.equal(
    bench.sent.map(({ producer }) => [producer.epoch, producer.sequence]),
    [[0, 1]],
  );
  // The partition does not have it, so it cannot have the later ones either.
  take(bench).fail(failure('OUT_OF_ORDER_SEQUENCE_NUMBER'));
  await bench.untilSent(2);
  assert.equal(
    bench.sent.map(({ producer }) => [producer.epoch, producer.sequence]),
    [
      [1, 0],
      [1, 1],
    ],
  );
  await bench.reconcileAll();
});

test('a partition that has forgotten the producer gets its records in a new sequence', async () => {
  for (const code of ['UNKNOWN_PRODUCER_ID', 'OUT_OF_ORDER_SEQUENCE_NUMBER'] as const) {
    const { bench, sends } = await benchWith(2);
    bench.settle(0);
    take(bench).fail(failure(code));
    await nextIteration();
    const again = take(bench);
    assert.equal(again.producer, { id: 1, epoch: 1, sequence: 0 });
    again.settle(1);
    assert.equal(await sends[1], { partition: 0, offset: 1 });
  }
});

test('a batch that may be written is given up if the partition has forgotten the producer since, so none is written twice', async () => {
  const { bench, sends } = await benchWith(3);
  bench.settle(0);
  // The responses to the second and third batch are lost.
  for (let lost = 0; lost < 2; lost++) take(bench).fail(failure('BROKER_FAILED'));
  await bench.untilSent(2);
  assert.is(bench.sent.length, 2);
  for (const again of bench.sent.splice(0)) {
    assert.is(again.producer.epoch, 0);
    again.fail(failure('UNKNOWN_PRODUCER_ID'));
  }
  for (const send of sends.slice(1))
    assert.ok(rejection('UNKNOWN_PRODUCER_ID', /may have been written/)(await send));
  await nextIteration();
  assert.equal(bench.sent, []);
  const next = outcomeOf(bench.producer.send('t', { value: 'v' }));
  await nextIteration();
  const sent = take(bench);
  assert.equal(sent.producer, { id: 1, epoch: 1, sequence: 0 });
  sent.settle(3);
  assert.equal(await next, { partition: 0, offset: 3 });
});

test('a producer whose first batch never arrived goes on with the next ones', async () => {
  const { bench, sends } = await benchWith(2);
  for (let lost = 0; lost < 2; lost++) take(bench).fail(failure('BROKER_FAILED'));
  await bench.untilSent(2);
  take(bench).fail(failure('MESSAGE_TOO_LARGE'));
  take(bench).fail(failure('UNKNOWN_PRODUCER_ID'));
  await bench.untilSent();
  const again = take(bench);
  assert.equal(again.producer, { id: 1, epoch: 1, sequence: 0 });
  again.settle(0);
  assert.equal(await sends[1], { partition: 0, offset: 0 });
});

test('a producer whose epoch is rejected gets another identity', async () => {
  const { bench, sends } = await benchWith(1);
  take(bench).fail(failure('INVALID_PRODUCER_EPOCH'));
  await nextIteration();
  await nextIteration();
  const again = take(bench);
  assert.is(again.producer.id, 2);
  again.settle(0);
  assert.equal(await sends[0], { partition: 0, offset: 0 });
});

test('a failed request for a producer id is repeated, and sends wait for it', async () => {
  let asked = 0;
  const newProducerId = async () => {
    if (++asked < 3) throw failure('NOT_CONTROLLER');
    return { producerId: 7, producerEpoch: 0 };
  };
  const bench = new ProducerBench({ newProducerId });
  const send = outcomeOf(bench.producer.send('t', { value: 'v' }));
  await bench.untilSent();
  assert.is(asked, 3);
  take(bench).settle(3);
  assert.equal(await send, { partition: 0, offset: 3 });
});

test('without a producer id, records fail after deliveryTimeoutMs', async () => {
  const newProducerId = () => Promise.reject(failure('NOT_CONTROLLER'));
  const bench = new ProducerBench({ deliveryTimeoutMs: 30, newProducerId });
  const send = outcomeOf(bench.producer.send('t', { value: 'v' }));
  await bench.pass(30);
  assert.ok(rejection('NOT_CONTROLLER', /30 ms.*Nothing was written/)(await send));
});

test('batches of a producer that is not idempotent have no sequence numbers', async () => {
  for (const options of [{ acks: 1 }, { idempotent: false }] as const) {
    const { bench } = await benchWith(1, options);
    assert.equal(bench.sent[0].producer, { id: -1, epoch: -1, sequence: -1 });
    await bench.reconcileAll();
  }
  await assertRejectedOption({ acks: 1, idempotent: true });
  await assertRejectedOption({ acks: 0, idempotent: true });
});

async function assertRejectedOption(options: BenchOptions): Promise<void> {
  const made = (async () => new ProducerBench(options).producer)();
  await assertRejected(made, 'INVALID_ARGUMENT', /needs acks 'all'/);
}

test('with acks 0 records wait for a leader, and are not sent twice', async () => {
  const bench = new ProducerBench({ acks: 0, isRunning: false });
  const got: number[] = [];
  const send = outcomeOf(bench.producer.send('t', { value: 'v' }));
  bench.responses.set(1, (batch) => {
    got.push(batch.partitionId);
    batch.sent();
    batch.settle(-1);
  });
  await nextIteration();
  bench.start(1);
  assert.equal(await send, { partition: 0, offset: -1 });
  assert.equal(got, [0]);
});

test('records of a deleted topic fail, those in flight and those that wait for a leader', async () => {
  const { bench, sends } = await benchWith(23);
  const inFlight = bench.sent.splice(0);
  bench.deleteTopic();
  for (const outcome of await Promise.all(sends.slice(20)))
    assert.ok(rejection('UNKNOWN_TOPIC_OR_PARTITION', /was deleted/)(outcome));
  for (const batch of inFlight) batch.fail(failure('NOT_LEADER_OR_FOLLOWER'));
  // Nothing can be written twice: what the topic had of them is gone.
  for (const outcome of await Promise.all(sends.slice(0, 20)))
    assert.ok(rejection('UNKNOWN_TOPIC_OR_PARTITION', /was deleted\.$/)(outcome));
  assert.is(bench.producer.bufferedBytes, 0);
});

test('when the cluster closes, all sends fail at once, also those that wait for a leader', async () => {
  for (const options of [{}, { isRunning: false }]) {
    const { bench, sends } = await benchWith(23, options);
    bench.end();
    for (const outcome of await Promise.all(sends)) assert.ok(rejection('CLOSED')(outcome), String(outcome));
    assert.is(bench.producer.bufferedBytes, 0);
    await bench.producer.close();
  }
});

test('flush and close wait for batches that are sent again', async () => {
  const { bench, sends } = await benchWith(1);
  take(bench).fail(failure('NOT_LEADER_OR_FOLLOWER'));
  let isClosed = false;
  const closed = bench.producer.close().then(() => {
    isClosed = true;
  });
  await nextIteration();
  assert.is(isClosed, false);
  bench.announce(0, { leader: 2, epoch: 1 });
  take(bench).settle(3);
  await closed;
  assert.equal(await sends[0], { partition: 0, offset: 3 });
});

test('a send that fails because of a disk names the broker to restart', async () => {
  const { bench, sends } = await benchWith(1, { deliveryTimeoutMs: 20 });
  take(bench).fail(failure('KAFKA_STORAGE_ERROR'));
  await bench.pass(20);
  assert.ok(rejection('KAFKA_STORAGE_ERROR', /20 ms.*startBroker\(1\)/)(await sends[0]));
});

test('batches that are given up free capacity in the buffer', async () => {
  const { bench, sends } = await benchWith(6, { bufferBytes: 300, deliveryTimeoutMs: 40, isRunning: false });
  assert.ok(bench.producer.bufferedBytes < 500);
  await bench.pass(40);
  bench.start(1);
  const late = sends.slice(0, 3);
  for (const outcome of await Promise.all(late)) assert.ok(rejection('BROKER_FAILED')(outcome));
  const settled = await bench.reconcileAll();
  assert.equal(namesOf(settled), [3, 4, 5]);
});

test('a new producer id for one partition does not repeat the batch in flight of another', async () => {
  const bench = new ProducerBench({ partitions: 2 });
  const sends = [0, 1].map((partition) => bench.producer.send('t', { partition, value: 'v' }));
  await bench.untilSent(2);
  take(bench).fail(failure('INVALID_PRODUCER_EPOCH'));
  await bench.untilSent(2);
  const settled = await bench.reconcileAll();
  assert.equal(
    settled.map(({ partition, producer }) => [partition, producer.id]),
    [
      [1, 1],
      [0, 2],
    ],
  );
  await Promise.all(sends);
});

for (const code of SAFE_AFTER_SEND) {
  test(`a send does not reject with ${code} if an earlier attempt may have written its record`, async () => {
    const { bench, sends } = await benchWith(1, { deliveryTimeoutMs: 1_000 });
    take(bench).fail(failure('BROKER_FAILED'));
    await bench.untilSent();
    bench.clock.advance(1_000);
    take(bench).fail(failure(code));
    const error = (await sends[0]) as TidemarkError;
    assert.equal([error.code, (error.cause as TidemarkError).code], ['REQUEST_TIMED_OUT', code]);
  });
}

test('a sendBatch that is partly written rejects with no code that asks for the whole call again', async () => {
  const codesAfter = async (code: ErrorCode, isPartlyWritten: boolean): Promise<ErrorCode> => {
    const bench = new ProducerBench({ partitions: 2, deliveryTimeoutMs: 1_000 });
    const records = [0, 1].map((partition) => ({ partition, value: 'v' }));
    const sent = outcomeOf(bench.producer.sendBatch('t', records));
    await bench.untilSent(2);
    if (isPartlyWritten) bench.settle(0);
    bench.clock.advance(1_000);
    for (const batch of bench.sent.splice(0)) batch.fail(failure(code));
    return ((await sent) as TidemarkError).code;
  };
  assert.is(await codesAfter('NOT_ENOUGH_REPLICAS', false), 'NOT_ENOUGH_REPLICAS');
  assert.is(await codesAfter('NOT_ENOUGH_REPLICAS', true), 'REQUEST_TIMED_OUT');
  assert.is(await codesAfter('INVALID_TIMESTAMP', true), 'INVALID_TIMESTAMP');
});

test('an attempt without a response can still arrive after a later one was out of sequence', async () => {
  const { bench, sends } = await benchWith(1);
  for (const code of ['BROKER_FAILED', 'OUT_OF_ORDER_SEQUENCE_NUMBER'] as const) {
    take(bench).fail(failure(code));
    await bench.untilSent();
  }
  take(bench).fail(failure('MESSAGE_TOO_LARGE'));
  assert.ok(rejection('REQUEST_TIMED_OUT')(await sends[0]));
});

test.run();
