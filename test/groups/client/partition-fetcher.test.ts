import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../../native-free/crc32c/index.ts';
import type { Link } from '../../../src/engine/client/link.ts';
import { Retries, type Session } from '../../../src/engine/client/session.ts';
import type { TidemarkError, UnreadableBatchError } from '../../../src/engine/common/errors.ts';
import { KIB, MIB } from '../../../src/engine/common/limits.ts';
import { BATCH_HEADER_BYTES, CRC_FROM, writeCrc } from '../../../src/engine/log/batch/record-batch.ts';
import type { FetchResponse } from '../../../src/engine/shared/client-requests.ts';
import { Assignment } from '../../../src/groups/client/assignment.ts';
import {
  type FetchedBatch,
  type FetcherOptions,
  PartitionFetcher,
} from '../../../src/groups/client/partition-fetcher.ts';
import { MAX_PREFETCH_BYTES } from '../../../src/groups/limits.ts';
import { type FakeClock, fakePlatform } from '../../engine/coordinator/environment-fixtures.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';

const BATCH_RECORDS = 600;
const INFO = { topic: 't', partition: 0, id: 0, leader: 1, epoch: 0, replicas: [1], isr: [1] };

function logOf(batches: number): Buffer[] {
  return Array.from({ length: batches }, (_, n) => {
    const records = Array.from({ length: BATCH_RECORDS }, (_, m) => ({ value: Buffer.from(`${n} ${m}`) }));
    return Buffer.from(encodeBatch(records, { baseOffset: n * BATCH_RECORDS }));
  });
}

/** A broker that responds with all batches from an offset on. `corrupt` may change a copy of them. */
function sessionWith(
  log: readonly Buffer[],
  corrupt: (bytes: Buffer, fetch: number) => void = () => undefined,
): { session: Session; fetched: number[] } {
  const fetched: number[] = [];
  const hwm = log.length * BATCH_RECORDS;
  const link: Pick<Link, 'fetch'> = {
    fetch: ({ offset }, take) => {
      // The last records are waited for.
      if (offset === hwm) return () => undefined;
      fetched.push(offset);
      const bytes = Buffer.concat(log.slice(Math.floor(offset / BATCH_RECORDS)));
      corrupt(bytes, fetched.length);
      const response: FetchResponse = {
        error: 'NONE',
        hwm,
        logStart: 0,
        aborted: [],
        bytes,
        from: 0,
        to: bytes.length,
      };
      queueMicrotask(() => {
        take(response);
        // The link uses this memory again.
        bytes.fill(0);
      });
      return () => undefined;
    },
  };
  const nothing = (): undefined => undefined;
  const calls = {
    listen: nothing,
    unlisten: nothing,
    hold: nothing,
    release: nothing,
    ref: nothing,
    tickSoon: nothing,
  };
  const topics = {
    metadata: { known: () => ({ partitions: [INFO] }) },
    topicId: () => 'new',
    isReplaced: () => false,
  };
  const platform = fakePlatform();
  const session = {
    platform,
    clock: platform.clock,
    ...calls,
    ...topics,
    retries: new Retries(platform),
    isOpen: true,
    prefetchBytes: 0,
    activeReaders: 0,
    deliveryTimeoutMs: 1_000,
    link: () => link,
  };
  return { session: session as unknown as Session, fetched };
}

function optionsWith(session: Session, overrides: Partial<FetcherOptions>): FetcherOptions {
  const unexpected = (...args: unknown[]): never => assert.unreachable(String(args)) as never;
  return {
    session,
    maxBytes: 1 << 20,
    isolation: 'read_committed',
    skipUnreadable: false,
    from: 'earliest',
    startOf: unexpected,
    smallFetchBytes: unexpected,
    onRecords: () => undefined,
    onReset: unexpected,
    warn: unexpected,
    warnThrottled: unexpected,
    onError: unexpected,
    ...overrides,
  };
}

