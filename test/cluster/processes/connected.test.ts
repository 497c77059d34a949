// time limit: 120 s
// What a process can do while another one hosts the directory.
// real threads

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ShownBrokers } from '../../../src/console/cluster-calls.ts';
import { Cluster } from '../../../src/index.ts';
import { linesOf, tidemark } from '../../cli/fixtures.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { assertReplicated, LONG_SESSION, until } from '../../threads/fixtures.ts';
import { numbered } from '../helpers.ts';
import { valuesIn, withSharing } from './process-fixtures.ts';

test('a connected process has producers, consumers, transactions and admin', () =>
  withSharing(async ({ start, open }) => {
    await start();
    const client = await open();
    assert.not(client.isHost);
    await client.admin.createTopic('t', { config: { 'retention.ms': -1 } });
    await assertRejected(client.admin.createTopic('t'), 'TOPIC_ALREADY_EXISTS');
    const producer = client.producer();
    await producer.send('t', { value: 'a' });
    await producer.transaction(async (tx) => void tx.send('t', { value: 'b' }));
    const values: string[] = [];
    for await (const { value } of client.consumer({ group: 'g', topics: 't' }))
      if (values.push(String(value)) === 2) break;
    assert.equal(values, ['a', 'b']);
    // These responses and requests have maps and bytes.
    assert.equal(await client.admin.deleteRecords('t', { 0: 1 }), { 0: 1 });
    await client.admin.setUser('ada', 'a long password');
    assert.is((await client.admin.listUsers()).length, 1);
    assert.equal(await client.admin.listTopics(), ['t']);
  }));

test('processes that open a new directory at the same moment have one host and one queue', () =>
  withSharing(async ({ dataDir, spawn }) => {
    const peers = Array.from({ length: 4 }, () => spawn());
    await Promise.all(peers.map((peer) => peer.run('')));
    const send = `globalThis.queue = await openQueue('q', { dataDir: '${dataDir}' }); return queue.send(1);`;
    const ids = await Promise.all(peers.map((peer) => peer.run(send)));
    const listed = await peers[0].run<string[]>('return (await queue.list()).map(({ id }) => id)');
    assert.equal(listed.sort(), ids.sort());
    const hosts = await Promise.all(
      peers.map((peer) => peer.run('return (await queue.stats()).processes.host.pid')),
    );
    assert.is(new Set(hosts).size, 1);
  }));

test('more bytes than a socket holds get through in both directions, and are replicated', () =>
  withSharing(async ({ dataDir, open }) => {
    const cluster = await Cluster.start({ dataDir, brokers: 3, config: LONG_SESSION });
    try {
      const client = await open({ host: false });
      const records = numbered(60, 500_000);
      await client.producer().sendBatch('t', records);
      const reads = await Promise.all(Array.from({ length: 6 }, () => valuesIn(client, 't')));
      for (const values of reads)
        assert.ok(values.every((value, n) => value === records[n].value) && values.length === 60);
      await assertReplicated(cluster, 60);
    } finally {
      await cluster.close();
    }
  }));

test('a list of groups that is larger than a channel reaches the host and a connected process', () =>
  withSharing(async ({ open }) => {
    const host = await open();
    await host.admin.createTopic('t');
    const names = Array.from({ length: 200 }, (_, n) => `${100 + n}`.repeat(10_000));
    await Promise.all(names.map((name) => host.admin.resetOffsets(name, { topics: 't', to: 'latest' })));
    for (const { admin } of [await open(), host]) {
      const list = await admin.listGroups();
      assert.ok(list.map(({ group }) => group).join() === names.join());
    }
  }));

test('records with acks 0 arrive although their process closes at once', () =>
  withSharing(async ({ open }) => {
    const host = await open();
    const client = await open();
    await client.producer({ acks: 0 }).sendBatch('t', numbered(3_000, 1_000));
    await client.close();
    await until('all have arrived', async () => (await valuesIn(host, 't')).length === 3_000);
  }));

test('records and jobs flow while the main thread of the host is blocked', () =>
  withSharing(async ({ start, open }) => {
    const host = await start();
    const queue = (await open()).queue('q');
    await queue.send('before');
    await host.run('setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0))');
    await queue.send('meanwhile');
    queue.process(() => undefined);
    await until('both jobs have completed', async () => (await queue.stats()).completed === 2);
    await host.kill();
  }));

test('a connected process follows brokers that die, return and are added, and topics that are made again', () =>
  withSharing(async ({ dataDir, open }) => {
    const cluster = await Cluster.start({ dataDir, brokers: 3, config: LONG_SESSION });
    try {
      const client = await open({ host: false });
      const producer = client.producer();
      await producer.send('t', { value: 'of the first topic' });
      await cluster.admin.deleteTopic('t');
      await cluster.admin.createTopic('t', { assignments: [[1, 2, 3]] });
      await until('it knows the new topic', async () => (await valuesIn(client, 't')).length === 0);
      const sent = [producer.send('t', { value: 'a' })];
      await cluster.faults.kill(1);
      await Promise.all([...sent, producer.send('t', { value: 'b' })]);
      await cluster.startBroker(1);
      for (const broker of [1, await cluster.addBroker()]) {
        await cluster.admin.createTopic(`on-${broker}`, { assignments: [[broker]] });
        await producer.send(`on-${broker}`, { value: 'c' });
      }
      assert.equal(await valuesIn(client, 't'), ['a', 'b']);
    } finally {
      await cluster.close();
    }
  }));

