// time limit: 180 s
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BROKER_STOP_TIMEOUT_MS } from '../../src/engine/common/limits.ts';
import {
  type Client,
  Cluster,
  connect,
  type Producer,
  type QueueWorker,
  type TidemarkError,
} from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { assertRejected, outcomeOf, rejection } from '../engine/client/error-assertions.ts';
import { removeWhileInUse, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { runExample } from '../tools/examples.ts';
import { until, withCluster } from './fixtures.ts';

interface Ended {
  readonly code: number | null;
  readonly output: string;
  readonly endedAtMs: number;
}

function runScript(): Promise<Ended> {
  const script = fileURLToPath(new URL('./closing-script.js', import.meta.url));
  return new Promise((resolve) => {
    const child = spawn(process.execPath, [script], { stdio: ['ignore', 'pipe', 'pipe'], timeout: 50_000 });
    let output = '';
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (chunk: string) => {
        output += chunk;
      });
    }
    child.on('close', (code) => resolve({ code, output, endedAtMs: Date.now() }));
  });
}

test('a program stays alive while a send is pending, and ends by itself once its cluster is closed', async () => {
  const { code, output, endedAtMs } = await runScript();
  const closed = /^closed (\d+)\n$/.exec(output);
  assert.is(code, 0, output);
  assert.ok(closed, output);
  const tookMs = endedAtMs - Number(closed?.[1]);
  // The timer of a broker's stop must not keep the program alive.
  assert.ok(tookMs < BROKER_STOP_TIMEOUT_MS - 1_000, `it took ${tookMs} ms to end`);
});

test('with ref: false a program ends without close(), once its sends are acknowledged', async () => {
  const program = `
    import { Cluster } from 'tidemark';
    const cluster = await Cluster.start({ brokers: 3, ref: false });
    await cluster.admin.createTopic('t');
    await cluster.faults.restart(2);
    void cluster.producer().send('t', { value: 'v' }).then(({ offset }) => console.log('sent', offset));`;
  assert.is(await runExample(program), 'sent 0\n');
});

test('a program whose only broker crashes stays alive, and gets the broker back', async () => {
  const program = `
    import { Cluster } from 'tidemark';
    let thread;
    process.once('worker', (worker) => { thread = worker; });
    const cluster = await Cluster.start({ durability: 'memory' });
    const isBack = new Promise((resolve) => {
      cluster.on('broker', ({ state }) => state === 'running' && resolve());
    });
    await thread.terminate();
    await isBack;
    console.log('it runs again');
    await cluster.close();`;
  assert.is(await runExample(program), 'it runs again\n');
});

test('a closed cluster rejects every call with CLOSED at once', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    await cluster.close();
    await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED');
    await assertRejected(producer.sendBatch('t', numbered(3)), 'CLOSED');
    await assertRejected(cluster.read('t', { partition: 0, offset: 0, waitMs: 60_000 }), 'CLOSED');
    await assertRejected(cluster.inspect('t', { broker: 1, partition: 0 }), 'CLOSED');
    await assertRejected(cluster.admin.createTopic('u'), 'CLOSED');
    assert.throws(() => cluster.producer(), rejection('CLOSED'));
    await producer.flush();
    await producer.close();
    await cluster.close();
    await cluster[Symbol.asyncDispose]();
    assert.equal(
      cluster.status().brokers.map(({ state }) => state),
      ['closed', 'closed', 'closed'],
    );
    assert.is(cluster.status().topics[0].partitions[0].hwm, 1);
    assert.is(cluster.metrics().length, 3);
  }));

test('closing sends the buffered records, and fails waiting reads', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('idle');
    const sends = [cluster.producer(), cluster.producer({ acks: 1 })].map((producer: Producer) =>
      producer.sendBatch('t', numbered(2_000, 100)),
    );
    const poll = outcomeOf(cluster.read('t', { partition: 0, offset: 0, waitMs: 60_000 }));
    const idle = outcomeOf(cluster.read('idle', { partition: 0, offset: 0, waitMs: 60_000 }));
    const closing = cluster.close();
    for (const places of await Promise.all(sends)) assert.is(places.length, 2_000);
    await closing;
    assert.is.not(await poll, 'still pending');
    assert.is(rejection('CLOSED')(await idle), true);
    assert.is(cluster.status().topics[0].partitions[0].hwm, 4_000);
  }));

