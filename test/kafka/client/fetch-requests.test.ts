import { setImmediate } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorNumber } from '../../../src/engine/common/errors.ts';
import type { Connections } from '../../../src/kafka/client/connections.ts';
import { FetchRequests } from '../../../src/kafka/client/fetch-requests.ts';
import type { LinkContext } from '../../../src/kafka/client/link-context.ts';
import { fetch, listOffsets } from '../../../src/kafka/protocol/records.ts';
import type { MessageOf } from '../../../src/rpc/protocol/schema/message.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { sleep, until } from '../../threads/fixtures.ts';
import { type FakeBroker, withFakeBroker } from './fake-broker.ts';

type Request = MessageOf<typeof fetch.request>;

const VALUE = Buffer.from('v');

/** One more than a client has requests in flight. */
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

test('several reads of one partition get responses one after the other', async () => {
  const polls: number[][] = [];
  await withFakeBroker(
    (broker) => serveRecords(broker, new Set([0]), polls),
    async (client) => {
      const reads = [1, 2, 3].map(() => client.read('t', { partition: 0, offset: 0 }));
      assert.equal(
        (await Promise.all(reads)).map(({ records }) => records.length),
        [1, 1, 1],
      );
      assert.equal(polls, [[0], [0], [0]]);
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

test('a request for one of many reads of a partition looks at a bounded number of the others', async () => {
  const connections = { request: () => new Promise(() => undefined) } as unknown as Connections;
  const context = {
    clock: new FakeClock(),
    partition: () => ({ topic: 't', topicId: '', partition: 0 }),
  } as unknown as LinkContext;
  const fetches = new FetchRequests(connections, context);
  let looks = 0;
  const request = {
    fromAnyReplica: false,
    get partitionId() {
      looks++;
      return 0;
    },
    ...({
      epoch: 0,
      offset: 0,
      maxBytes: 1,
      waitMs: 0,
      timeoutMs: 30_000,
      isolation: 'read_uncommitted',
    } as const),
  };
  for (let n = 0; n < 20_000; n++)
    fetches.fetch(
      request,
      () => undefined,
      () => undefined,
    );
  await Promise.resolve();
  assert.ok(looks > 0 && looks < 20_000, `${looks} looks for the first requests`);
});

test.run();
