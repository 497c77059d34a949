// time limit: 180 s
// What the other processes see when the host goes.
// only in test:all: it kills and pauses processes
import { once } from 'node:events';
import { readdirSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, openQueue, type TidemarkError } from '../../../src/index.ts';
import { tidemark } from '../../cli/fixtures.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { freePorts, sleep, until } from '../../threads/fixtures.ts';
import { collecting, valuesIn, withSharing } from './process-fixtures.ts';

const LONG_LEASE = { leaseMs: 600_000 };

for (const how of ['is killed', 'closes'] as const)
  test(`when the host ${how}, calls wait, records are stored once, and running jobs stay with their worker`, () =>
    withSharing(async ({ dataDir, start, open }) => {
      const host = await start();
      const [one, other] = [await open(), await open()];
      const held = one.queue('held', LONG_LEASE);
      const id = await held.send('a');
      const finish = await new Promise<(result: string) => void>((resolve) =>
        held.process(() => new Promise(resolve)),
      );
      const stolen: string[] = [];
      other.queue('held', LONG_LEASE).process((job) => stolen.push(job.id));
      const later = other.queue('later');
      const waiting = new Promise((resolve) => later.process(({ value }) => resolve(value)));
      const workers = async (): Promise<number> =>
        (await held.stats()).workers + (await later.stats()).workers;
      await until('all workers have joined', async () => (await workers()) === 3);
      const producer = one.producer();
      await producer.send('t', { value: '0' });
      const sent: Promise<unknown>[] = [];
      const gone = how === 'is killed' ? sleep(50).then(() => host.kill()) : host.run('await client.close()');
      while (!one.isHost && !other.isHost) {
        sent.push(producer.send('t', { value: String(sent.length + 1) }));
        await sleep(1);
      }
      await Promise.all([gone, ...sent]);
      assert.equal(await valuesIn(other, 't'), ['0', ...sent.map((_, n) => String(n + 1))]);
      await one.queue('later').send('b');
      assert.is(await waiting, 'b');
      // The other worker would get the held job before this one.
      const next = await held.send('b');
      await held.result(next);
      assert.equal(stolen, [next]);
      finish('by the first worker');
      assert.is(await held.result(id), 'by the first worker');
      assert.is((await held.get(id))?.stalls, 0);
      await Promise.all([one.close(), other.close()]);
      assert.equal(readdirSync(dataDir).sort(), ['broker-1', 'cluster.json']);
    }));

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

test('changes of topics have their usual outcome although the host dies before it responds', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const { admin } = await open();
    await Promise.all([admin.createTopic('deleted'), admin.createTopic('grown')]);
    // The host makes the changes, and its responses are lost.
    await host.run(`
      const { Socket } = await import('node:net');
      const { write } = Socket.prototype;
      globalThis.lost = 0;
      Socket.prototype.write = function (text, ...rest) {
        if (this === process.stdout) return write.call(this, text, ...rest);
        if (String(text).startsWith('{"sequence"')) lost++;
      };`);
    const changes = [
      admin.createTopic('created'),
      admin.deleteTopic('deleted'),
      admin.createPartitions('grown', 2),
    ];
    const rejected = [
      assertRejected(admin.createTopic('grown'), 'TOPIC_ALREADY_EXISTS'),
      assertRejected(admin.deleteTopic('typo'), 'UNKNOWN_TOPIC_OR_PARTITION'),
    ];
    await until(
      'all get responses',
      async () => (await host.run('return lost')) === changes.length + rejected.length,
    );
    await host.kill();
    await Promise.all([...changes, ...rejected]);
    assert.equal(await admin.listTopics(), ['created', 'grown']);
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
    const impatient = await open({ host: false, deliveryTimeoutMs: 3_000 });
    const [producer, hurried] = [client.producer(), impatient.producer()];
    await Promise.all([producer.send('t', { value: 'a' }), hurried.send('u', { value: 'a' })]);
    await first.close();
    const sent = producer.send('t', { value: 'b' });
    const listed = client.admin.listTopics();
    const [{ live, ready }] = await Promise.all([
      client.health(),
      assertRejected(hurried.send('u', { value: 'b' }), 'LEADER_NOT_AVAILABLE', /No process hosts/),
      assertRejected(impatient.admin.listTopics(), 'HOST_UNAVAILABLE', /No process hosts/),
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
    const second = await openQueue('q', { dataDir, host: false, hostTimeoutMs: 3_000 });
    await second.send('c');
    await host.kill();
    await Promise.all([assertRejected(second.send('d'), 'HOST_UNAVAILABLE'), second.close()]);
  }));

