// Idempotent producers at a broker, one iteration at a time: repeated batches, gaps, and changes of the leader.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerLink } from '../../../src/engine/client/local/broker-link.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import { BATCH_HEADER_BYTES } from '../../../src/engine/log/batch/record-batch.ts';
import { encodeBatch } from '../log/batch/record-batch-fixtures.ts';
import { type Brokers, withBrokers } from './broker-fixtures.ts';

const CLIENT = 9;
const EPOCH = 3;

interface Sent {
  readonly producer?: readonly [id: number, epoch: number, sequence: number];
  readonly records?: number;
  readonly acks?: number;
  readonly epoch?: number;
}

/** A client that keeps the outcome of each batch: its offset, an error code, or undefined while it waits. */
class Client {
  readonly link: BrokerLink;
  readonly #partition: number;
  readonly #broker: number;
  readonly #brokers: Brokers;

  constructor(brokers: Brokers, partition: number, broker = 1) {
    this.#brokers = brokers;
    this.#partition = partition;
    this.#broker = broker;
    this.link = brokers.connect(broker, CLIENT + broker);
  }

  /** The broker takes all of them in one iteration. */
  send(...all: readonly Sent[]): (number | string | undefined)[] {
    const outcomes = this.submit(...all);
    this.take();
    return outcomes;
  }

  submit(...all: readonly Sent[]): (number | string | undefined)[] {
    const outcomes: (number | string | undefined)[] = all.map(() => undefined);
    for (const [n, { producer, records = 1, acks = -1, epoch = EPOCH }] of all.entries()) {
      const value = Buffer.from(`${producer}`);
      const bytes = encodeBatch(
        Array.from({ length: records }, () => ({ value })),
        producer === undefined ? {} : { producer },
      );
      this.link.produce({
        partitionId: this.#partition,
        epoch,
        acks,
        timeoutMs: 30_000,
        bytes,
        sent: () => {},
        settle: (baseOffset) => {
          outcomes[n] = baseOffset;
        },
        fail: ({ code }) => {
          outcomes[n] = code;
        },
      });
    }
    return outcomes;
  }

  /** Lets the broker run an iteration, and takes the responses. */
  take(): void {
    this.#brokers.get(this.#broker).runOnce();
    this.link.pump();
  }
}

function leo(brokers: Brokers, broker = 1): number {
  return brokers.replica(broker, 0).log.leo;
}

function batchesOf(count: number): Sent[] {
  return Array.from({ length: count }, (_, n) => ({ producer: [5, 0, 2 * n], records: 2 }) as const);
}

async function lead(brokers: Brokers, leader: number, epoch: number, isr: readonly number[]): Promise<void> {
  const { info } = brokers.replica(leader, 0);
  const next: PartitionInfo = { ...info, leader, epoch, isr };
  await brokers.get(leader).applyLeaderAndIsr([next]);
  for (const id of [1, 2, 3]) if (id !== leader) await brokers.get(id).applyLeaderAndIsr([next]);
}

test('batches of one iteration are checked in their order, and repeated ones are not appended again', () =>
  withBrokers({ count: 1 }, (brokers) => {
    const client = new Client(brokers, brokers.addPartition());
    const all = batchesOf(5);
    assert.equal(client.send(...all), [0, 2, 4, 6, 8]);
    assert.equal(client.send(...all), [0, 2, 4, 6, 8]);
    assert.equal(client.send(...[...all].reverse()), [8, 6, 4, 2, 0]);
    assert.is(leo(brokers), 10);
    assert.is(brokers.counters(1).duplicateBatches, 10);
    assert.is(brokers.counters(1).batchesAppended, 5);
  }));

test('a client stops taking responses once they have acknowledged the given bytes, and continues later', () =>
  withBrokers({ count: 1 }, (brokers) => {
    const client = new Client(brokers, brokers.addPartition());
    const outcomes = client.submit(...batchesOf(3));
    brokers.get(1).runOnce();
    // The response alone is smaller than this, and the batch is larger.
    client.link.pump(BATCH_HEADER_BYTES);
    assert.equal(outcomes, [0, undefined, undefined]);
    assert.ok(client.link.hasWork());
    client.link.pump();
    assert.equal(outcomes, [0, 2, 4]);
  }));

