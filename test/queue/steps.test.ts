// Workflows on real brokers, while leaders die, topics are deleted and workers close.
// time limit: 180 s
// only in test:all: it waits for failovers
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { responseError } from '../../src/engine/common/errors.ts';
import { MAX_JOB_RESULT_BYTES, MAX_JOB_VALUE_BYTES } from '../../src/engine/common/limits.ts';
import { makeTemporaryDirectory } from '../../src/engine/data-directory/data-directory.ts';
import { Cluster, connect, type Job, type JobError, type Queue } from '../../src/index.ts';
import { alterQueue, encodeJson } from '../../src/queue/protocol/requests.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { allInSync, until } from '../threads/fixtures.ts';
import { WireClient } from '../threads/wire-client.ts';
import { countsOf, fieldsOf, HeldJobs, HOUR, named, shareCluster, untilState } from './api-fixtures.ts';

const { cluster, open } = await shareCluster({ brokers: 3, listen: { port: 0 } });
const NOTHING_KEPT = { keep: { completed: { count: 0 } } };

const leaderOf = ({ name }: { name: string }): number => partitionOf(cluster, 0, name).leader;

/** A handler that resolves to its child's result, or to the code of the reason why there is none. */
const calling = (children: Queue<string>) => (job: Job<string>) =>
  job.call('child', children, job.value).catch(({ cause }) => (cause as JobError).code);

function untilCount(
  queue: Pick<Queue, 'stats'>,
  state: 'waiting' | 'suspended',
  count: number,
): Promise<void> {
  return until(`${count} jobs are ${state}`, async () => (await queue.stats())[state] === count);
}

test('each child runs once, although the leaders of both queues die while calls are under way', async () => {
  const parents = open<number>({ leaseMs: HOUR, keep: { completed: null } });
  await parents.ready();
  let children: Queue<string, string>;
  do {
    children = open<string, string>({ leaseMs: HOUR, ...NOTHING_KEPT });
    await children.ready();
  } while (leaderOf(children) === leaderOf(parents));
  const runs: string[] = [];
  children.process(({ value }) => (runs.push(value) ? value : ''), { concurrency: 4 });
  const handler = async (job: Job<number>) => {
    await job.step('step', () => runs.push(`${job.value} step`));
    return Promise.all(['a', 'b'].map((name) => job.call(name, children, `${job.value} ${name}`)));
  };
  parents.process(handler, { concurrency: 8 });

  let [sent, isOver] = [0, false];
  const send = async (): Promise<void> => {
    while (!isOver) {
      const value = sent++;
      assert.equal(await parents.result(await parents.send(value)), [`${value} a`, `${value} b`]);
    }
  };
  const disturb = async (): Promise<void> => {
    for (const queue of [children, parents]) {
      const before = sent;
      await until('workflows complete', () => sent > before + 16);
      const leader = leaderOf(queue);
      await cluster.faults.kill(leader);
      await until('another broker leads', () => leaderOf(queue) !== leader);
      await cluster.faults.restart(leader);
      for (const { name } of [children, parents]) await allInSync(cluster, name);
    }
  };
  const disturbed = disturb().finally(() => {
    isOver = true;
  });
  await Promise.all([disturbed, ...Array.from({ length: 8 }, send)]);
  assert.equal([runs.length, new Set(runs).size, await countsOf(children)], [3 * sent, 3 * sent, {}]);
});

test('the largest value and the largest result get from one queue to the other', async () => {
  const [parents, children] = [open(), open<string, string>()];
  // Each of these characters doubles whenever it is encoded as JSON.
  const result = '"'.repeat(MAX_JOB_RESULT_BYTES / 2 - 1);
  children.process(() => result);
  parents.process(
    async (job) => (await job.call('child', children, 'x'.repeat(MAX_JOB_VALUE_BYTES - 2))) === result,
  );
  assert.is(await parents.result(await parents.send('p')), true);
});

