import { setImmediate } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorNumber } from '../../../src/engine/common/errors.ts';
import type { Connections } from '../../../src/kafka/client/connections.ts';
import { FetchRequests } from '../../../src/kafka/client/fetch-requests.ts';
import type { LinkContext } from '../../../src/kafka/client/link-context.ts';
import { FETCH_RESPONSE_BYTES } from '../../../src/kafka/limits.ts';
import { fetch, listOffsets } from '../../../src/kafka/protocol/records.ts';
import type { MessageOf } from '../../../src/rpc/protocol/schema/message.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { sleep, until } from '../../threads/fixtures.ts';
import { type FakeBroker, withFakeBroker } from './fake-broker.ts';

type Request = MessageOf<typeof fetch.request>;

const VALUE = Buffer.from('v');

/** One more than a client sends at once. */
const WAITING = 9;

/** A broker whose partitions hold one record each, from the time on that they are in `filled`. */
function serveRecords(
  broker: FakeBroker,
  filled: ReadonlySet<number>,
  polls: number[][] = [],
  isHeld = (_partitions: number[]) => false,
): void {
  const respond = ({ topics }: Request) => ({
    responses: topics.map(({ topic, partitions }) => ({
      topic,
      partitions: partitions.map(({ partition: partitionIndex, fetchOffset }) => {
        const hasRecords = filled.has(partitionIndex) && fetchOffset === 0;
        const records = hasRecords ? encodeBatch([{ value: VALUE }]) : Buffer.alloc(0);
        return {
          partitionIndex,
          highWatermark: filled.has(partitionIndex) ? 1 : 0,
          logStartOffset: 0,
          records,
        };
      }),
    })),
  });
  broker.serve(fetch, async (request) => {
    const asked = request.topics.flatMap(({ partitions }) => partitions.map(({ partition }) => partition));
    polls.push(asked);
    await until('the request ends', () => !isHeld(asked) || asked.some((partition) => filled.has(partition)));
    return respond(request);
  });
}

test('reads that find no records end up in one request, and a new read does not wait for them', async () => {
  const polls: number[][] = [];
  const filled = new Set<number>();
  let holdsAll = true;
  const prepare = (broker: FakeBroker): void => {
    broker.topics.set('t', WAITING + 1);
    serveRecords(broker, filled, polls, (partitions) => holdsAll || partitions.length === WAITING);
  };
  await withFakeBroker(prepare, async (client) => {
    const reads: Promise<unknown>[] = [];
    for (let partition = 0; partition < WAITING; partition++) {
      await until('each read has a request of its own', () => polls.length === partition);
      reads.push(client.read('t', { partition, offset: 0, waitMs: 60_000 }));
    }
    await setImmediate();
    holdsAll = false;
    await until('one request has all reads', () => polls.some(({ length }) => length === WAITING));
    filled.add(WAITING);
    assert.is((await client.read('t', { partition: WAITING, offset: 0, waitMs: 60_000 })).records.length, 1);
    // The request with all reads is still held, and the new read was sent alone.
    assert.equal(
      polls
        .filter((partitions) => partitions.length >= WAITING || partitions.includes(WAITING))
        .map(({ length }) => length),
      [WAITING, 1],
    );
    for (let partition = 0; partition < WAITING; partition++) filled.add(partition);
    await Promise.all(reads);
  });
});

test('several reads at one offset share a request', async () => {
  const polls: number[][] = [];
  await withFakeBroker(
    (broker) => serveRecords(broker, new Set([0]), polls),
    async (client) => {
      // Without the topic's metadata, the reads would start one after the other.
      await client.read('t', { partition: 0, offset: 0 });
      const reads = [1, 2, 3].map(() => client.read('t', { partition: 0, offset: 0 }));
      assert.equal(
        (await Promise.all(reads)).map(({ records }) => records.length),
        [1, 1, 1],
      );
      assert.equal(polls, [[0], [0]]);
    },
  );
});