test('a gap, an older producer epoch and an unknown producer are each rejected with their own code', () =>
  withBrokers({ count: 1 }, (brokers) => {
    const client = new Client(brokers, brokers.addPartition());
    assert.equal(client.send({ producer: [5, 1, 0] }), [0]);
    assert.equal(
      client.send(
        { producer: [5, 1, 2] },
        { producer: [5, 0, 1] },
        { producer: [6, 0, 1] },
        { producer: [5, 2, 1] },
        { producer: [Number.MAX_SAFE_INTEGER + 1, 0, 0] },
      ),
      [
        'OUT_OF_ORDER_SEQUENCE_NUMBER',
        'INVALID_PRODUCER_EPOCH',
        'UNKNOWN_PRODUCER_ID',
        'OUT_OF_ORDER_SEQUENCE_NUMBER',
        'UNKNOWN_PRODUCER_ID',
      ],
    );
    assert.is(leo(brokers), 1);
    assert.is(brokers.counters(1).batchesRejected, 5);
    assert.equal(client.send({ producer: [5, 1, 1] }, { producer: [5, 2, 0] }, {}), [1, 2, 3]);
  }));

test('with acks 0 a repeated batch is dropped without a response', () =>
  withBrokers({ count: 1 }, (brokers) => {
    const client = new Client(brokers, brokers.addPartition());
    client.send({ producer: [5, 0, 0], acks: 0 }, { producer: [5, 0, 0], acks: 0 });
    assert.is(leo(brokers), 1);
  }));

test('a repeated batch with acks all gets a response once its original is committed', () =>
  withBrokers({ count: 2 }, async (brokers) => {
    const client = new Client(brokers, brokers.addPartition());
    const first = client.send({ producer: [5, 0, 0] }, { producer: [5, 0, 1] });
    assert.equal(first, [undefined, undefined], 'the follower does not have them yet');
    const again = client.send({ producer: [5, 0, 0] }, { producer: [5, 0, 1], acks: 1 });
    assert.equal(again, [undefined, 1]);
    await brokers.settle();
    client.link.pump();
    assert.equal(first, [0, 1]);
    assert.equal(again, [0, 1]);
    assert.is(leo(brokers), 2);
  }));

test('a new leader recognises batches that it got as a follower, and continues their sequence', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    const old = new Client(brokers, partition);
    old.send(...batchesOf(3));
    await brokers.settle();
    // The last batch has reached only one follower, and got no response.
    old.send({ producer: [5, 0, 6], records: 2 });
    brokers.get(2).runOnce();
    await lead(brokers, 2, EPOCH + 1, [2, 3]);
    const client = new Client(brokers, partition, 2);
    const epoch = EPOCH + 1;
    const again = client.send(
      { producer: [5, 0, 4], records: 2, epoch },
      { producer: [5, 0, 6], records: 2, epoch },
      { producer: [5, 0, 8], records: 2, epoch },
      { producer: [5, 0, 12], records: 2, epoch },
    );
    assert.equal(again, [4, undefined, undefined, 'OUT_OF_ORDER_SEQUENCE_NUMBER']);
    await brokers.settle();
    client.link.pump();
    assert.equal(again, [4, 6, 8, 'OUT_OF_ORDER_SEQUENCE_NUMBER']);
    assert.is(leo(brokers, 2), 10);
    assert.ok(brokers.isEqual(partition, 2, 3) && brokers.isEqual(partition, 2, 1));
  }));

test('a batch that the new leader lacks is no duplicate there, nor at the old leader once truncated', () =>
  withBrokers({ count: 3 }, async (brokers) => {
    const partition = brokers.addPartition();
    const old = new Client(brokers, partition);
    old.send({ producer: [5, 0, 0] });
    await brokers.settle();
    old.send({ producer: [5, 0, 1] });
    assert.is(leo(brokers, 1), 2);
    await lead(brokers, 2, EPOCH + 1, [2, 3]);
    const client = new Client(brokers, partition, 2);
    const again = client.send({ producer: [5, 0, 1], records: 3, epoch: EPOCH + 1 });
    await brokers.settle();
    client.link.pump();
    assert.equal(again, [1]);
    await lead(brokers, 1, EPOCH + 2, [1, 2, 3]);
    await brokers.settle();
    const next = old.send(
      { producer: [5, 0, 1], records: 3, epoch: EPOCH + 2 },
      { producer: [5, 0, 4], epoch: EPOCH + 2 },
    );
    await brokers.settle();
    old.link.pump();
    assert.equal(next, [1, 4]);
  }));