test("a call fails if its child's topic is deleted, created again or in another cluster", async () => {
  await using other = await Cluster.start({ brokers: 1, durability: 'memory' });
  const [deleted, recreated, namesake] = [open(), open(), open()];
  await namesake.ready();
  const targets = { deleted, recreated, foreign: other.queue<string>(namesake.name) };
  const parents = open();
  parents.process((job) => calling(targets[job.id as keyof typeof targets])(job));
  const ids = await parents.sendBatch(named(...Object.keys(targets)));
  for (const queue of [deleted, recreated]) {
    await untilCount(queue, 'waiting', 1);
    await cluster.admin.deleteTopic(queue.name);
  }
  await recreated.ready();
  for (const id of ids) assert.is(await parents.result(id), 'UNKNOWN_TOPIC_OR_PARTITION');
  for (const queue of [recreated, namesake, targets.foreign]) assert.equal(await countsOf(queue), {});
  recreated.process(() => 'done');
  assert.is(await parents.result(await parents.send('again', { id: 'recreated' })), 'done');
});

test("a child outlives its parent's topic, and a new parent with the same id gets its own child's result", async () => {
  const [parents, children] = [open(), open()];
  const worker = parents.process(calling(children));
  await parents.send('old', { id: 'p' });
  await untilCount(children, 'waiting', 1);
  await worker.close();
  await cluster.admin.deleteTopic(parents.name);
  await parents.send('new', { id: 'p' });
  parents.process(calling(children));
  await untilCount(children, 'waiting', 2);
  children.process(({ value }) => value);
  assert.is(await parents.result('p'), 'new');
  assert.equal(await countsOf(children), { completed: 2 });
});