/** Takes what the fetcher has, until it has read all records of the log. */
async function takeAll(
  session: Session,
  end: number,
  overrides: Partial<FetcherOptions> = {},
): Promise<FetchedBatch[]> {
  const fetcher = new PartitionFetcher(
    optionsWith(session, overrides),
    { topic: 't', partition: 0, topicId: 'old' },
    { offset: 0 },
  );
  const taken: FetchedBatch[] = [];
  for (let rounds = 0; taken.at(-1)?.nextOffset !== end; rounds++) {
    assert.ok(rounds < 1_000, 'the fetcher has stopped');
    const batch = fetcher.take();
    if (batch === undefined) {
      await new Promise((resolve) => setImmediate(resolve));
      (session.clock as FakeClock).advance(10);
    } else taken.push(batch);
  }
  fetcher.close();
  return taken;
}

const offsetsIn = (batches: readonly FetchedBatch[]): number[] =>
  batches.flatMap(({ records }) => records.map(({ offset }) => offset));

test('a large response is handed out in pieces, so that the event loop is not blocked', async () => {
  const log = logOf(10);
  const { session, fetched } = sessionWith(log);
  const taken = await takeAll(session, 10 * BATCH_RECORDS);
  assert.equal(
    taken.map(({ records }) => records.length),
    Array.from({ length: 5 }, () => 2 * BATCH_RECORDS),
  );
  assert.equal(offsetsIn(taken), [...Array(10 * BATCH_RECORDS).keys()]);
  assert.is(taken[4].records.at(-1)?.value?.toString(), `9 ${BATCH_RECORDS - 1}`);
  assert.equal(fetched, [0]);
});

test('a corrupt batch in a later piece is fetched again, and no record is lost or repeated', async () => {
  const { session, fetched } = sessionWith(logOf(10), (bytes, fetch) => {
    if (fetch === 1) bytes[Math.floor(bytes.length * 0.55)] ^= 1;
  });
  const taken = await takeAll(session, 10 * BATCH_RECORDS);
  assert.equal(offsetsIn(taken), [...Array(10 * BATCH_RECORDS).keys()]);
  assert.equal(fetched, [0, 5 * BATCH_RECORDS]);
});

test('batches that cannot be decoded are skipped on request, and each is named', async () => {
  const log = logOf(5);
  for (const batch of [log[2], log[3]]) {
    batch.fill(0xab, BATCH_HEADER_BYTES);
    writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
  }
  const skipped: number[] = [];
  const warn = (error: TidemarkError): void => {
    const { topic, partition, offset, nextOffset } = error as UnreadableBatchError;
    assert.equal(
      [error.code, topic, partition, nextOffset],
      ['CORRUPT_MESSAGE', 't', 0, offset + BATCH_RECORDS],
    );
    skipped.push(offset / BATCH_RECORDS);
  };
  const { session } = sessionWith(log);
  const taken = await takeAll(session, 5 * BATCH_RECORDS, { skipUnreadable: true, warn });
  assert.equal(
    offsetsIn(taken)
      .filter((offset) => offset % BATCH_RECORDS === 0)
      .map((offset) => offset / BATCH_RECORDS),
    [0, 1, 4],
  );
  assert.equal(skipped, [2, 3]);
});

test("a fetcher whose topic was recreated reports a reset, and continues at the group's offset in the new one", async () => {
  const { session, fetched } = sessionWith(logOf(2));
  session.isReplaced = (_topic, id) => id === 'old';
  const resets: number[] = [];
  const [{ fetcher }] = await takeAll(session, 2 * BATCH_RECORDS, {
    startOf: async () => ({ offset: BATCH_RECORDS }),
    onReset: (_fetcher, offset) => resets.push(offset),
  });
  assert.equal([resets, fetched], [[0], [BATCH_RECORDS]]);
  assert.equal([fetcher.topicId, fetcher.committed, fetcher.resets], ['new', BATCH_RECORDS, 1]);
});