test('the jobs and partitions of a connected process that is killed go to others at once', () =>
  withSharing(async ({ start, open }) => {
    const host = await open();
    const queue = host.queue('q', { leaseMs: 600_000 });
    const [id] = await Promise.all([queue.send('a'), host.producer().send('t', { value: 'v' })]);
    const peer = await start();
    await peer.run(`
      await new Promise((got) => client.queue('q', { leaseMs: 600_000 }).process(() => new Promise(got)));
      await new Promise((got) => client.consumer({ group: 'g', topics: 't', sessionTimeoutMs: 600_000 }).run(got));`);
    queue.process(({ attempt }) => attempt);
    await until('both workers have joined', async () => (await queue.stats()).workers === 2);
    assert.is((await queue.get(id))?.state, 'running');
    await peer.kill();
    assert.is(await queue.result(id, { signal: AbortSignal.timeout(20_000) }), 1);
    assert.is((await queue.get(id))?.stalls, 1);
    await until('the group is empty', async () => (await host.admin.describeGroup('g')).members.length === 0);
  }));

test('stats, health, status, the page and the command name the host and the connected processes', () =>
  withSharing(async ({ dataDir, start, open }) => {
    const cluster = await Cluster.start({ dataDir, http: { port: 0 } });
    try {
      const peer = await start();
      const client = await open();
      const { processes } = await client.queue('q').stats();
      assert.equal(
        [processes?.host.pid, processes?.connected.map(({ pid }) => pid)],
        [process.pid, [peer.pid, process.pid]],
      );
      const others = [
        await cluster.queue('q').stats(),
        cluster.health(),
        cluster.status(),
        await client.health(),
        await client.status(),
      ];
      for (const other of others) assert.equal(other.processes, processes);
      const page = (await (await fetch(`${cluster.httpAddress}/?call=brokers`)).json()) as ShownBrokers;
      assert.equal(
        page.processes?.map(({ pid }) => pid),
        [process.pid, peer.pid, process.pid],
      );
      assert.match((await tidemark('status', '--data', dataDir)).out, new RegExp(`connected +${peer.pid} `));
      await peer.kill();
      await until(
        'the process is gone',
        async () => (await client.queue('q').stats()).processes?.connected.length === 1,
      );
    } finally {
      await cluster.close();
    }
  }));

test('commands use the host of a directory, or open it themselves', () =>
  withSharing(async ({ root, dataDir, open }) => {
    const host = await open();
    await host.queue('q').send('a');
    const waiting = async (): Promise<unknown> =>
      linesOf((await tidemark('queues', '--data', dataDir, '--json')).out)[0].waiting;
    assert.is(await waiting(), 1);
    assert.is((await tidemark('topics', 'create', 't:2', '--data', dataDir)).exitCode, 0);
    assert.equal(await host.admin.listTopics(), ['q', 't']);
    await host.close();
    assert.is(await waiting(), 1);
    const typo = await tidemark('status', '--data', join(root, 'typo'));
    assert.match(typo.err, /no cluster in .*typo/);
    assert.is.not((await tidemark('status', '--data', dataDir, '--bootstrap', 'a:1')).exitCode, 0);
  }));

test('a directory whose path is too long for a socket is shared all the same', () =>
  withSharing(async ({ root, open }) => {
    const dataDir = join(root, 'long'.repeat(50));
    mkdirSync(dataDir);
    const host = await open({ dataDir });
    await (await open({ dataDir })).producer().send('t', { value: 'v' });
    assert.equal(await valuesIn(host, 't'), ['v']);
  }));

test('a host goes on serving after a deploy has removed its files, and its errors of Node.js arrive as ours', () =>
  withSharing(async ({ dataDir, spawn, open }) => {
    const host = spawn();
    await host.run(`
      globalThis.cluster = await Cluster.start({ dataDir: '${dataDir}' });
      const gone = () => { throw Object.assign(new Error('It is gone.'), { code: 'MODULE_NOT_FOUND' }); };
      const { default: Module } = await import('node:module');
      const resolve = Module._resolveFilename;
      Module._resolveFilename = (name, ...rest) => (name.endsWith('package.json') ? gone() : resolve(name, ...rest));
      cluster.status = gone;`);
    const client = await open();
    assert.ok((await client.health()).ready.ok);
    await assertRejected(client.status(), 'UNKNOWN_SERVER_ERROR');
  }));

test.run();