test('the error CLOSED names what was closed: the client or the cluster', () =>
  withCluster({}, async (cluster) => {
    const [one, other] = [await connect(cluster.handle), await connect(cluster.handle)];
    const sender = one.producer();
    await sender.send('t', { value: 'v' });
    const waiting = outcomeOf(one.read('t', { partition: 0, offset: 1, waitMs: 60_000 }));
    await one.close();
    const client = /client (is|was) closed/;
    assert.ok(rejection('CLOSED', client)(await waiting));
    await assertRejected(one.read('t', { partition: 0, offset: 0 }), 'CLOSED', client);
    await assertRejected(sender.send('t', { value: 'v' }), 'CLOSED', client);
    await assertRejected(one.admin.listTopics(), 'CLOSED', client);
    await assertRejected(one.status(), 'CLOSED', client);
    assert.throws(() => one.producer(), rejection('CLOSED', client));
    const orphan = other.producer();
    await orphan.send('t', { value: 'v' });
    await cluster.close();
    const ended = /cluster is closed/;
    await assertRejected(cluster.read('t', { partition: 0, offset: 0 }), 'CLOSED', ended);
    await until('the other client knows of the end', async () =>
      rejection('CLOSED')(await outcomeOf(other.status())),
    );
    await assertRejected(other.read('t', { partition: 0, offset: 0 }), 'CLOSED', ended);
    await assertRejected(orphan.send('t', { value: 'v' }), 'CLOSED', ended);
    await assertRejected(other.admin.listTopics(), 'CLOSED', ended);
    assert.throws(() => other.producer(), rejection('CLOSED', ended));
    await assertRejected(connect(cluster.handle), 'CLOSED', ended);
  }));

test('changes that are under way when the cluster closes fail with CLOSED', () =>
  withCluster({ sessionMs: 60_000 }, async (cluster) => {
    // A broker that does not respond keeps the changes from ending before the close.
    await cluster.faults.pause(2);
    const changes = [
      cluster.admin.createTopic('u', { replicationFactor: 2 }),
      // This one waits for the first, and finds no running broker when its turn comes.
      cluster.admin.createTopic('v', { replicationFactor: 2 }),
      cluster.addBroker(),
      cluster.stopBroker(3),
      cluster.faults.disk(2, 'slow'),
    ].map(outcomeOf);
    const closing = cluster.close();
    for (const outcome of await Promise.all(changes))
      if (outcome instanceof Error) assert.is((outcome as TidemarkError).code, 'CLOSED', `${outcome}`);
    await closing;
  }));

test('addBroker() fails with CLOSED when the cluster closes meanwhile', () =>
  withCluster({}, async (cluster) => {
    // It may fail before close() resolves, and must have a handler by then.
    const added = outcomeOf(cluster.addBroker());
    await cluster.close();
    const outcome = await added;
    if (outcome !== 4) assert.is((outcome as TidemarkError).code, 'CLOSED', `${outcome}`);
  }));

test('a closed producer rejects sends, and others go on', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    const buffered = producer.send('t', { value: 'buffered' });
    await producer.close();
    assert.equal(await buffered, { partition: 0, offset: 0 });
    await assertRejected(producer.send('t', { value: 'v' }), 'CLOSED', /producer/);
    assert.equal(await cluster.producer().send('t', { value: 'v' }), { partition: 0, offset: 1 });
  }));

test('close() with a limit does not wait for stuck handlers, neither of queues nor of consumers', () =>
  withCluster({}, async (cluster) => {
    const stuck = (): Promise<void> => new Promise(() => undefined);
    const begin = async (client: Cluster | Client, name: string): Promise<QueueWorker> => {
      await client.producer().send(name, { value: 'v' });
      const consumer = client.consumer({ group: name, topics: name }).on('warning', () => undefined);
      let isBegun = false;
      void consumer.run(() => {
        isBegun = true;
        return stuck();
      });
      const queue = client.queue(`${name}.jobs`);
      const worker = queue.process(stuck).on('warning', () => undefined);
      await queue.send(1);
      await until('both are stuck', () => isBegun && worker.running === 1);
      return worker;
    };
    const client = await connect(cluster.handle);
    const queue = cluster.queue('alone');
    const worker = queue.process(stuck).on('warning', () => undefined);
    await queue.send(1);
    await until('it is stuck', () => worker.running === 1);
    await Promise.all([begin(cluster, 'one'), begin(client, 'other')]);
    for (const each of [queue, client, cluster]) {
      assert.throws(
        () => each.close({ timeoutMS: 100 } as never),
        rejection('INVALID_ARGUMENT', /'timeoutMs'/),
      );
      const startedMs = performance.now();
      await each.close({ timeoutMs: 100 });
      const tookMs = performance.now() - startedMs;
      assert.ok(tookMs < 20_000, `it took ${tookMs} ms`);
    }
  }));

test('without a quorum, close() fails what cannot be stored any more', () =>
  withCluster({}, async (cluster) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    const consumer = cluster.consumer({ group: 'g', topics: 't', from: 'earliest' });
    consumer.on('warning', () => undefined);
    const queue = cluster.queue('jobs');
    await queue.send(1);
    let end = (): void => undefined;
    const worker = queue.process(() => new Promise<void>((resolve) => (end = resolve)));
    worker.on('warning', () => undefined);
    let isRead = false;
    void consumer.run(() => (isRead = true));
    await until('both handlers have run', () => isRead && worker.running === 1);
    await Promise.all([cluster.faults.kill(2), cluster.faults.kill(3)]);
    end();
    const sent = outcomeOf(producer.send('t', { value: 'w' }));
    const startedMs = performance.now();
    await cluster.close();
    const tookMs = performance.now() - startedMs;
    assert.ok(tookMs < 20_000, `it took ${tookMs} ms`);
    assert.ok(rejection('CLOSED')(await sent));
  }));

