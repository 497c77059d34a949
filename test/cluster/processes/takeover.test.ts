// time limit: 180 s
// What the other processes see when the host goes.
// real threads

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { WARN_AFTER_MS } from '../../../src/engine/common/retry.ts';
import { Cluster, openQueue, type TidemarkError } from '../../../src/index.ts';
import { tidemark } from '../../cli/fixtures.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { freePorts, until } from '../../threads/fixtures.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { collecting, eventually, valuesIn, withSharing } from './process-fixtures.ts';

const LONG_LEASE = { leaseMs: 600_000 };

test('the jobs of a host that is killed come back at once', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const queue = (await open()).queue('q', LONG_LEASE);
    const id = await queue.send('a');
    await host.run(
      `await new Promise((got) => client.queue('q', { leaseMs: 600_000 }).process(() => new Promise(got)))`,
    );
    await host.kill();
    queue.process(({ attempt }) => attempt);
    assert.is(await queue.result(id, { signal: AbortSignal.timeout(60_000) }), 1);
    assert.is((await queue.get(id))?.stalls, 1);
  }));

test('a takeover and a process that has died are logged', () =>
  withSharing(async ({ start, open }) => {
    const lines: { event?: string }[] = [];
    const logged = (name: string) => lines.filter(({ event }) => event === name);
    const host = await start();
    await open({ host: { logger: { ...collecting([]), info: (fields) => void lines.push(fields) } } });
    await host.kill();
    await until('the takeover is logged', () => logged('takeover').length > 0);
    const other = await start();
    await other.kill();
    await until('the death is logged', () => logged('disconnected').length > 0);
    assert.equal(logged('takeover'), [{ event: 'takeover', processId: host.pid }]);
    assert.equal(logged('disconnected'), [{ event: 'disconnected', processId: other.pid }]);
  }));

test('each change is made once although the host dies before it responds', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const sockets: Socket[] = [];
    const collect = (message: unknown): void => void sockets.push((message as { socket: Socket }).socket);
    subscribe('net.client.socket', collect);
    const { admin } = await open().finally(() => unsubscribe('net.client.socket', collect));
    await Promise.all([admin.createTopic('deleted'), admin.createTopic('grown')]);
    const brokers = await admin.describeBrokers();
    // The host makes the changes, and its responses are lost.
    let lost = '';
    for (const socket of sockets)
      socket.removeAllListeners('data').on('data', (bytes) => {
        lost += bytes;
      });
    const changes = [
      admin.createTopic('created'),
      admin.deleteTopic('deleted'),
      admin.createPartitions('grown', 2),
    ];
    const rejected = [
      assertRejected(admin.createTopic('grown'), 'TOPIC_ALREADY_EXISTS'),
      assertRejected(admin.deleteTopic('typo'), 'UNKNOWN_TOPIC_OR_PARTITION'),
      assertRejected(admin.alterBroker({ action: 'add' }), 'REQUEST_TIMED_OUT'),
    ];
    await until(
      'all get responses',
      () => lost.match(/^\{"sequence"/gm)?.length === changes.length + rejected.length,
    );
    await host.kill();
    await Promise.all([...changes, ...rejected]);
    assert.equal(await admin.listTopics(), ['created', 'grown']);
    assert.is((await admin.describeBrokers()).length, brokers.length + 1);
  }));

test('a transaction and a member of a group go on under the next host', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const client = await open();
    await client.admin.createTopic('t');
    const values: string[] = [];
    const consumer = client.consumer({ group: 'g', topics: 't', sessionTimeoutMs: 60_000 });
    void consumer.run(({ value }) => void values.push(String(value)));
    await once(consumer, 'assigned');
    let revoked = 0;
    consumer.on('revoked', () => revoked++);
    await client.producer({ transactionTimeoutMs: 60_000 }).transaction(async (tx) => {
      await tx.send('t', { value: 'a' });
      await host.kill();
      await tx.send('t', { value: 'b' });
    });
    await until('both are read', () => values.length === 2);
    await consumer.commit();
    assert.equal([values, revoked], [['a', 'b'], 0]);
  }));

test('a process that must not host waits for the next host, and says why it waits', () =>
  withSharing(async ({ open }) => {
    const first = await open();
    await first.admin.createTopic('u');
    const client = await open({ host: false });
    const impatient = await open({ host: false, deliveryTimeoutMs: 500 });
    const [producer, hurried] = [client.producer(), impatient.producer()];
    await Promise.all([
      producer.send('t', { value: 'a' }),
      eventually(() => hurried.send('u', { value: 'a' })),
    ]);
    await first.close();
    const sent = producer.send('t', { value: 'b' });
    const listed = client.admin.listTopics();
    const [{ live, ready }] = await Promise.all([
      client.health(),
      // The reason is known once the client has looked for the next host.
      eventually(() =>
        assertRejected(impatient.admin.listTopics(), 'HOST_UNAVAILABLE', /No process hosts/),
      ).then(() =>
        assertRejected(hurried.send('u', { value: 'b' }), 'LEADER_NOT_AVAILABLE', /No process hosts/),
      ),
      assertRejected(open({ host: false, hostTimeoutMs: 50 }), 'HOST_UNAVAILABLE', /host: true/),
    ]);
    assert.equal([live.ok, ready.ok, client.isHost], [true, false, false]);
    await open();
    await sent;
    assert.equal(await listed, ['t', 'u']);
    assert.equal(await valuesIn(client, 't'), ['a', 'b']);
  }));

