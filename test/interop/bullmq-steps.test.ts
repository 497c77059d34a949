// What steps need on BullMQ beyond the suite: its locks, its helper queue, and plain BullMQ next to them.
// only in interop: it needs Redis and PostgreSQL
// time limit: 240 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';
import { HELPER_QUEUE, STEPS_FIELD } from '../../src/queue/backends/bullmq/store.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { countsOf, fieldsOf, HeldJobs, HOUR, ignore, named, untilState } from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { bull, type Places, stall, testStores } from './move-fixtures.ts';

const LIMIT_MS = 60_000;

/** The tests of this file share the helper queue, so each leaves it empty. */
function untilNoHelpers(places: Places): Promise<void> {
  const helpers = places.plain((options, factory) => new bull.Queue(HELPER_QUEUE, options, factory));
  return until('no helper is left', async () => (await helpers.getJobCountByTypes()) === 0, LIMIT_MS);
}

testStores('a worker that has lost its lock stores no step, and sends no child', async (places) => {
  const [queue, plain, held] = [await places.open(places.url), places.plainQueue(), new HeldJobs()];
  const worker = queue.on('warning', ignore).process(
    async (job) => {
      await job.step('first', ignore);
      await held.handler(job as never);
      await (job.id === 'step' ? job.step('late', ignore) : job.call('late', queue, 'child'));
    },
    { concurrency: 2 },
  );
  await queue.sendBatch(named('step', 'call'));
  await held.started(2);
  for (const id of ['step', 'call']) await (await plain.getJob(id))?.moveToDelayed(Date.now() + HOUR, '0');
  // The worker is busy with both jobs, so it cannot take them again.
  assert.is(await queue.promote({}), 2);
  const other = places.plain((options, factory) => new bull.Worker(places.name, null, options, factory));
  assert.ok((await other.getNextJob('other')) && (await other.getNextJob('other')));
  held.release();
  await until('the handlers have settled', () => worker.running === 0, LIMIT_MS);
  const steps = (await queue.list()).map(({ steps }) => steps.map(({ name }) => name));
  assert.equal(steps, [['first'], ['first']]);
});

/** Copies the job 'a' with its log. Returns a function that puts the copy back, as a failover to a lagging replica does. */
async function copyJob(places: Places): Promise<() => Promise<unknown>> {
  const plain = places.plainQueue();
  await plain.waitUntilReady();
  if (places.url.startsWith('postgres')) {
    const { pool } = (plain.getBackend() as unknown as InstanceType<typeof bull.PostgresQueueBackend>)
      .connection;
    const where = `WHERE queue = '${places.name}'`;
    const { rows } = await pool.query(
      `SELECT opts, ARRAY(SELECT idx FROM job_log ${where}) AS lines FROM job ${where}`,
    );
    const sql = `WITH lost AS (DELETE FROM job_log ${where} AND idx <> ALL($2)) UPDATE job SET opts = $1 ${where}`;
    return () => pool.query(sql, Object.values(rows[0]));
  }
  const client = await plain.getBackend().client;
  const lua = `for _, part in ipairs({ '', ':logs' }) do redis.call('COPY', KEYS[1] .. part, KEYS[2] .. part, 'REPLACE') end`;
  client.defineCommand('copyJob', { numberOfKeys: 2, lua });
  const keys = [`bull:${places.name}:a`, `copy of ${places.name}`];
  await client.runCommand('copyJob', keys);
  return () => client.runCommand('copyJob', keys.toReversed());
}

testStores('a run whose step the server has lost stalls, although it still has its lock', async (places) => {
  const [queue, held] = [await places.open(places.url, { leaseMs: 1_000 }), new HeldJobs()];
  let putBack: (() => Promise<unknown>) | undefined;
  queue.process(async (job) => {
    await job.step('kept', ignore);
    putBack ??= await copyJob(places);
    await job.step('lost', ignore);
    await held.handler(job as never);
    await job.step('last', ignore);
  });
  await queue.send('a', { id: 'a' });
  await held.started(1);
  await putBack?.();
  held.release();
  await queue.result('a');
  assert.equal(
    (await queue.get('a'))?.steps.map(({ name }) => name),
    ['kept', 'lost', 'last'],
  );
});

testStores('stalls count since the last stored step', async (places) => {
  const [queue, held] = [await places.open(places.url), new HeldJobs()];
  const id = await queue.send('a');
  await stall(places.plainQueue(), 1);
  queue.process(async (job) => {
    await held.handler(job as never);
    await job.step('first', ignore);
  });
  await held.started(1);
  assert.equal(await fieldsOf(queue, id, 'stalls'), [1]);
  held.release();
  await queue.result(id);
  assert.equal(await fieldsOf(queue, id, 'stalls'), [0]);
});

testStores('a queue with steps of another format is refused', async (places) => {
  await places
    .plainQueue()
    .getBackend()
    .setQueueMeta({ [STEPS_FIELD]: 2 });
  await assertRejected(places.open(places.url), 'UNSUPPORTED');
});