test('a read goes on neither at its offset nor elsewhere in a new topic of the same name', async () => {
  const [old, next] = ['A', 'B'].map((letter) => letter.repeat(21).concat('A'));
  const records = (offset: number, count: number): Uint8Array =>
    encodeBatch(Array(count).fill({ value: VALUE }), { baseOffset: offset });
  /** Tells the read's requests from the consumer's. */
  const readBytes = 12_345;
  let hasRead = false;
  const prepare = (broker: FakeBroker): void => {
    broker.topicIds.set('t', old);
    const earliest = [{ name: 't', partitions: [{ partitionIndex: 0, offset: 0 }] }];
    broker.serve(listOffsets, () => ({ topics: earliest }));
    broker.serve(fetch, async ({ topics: [{ topicId, partitions }], maxWaitMs }) => {
      const [{ fetchOffset, partitionMaxBytes }] = partitions;
      hasRead ||= partitionMaxBytes === readBytes;
      const isKnown = broker.topicIds.get('t') === topicId;
      const end = topicId === old ? 2 : 5;
      if (isKnown && fetchOffset === end) await sleep(Math.min(maxWaitMs, 20));
      const bytes = isKnown && fetchOffset < end ? records(fetchOffset, end - fetchOffset) : Buffer.alloc(0);
      const errorCode = isKnown ? 0 : errorNumber('UNKNOWN_TOPIC_ID');
      const response = {
        partitionIndex: 0,
        errorCode,
        highWatermark: end,
        logStartOffset: 0,
        records: bytes,
      };
      return { responses: [{ topicId, partitions: [response] }] };
    });
  };
  await withFakeBroker(prepare, async (client, broker) => {
    const offsets: number[] = [];
    const consumer = client.consumer({ topics: 't' });
    const running = consumer.run(({ offset }) => void offsets.push(offset));
    await until('the old topic is consumed', () => offsets.length >= 2);
    const rejected = assertRejected(
      client.read('t', { partition: 0, offset: 2, maxBytes: readBytes, waitMs: 60_000 }),
      'UNKNOWN_TOPIC_OR_PARTITION',
    );
    await until('the read has arrived', () => hasRead);
    broker.topicIds.set('t', next);
    await rejected;
    await until('the new topic is consumed', () => offsets.length >= 7);
    assert.equal(offsets, [0, 1, 0, 1, 2, 3, 4]);
    await consumer.close();
    await running;
  });
});

test('a batch whose end is missing is left to the next read', async () => {
  const batches = [0, 1].map((baseOffset) => encodeBatch([{ value: VALUE }], { baseOffset }));
  const bytes = Buffer.concat([batches[0], batches[1].subarray(0, 40)]);
  const partitions = [{ partitionIndex: 0, highWatermark: 2, records: bytes }];
  await withFakeBroker(
    (broker) => broker.serve(fetch, () => ({ responses: [{ topic: 't', partitions }] })),
    async (client) => {
      const { records, nextOffset } = await client.read('t', { partition: 0, offset: 0 });
      assert.equal([records.length, nextOffset], [1, 1]);
    },
  );
});

test('a record that comes while a client looks for the time to begin at is not skipped', async () => {
  let end = 0;
  const offsetAt = (timestamp: number): number => {
    // The record comes just before the broker says where its log ends.
    if (timestamp === -1) end = 1;
    return timestamp === -1 ? end : end - 1;
  };
  const prepare = (broker: FakeBroker): void => {
    serveRecords(broker, new Set([0]));
    broker.serve(listOffsets, ({ topics }) => ({
      topics: topics.map(({ name, partitions }) => ({
        name,
        partitions: partitions.map(({ timestamp }) => ({ partitionIndex: 0, offset: offsetAt(timestamp) })),
      })),
    }));
  };
  await withFakeBroker(prepare, async (client) => {
    assert.is((await client.read('t', { partition: 0, timestamp: 5 })).records.length, 1);
  });
});

