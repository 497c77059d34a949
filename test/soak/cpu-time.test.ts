// Upper bounds on work that a test cannot count. They are in CPU time, which other processes do not advance.
// only in soak: the limits depend on the machine
// real threads
// time limit: 3600 s
import { readFileSync } from 'node:fs';
import { GCProfiler } from 'node:v8';
import { gunzipSync, gzipSync } from 'node:zlib';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { zstdDecompress } from '../../native-free/zstd/index.ts';
import { BROKER_SESSION_MS } from '../../src/engine/common/limits.ts';
import { apply } from '../../src/engine/core/metadata/apply.ts';
import { decide } from '../../src/engine/core/metadata/controller.ts';
import { decodeRecords } from '../../src/engine/core/metadata/decode-records.ts';
import { emptyImage, recordsOf } from '../../src/engine/core/metadata/image.ts';
import { encodeRecords } from '../../src/engine/core/metadata/records.ts';
import { matchTopics } from '../../src/groups/broker/topic-pattern.ts';
import { apiVersions } from '../../src/kafka/protocol/cluster.ts';
import { startSlice } from '../../src/queue/broker/task-runner.ts';
import { DeadlineHeap } from '../../src/queue/core/deadline-heap.ts';
import { IndexedJob } from '../../src/queue/core/job.ts';
import { DEFAULT_JOB_OPTIONS } from '../../src/queue/core/job-options.ts';
import { withBrokers } from '../engine/broker/broker-fixtures.ts';
import { TestCluster } from '../engine/core/metadata/fixtures.ts';
import { requestsFor } from '../kafka/broker/many-names.ts';
import { besideRudeClients } from '../kafka/broker/rude-clients.ts';
import { rejectionOf } from '../native-free/kernels/fixtures.ts';
import { frameOf, repeating, SEQUENCES_BLOCK, zerosBlock } from '../native-free/zstd/fixtures.ts';
import { HOUR, numbers } from '../queue/api-fixtures.ts';
import { type Meter, scenarios } from '../queue/broker/slice-scenarios.ts';
import { withQueues } from '../sim/scenarios/queue-fixtures.ts';
import { sleep, until, withCluster } from '../threads/fixtures.ts';
import { encodeRequest, WireClient } from '../threads/wire-client.ts';
import { testWithLinux } from '../tools/platform.ts';

const MIB = 1 << 20;
const MAX_ITERATION_MS = 50;

