// A queue on servers as they run in production: with restricted users, a memory limit, resharding and standbys.
// only in interop: it needs Redis and PostgreSQL
// time limit: 180 s
import { inspect } from 'node:util';
import type { PostgresQueueBackend } from 'bullmq';
import { Cluster, Redis } from 'ioredis';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { createConsole } from '../../src/console/index.ts';
import { openQueue, type Queue, type QueueOptions } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { callsOf } from '../console/fixtures.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { ignore, NO_BACKOFF, untilState } from '../queue/api-fixtures.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { readPage } from '../tools/examples.ts';
import { TcpProxy } from '../tools/proxy.ts';
import { assertMove, Places, withStore } from './move-fixtures.ts';
import { HOST, PREFIX, withRedisCluster } from './redis-cluster.ts';
import { sharedServers, startPostgres, testWith } from './servers.ts';

const PASSWORD = 'swordfish';
const LIMIT_MS = 20_000;
/** Lets a job that has stalled run again soon. */
const SHORT_LEASE = { leaseMs: 2_000 };
const GUIDE = readPage('queue/backends.md');

const serverOf = sharedServers();
const cleanUps: (() => unknown)[] = [];

test.after.each(async () => {
  for (const cleanUp of cleanUps.splice(0).reverse()) await cleanUp();
});

async function open(name: string, connection: string, options?: QueueOptions): Promise<Queue> {
  const queue = await openQueue(name, { ...options, backend: bullmq({ connection }) });
  cleanUps.push(() => queue.close({ timeoutMs: 0 }));
  return queue.on('warning', ignore);
}

async function redisClient(): Promise<Redis> {
  const client = new Redis((await serverOf('Redis')).url);
  cleanUps.push(() => client.disconnect());
  return client;
}

const sql = <Row>(url: string, text: string): Promise<Row[]> =>
  withStore({ name: 'sql', url }, async (store) => {
    const { pool } = (store.backend as PostgresQueueBackend).connection;
    return (await pool.query<Row>(text)).rows;
  });

function asUser(url: string, user: string): string {
  return Object.assign(new URL(url), { username: user, password: PASSWORD }).href;
}

testWith('Redis')('a job that suspends while its slot migrates continues, and a send waits', () =>
  withRedisCluster(async ({ first, second, open }) => {
    const queue = await open('resharded', SHORT_LEASE);
    const slot = await first.client.cluster('KEYSLOT', PREFIX);
    let onMigrating: () => void;
    const migrating = new Promise<void>((resolve) => {
      onMigrating = resolve;
    });
    const id = await queue.send('waits', { attempts: 1 });
    const migrate = async (): Promise<void> => {
      await second.client.cluster('SETSLOT', slot, 'IMPORTING', first.id);
      await first.client.cluster('SETSLOT', slot, 'MIGRATING', second.id);
      onMigrating();
    };
    let runs = 0;
    queue.process(async (job) => {
      if (job.id !== id) return;
      await job.step('before', ignore);
      if (++runs === 1) await migrate();
      await job.waitFor('go');
    });
    await migrating;
    const sent = queue.send('other').catch((error) => error);
    await sleep(1_500);
    const keys = await first.client.cluster('GETKEYSINSLOT', slot, 1_000);
    await first.client.call('MIGRATE', HOST, second.port, '', 0, LIMIT_MS, 'KEYS', ...keys);
    for (const { client } of [second, first]) await client.cluster('SETSLOT', slot, 'NODE', second.id);
    await queue.signal(id, 'go');
    await untilState(queue, id, 'completed');
    assert.type(await sent, 'string');
  }),
);

testWith('PostgreSQL')('workers and listeners leave a server that has become a standby', async () => {
  const [old, next] = [await startPostgres(), await serverOf('PostgreSQL')];
  cleanUps.push(old.stop);
  const url = new URL(old.url);
  const proxy = await TcpProxy.start(Number(url.port));
  cleanUps.push(() => proxy.close());
  url.port = `${proxy.port}`;
  const [queue, sender] = [await open('switched', url.href), await open('switched', next.url)];
  const completed: string[] = [];
  queue.on('completed', ({ id }) => completed.push(id));
  await queue.configure({});
  queue.process(ignore);
  const [{ data_directory: directory }] = await sql<{ data_directory: string }>(
    old.url,
    'SHOW data_directory',
  );
  await sql(old.url, `COPY (SELECT) TO '${directory}/standby.signal'`);
  await old.restart();
  // Both the worker and the listener have reconnected once two processes of the server have rejected LISTEN.
  const rejecting = () => new Set(old.output().match(/\[\d+\] ERROR: +cannot execute LISTEN/g));
  await until('the standby has rejected both', () => rejecting().size >= 2, LIMIT_MS);
  proxy.serverPort = Number(new URL(next.url).port);
  const id = await sender.send('job');
  await until('the job has completed', () => completed.includes(id), LIMIT_MS);
});