test('close() waits for handlers although a topic has lost its only replica', () =>
  withCluster({}, async (cluster) => {
    await cluster.admin.createTopic('lost', { replicationFactor: 1 });
    const producer = cluster.producer();
    const queue = cluster.queue('jobs');
    await queue.send(1);
    // Longer than close() waits for the lost topic alone.
    let handled: unknown;
    const worker = queue.process(async () => {
      await new Promise((resolve) => setTimeout(resolve, 2_500));
      handled = await outcomeOf(producer.send('t', { value: 'by a handler' }));
    });
    await until('the handler runs', () => worker.running === 1);
    await cluster.faults.kill(partitionOf(cluster, 0, 'lost').leader);
    const lost = outcomeOf(producer.send('lost', { value: 'v' }));
    const startedMs = performance.now();
    await cluster.close();
    const tookMs = performance.now() - startedMs;
    assert.ok(tookMs < 20_000, `it took ${tookMs} ms`);
    assert.equal(handled, { partition: 0, offset: 0 });
    assert.ok(rejection('CLOSED')(await lost));
  }));

test('close() with a limit ends although a disk does not respond', async () => {
  const threads: Worker[] = [];
  const collect = (thread: Worker): unknown => threads.push(thread);
  process.on('worker', collect);
  const cluster = await Cluster.start({ brokers: 2 });
  process.off('worker', collect);
  const [thread] = threads;
  const end = thread.terminate.bind(thread);
  // As for a thread that is in a system call.
  Object.assign(thread, { postMessage: () => undefined, terminate: () => once(thread, 'exit') });
  try {
    const startedMs = performance.now();
    await assertRejected(cluster.close({ timeoutMs: 0 }), 'KAFKA_STORAGE_ERROR');
    const tookMs = performance.now() - startedMs;
    assert.ok(tookMs < 20_000, `it took ${tookMs} ms`);
  } finally {
    await end();
  }
});

test('while a client closes, handlers may still send jobs to its other queues', () =>
  withCluster({}, async (cluster) => {
    const client = await connect(cluster.handle);
    const [first, next] = [client.queue<string>('first'), client.queue<string>('next')];
    const worker = first.process(async ({ value }) => {
      await new Promise((resolve) => setTimeout(resolve, 300));
      await next.send(`${value}, passed on`);
    });
    await first.send('a');
    await until('the handler runs', () => worker.running === 1);
    await client.close();
    const [job] = await cluster.queue('next').list({ state: 'waiting' });
    assert.is(job?.value, 'a, passed on');
  }));

test('clusters in one process are independent', () =>
  withCluster({ brokers: 2 }, (one) =>
    withCluster({ brokers: 1 }, async (other) => {
      await one.producer().sendBatch('t', numbered(5));
      await other.producer().sendBatch('t', numbered(3));
      assert.is.not(one.status().clusterId, other.status().clusterId);
      const client = await connect(other.handle);
      assert.is((await client.read('t', { partition: 0, offset: 0 })).nextOffset, 3);
      await client.close();
      await other.close();
      assert.is((await one.read('t', { partition: 0, offset: 0 })).nextOffset, 5);
    }),
  ));

for (const brokers of [1, 3]) {
  test(`closing ${brokers} brokers whose directory was deleted ends them, and names that directory`, () =>
    withDirectory(async (root) => {
      const dataDir = join(root, 'data');
      const listeners = process.listenerCount('exit');
      const cluster = await Cluster.start({ brokers, dataDir });
      await cluster.admin.createTopic('t');
      await cluster.producer().send('t', { value: 'v' });
      removeWhileInUse(dataDir);
      for (let round = 1; round <= 2; round++)
        await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR', new RegExp(dataDir));
      assert.ok(cluster.status().brokers.every(({ state }) => state === 'closed' || state === 'failed'));
      assert.is(process.listenerCount('exit'), listeners, 'a listener for the exit of the process is left');
      await assertRejected(connect(cluster.handle), 'CLOSED');
      await using next = await Cluster.start({ brokers, dataDir });
      assert.equal(next.status().topics, []);
    }));
}

test('a closed cluster leaves no open ports', () =>
  withCluster({}, async (cluster) => {
    const before = process.getActiveResourcesInfo().filter((name) => name === 'MessagePort').length;
    const client = await connect(cluster.handle);
    await client.close();
    await cluster.close();
    await until('its ports are closed', () => {
      const ports = process.getActiveResourcesInfo().filter((name) => name === 'MessagePort').length;
      return ports < before || ports === 0;
    });
  }));

test.run();