/** The CPU time that this process uses during some work, with all of its threads. */
async function cpuMsOf(work: () => unknown): Promise<number> {
  const before = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

/** The compiler, the garbage collector and other threads add to the time of some runs. So the fastest run counts. */
async function assertCpuBelow(limitMs: number, work: () => unknown, maxRuns = 30): Promise<void> {
  let fastestMs = Number.POSITIVE_INFINITY;
  for (let run = 0; run < maxRuns && fastestMs >= limitMs; run++)
    fastestMs = Math.min(fastestMs, await cpuMsOf(work));
  assert.ok(fastestMs < limitMs, `${fastestMs} ms of CPU time, instead of ${limitMs}`);
}

/** The time that this thread has run. The threads of the garbage collector do not count. */
const threadMs = (): number =>
  Number.parseInt(readFileSync('/proc/thread-self/schedstat', 'latin1'), 10) / 1e6;

/** Leaves out the pauses of V8's collector. They depend on the heap, and no slice can end them. */
function assertShortIteration(operation: string, work: () => void): void {
  const profiler = new GCProfiler();
  profiler.start();
  const startMs = threadMs();
  work();
  const ms =
    threadMs() - startMs - profiler.stop().statistics.reduce((sum, { cost }) => sum + cost / 1_000, 0);
  assert.ok(ms <= MAX_ITERATION_MS, `${operation}: ${ms} ms`);
}

/** A million takes a quarter of an hour, so only the nightly workflow sets that. */
const JOBS = Number(process.env.JOBS ?? 30_000);

// These tests must come first. The others fill V8's string table with hundreds of thousands of strings, and Node.js 26
// then needs over 50 ms to resize that table, in the middle of some slice.
for (const [name, scenario] of Object.entries(scenarios))
  testWithLinux('/proc')(`with ${JOBS} jobs, ${name}`, async () => {
    let operation: string | undefined;
    const meter: Meter = {
      begin: (next) => {
        operation = next;
      },
      startSlice: () => startSlice({ nowMs: () => performance.now() }),
      iterate: (work) => (operation === undefined ? work() : assertShortIteration(operation, work)),
    };
    // The first run compiles the queue's code and the CRC kernel, which does not depend on what a queue contains.
    await scenario({ ...meter, begin: () => undefined }, 5_000);
    await scenario(meter, JOBS);
  });

test('zstd bombs take about as long as one of gzip, whatever window they claim', async () => {
  const limitBytes = 8 * MIB;
  const gzipBomb = Buffer.concat(Array(9).fill(gzipSync(Buffer.alloc(MIB))));
  const gzipMs = await cpuMsOf(() =>
    assert.throws(() => gunzipSync(gzipBomb, { maxOutputLength: limitBytes })),
  );
  // The first would expand to 4 GiB.
  for (const bomb of [frameOf(Array(32_768).fill(zerosBlock()), 27), repeating(SEQUENCES_BLOCK, 100)])
    await assertCpuBelow(2 * gzipMs, () => rejectionOf(() => zstdDecompress(bomb, limitBytes)));
});

test('cancelling a burst of fetches that wait for the pipe takes linear time', () =>
  withBrokers({}, async (brokers) => {
    const link = brokers.connect(1, 10);
    const read = { partitionId: 0, epoch: 3, offset: 0, maxBytes: 1, waitMs: 0, timeoutMs: 30_000 };
    const request = { isolation: 'read_uncommitted', fromAnyReplica: false, ...read } as const;
    await assertCpuBelow(500, () => {
      for (const cancel of Array.from({ length: 30_000 }, () => link.fetch(request, assert.not, assert.not)))
        cancel();
    });
  }));

test('10,000 topics are created one by one, loaded and fenced within seconds', async () => {
  const cluster = new TestCluster(3);
  const create = (): void => {
    for (let n = 0; n < 10_000; n++) cluster.run({ type: 'create-topic', name: `topic-${n}`, partitions: 3 });
  };
  await assertCpuBelow(10_000, create, 1);
  const { image, world } = cluster;
  const bytes = encodeRecords(recordsOf(image));
  await assertCpuBelow(
    5_000,
    () => apply(emptyImage, decodeRecords(bytes, 'a snapshot'), image.offset, image.term),
    1,
  );
  const fence = { type: 'fence-broker', broker: 1, epoch: cluster.epochOf(1) } as const;
  await assertCpuBelow(
    10_000,
    () => apply(image, decide(image, fence, world).records, image.offset + 1, 1),
    1,
  );
});

test('no subscription pattern keeps a broker busy', async () => {
  const names = Array.from({ length: 1_000 }, (_, n) => `${'a'.repeat(249)}-${n}`);
  const patterns = [
    ...['(a+)+', '(a|a)*(a|aa)*b', '((a{0,99}){0,99}){0,99}'],
    ...[`(?:${'|'.repeat(50_000)}){99999}`, `(?:${'(?:)'.repeat(20_000)}){99999}`],
    ...Array(10).fill(`(?:${'.'.repeat(980)}){1000}`),
  ];
  // Without its limit, each of them takes seconds. Together they take some hundredths of a second.
  await assertCpuBelow(2_000, () => patterns.map((pattern) => matchTopics(pattern, names, () => 0)), 1);
});

test('schedule() does not depend on the number of delayed jobs', () =>
  withQueues({}, async ({ open }) => {
    const queue = open<number>();
    await queue.sendBatch(numbers(200_000, { delayMs: HOUR }));
    let everyMs = HOUR;
    await assertCpuBelow(20, () => queue.schedule('hourly', { everyMs: ++everyMs }, 1), 9);
  }));

// The brokers may still be busy with the new partitions. A scrape usually takes about 20 ms.
test('a scrape of 1,000 partitions takes little CPU time', () =>
  withCluster({ partitions: 1000 }, (cluster) => assertCpuBelow(100, () => cluster.metricsText())));

test('no request for thousands of unknown names blocks a broker for as long as its session', () =>
  withCluster({ listen: { port: 0 } }, async ({ addresses: [address] }) => {
    const [client, other] = [await WireClient.connect(address), await WireClient.connect(address)];
    const names = Array.from({ length: 3_000 }, (_, n) => `missing-${n}`);
    for (const [n, [api, version, request]] of requestsFor(names).entries()) {
      client.socket.write(encodeRequest(api, version, request, n));
      await until(`${api.name} gets a response`, async () => {
        await assertCpuBelow(BROKER_SESSION_MS, () => other.ask(apiVersions, 0, {}), 1);
        return client.responded.includes(n);
      });
    }
    await Promise.all([client.close(), other.close()]);
  }));

test('rude clients delay others by seconds at most, and what they leave half open or unread keeps no thread busy', () =>
  besideRudeClients(
    (roundTrip) => assertCpuBelow(20_000, roundTrip, 1),
    () => until('the threads are idle', async () => (await cpuMsOf(() => sleep(1_000))) < 150),
  ));

testWithLinux('/proc')('the heap grows to ten million deadlines without a long pause', () => {
  const [heap, job] = [new DeadlineHeap(), new IndexedJob('job', undefined, DEFAULT_JOB_OPTIONS)];
  for (let first = 0; first < 10_000_000; first += 10_000)
    assertShortIteration('add', () => {
      for (let deadlineMs = first; deadlineMs < first + 10_000; deadlineMs++) heap.add(job, deadlineMs);
    });
});

test.run();