testWith('Redis')('at maxmemory, a finished step is stored, and its job can be read', async () => {
  const [client, queue] = [await redisClient(), await open('full', (await serverOf('Redis')).url)];
  const limitMemory = (bytes: number) => client.config('SET', 'maxmemory', bytes);
  cleanUps.push(() => limitMemory(0));
  const id = await queue.send('job', NO_BACKOFF);
  let runs = 0;
  queue.process(async (job) => {
    try {
      await job.step('fills', async () => ++runs === 1 && limitMemory(1));
      return [(await queue.get(id))?.state, (await queue.list()).length];
    } finally {
      await limitMemory(0);
    }
  });
  assert.equal([await queue.result(id), runs], [['running', 1], 1]);
});

/** Uses every kind of request once. `workers` is the count that `stats` must report. */
async function tour(name: string, url: string, workers: number): Promise<void> {
  const [queue, children] = [await open(name, url), await open(`${name}-children`, url)];
  children.process((job) => job.value);
  const worker = queue.process(async (job) => {
    await job.step('step', () => job.progress(1));
    await job.sleep('sleep', 1);
    return [await job.waitFor('go'), await job.call('child', children, job.value)];
  });
  const ids = await Promise.all([1, 2].map((n) => queue.send(n, { id: `job-${n}`, uniqueForMs: 1 })));
  for (const id of ids) await queue.signal(id, 'go', 'now');
  assert.equal(await Promise.all(ids.map((id) => queue.result(id))), [
    ['now', 1],
    ['now', 2],
  ]);
  await queue.idle();
  assert.is(Math.sign((await queue.stats()).workers), workers);
  const call = callsOf(createConsole(queue));
  assert.is((await call('queue', { queue: name })).counts.completed, 2);
  await worker.close();
  await queue.schedule('daily', { cron: '0 3 * * *' }, 'tick');
  await queue.unschedule('daily');
  await queue.cancel(await queue.send('cancelled'));
  await queue.send('moved');
  const places = new Places(name, url);
  cleanUps.push(() => places.close());
  await assertMove(places.move(url), { waiting: 1 });
}

/** Creates a user with these rules, and resolves to its URL. */
async function redisUser(user: string, rules: string): Promise<string> {
  await (await redisClient()).acl('SETUSER', user, 'on', `>${PASSWORD}`, ...rules.split(' '));
  return asUser((await serverOf('Redis')).url, user);
}

const REDIS_RULES = /A Redis user needs `(.+?)`/.exec(GUIDE)?.[1] ?? '';

testWith('Redis')(
  "a Redis user with the guide's rules can use the queue, and counts no workers",
  async () => {
    await tour('restricted', await redisUser('app', REDIS_RULES), 0);
  },
);

testWith('Redis')('a job whose sleep is denied causes a warning, stalls, and runs again', async () => {
  const url = await redisUser('narrow', REDIS_RULES.replace('~bull:*', '~bull:narrow:*'));
  const queue = await open('narrow', url, SHORT_LEASE);
  const codes: string[] = [];
  queue.on('warning', ({ code }) => codes.push(code));
  const id = await queue.send('job', { attempts: 1 });
  let runs = 0;
  // The first run stalls, because the user may not store the sleep's timer. The second run finds that the sleep is over.
  queue.process((job) => ++runs && job.sleep('sleep', 1));
  await untilState(queue, id, 'completed');
  assert.equal([runs > 1, [...new Set(codes)]], [true, ['ACCESS_DENIED']]);
});

testWith('PostgreSQL')(
  "a role with the guide's GRANTs can use the queue, and needs each of them",
  async () => {
    const owner = (await serverOf('PostgreSQL')).url.replace(/postgres$/, 'jobs');
    await sql((await serverOf('PostgreSQL')).url, 'CREATE DATABASE jobs');
    await sql(owner, 'CREATE ROLE app LOGIN; REVOKE TEMPORARY ON DATABASE jobs FROM PUBLIC');
    const grants = GUIDE.match(/^GRANT .+;$/gm) ?? [];
    await sql(owner, grants.join(''));
    const url = asUser(owner, 'app');
    await tour('restricted', url, 1);
    for (const grant of grants) {
      await sql(owner, grant.replace('GRANT', 'REVOKE').replace(' TO ', ' FROM '));
      const sent = open('denied', url).then((queue) => queue.sendBatch([{ value: 1 }, { value: 2 }]));
      const error = await assertRejected(sent, 'ACCESS_DENIED', /permission denied (for|to) \w+/);
      assert.not.match(inspect(error), PASSWORD);
      await sql(owner, grant);
    }
  },
);

test('a Redis Cluster is named by its first node, without a password', () => {
  for (const node of [{ host: 'cache', port: 7000 }, `redis://:${PASSWORD}@cache:7000`]) {
    const connection = new Cluster([node, 7001], { lazyConnect: true });
    assert.is(bullmq({ connection, prefix: PREFIX }).name, `BullMQ at cache:7000/0 ${PREFIX}`);
  }
});

test('clients of a Redis Cluster that list its nodes in another order are in the same place', () => {
  const placeOf = (...ports: number[]): string =>
    bullmq({ connection: new Cluster(ports, { lazyConnect: true }), prefix: PREFIX }).place();
  assert.is(placeOf(7000, 7001), placeOf(7001, 7000));
});

test.run();
