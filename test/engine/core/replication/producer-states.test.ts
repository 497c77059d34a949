import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_IN_FLIGHT_BATCHES, MAX_PRODUCERS_PER_PARTITION } from '../../../../src/engine/common/limits.ts';
import type { ProducedBatch, SequenceResult } from '../../../../src/engine/common/types.ts';
import { ProducerStates, sequenceAfter } from '../../../../src/engine/core/replication/producer-states.ts';
import * as fc from '../../../tools/fast-check.ts';

const LAST_SEQUENCE = 2 ** 31 - 1;

interface Batch {
  readonly producerId?: number;
  readonly epoch?: number;
  readonly sequence: number;
  readonly records?: number;
}

/** A partition that appends a batch only if its sequence number is the next. */
class Partition {
  readonly states = new ProducerStates();
  readonly log: ProducedBatch[] = [];
  leo = 0;

  offer({ producerId = 7, epoch = 0, sequence, records = 1 }: Batch): SequenceResult {
    const result = this.states.checkSequence(producerId, epoch, sequence, records);
    if (result !== 'next') return result;
    const batch: ProducedBatch = {
      producerId,
      producerEpoch: epoch,
      firstSequence: sequence,
      baseOffset: this.leo,
      nextOffset: this.leo + records,
      timestamp: 0,
    };
    this.leo += records;
    this.log.push(batch);
    this.states.apply(batch);
    return result;
  }

  originalOf({ producerId = 7, epoch = 0, sequence, records = 1 }: Batch): number | undefined {
    return this.states.findDuplicate(producerId, epoch, sequence, records)?.baseOffset;
  }
}

test('a producer begins at 0, and each batch continues where the one before ended', () => {
  const partition = new Partition();
  assert.is(partition.offer({ sequence: 3 }), 'unknown producer');
  assert.is(partition.offer({ sequence: 0, records: 3 }), 'next');
  assert.is(partition.offer({ sequence: 3 }), 'next');
  assert.is(partition.offer({ sequence: 5 }), 'gap');
  assert.is(partition.offer({ sequence: 4 }), 'next');
  assert.is(partition.offer({ producerId: 8, sequence: 0 }), 'next');
});

test('each of the last twenty batches is recognised when it is repeated, older ones are not', () => {
  const partition = new Partition();
  for (let n = 0; n < 21; n++) partition.offer({ sequence: 2 * n, records: 2 });
  for (let n = 1; n < 21; n++) {
    const again = { sequence: 2 * n, records: 2 };
    assert.is(partition.offer(again), 'duplicate');
    assert.is(partition.originalOf(again), 2 * n);
  }
  assert.is(partition.offer({ sequence: 0, records: 2 }), 'gap');
  assert.is(partition.originalOf({ sequence: 0, records: 2 }), undefined);
  // Only part of an earlier batch. Our producers never split one.
  assert.is(partition.offer({ sequence: 4, records: 1 }), 'gap');
});

test('a copy does not change when producers write again', () => {
  const states = new ProducerStates();
  const batch = (n: number, producerEpoch = 0): ProducedBatch => ({
    producerId: 7,
    producerEpoch,
    firstSequence: n,
    baseOffset: n,
    nextOffset: n + 1,
    timestamp: 0,
  });
  const written = (of: ProducerStates): number[] =>
    [...of.entries()].flatMap(([, { batches }]) => batches.map(({ baseOffset }) => baseOffset));
  states.apply(batch(0));
  const first = states.copy();
  states.apply(batch(1));
  const second = states.copy();
  second.apply(batch(2));
  second.apply(batch(3));
  states.apply({ ...batch(2, 1), firstSequence: 0 });
  assert.equal([first, second, states].map(written), [[0], [0, 1, 2, 3], [2]]);
  assert.equal(
    [first, second, states].map(({ end }) => end),
    [1, 4, 3],
  );
});

test('with several batches in flight, each is checked by the one before it', () => {
  const partition = new Partition();
  const inFlight = [0, 1, 2, 3, 4].map((sequence) => ({ sequence }));
  assert.equal(
    inFlight.map((batch) => partition.offer(batch)),
    ['next', 'next', 'next', 'next', 'next'],
  );
  assert.equal(
    inFlight.map((batch) => partition.offer(batch)),
    ['duplicate', 'duplicate', 'duplicate', 'duplicate', 'duplicate'],
  );
  assert.is(partition.leo, 5);
});

test('sequence numbers continue with 0 after 2^31 - 1', () => {
  assert.is(sequenceAfter(LAST_SEQUENCE, 1), 0);
  assert.is(sequenceAfter(LAST_SEQUENCE - 1, 4), 2);
  const states = new ProducerStates();
  const of = { producerId: 1, producerEpoch: 0, timestamp: 0 };
  states.restore(1, {
    epoch: 0,
    batches: [{ ...of, firstSequence: LAST_SEQUENCE - 1, baseOffset: 10, nextOffset: 13 }],
  });
  assert.is(states.checkSequence(1, 0, 0, 1), 'gap');
  assert.is(states.checkSequence(1, 0, LAST_SEQUENCE - 1, 3), 'duplicate');
  assert.is(states.checkSequence(1, 0, 1, 1), 'next');
});