/** A client whose prefetch limit is used up. */
function clientAtLimit({ servesSmallFetches = true } = {}) {
  const sizes: number[] = [];
  const link: Pick<Link, 'fetch'> = {
    fetch: ({ maxBytes }) => {
      sizes.push(maxBytes / KIB);
      return () => undefined;
    },
  };
  const { session } = sessionWith([]);
  Object.assign(session, { servesSmallFetches, prefetchBytes: MAX_PREFETCH_BYTES, link: () => link });
  return {
    consumer: (maxBytes = MIB) => new Assignment(optionsWith(session, { maxBytes })),
    /** Gives the consumer `count` partitions in all, and returns the distinct sizes of the new fetches in KiB. */
    assign(consumer: Assignment, count: number): number[] {
      const partitions = new Map(Array.from({ length: count }, (_, n) => [`t${n}`, [0]]));
      consumer.add(partitions, new Map(), () => ({ offset: 0 }));
      return [...new Set(sizes.splice(0))];
    },
  };
}

test('beyond the prefetch limit, 8 MiB are divided among the consumers with partitions, and then among their partitions', () => {
  const { consumer, assign } = clientAtLimit();
  const [first, second, standby] = [consumer(), consumer(), consumer()];
  assign(standby, 0);
  assert.equal(assign(first, 32), [256]);
  assert.equal(assign(second, 8), [512]);
  assert.equal(assign(second, 16), [256]);
  first.clear();
  standby.clear();
  assert.equal(assign(second, 64), [128]);
});

test('a fetch beyond the prefetch limit asks for at least 32 KiB, but never for more than maxBytes', () => {
  const { consumer, assign } = clientAtLimit();
  assert.equal(assign(consumer(), 1), [1_024]);
  assert.equal(assign(consumer(), 200), [32]);
  assert.equal(assign(consumer(KIB), 200), [1]);
});

test('over TCP, a fetch beyond the prefetch limit asks for maxBytes', () => {
  const { consumer, assign } = clientAtLimit({ servesSmallFetches: false });
  assert.equal(assign(consumer(), 32), [1_024]);
});

test('a seek during the reset for a recreated topic applies to the new topic', async () => {
  const { session, fetched } = sessionWith(logOf(1));
  session.isReplaced = (_topic, id) => id === 'old';
  const options = optionsWith(session, {
    startOf: async () => ({ offset: 0 }),
    onReset: (fetcher) => fetcher.seek({ offset: 8 }, 'application'),
  });
  const fetcher = new PartitionFetcher(options, { topic: 't', partition: 0, topicId: 'old' }, { offset: 3 });
  await new Promise(setImmediate);
  fetcher.close();
  assert.equal(fetched, [8]);
});

test('a seek just after the reset for a recreated topic applies, and causes no second reset', async () => {
  const { session, fetched } = sessionWith(logOf(1));
  session.isReplaced = (_topic, id) => id === 'old';
  const resets: number[] = [];
  const options = optionsWith(session, {
    startOf: async () => ({ offset: 0 }),
    onReset: (_fetcher, offset) => resets.push(offset),
  });
  const fetcher = new PartitionFetcher(options, { topic: 't', partition: 0, topicId: 'old' }, { offset: 3 });
  fetcher.seek({ offset: 8 }, 'application');
  await new Promise(setImmediate);
  fetcher.close();
  assert.equal({ resets, fetched }, { resets: [3], fetched: [8] });
});

test('resume() during the reset for a recreated topic causes no second reset', async () => {
  const { session, fetched } = sessionWith(logOf(1));
  session.isReplaced = (_topic, id) => id === 'old';
  let resets = 0;
  const options = optionsWith(session, {
    startOf: async () => ({ offset: 0 }),
    onReset: (fetcher) => {
      resets++;
      fetcher.resume();
    },
  });
  const fetcher = new PartitionFetcher(options, { topic: 't', partition: 0, topicId: 'old' }, { offset: 3 });
  await new Promise(setImmediate);
  fetcher.close();
  assert.equal({ resets, fetched }, { resets: 1, fetched: [0] });
});

test.run();