test('a close does not wait long for a host that is missing, nor beyond its limit for one that is paused', () =>
  withSharing(async ({ dataDir, start }) => {
    const host = await start();
    const first = await openQueue('q', { dataDir, host: false });
    await first.send('a');
    await host.pause();
    await Promise.all([assertRejected(first.send('b'), 'CLOSED'), first.close({ timeoutMs: 0 })]);
    host.resume();
    const second = await eventually(() => openQueue('q', { dataDir, host: false, hostTimeoutMs: 1_000 }));
    await second.send('c');
    await host.kill();
    await Promise.all([assertRejected(second.send('d'), 'QUEUE_UNAVAILABLE'), second.close()]);
  }));

test('an idle worker warns of nothing while one host follows the other', () =>
  withSharing(async ({ open }) => {
    let host = await open();
    const queue = (await open({ host: false })).queue('q');
    const warnings: Error[] = [];
    queue.process(() => undefined).on('warning', (warning) => warnings.push(warning));
    const joined = () => until('the worker has joined', async () => (await queue.workers()).length === 1);
    await joined();
    for (let n = 0; n < 11; n++) {
      warnings.length = 0;
      const startMs = performance.now();
      await host.close();
      host = await open();
      await joined();
      // On a busy machine, one takeover can last long enough to deserve a warning.
      if (performance.now() - startMs < WARN_AFTER_MS) assert.equal(warnings, []);
    }
  }));

test('a paused host keeps the directory, and the others name it', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const [one, other] = [await open(), await open()];
    await host.pause();
    const pid = new RegExp(`pid ${host.pid}\\b`);
    await assertRejected(open({ hostTimeoutMs: 200 }), 'HOST_UNAVAILABLE', pid);
    assert.match((await one.health()).ready.problems[0], pid);
    assert.not(one.isHost || other.isHost);
    host.resume();
    await other.queue('q').send('a');
  }));

testWithPosix('SIGSTOP')('a paused process misses no message, and does not keep the host from exiting', () =>
  withSharing(async ({ start }) => {
    const host = await start();
    const other = await start({ host: false });
    await host.run("await client.admin.createTopic('t', { partitions: 20 })");
    const pauseWithUnreadResponses = async (): Promise<void> => {
      await other.run(`
        globalThis.statuses = Promise.all(Array.from({ length: 200 }, () => client.status()));
        queueMicrotask(() => process.nextTick(() => process.kill(process.pid, 'SIGSTOP')));`);
      // A second signal from here could arrive first. The process would then stop itself after resume(), for good.
      await other.paused();
      await host.run('await new Promise(setImmediate)');
    };
    await pauseWithUnreadResponses();
    other.resume();
    assert.is(await other.run('return (await statuses).length'), 200);
    await pauseWithUnreadResponses();
    await host.end();
  }),
);

test('a worker thread that hosts may be terminated', () =>
  withSharing(async ({ dataDir, open }) => {
    const index = JSON.stringify(new URL('../../../package/index.js', import.meta.url).href);
    const program = `import(${index}).then(async ({ openQueue }) => {
      await (await openQueue('q', { dataDir: ${JSON.stringify(dataDir)} })).send('a');
      require('node:worker_threads').parentPort.on('message', () => {}).postMessage('hosts');
    })`;
    const thread = new Worker(program, { eval: true });
    await once(thread, 'message');
    const queue = (await open()).queue('q');
    await thread.terminate();
    await queue.send('b');
    assert.is((await queue.stats()).waiting, 2);
  }));

test('the next host and a command keep the configuration and durability of the last host', () =>
  withSharing(async ({ dataDir, open }) => {
    const cluster = await Cluster.start({ dataDir, durability: 'fsync', config: { 'retention.ms': -1 } });
    await cluster.producer().send('t', { value: 'v' });
    const next = await open({ durability: 'os' });
    await cluster.close();
    await until('it has taken over', () => next.isHost);
    await (await open({ durability: 'fsync', host: false })).close();
    await next.close();
    assert.is((await tidemark('status', '--data', dataDir)).exitCode, 0);
    const last = await open();
    assert.is((await last.admin.describeTopicConfig('t'))['retention.ms'].value, -1);
    await last.close();
    await open({ durability: 'os' });
    await assertRejected(open({ durability: 'fsync' }), 'INVALID_ARGUMENT', /durability 'os'/);
  }));

test('the ports move to the next host, which goes on without them if they are taken', () =>
  withSharing(async ({ start, open }) => {
    const port = await freePorts();
    const warnings: string[] = [];
    const first = await start({ host: { http: { port } } });
    const second = await open({ host: { http: { port } } });
    await first.kill();
    await until('it has taken over', () => second.isHost);
    assert.ok((await fetch(`http://127.0.0.1:${port}/health/ready`)).ok);
    const taken = createServer().listen(0, '127.0.0.1').unref();
    await once(taken, 'listening');
    const third = await open({
      host: { http: { port: (taken.address() as AddressInfo).port }, logger: collecting(warnings) },
    });
    await second.close();
    await third.producer().send('t', { value: 'v' });
    assert.is(warnings.length, 1);
    taken.close();
  }));

test('a process does not go on with another cluster when its directory was deleted', () =>
  withSharing(async ({ dataDir, start, open }) => {
    const host = await start();
    const warnings: string[] = [];
    const client = await open({ host: { logger: collecting(warnings) } });
    await client.admin.createTopic('t');
    const producer = client.producer({ deliveryTimeoutMs: 500 });
    await eventually(() => producer.send('t', { value: 'a' }));
    await host.pause();
    rmSync(dataDir, { recursive: true });
    const other = await open();
    await host.kill();
    await until('it has warned', () => warnings.length > 0);
    const error: TidemarkError = await producer.send('t', { value: 'b' }).catch((cause) => cause);
    assert.match(error.message, /deleted or replaced/);
    assert.equal([await other.admin.listTopics(), warnings.length], [[], 1]);
  }));

test.run();
