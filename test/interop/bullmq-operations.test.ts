// A queue on BullMQ during routine operations: deployments, backups and planned failovers.
// only in interop: it needs Redis and PostgreSQL
// time limit: 180 s
import { EventEmitter, once } from 'node:events';
import type * as Bull from 'bullmq';
import { Redis } from 'ioredis';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue, type Queue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { HOUR, ignore, untilState } from '../queue/api-fixtures.ts';
import { assertOpenings } from '../queue/backends/open-failures.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { TcpProxy } from '../tools/proxy.ts';
import { bull, type Places, testStores, withStore } from './move-fixtures.ts';
import { startRedis, testWith } from './servers.ts';

function testPostgres(name: string, run: (places: Places) => Promise<void>): void {
  testStores(name, run, ['PostgreSQL']);
}

async function withQueue(connection: string | object, run: (queue: Queue) => Promise<void>): Promise<void> {
  const queue = await openQueue('q', { backend: bullmq({ connection }) });
  await run(queue.on('warning', ignore)).finally(() => queue.close({ timeoutMs: 0 }));
}

async function runJob(queue: Queue): Promise<void> {
  queue.process(({ value }) => value);
  assert.is(await queue.result(await queue.send('done')), 'done');
}

/** Creates BullMQ's tables, and runs statements on one connection. Its open transaction is rolled back at the end. */
function withSql(places: Places, run: (sql: (text: string) => Promise<unknown[]>) => Promise<void>) {
  return withStore(places, async ({ backend }) => {
    const client = await (backend as Bull.PostgresQueueBackend).connection.pool.connect();
    try {
      await run(async (text) => (await client.query(text)).rows);
    } finally {
      await client.query('ROLLBACK');
      client.release();
    }
  });
}

testPostgres('an idle worker takes over from a closed one, also while a job is delayed', async (places) => {
  const queue = await places.open(places.url, { limit: { running: 1 } });
  await queue.send('delayed', { delayMs: HOUR });
  const [running, waiting] = [await queue.send('running'), await queue.send('waiting')];
  const gate = new EventEmitter();
  const finished = once(gate, 'finish');
  const predecessor = queue.process(() => finished);
  await untilState(queue, running, 'running');
  queue.process(ignore);
  // No event says that the successor has met the limit, and now waits for the delayed job.
  await sleep(1_000);
  const closed = predecessor.close();
  gate.emit('finish');
  await closed;
  await untilState(queue, waiting, 'completed');
});

testPostgres('a queue opens and works while its tables are locked as by pg_dump', (places) =>
  withSql(places, async (sql) => {
    await sql('BEGIN; LOCK TABLE migration, job IN ACCESS SHARE MODE');
    await withQueue(places.url, runJob);
  }),
);

testPostgres('a queue opens and works with a role that does not own the tables', (places) =>
  withSql(places, async (sql) => {
    await sql('CREATE ROLE app LOGIN IN ROLE pg_read_all_data, pg_write_all_data');
    await withQueue(places.url.replace('tidemark@', 'app@'), runJob);
  }),
);

testPostgres('a missing or outdated schema is migrated, also by many queues at once', (places) =>
  withSql(places, async (sql) => {
    const connection = { connectionString: places.url, schema: 'fresh', migrate: true };
    const latest = `FROM fresh.migration WHERE version = ${bull.LATEST_SCHEMA_VERSION}`;
    for (const schema of ['missing', 'outdated']) {
      await Promise.all(Array.from({ length: 16 }, () => withQueue(connection, async () => undefined)));
      assert.is((await sql(`DELETE ${latest} RETURNING version`)).length, 1, schema);
    }
  }),
);

interface OwnRedis {
  /** The server's own port. */
  readonly port: number;
  readonly admin: Redis;
  readonly proxy: TcpProxy;
  /** The URL of the proxy. */
  readonly url: string;
}

/** Starts a server that the test may reconfigure, behind a proxy. */
async function withRedis(run: (redis: OwnRedis) => Promise<void>): Promise<void> {
  const server = await startRedis();
  const port = Number(new URL(server.url).port);
  const [admin, proxy] = [new Redis(server.url), await TcpProxy.start(port)];
  try {
    await run({ port, admin, proxy, url: `redis://${proxy.address}` });
  } finally {
    admin.disconnect();
    await proxy.close();
    await server.stop();
  }
}

testWith('Redis')('Redis: a queue and its worker follow a planned failover', () =>
  withRedis(({ port, admin, proxy, url }) =>
    withRedis(async (successor) => {
      await admin.config('SET', 'repl-diskless-sync-delay', 0);
      await successor.admin.replicaof('127.0.0.1', port);
      await withQueue(url, async (queue) => {
        await runJob(queue);
        await until('the replica is online', async () => (await admin.info()).includes('state=online'));
        const warnings: string[] = [];
        queue.on('warning', ({ code }) => warnings.push(code));
        await until('the worker waits for a job', async () =>
          /flags=b .*bzpopmin/.test(`${await admin.client('LIST')}`),
        );
        await admin.failover();
        await until('the roles have changed', async () => (await admin.role())[0] === 'slave');
        proxy.serverPort = successor.port;
        assert.is(await queue.result(await queue.send('after')), 'after');
        assert.not(warnings.includes('UNKNOWN_SERVER_ERROR'));
      });
    }),
  ),
);