test('a new producer epoch begins at 0, and the older one is rejected from then on', () => {
  const partition = new Partition();
  partition.offer({ epoch: 1, sequence: 0 });
  assert.is(partition.offer({ epoch: 2, sequence: 1 }), 'gap');
  assert.is(partition.offer({ epoch: 2, sequence: 0 }), 'next');
  assert.is(partition.offer({ epoch: 1, sequence: 0 }), 'stale epoch');
  assert.is(partition.offer({ epoch: 1, sequence: 1 }), 'stale epoch');
  assert.is(partition.offer({ epoch: 2, sequence: 0 }), 'duplicate');
  assert.is(partition.offer({ epoch: 2, sequence: 1 }), 'next');
});

test('a transaction marker brings a new epoch without a sequence number', () => {
  const partition = new Partition();
  partition.offer({ sequence: 0 });
  const marker = { producerId: 7, firstSequence: -1, baseOffset: 1, nextOffset: 2, timestamp: 0 };
  partition.states.apply({ ...marker, producerEpoch: 0 });
  assert.is(partition.offer({ sequence: 0 }), 'duplicate');
  partition.leo = 3;
  partition.states.apply({ ...marker, producerEpoch: 4, baseOffset: 2, nextOffset: 3 });
  assert.is(partition.offer({ sequence: 1 }), 'stale epoch');
  assert.is(partition.offer({ epoch: 4, sequence: 1 }), 'gap');
  assert.is(partition.offer({ epoch: 4, sequence: 0 }), 'next');
});

test('a batch that was noted before is skipped', () => {
  const partition = new Partition();
  for (const sequence of [0, 1, 2]) partition.offer({ sequence });
  for (const batch of partition.log) partition.states.apply(batch);
  const [[, { batches }]] = partition.states.entries();
  assert.equal(batches, partition.log);
});

test('a producer is forgotten when it has not written for long', () => {
  const partition = new Partition();
  partition.offer({ sequence: 0 });
  partition.states.expire(1_000, 100);
  partition.states.expire(1_099, 100);
  assert.is(partition.states.size, 1);
  partition.offer({ sequence: 1 });
  partition.states.expire(1_150, 100);
  partition.states.expire(1_249, 100);
  assert.is(partition.offer({ sequence: 2 }), 'next');
  partition.states.expire(1_300, 100);
  partition.states.expire(1_400, 100);
  assert.is(partition.states.size, 0);
  assert.is(partition.offer({ sequence: 3 }), 'unknown producer');
});

test('with too many producers, the one that wrote longest ago is forgotten', () => {
  const partition = new Partition();
  for (let producerId = 0; producerId < MAX_PRODUCERS_PER_PARTITION; producerId++)
    partition.offer({ producerId, sequence: 0 });
  partition.offer({ producerId: 0, sequence: 1 });
  partition.offer({ producerId: MAX_PRODUCERS_PER_PARTITION, sequence: 0 });
  assert.is(partition.states.size, MAX_PRODUCERS_PER_PARTITION);
  assert.is(partition.offer({ producerId: 1, sequence: 1 }), 'unknown producer');
  assert.is(partition.offer({ producerId: 0, sequence: 2 }), 'next');
  assert.is(partition.offer({ producerId: 2, sequence: 1 }), 'next');
});

interface Step {
  /** Which of the producer's unacknowledged batches arrives next. */
  readonly pick: number;
  readonly response: 'comes' | 'is lost';
  readonly more: number;
}

const steps = fc.array(
  fc.record({
    pick: fc.nat(4),
    response: fc.constantFrom('comes' as const, 'is lost' as const),
    more: fc.nat(8),
  }),
  { maxLength: 200 },
);