test('suspended jobs and their calls go on after a restart of the whole cluster', async () => {
  const directory = makeTemporaryDirectory();
  const runs: string[] = [];
  async function start(run: (parents: Queue<string>, children: Queue<string>) => Promise<void>) {
    await using restarted = await Cluster.start({ brokers: 1, dataDir: join(directory, 'data') });
    const [parents, children] = ['parents', 'children'].map((name) => restarted.queue<string>(name));
    parents.process(async (job) => {
      await job.step('step', () => runs.push('step'));
      return Promise.all([
        job.waitFor('early'),
        job.waitFor('late'),
        calling(children)(job),
        job.sleep('nap', HOUR),
      ]);
    });
    await run(parents, children);
  }
  try {
    await start(async (parents, children) => {
      await parents.send('child', { id: 'p' });
      await parents.signal('p', 'early', 1);
      await untilCount(children, 'waiting', 1);
      await untilState(parents, 'p', 'suspended');
    });
    await start(async (parents, children) => {
      children.process(({ value }) => runs.push(value));
      await parents.signal('p', 'late', 2);
      await until('the sleep has ended', () => parents.promote('p').catch(() => false));
      assert.equal(
        [await parents.result('p'), runs],
        [
          [1, 2, 2, null],
          ['step', 'child'],
        ],
      );
    });
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

test("a worker needs 'read' and 'write' on the queue of a child", async () => {
  const [parents, children] = [open(), open()];
  await children.ready();
  await using remote = await connect({ brokers: [...cluster.addresses] });
  remote.queue<string>(parents.name).process(calling(remote.queue(children.name)));
  const worker = children.process(() => 'done');
  const rule = {
    resourceType: 'topic',
    resourceName: children.name,
    patternType: 'literal',
    host: '*',
  } as const;
  const allow = (operation: 'describe' | 'write' | 'read') =>
    cluster.admin.createAcls([{ ...rule, principal: 'User:ANONYMOUS', permission: 'allow', operation }]);
  for (const [operation, expected] of [
    ['describe', 'TOPIC_AUTHORIZATION_FAILED'],
    ['write', 'TOPIC_AUTHORIZATION_FAILED'],
    ['read', 'done'],
  ] as const) {
    await allow(operation);
    assert.is(await parents.result(await parents.send(operation)), expected);
  }
  await worker.close();
  assert.equal(await countsOf(children), { completed: 1 });
});

test('a client cannot pose as the leader of another queue', async () => {
  const queue = open();
  await queue.ready();
  const { leader, epoch } = partitionOf(cluster, 0, queue.name);
  const calls = [{ parent: 'p', child: 'c', series: 1, sequence: 2 ** 50 }];
  const command = encodeJson({ type: 'deliver', from: 'other', epoch, calls, outcomes: [] });
  const client = await WireClient.connect(cluster.addresses[leader - 1]);
  const { errorCode } = await client
    .ask(alterQueue, 0, { topic: queue.name, command })
    .finally(() => client.close());
  assert.is(responseError(errorCode), 'CLUSTER_AUTHORIZATION_FAILED');
});

test('a replacement runs after a suspended job, with none of its steps or signals', async () => {
  const queue = open();
  const seen: unknown[] = [];
  queue.process(async (job) =>
    seen.push([await job.step('value', () => job.value), await job.waitFor('go')]),
  );
  await queue.send('old', { id: 'x' });
  await untilState(queue, 'x', 'suspended');
  await queue.send('new', { id: 'x', ifExists: 'replace' });
  assert.equal(await fieldsOf(queue, 'x', 'value', 'state'), ['old', 'suspended']);
  await queue.signal('x', 'go', 1);
  await until(
    'the replacement waits',
    async () => `${await fieldsOf(queue, 'x', 'value', 'state')}` === 'new,suspended',
  );
  await queue.signal('x', 'go', 2);
  await queue.result('x');
  assert.equal(seen, [
    ['old', 1],
    ['new', 2],
  ]);
});

test('close() stores the step that it waits for, and gives up a step at no cost after its timeout', async () => {
  for (const what of ['worker', 'queue'])
    for (const timeoutMs of [HOUR, 0]) {
      const queue = open({ attempts: 1 });
      const closed = open({}, queue.name);
      const held = new HeldJobs();
      const handler = async (job: Job<string>) => {
        const result = await job.step('held', () => held.handler(job));
        await job.sleep('a moment', 1);
        return result;
      };
      const worker = closed.process(handler);
      const id = await queue.send('a');
      await held.started(1);
      const closing = (what === 'worker' ? worker : closed).close({ timeoutMs });
      if (timeoutMs === 0) await closing;
      held.settle('a', 'first');
      await closing;
      held.release();
      queue.process(handler);
      assert.equal(
        [await queue.result(id), held.jobs.length],
        timeoutMs === 0 ? [undefined, 2] : ['first', 1],
      );
    }
});

test("a call costs no attempt if its child's queue has been closed before the worker", async () => {
  const [parents, children] = [open({ attempts: 1 }), open()];
  const held = new HeldJobs();
  const worker = parents.process(async (job) => {
    await job.step('held', () => held.handler(job));
    return job.call('child', children, 'c');
  });
  const id = await parents.send('p');
  await held.started(1);
  const closing = worker.close({ timeoutMs: HOUR });
  await children.close();
  held.release();
  await closing;
  assert.equal(await fieldsOf(parents, id, 'attempts', 'errors'), [0, []]);
});

test('a job whose steps cannot be read during an outage loses no attempt', async () => {
  const queue = open({ attempts: 1 });
  const id = await queue.send('a');
  await queue.signal(id, 'go', 1);
  await using remote = await connect({ brokers: [...cluster.addresses], deliveryTimeoutMs: 1_000 });
  let broker = 0;
  const worker = remote.queue(queue.name, { leaseMs: HOUR }).process(async (job) => {
    if (broker === 0) {
      broker = leaderOf(queue);
      await cluster.faults.pause(broker);
    }
    return job.waitFor('go');
  });
  worker.on('warning', () => void cluster.faults.resume(broker));
  assert.is(await queue.result(id), 1);
  await worker.close();
});

test.run();