testWith('Redis')('Redis: a call that times out while it reconnects after READONLY names that reason', () =>
  withRedis(({ admin, proxy, url }) =>
    withStore({ name: 'q', url }, async (store) => {
      await admin.replicaof('127.0.0.1', 1);
      const write = () => store.publish('test', {}).finally(() => proxy.silence());
      await assertRejected(store.call(write, 3_000), 'REQUEST_TIMED_OUT', /READONLY/);
    }),
  ),
);

testWith('Redis')('Redis: the delay between attempts to reconnect stays at a second', () =>
  withRedis(({ proxy, url }) =>
    withStore({ name: 'q', url }, async ({ queue }) => {
      const delaysMs: number[] = [];
      (await queue.getBackend().client).on('reconnecting', (delayMs: number) => delaysMs.push(delayMs));
      proxy.drop();
      // BullMQ's own backoff begins with the seventh attempt.
      await until('seven attempts are scheduled', () => delaysMs.length >= 7);
      assert.equal([...new Set(delaysMs)], [1_000]);
    }),
  ),
);

testWith('Redis')('Redis: a worker pauses between its fetches while the server rejects writes', () =>
  withRedis(({ admin, url }) =>
    withQueue(url, async (queue) => {
      const id = await queue.send('job');
      await admin.config('SET', 'min-replicas-to-write', 1);
      const countRejected = async () =>
        Number(/NOREPLICAS:count=(\d+)/.exec(await admin.info('errorstats'))?.[1]);
      const startMs = performance.now();
      queue.process(ignore);
      await until('ten requests were rejected', async () => (await countRejected()) >= 10);
      // A busy machine can only lower this rate.
      const perSecond = (1_000 * (await countRejected())) / (performance.now() - startMs);
      assert.ok(perSecond < 10, `${perSecond} requests per second`);
      await admin.config('SET', 'min-replicas-to-write', 0);
      await untilState(queue, id, 'completed');
    }),
  ),
);

testWith('Redis')("Redis: a user's socketTimeout counts as an outage", () =>
  withRedis(async ({ proxy, url }) => {
    proxy.silence();
    await assertRejected(withQueue({ url, socketTimeout: 100 }, runJob), 'QUEUE_UNAVAILABLE');
  }),
);

testPostgres('a worker deletes the expired ids of uniqueForMs, and skips locked ones', (places) =>
  withSql(places, async (sql) => {
    const queue = await places.open(places.url);
    for (const [id, uniqueForMs] of Object.entries({ expired: 1, locked: 1, reserved: HOUR }))
      await queue.send('job', { id, uniqueForMs });
    await queue.pause();
    const ids = `SELECT dedup_id AS id FROM dedup WHERE queue = '${queue.name}'`;
    await sql(`BEGIN; ${ids} AND dedup_id = 'locked' FOR UPDATE`);
    queue.process(ignore);
    await until('an id is deleted', async () => (await sql(ids)).length < 3);
    assert.equal(await sql(`${ids} ORDER BY id`), [{ id: 'locked' }, { id: 'reserved' }]);
  }),
);

testPostgres('one sweep deletes at most 100,000 expired ids', (places) =>
  withSql(places, async (sql) => {
    await sql(`INSERT INTO dedup SELECT '${places.name}', n, n, 1 FROM generate_series(0, 100000) n`);
    (await places.open(places.url)).process(ignore);
    const ids = `SELECT FROM dedup WHERE queue = '${places.name}' LIMIT 2`;
    await until('one id is left', async () => (await sql(ids)).length === 1);
  }),
);

testPostgres('a keep count above 20,000 is rejected, and changes nothing', async (places) => {
  const queue = await places.open(places.url, {
    keep: { completed: { count: 20_000 }, failed: { count: null } },
  });
  const before = await queue.settings();
  for (const state of ['completed', 'failed']) {
    const settings = { limit: { running: 1 }, keep: { [state]: { count: 20_001 } } };
    await assertRejected(queue.configure(settings), 'UNSUPPORTED');
    await assertRejected(places.open(places.url, settings), 'UNSUPPORTED');
  }
  assert.equal(await queue.settings(), before);
});

testStores(
  'a keep count may exceed 20,000',
  async (places) => {
    const queue = await places.open(places.url, { keep: { completed: { count: 20_001 } } });
    assert.is((await queue.settings()).keep.completed.count, 20_001);
  },
  ['Redis'],
);

testPostgres("a connection without BullMQ's search_path gets an error that names it", ({ url }) => {
  // The options of a URL replace those of BullMQ, which a pooler would drop.
  const connection = `${url.replace('@', ':hunter@')}?options=-c%20work_mem%3D8MB`;
  return assertOpenings([[{ backend: { connection } }, 'UNSUPPORTED', /search_path/]]);
});

test.run();