testStores('children and timers go with their job, however it goes', async (places) => {
  const queue = await places.open(places.url, { attempts: 1, keep: { failed: { count: 1 } } });
  const first = queue.process(async (job) => {
    const waits = [job.call('child', queue, 'child', { delayMs: HOUR }), job.sleep('nap', HOUR)];
    if (await Promise.race([job.waitFor('fail'), ...waits])) throw new Error('planned');
  });
  await queue.sendBatch(named('removed', 'trimmed', 'kept'));
  await until('all are suspended', async () => (await queue.stats()).suspended === 3, LIMIT_MS);
  await places.plainQueue().remove('removed');
  for (const id of ['trimmed', 'kept']) {
    await queue.signal(id, 'fail', true);
    await untilState(queue, id, 'failed');
  }
  await untilState(queue, 'trimmed', undefined);
  // A worker that runs no job serves the helper queue too. In PostgreSQL, it starts with a sweep.
  await first.close();
  queue.process(ignore);
  await until('two children are cancelled', async () => (await queue.stats()).delayed === 1, LIMIT_MS);
  assert.equal(await countsOf(queue), { delayed: 1, failed: 1 });
  await queue.remove('kept');
  await untilNoHelpers(places);
  assert.equal(await countsOf(queue), {});
});

testStores(
  'a parent learns of a failure that is not kept, and of the outcomes of a plain worker',
  async (places) => {
    const queue = await places.open(places.url);
    const backend = bullmq({ connection: places.url });
    const children = await openQueue(`${places.name}-children`, {
      backend,
      attempts: 1,
      keep: { failed: { count: 0 } },
    });
    try {
      queue.process((job) =>
        job.call('child', children, job.value).catch(({ cause }) => `${cause.code} ${cause.message}`),
      );
      const ours = children
        .process(() => Promise.reject(Object.assign(new Error('no'), { code: 'E_NO' })))
        .on('failed', ignore);
      assert.is(await queue.result(await queue.send(0)), 'E_NO no');
      await ours.close();
      const handler = async ({ data }: { data: unknown }) => data || Promise.reject(new Error('plain'));
      places.plain((options, factory) => new bull.Worker(children.name, handler, options, factory));
      assert.equal(await queue.result(await queue.send({ n: 1 })), { n: 1 });
      assert.is(await queue.result(await queue.send(0)), 'undefined plain');
      await children.remove({ state: 'failed' });
      await untilNoHelpers(places);
    } finally {
      await children.close({ timeoutMs: 0 });
    }
  },
);

testStores('a child that ends while it is being cancelled does not disturb its parent', async (places) => {
  const [queue, held] = [await places.open(places.url), new HeldJobs()];
  const warnings: string[] = [];
  queue.on('warning', ({ code }) => warnings.push(code));
  queue.process(
    async (job) => {
      if (job.value === 'child') return held.handler(job as never);
      return (await job.race('race', { child: job.call('c', queue, 'child'), stop: job.waitFor('stop') }))
        .winner;
    },
    { concurrency: 2 },
  );
  const id = await queue.send('parent');
  await held.started(1);
  const { isActive } = bull.Job.prototype;
  bull.Job.prototype.isActive = async () => {
    bull.Job.prototype.isActive = isActive;
    held.release();
    await untilState(queue, held.jobs[0].id, 'completed');
    return true;
  };
  await queue.signal(id, 'stop');
  await until(
    'the parent ends or warns',
    async () => warnings.length > 0 || (await queue.stats()).completed === 2,
    LIMIT_MS,
  );
  assert.equal(warnings, []);
  assert.is(bull.Job.prototype.isActive, isActive);
  assert.is(await queue.result(id), 'stop');
  await untilNoHelpers(places);
});

testStores('a call to a queue in another place is refused', async (places) => {
  const [queue, other] = [await places.open(places.url), await places.open(places.dataDir)];
  queue.process((job) => job.call('child', other, 1));
  const { cause } = await assertRejected(queue.result(await queue.send(1)), 'JOB_FAILED');
  assert.is((cause as { code: string }).code, 'UNSUPPORTED');
});

testStores("a signal does not start a parent of plain BullMQ before its children's end", async (places) => {
  const queue = await places.open(places.url);
  const node = (jobId: string, delay: number) => ({
    name: jobId,
    queueName: places.name,
    opts: { jobId, delay },
  });
  const flows = places.plain((options, factory) => new bull.FlowProducer(options, factory));
  await flows.add({ ...node('parent', 0), children: [node('child', HOUR)] });
  assert.ok(await queue.signal('parent', 'go', 1));
  assert.is((await queue.get('parent'))?.state, 'suspended');
  queue.process((job) => (job.id === 'child' ? job.sleep('nap', 1) : job.waitFor('go')));
  await queue.promote('child');
  assert.is(await queue.result('parent'), 1);
  await untilNoHelpers(places);
});

test.run();