/** A producer with up to twenty batches in flight. It sends each again until it gets a response. */
function simulate(
  all: readonly Step[],
  failOver: (partition: Partition, step: number) => Partition,
): Partition {
  let partition = new Partition();
  const pending: { sequence: number; records: number }[] = [];
  let next = 0;
  const bring = (index: number, response: Step['response']): void => {
    const batch = pending[index];
    const result = partition.offer(batch);
    // Earlier batches have not arrived yet, so this one is sent again.
    if (result === 'gap' || result === 'unknown producer') {
      assert.ok(index > 0, `the first unacknowledged batch is rejected: ${result}`);
      return;
    }
    if (result === 'duplicate') assert.type(partition.originalOf(batch), 'number');
    if (response === 'comes') pending.splice(index, 1);
  };
  for (const [n, { pick, response, more }] of all.entries()) {
    for (let k = 0; k < more && pending.length < MAX_IN_FLIGHT_BATCHES; k++) {
      const records = 1 + ((n + k) % 3);
      // A producer has at most this many batches after its first unacknowledged one.
      if (pending.length > 0 && sentSince(pending[0].sequence) >= MAX_IN_FLIGHT_BATCHES) break;
      pending.push({ sequence: next, records });
      next += records;
      sent.push(next - records);
    }
    if (pending.length > 0) bring(pick % pending.length, response);
    partition = failOver(partition, n);
  }
  while (pending.length > 0) bring(0, 'comes');
  return partition;

  function sentSince(sequence: number): number {
    return sent.filter((each) => each >= sequence).length;
  }
}
let sent: number[] = [];

function assertOnceEach({ log }: Partition): void {
  let sequence = 0;
  for (const batch of log) {
    assert.is(batch.firstSequence, sequence);
    sequence += batch.nextOffset - batch.baseOffset;
  }
}

test('every batch is appended once and in order, however batches are lost, repeated or reordered', () => {
  fc.assert(
    fc.property(steps, (all) => {
      sent = [];
      assertOnceEach(simulate(all, (partition) => partition));
    }),
    { numRuns: 500 },
  );
});

test('the same holds across changes of leader, where each leader knows only its log', () => {
  fc.assert(
    fc.property(steps, (all) => {
      sent = [];
      const failOver = (partition: Partition, step: number): Partition => {
        if (step % 7 !== 0) return partition;
        const successor = new Partition();
        for (const batch of partition.log) successor.states.apply(batch);
        successor.log.push(...partition.log);
        successor.leo = partition.leo;
        assert.equal([...successor.states.entries()], [...partition.states.entries()]);
        return successor;
      };
      assertOnceEach(simulate(all, failOver));
    }),
    { numRuns: 500 },
  );
});

test('the states of two parts of a log add up to those of the whole log', () => {
  const entry = fc.record({
    producerId: fc.nat({ max: 4 }),
    risesBy: fc.constantFrom(0, 0, 0, 0, 0, 0, 1),
    records: fc.integer({ min: 1, max: 5 }),
    isMarker: fc.constantFrom(false, false, false, false, true),
  });
  fc.assert(
    fc.property(fc.array(entry, { maxLength: 150 }), fc.nat({ max: 150 }), (entries, splitAt) => {
      const log: ProducedBatch[] = [];
      const epochs = new Map<number, number>();
      for (const [n, { producerId, risesBy, records, isMarker }] of entries.entries()) {
        const producerEpoch = (epochs.get(producerId) ?? 0) + risesBy;
        epochs.set(producerId, producerEpoch);
        const baseOffset = log.at(-1)?.nextOffset ?? 0;
        const firstSequence = isMarker ? -1 : n;
        const nextOffset = baseOffset + records;
        log.push({ producerId, producerEpoch, firstSequence, baseOffset, nextOffset, timestamp: 0 });
      }
      const [whole, first, second] = [log, log.slice(0, splitAt), log.slice(splitAt)].map((batches) => {
        const states = new ProducerStates();
        for (const batch of batches) states.apply(batch);
        return states;
      });
      first.merge(second, log.at(-1)?.nextOffset ?? 0);
      assert.is(first.end, whole.end);
      assert.equal(new Map(first.entries()), new Map(whole.entries()));
    }),
  );
});

test('with very many producers, each new one replaces the one that wrote longest ago', () => {
  const partition = new Partition();
  const more = 1_300;
  for (let producerId = 0; producerId < MAX_PRODUCERS_PER_PARTITION; producerId++)
    partition.offer({ producerId, sequence: 0 });
  // Every third producer of those that would be forgotten first writes again.
  for (let producerId = 0; producerId < more; producerId += 3) partition.offer({ producerId, sequence: 1 });
  for (let n = 0; n < more; n++) {
    partition.offer({ producerId: MAX_PRODUCERS_PER_PARTITION + n, sequence: 0 });
    // One that would be forgotten soon writes again just in time.
    if (n === 400) partition.offer({ producerId: 1_000, sequence: 1 });
  }
  assert.is(partition.states.size, MAX_PRODUCERS_PER_PARTITION);
  const silent = (producerId: number): boolean => producerId % 3 !== 0 || producerId >= more;
  const gone = Array.from({ length: MAX_PRODUCERS_PER_PARTITION }, (_, producerId) => producerId)
    .filter((producerId) => silent(producerId) && producerId !== 1_000)
    .slice(0, more);
  const left = new Set([...partition.states.entries()].map(([producerId]) => producerId));
  for (const producerId of gone) assert.not(left.has(producerId), `${producerId}`);
  assert.ok(left.has(1_000) && left.has(0));
});

test.run();
