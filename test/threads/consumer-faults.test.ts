// Members of a group in three threads, which are terminated at any moment, while brokers fail.
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { Cluster } from '../../src/index.ts';
import { check } from '../chaos/checker.ts';
import type { WorkerTask } from '../chaos/client-worker.ts';
import { ChaosClient, TOPIC } from '../chaos/clients.ts';
import { drain, newHandled, readGroup } from '../chaos/group.ts';
import { readLogs } from '../chaos/logs.ts';
import { Nemesis } from '../chaos/nemesis.ts';
import { seededRandom } from '../engine/log/seeded-random.ts';
import { dice } from '../tools/seed.ts';
import { sleep } from './fixtures.ts';

const PARTITIONS = 6;
const BROKERS = 3;
const RUN_MS = 7_000;
const CATCH_UP_MS = 12_000;
const THREADS = 3;

test('every acknowledged record is handled, and commits never go back', async () => {
  const seed = dice.below(1e9);
  const random = seededRandom(seed);
  const sessionMs = 1_000;
  const cluster = await Cluster.start({
    brokers: BROKERS,
    config: { 'broker.session.timeout.ms': sessionMs },
    deliveryTimeoutMs: 6_000,
  });
  const handled = newHandled(PARTITIONS);
  const counter = new Int32Array(new SharedArrayBuffer(4));
  const common = { partitions: PARTITIONS, brokers: BROKERS, readers: [] };
  const threads: Worker[] = [];
  const startThread = (n: number): void => {
    const members = { count: 2, handled, mayStall: true };
    const task = { ...common, seed: random(1e9), writers: [], members };
    const workerData: WorkerTask = { handle: cluster.handle, task, counter };
    threads[n] = new Worker(new URL('../chaos/client-worker.js', import.meta.url), { workerData });
  };
  const terminate = (thread: Worker): Promise<unknown> => terminateSafely(() => thread.terminate());
  try {
    const config = { 'min.insync.replicas': 2 };
    await cluster.admin.createTopic(TOPIC, { partitions: PARTITIONS, replicationFactor: 3, config });
    const writers = [1, 2].map((id) => ({ id, acks: 'all', isIdempotent: true }) as const);
    const client = new ChaosClient(cluster, { ...common, seed, writers }, counter);
    for (let n = 0; n < THREADS; n++) startThread(n);
    const plan = { brokers: BROKERS, partitions: PARTITIONS, losesAll: false, sessionMs, faultyMax: 1 };
    const nemesis = new Nemesis(cluster, plan, random);
    const injecting = nemesis.run(RUN_MS);
    for (const endsMs = performance.now() + RUN_MS; performance.now() < endsMs; ) {
      await sleep(500 + random(1_500));
      const n = random(THREADS);
      await terminate(threads[n]);
      startThread(n);
    }
    await injecting;
    assert.is(await nemesis.heal(), undefined);
    // On a busy machine, members may have been terminated before they could join or commit.
    for (const endsMs = performance.now() + CATCH_UP_MS; performance.now() < endsMs; await sleep(200)) {
      const { commits, generations } = await readGroup(cluster, handled);
      if (commits.length > 0 && generations.length > 2) break;
      if (generations.length > 0 && generations.length <= 2 && threads.length < 2 * THREADS)
        startThread(threads.length);
    }
    const { acknowledged, begun } = await client.stop();
    await Promise.all(threads.map(terminate));
    const logs = await readLogs(cluster, PARTITIONS);
    await drain(cluster, TOPIC, handled, logs);
    const group = await readGroup(cluster, handled);
    const anomalies = check({ writers, begun, acknowledged, polls: [], logs, group });
    const story = `seed ${seed}\n${nemesis.story.join('\n')}`;
    assert.equal(anomalies.slice(0, 10), [], story);
    assert.ok(acknowledged.length > 0 && group.commits.length > 0 && group.generations.length > 2, story);
  } finally {
    await Promise.all(threads.map(terminate));
    await cluster.close();
  }
});

test.run();