test('a follower whose log starts after deleted records knows the producers of those records', () =>
  withBrokers({ count: 2 }, async (brokers) => {
    const partition = brokers.addPartition({}, { 2: { leader: -1 } });
    const { info } = brokers.replica(1, partition);
    await brokers.get(1).applyLeaderAndIsr([{ ...info, isr: [1] }]);
    const old = new Client(brokers, partition);
    old.send({ producer: [5, 0, 0] }, { producer: [5, 0, 1] });
    await brokers.get(1).deleteRecords(partition, -1, 1_000);
    assert.is(brokers.replica(1, partition).log.logStart, 2);
    await lead(brokers, 1, EPOCH + 1, [1]).catch(() => undefined);
    await brokers.settle();
    assert.is(brokers.replica(2, partition).log.logStart, 2);
    const next = { ...info, leader: 2, epoch: EPOCH + 2, isr: [2] };
    await brokers.get(2).applyLeaderAndIsr([next]);
    const client = new Client(brokers, partition, 2);
    const outcomes = client.send(
      { producer: [5, 0, 1], epoch: EPOCH + 2 },
      { producer: [5, 0, 2], epoch: EPOCH + 2 },
    );
    client.take();
    assert.equal(outcomes, [1, 2]);
  }));

test('more offset lookups than the channel holds responses are all served', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    const partitionId = brokers.addPartition();
    const client = new Client(brokers, partitionId);
    const request = { partitionId, timestamp: 0, epoch: EPOCH, fromAnyReplica: false, timeoutMs: 1_000 };
    const errors: string[] = [];
    for (let n = 0; n < 4_000; n++) {
      client.link.offsetForTime(
        { ...request, isolation: 'read_uncommitted' },
        ({ error }) => errors.push(error),
        assert.not,
      );
      // The client takes nothing meanwhile, so the broker fills the channel.
      if (n % 100 === 0) await brokers.settle();
    }
    for (let n = 0; n < 100; n++) client.take();
    assert.equal(errors, Array(4_000).fill('NONE'));
  }));

test('responses that are larger than a frame wait for space in the channel, and arrive whole', () =>
  withBrokers({ count: 1, ringCapacity: 1 << 18 }, async (brokers) => {
    const partitionId = brokers.addPartition();
    const client = new Client(brokers, partitionId);
    brokers.append(partitionId, 1, 60_000);
    await brokers.settle();
    const place = { partitionId, offset: 0, epoch: EPOCH, fromAnyReplica: false };
    const request = {
      ...place,
      maxBytes: 1,
      waitMs: 0,
      timeoutMs: 1_000,
      isolation: 'read_uncommitted',
    } as const;
    const fetched: Buffer[] = [];
    for (let n = 0; n < 2; n++)
      client.link.fetch(
        request,
        ({ bytes, from, to }) => fetched.push(Buffer.from(bytes.subarray(from, to))),
        assert.not,
      );
    // The broker fills the channel before the client takes anything.
    await brokers.settle();
    for (let n = 0; n < 5; n++) client.take();
    assert.equal(
      fetched.map((bytes) => bytes.equals(brokers.bytes(1, partitionId))),
      [true, true],
    );
    const [{ api, count, times }] = brokers.get(1).metrics.requests.read();
    assert.equal([api, count, times.reduce((sum, each) => sum + each)], ['Fetch', 2, 2]);
  }));

test('a send overtakes the fetch responses that wait for the channel, which then arrive in order', () =>
  withBrokers({ count: 1 }, async (brokers) => {
    const partitionId = brokers.addPartition();
    const client = new Client(brokers, partitionId);
    brokers.append(partitionId, 1, 10_000);
    await brokers.settle();
    const read = { partitionId, epoch: EPOCH, offset: 0, maxBytes: 1, waitMs: 0, timeoutMs: 30_000 };
    const request = { isolation: 'read_uncommitted', fromAnyReplica: false, ...read } as const;
    const all = [...Array(100).keys()];
    const fetched: number[] = [];
    for (const n of all) client.link.fetch(request, () => fetched.push(n), assert.not);
    const outcomes = client.submit({});
    await brokers.settle();
    client.link.pump();
    assert.equal(outcomes, [1]);
    assert.ok(fetched.length < 10);
    for (const _ of all) client.take();
    assert.equal(fetched, all);
  }));

test('a burst of fetches is cancelled, including those that wait for the pipe', () =>
  withBrokers({}, async (brokers) => {
    const { link } = new Client(brokers, brokers.addPartition());
    const read = { partitionId: 0, epoch: EPOCH, offset: 0, maxBytes: 1, waitMs: 0, timeoutMs: 30_000 };
    const request = { isolation: 'read_uncommitted', fromAnyReplica: false, ...read } as const;
    const cancels = Array.from({ length: 30_000 }, () => link.fetch(request, assert.not, assert.not));
    for (const cancel of cancels) cancel();
    assert.is(link.outstanding, 0);
  }));

test.run();