test('Apache Kafka is asked for the range that an offset is out of', async () => {
  const ends = new Map([
    [-2, 3],
    [-1, 8],
  ]);
  const rejected = [{ partitionIndex: 0, errorCode: 1, highWatermark: -1, logStartOffset: -1 }];
  const prepare = (broker: FakeBroker): void => {
    broker.serve(fetch, () => ({ responses: [{ topic: 't', partitions: rejected }] }));
    broker.serve(listOffsets, ({ topics }) => ({
      topics: topics.map(({ name, partitions }) => ({
        name,
        partitions: partitions.map(({ timestamp }) => ({
          partitionIndex: 0,
          offset: ends.get(timestamp) ?? -1,
        })),
      })),
    }));
  };
  await withFakeBroker(prepare, async (client) => {
    const read = client.read('t', { partition: 0, offset: 9 });
    await assertRejected(read, 'OFFSET_OUT_OF_RANGE', /from 3 up to 8/);
  });
});

/** Reads of one partition, whose requests stay in flight until the test responds. */
function heldFetches() {
  const requests: (Request & { respond(records?: Uint8Array): Promise<void> })[] = [];
  const request = (_: unknown, sent: Request) =>
    new Promise((resolve) => {
      const respond = (records?: Uint8Array) => {
        const partitions = [{ partitionIndex: 0, errorCode: 0, records }];
        resolve({ errorCode: 0, responses: [{ topic: 't', partitions }] });
        return setImmediate();
      };
      requests.push({ ...sent, respond });
    });
  const context = {
    clock: Object.assign(new FakeClock(), { yieldToEventLoop: setImmediate }),
    partition: () => ({ topic: 't', topicId: '', partition: 0 }),
    onError: () => undefined,
  } as unknown as LinkContext;
  const fetches = new FetchRequests({ request } as unknown as Connections, context);
  const fields = { partitionId: 0, fromAnyReplica: false, epoch: 0, waitMs: 4_000, timeoutMs: 30_000 };
  /** Resolves to the number of bytes. */
  const read = (offset: number, maxBytes = 1_000) =>
    new Promise<number>((resolve, reject) =>
      fetches.fetch(
        { ...fields, offset, maxBytes, isolation: 'read_uncommitted' },
        ({ to }) => resolve(to),
        reject,
      ),
    );
  return { requests, read };
}

test('while all long polls are held, a new read is sent at once, and repeated in short polls', async () => {
  const { requests, read } = heldFetches();
  for (let n = 0; n < 7; n++) {
    void read(1);
    await setImmediate();
  }
  await requests[6].respond();
  const answered = read(0);
  await setImmediate();
  assert.equal(requests.map(({ maxWaitMs }) => maxWaitMs).slice(5), [500, 0, 20, 0]);
  await requests[8].respond(encodeBatch([{ value: VALUE }]));
  await answered;
  // One long poll takes over all idle reads.
  for (const { respond } of requests.splice(0)) await respond();
  assert.equal(
    requests.map(({ maxWaitMs }) => maxWaitMs),
    [500],
  );
});

test('reads that share a request keep their own size limits', async () => {
  const { requests, read } = heldFetches();
  const sizes = Promise.all([read(0, 1), read(0, 1_000)]);
  await setImmediate();
  assert.is(requests[0].topics[0].partitions[0].partitionMaxBytes, 1_000);
  const batches = [0, 1].map((baseOffset) => encodeBatch([{ value: VALUE }], { baseOffset }));
  await requests[0].respond(Buffer.concat(batches));
  assert.equal(await sizes, [batches[0].length, 2 * batches[0].length]);
});

test('many reads of one response share its size limit, and let the event loop run in between', async () => {
  const { requests, read } = heldFetches();
  const value = Buffer.alloc(100_000);
  const batches = [0, 1, 2].map((baseOffset) => encodeBatch([{ value }], { baseOffset }));
  const sizes: number[] = [];
  const reads = Array.from({ length: FETCH_RESPONSE_BYTES / value.length }, async () =>
    sizes.push(await read(0, FETCH_RESPONSE_BYTES)),
  );
  await setImmediate();
  await requests[0].respond(Buffer.concat(batches));
  assert.ok(sizes.length < reads.length);
  await Promise.all(reads);
  assert.equal(sizes, Array(reads.length).fill(batches[0].length));
});

test.run();