test('an idle worker warns of nothing while one host follows the other', () =>
  withSharing(async ({ open }) => {
    let host = await open();
    const queue = (await open({ host: false })).queue('q');
    const warnings: Error[] = [];
    queue.process(() => undefined).on('warning', (warning) => warnings.push(warning));
    for (let n = 0; n < 11; n++) {
      await queue.stats();
      await host.close();
      host = await open();
    }
    assert.equal(warnings, []);
  }));

test('a paused host keeps the directory, and its workers keep their jobs although leases would have ended', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const [one, other] = [await open(), await open()];
    // The pause is longer, because health() waits for two seconds.
    const options = { leaseMs: 2_000 };
    const attempts: number[] = [];
    let finish = (): void => undefined;
    const finished = new Promise<void>((resolve) => {
      finish = resolve;
    });
    const handle = ({ attempt }: { attempt: number }): Promise<void> => {
      attempts.push(attempt);
      return finished;
    };
    const queue = one.queue('q', options);
    await queue.send('a');
    queue.process(handle);
    await until('the job runs', () => attempts.length === 1);
    other.queue('q', options).process(handle);
    await sleep(100);
    await host.pause();
    const pid = new RegExp(`pid ${host.pid}\\b`);
    await assertRejected(open({ hostTimeoutMs: 200 }), 'HOST_UNAVAILABLE', pid);
    assert.match((await one.health()).ready.problems[0], pid);
    assert.not(one.isHost || other.isHost);
    host.resume();
    await sleep(300);
    finish();
    await queue.idle();
    assert.equal(attempts, [1]);
  }));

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

test('a process does not take over after another version was installed over its files', () =>
  withSharing(async ({ dataDir, open, spawn }) => {
    const host = await open();
    const old = await spawn().connect({ dataDir, host: true, deliveryTimeoutMs: 500 });
    await old.run(`
      const fs = (await import('node:fs')).default;
      const { readFileSync } = fs;
      fs.readFileSync = (path, ...rest) =>
        String(path).endsWith('package.json') ? '{ "version": "99.0.0" }' : readFileSync(path, ...rest);
      (await import('node:module')).syncBuiltinESMExports();`);
    await host.close();
    await assertRejected(
      old.run('await client.producer().send("t", { value: "v" })'),
      'HOST_UNAVAILABLE',
      /replaced/,
    );
    await open();
    await until('it has connected again', () => old.run('return (await client.health()).ready.ok'));
  }));

test('a process does not go on with another cluster when its directory was deleted', () =>
  withSharing(async ({ dataDir, start, open }) => {
    const host = await start();
    const warnings: string[] = [];
    const client = await open({ host: { logger: collecting(warnings) }, deliveryTimeoutMs: 3_000 });
    await client.admin.createTopic('t');
    const producer = client.producer();
    await producer.send('t', { value: 'a' });
    await host.pause();
    rmSync(dataDir, { recursive: true });
    const other = await open();
    await host.kill();
    const error: TidemarkError = await producer.send('t', { value: 'b' }).catch((cause) => cause);
    assert.match(error.message, /deleted or replaced/);
    assert.equal([await other.admin.listTopics(), warnings.length], [[], 1]);
  }));

test.run();
