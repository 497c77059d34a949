// real threads
// time limit: 240 s
// Clients that stay up while their cluster is replaced by a backup. `npm run chaos -- --backups 50` adds load.
import { cpSync, existsSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../src/engine/common/errors.ts';
import { offsetForLeaderEpoch } from '../../src/groups/protocol/groups.ts';
import { type Client, Cluster, connect, type Job } from '../../src/index.ts';
import { checkAddresses } from '../../src/kafka/client/address.ts';
import { checkSecurity } from '../../src/kafka/client/security.ts';
import { TcpSession } from '../../src/kafka/client/tcp-session.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { HeldJobs, ignore, named } from '../queue/api-fixtures.ts';
import { freePorts, LONG_SESSION, until } from '../threads/fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { numbered, partitionOf, valuesOf } from './helpers.ts';

/** A cluster with the topic 't' and a client over TCP. Each restore takes the address of the cluster before it. */
class Site {
  cluster!: Cluster;
  client!: Client;
  readonly #root: string;
  #restores = 0;

  constructor(root: string) {
    this.#root = root;
  }

  async start(): Promise<void> {
    const dataDir = join(this.#root, 'data');
    this.cluster = await Cluster.start({
      brokers: 1,
      dataDir,
      config: LONG_SESSION,
      listen: { port: await freePorts(1) },
    });
    await this.cluster.admin.createTopic('t');
    this.client = await connect({ brokers: this.cluster.addresses });
  }

  async backUp(name: string): Promise<void> {
    await this.cluster.backup(join(this.#root, name));
  }

  /** `prepare` runs before any client can reach the restored cluster. */
  async restore(name: string, prepare?: (cluster: Cluster) => Promise<unknown>): Promise<void> {
    const port = Number(this.cluster.addresses[0].split(':')[1]);
    await this.cluster.close();
    const options = { dataDir: join(this.#root, `restored-${this.#restores++}`), config: LONG_SESSION };
    cpSync(join(this.#root, name), options.dataDir, { recursive: true });
    if (prepare !== undefined) {
      this.cluster = await Cluster.start(options);
      await prepare(this.cluster);
      await this.cluster.close();
    }
    this.cluster = await Cluster.start({ ...options, listen: { port } });
  }
}

function withSite(run: (site: Site) => Promise<void>): Promise<void> {
  return withDirectory(async (root) => {
    const site = new Site(root);
    try {
      await site.start();
      await run(site);
    } finally {
      await site.client?.close({ timeoutMs: 0 });
      await site.cluster?.close();
    }
  });
}

const send = (cluster: Cluster, count: number, from: number): Promise<unknown> =>
  cluster.producer().sendBatch('t', numbered(count, 0, from));
const valuesFrom = (count: number, from: number): unknown[] =>
  numbered(count, 0, from).map(({ value }) => value);

function untilSeen(seen: readonly string[], last: number): Promise<void> {
  return until(`record ${last} has arrived`, () => seen.includes(`${last}`));
}

test('a consumer without a group reports each restore and skips nothing, in any order of backups', () =>
  withSite(async (site) => {
    const seen: string[] = [];
    let resets = 0;
    const consumer = site.client.consumer({ topics: 't', from: 'earliest' });
    consumer.on('reset', () => resets++).on('warning', () => undefined);
    void consumer.run(({ value }) => seen.push(`${value}`));
    await send(site.cluster, 2, 0);
    await site.backUp('older');
    await send(site.cluster, 12, 2);
    await site.backUp('newer');
    await untilSeen(seen, 13);
    for (const [n, name] of ['older', 'older', 'newer', 'older'].entries()) {
      const first = 100 * (n + 1);
      seen.length = 0;
      await site.restore(name, (cluster) => send(cluster, 20, first));
      await untilSeen(seen, first + 19);
      const values = await valuesOf(site.cluster);
      assert.equal([seen.slice(-values.length), resets], [values, n + 1]);
    }
  }));

test('the members of groups continue at the offsets in the backup, with or without leader epochs', () =>
  withSite(async (site) => {
    const [ours, theirs]: string[][] = [[], []];
    const consumer = site.client.consumer({ group: 'ours', topics: 't', commitEveryMs: 20 });
    void consumer.on('warning', () => undefined).run(({ value }) => ours.push(`${value}`));
    const retry = { retries: 1_000, initialRetryTime: 50, maxRetryTime: 100 };
    const options = { groupId: 'theirs', maxWaitTimeInMs: 50, heartbeatInterval: 100, retry };
    const kafkajs = newKafka([...site.cluster.addresses]).consumer(options);
    try {
      await kafkajs.subscribe({ topics: ['t'], fromBeginning: true });
      await kafkajs.run({ eachMessage: async ({ message }) => void theirs.push(`${message.value}`) });
      const untilCommitted = async (offset: number): Promise<void> => {
        for (const group of ['ours', 'theirs'])
          await until(`'${group}' has committed ${offset}`, async () => {
            const found = await site.cluster.admin.describeGroup(group).catch(() => undefined);
            return found?.partitions[0]?.offset === offset;
          });
      };
      await send(site.cluster, 2, 0);
      await untilCommitted(2);
      await site.backUp('backup');
      await send(site.cluster, 5, 2);
      await untilCommitted(7);
      await site.restore('backup', (cluster) => send(cluster, 8, 100));
      await untilCommitted(10);
      for (const seen of [ours, theirs]) assert.equal([...new Set(seen.slice(7))].sort(), valuesFrom(8, 100));
    } finally {
      await kafkajs.disconnect();
    }
  }));

test('a restore removes static members too, and a later restart removes none', () =>
  withSite(async (site) => {
    const seen: string[] = [];
    const options = { group: 'g', topics: 't', instanceId: 'one', sessionTimeoutMs: 120_000 };
    const consumer = site.client.consumer(options).on('warning', () => undefined);
    void consumer.run(({ value }) => seen.push(`${value}`));
    await send(site.cluster, 1, 0);
    await untilSeen(seen, 0);
    // A static member stays in its group when it closes.
    await consumer.close();
    const members = async (cluster: Cluster): Promise<number> =>
      (await cluster.admin.describeGroup('g')).members.length;
    assert.is(await members(site.cluster), 1);
    await site.backUp('backup');
    await site.restore('backup', async (cluster) => assert.is(await members(cluster), 0));
    const next = site.client.consumer(options).on('warning', () => undefined);
    void next.run(({ value }) => seen.push(`${value}`));
    await send(site.cluster, 1, 1);
    await untilSeen(seen, 1);
    await next.close();
    await site.cluster.stopBroker(1);
    await site.cluster.startBroker(1);
    assert.is(await members(site.cluster), 1);
  }));

test("the leader epochs that the original has used since a backup end where the backup does, for Kafka's clients", () =>
  withSite(async (site) => {
    await send(site.cluster, 2, 0);
    await site.backUp('backup');
    for (let n = 0; n < 3; n++) await site.cluster.stopBroker(1).then(() => site.cluster.startBroker(1));
    const { epoch: leaderEpoch } = partitionOf(site.cluster);
    await site.restore('backup', (cluster) => send(cluster, 8, 100));
    const session = await TcpSession.open(
      checkAddresses(site.cluster.addresses),
      30_000,
      undefined,
      checkSecurity({}),
    );
    try {
      const request = { topics: [{ topic: 't', partitions: [{ partition: 0, leaderEpoch }] }] };
      const { topics } = await session.cluster.request(offsetForLeaderEpoch, request, { timeoutMs: 30_000 });
      assert.is(topics[0].partitions[0].endOffset, 2);
    } finally {
      await session.close('client');
    }
  }));

test('a transaction that is open in the backup cannot commit without its later records', () =>
  withSite(async (site) => {
    await site.cluster.admin.createTopic('other');
    const outcome = site.client.producer().transaction(async (tx) => {
      await tx.send('t', { value: 'first half' });
      await site.backUp('backup');
      await tx.send('other', { value: 'second half' });
      await site.restore('backup');
    });
    assert.ok(
      await outcome.then(
        () => false,
        ({ code }) => code !== undefined,
      ),
    );
    await send(site.cluster, 1, 0);
    const seen: string[] = [];
    void site.cluster.consumer({ topics: 't' }).run(({ value }) => seen.push(`${value}`));
    await untilSeen(seen, 0);
    assert.equal(seen, ['0']);
  }));

test('a transaction that has begun after the backup cannot commit without its earlier records', () =>
  withSite(async (site) => {
    await site.cluster.admin.createTopic('other');
    const producer = site.client.producer({ transactionalId: 'id' });
    await producer.transaction((tx) => tx.send('other', { value: 'earlier' }));
    await site.backUp('backup');
    const outcome = producer.transaction(async (tx) => {
      await tx.send('other', { value: 'first half' });
      await site.restore('backup');
      await tx.send('t', { value: 'second half' });
    });
    assert.is(await outcome.catch(({ code }) => code), 'PRODUCER_FENCED');
    assert.match(await outcome.then(String, String), /restored/);
    const successor = site.client.producer({ transactionalId: 'id' });
    await successor.transaction((tx) => tx.send('t', { value: '0' }));
    const seen: string[] = [];
    void site.cluster.consumer({ topics: 't' }).run(({ value }) => seen.push(`${value}`));
    await untilSeen(seen, 0);
    assert.equal(seen, ['0']);
  }));

test('a commit that is in the backup is not reported as aborted if its response was lost', () =>
  withSite(async (site) => {
    const { session } = site.client;
    const { coordinatorOf } = session;
    const loseResponse: typeof coordinatorOf = async (...args) => {
      session.coordinatorOf = coordinatorOf;
      const link = await session.coordinatorOf(...args);
      return {
        async request(api, request, options) {
          await link.request(api, request, options);
          await site.backUp('backup');
          await site.restore('backup');
          throw new TidemarkError('BROKER_FAILED', 'The connection has ended before the response.');
        },
      };
    };
    const producer = site.client.producer();
    const outcome = producer.transaction(async (tx) => {
      await tx.send('t', { value: '0' });
      // The next request to a coordinator is the commit.
      session.coordinatorOf = loseResponse;
    });
    assert.is(await outcome.catch(({ code }) => code), 'REQUEST_TIMED_OUT');
    await producer.transaction((tx) => tx.send('t', { value: '1' }));
    const seen: string[] = [];
    void site.cluster.consumer({ topics: 't' }).run(({ value }) => seen.push(`${value}`));
    await untilSeen(seen, 1);
    assert.equal(seen, ['0', '1']);
  }));

test('a transaction that begins after a restore commits, although its client has not noticed the restore yet', () =>
  withSite(async (site) => {
    const producer = site.client.producer();
    await producer.send('t', { value: '0' });
    await site.backUp('backup');
    await site.restore('backup');
    const { metadata } = site.client.session;
    // The client's background refresh can come at any time. Here it comes while a record is under way.
    await producer.transaction((tx) => Promise.all([metadata.refresh?.(), tx.send('t', { value: '1' })]));
    const seen: string[] = [];
    void site.cluster.consumer({ topics: 't' }).run(({ value }) => seen.push(`${value}`));
    await untilSeen(seen, 1);
    assert.equal(seen, ['0', '1']);
  }));

test('a transaction cannot commit the offsets of records that a restore has lost', () =>
  withSite(async (site) => {
    await site.backUp('backup');
    await send(site.cluster, 3, 0);
    let assignments = 0;
    const consumer = site.client.consumer({ group: 'g', topics: 't' });
    consumer.on('assigned', () => assignments++).on('warning', () => undefined);
    for await (const { records } of consumer.batches()) {
      await site.restore('backup', (cluster) => send(cluster, 6, 100));
      await until('the consumer has joined again', () => assignments > 1 && consumer.lag[0]?.lag === 6);
      const outcome = site.client.producer().transaction((tx) => tx.commitOffsets(consumer, records));
      assert.is(await outcome.catch(({ code }) => code), 'UNKNOWN_MEMBER_ID');
      break;
    }
  }));

test("a listener of a queue's events is warned of a restore, and gets no event twice", () =>
  withSite(async (site) => {
    const complete = async (value: string): Promise<void> => {
      const queue = await site.cluster.queue('q');
      const worker = queue.process((job) => job.value);
      await queue.result(await queue.send(value));
      await worker.close();
    };
    await complete('earlier');
    const [seen, warnings]: unknown[][] = [[], []];
    const queue = await site.client.queue('q');
    queue.on('completed', ({ result }) => seen.push(result)).on('warning', ({ code }) => warnings.push(code));
    // A change waits until the listener is in effect, and a read does not.
    await queue.resume();
    await complete('kept');
    await until('the first event has arrived', () => seen.length > 0);
    await site.backUp('backup');
    await site.restore('backup');
    await until('the listener has reacted', () => seen.length > 1 || warnings.includes('EVENTS_MISSED'));
    await until('a new event has arrived', () => complete('new').then(() => seen.includes('new')));
    assert.equal(seen.slice(0, 2), ['kept', 'new']);
  }));

test('a run whose call a restore has undone loses its lease, and one that has lost nothing goes on', () =>
  withSite(async (site) => {
    const [parents, children] = ['parents', 'children'].map((name) => site.client.queue<string>(name));
    const [before, after, stalled] = [new HeldJobs(), new HeldJobs(), [] as string[]];
    const handler = async (job: Job<string>) => {
      await job.step('before', () => before.handler(job));
      const [result] = await Promise.all([
        job.call('child', children, job.id),
        job.step('after', () => after.handler(job)),
      ]);
      return result;
    };
    parents
      .on('warning', ignore)
      .process(handler, { concurrency: 2 })
      .on('stalled', ({ job }) => stalled.push(job.id));
    const untilSent = (count: number) =>
      until('the child is sent', async () => (await children.stats()).waiting === count);
    await parents.sendBatch(named('kept', 'undone'));
    await before.started(2);
    before.settle('kept');
    await untilSent(1);
    await site.backUp('backup');
    before.release();
    await untilSent(2);
    // Reports are confirmed in order, so the worker then knows that the call is stored.
    await after.jobs[1].progress(1);
    await site.restore('backup');
    after.release();
    children.process(({ value }) => value);
    await until('both have completed', async () => (await parents.stats()).completed === 2);
    assert.equal([await parents.result('undone'), stalled], ['undone', ['undone']]);
  }));

test('a process that shares the directory does not go on with a backup in its place', () =>
  withDirectory(async (root) => {
    const [dataDir, backup] = [join(root, 'data'), join(root, 'backup')];
    const host = await connect({ dataDir, host: true });
    const warnings: unknown[] = [];
    const logger = {
      info: () => undefined,
      error: () => undefined,
      warn: (fields: object) => warnings.push(fields),
    };
    const client = await connect({ dataDir, host: { logger } });
    try {
      await host.backup(backup);
      renameSync(dataDir, join(root, 'old'));
      renameSync(backup, dataDir);
      await host.close().catch(() => undefined);
      await until('the client has reacted', () => client.isHost || warnings.length > 0);
      assert.equal([client.isHost, existsSync(join(dataDir, 'tidemark-backup.json'))], [false, true]);
    } finally {
      await Promise.allSettled([client.close(), host.close()]);
    }
  }));

test.run();
