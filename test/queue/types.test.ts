// needs the package: it reads the published types
// The compiler checks most of this file: `npm run build` fails if a type does not flow.
import { readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { z } from 'zod';
import { type Cluster, type Job, openQueue, text } from '../../src/index.ts';

type Same<One, Other> =
  (<T>() => T extends One ? 1 : 2) extends <T>() => T extends Other ? 1 : 2 ? true : false;

/** `typeOf(value).is<T>(true)` compiles only if the value has exactly the type T, and not `any`. */
declare function typeOf<Actual>(value: Actual): { is<Expected>(same: Same<Actual, Expected>): void };

interface Order {
  readonly items: number;
}

async function typesFlowFromTypeArguments(cluster: Cluster): Promise<void> {
  const orders = await openQueue<Order, string>('orders', { dataDir: 'data' });
  orders.process(async (job) => {
    typeOf(job.value).is<Order>(true);
    return job.value.items > 9 ? job.postpone(1) : 'receipt';
  });
  // A handler that declares only what it uses also takes a plain object.
  const count = ({ id, value }: Pick<Job<Order>, 'id' | 'value'>) => `${id}: ${value.items}`;
  orders.process(count);
  count({ id: 'a', value: { items: 1 } });
  orders.processBatch((jobs) => typeOf(jobs[0].value).is<Order>(true), { size: 100 });
  orders.on('completed', ({ result }) => typeOf(result).is<string>(true));
  orders.process(() => 'receipt').on('failed', ({ job }) => typeOf(job.value).is<Order>(true));
  typeOf(await orders.result('id')).is<string>(true);
  typeOf((await orders.get('id'))?.result).is<string | undefined>(true);
  typeOf((await orders.list())[0].value).is<Order>(true);
  typeOf((await orders.schedules())[0].value).is<Order>(true);
  typeOf(await orders.cancel('id')).is<boolean>(true);
  typeOf(await orders.cancel({ state: 'waiting' })).is<number>(true);
  // @ts-expect-error The value is not an order.
  await orders.send({ items: '1' });
  // @ts-expect-error The result is not a string.
  orders.process(() => 1);
  // @ts-expect-error There is no such option.
  await orders.send({ items: 1 }, { jobId: 'a' });
  // @ts-expect-error There is no such event.
  orders.on('drained', () => undefined);
  // @ts-expect-error A schedule has either an interval or a cron expression.
  await orders.schedule('s', { everyMs: 1, cron: '* * * * *' }, { items: 1 });
  // @ts-expect-error The value is not an order.
  await cluster.producer().transaction((tx) => tx.sendJob(orders, { items: '1' }));
  // @ts-expect-error The options are those of queue.send.
  await cluster.producer().transaction((tx) => tx.sendJob(orders, { items: 1 }, { delay: 5 }));
  await cluster.producer().transaction((tx) => tx.sendJob(orders, { items: 1 }, { delayMs: 5 }));
}

async function typesFlowFromASchema(cluster: Cluster): Promise<void> {
  const schema = z.object({ to: z.string(), copies: z.number().default(1) });
  for (const mails of [
    await openQueue('mails', { dataDir: 'data', schema }),
    cluster.queue('mails', { schema }),
  ]) {
    mails.process(({ value }) => typeOf(value).is<{ to: string; copies: number }>(true));
    await mails.send({ to: 'ada' });
    await mails.sendBatch([{ value: { to: 'ada' } }]);
    await mails.schedule('s', { everyMs: 1_000 }, { to: 'ada' });
    await cluster.producer().transaction((tx) => tx.sendJob(mails, { to: 'ada' }));
    // @ts-expect-error The recipient has no default.
    await mails.send({ copies: 2 });
  }
  const typed = await openQueue<z.output<typeof schema>, string>('mails', { dataDir: 'data', schema });
  typeOf(await typed.result('id')).is<string>(true);
  // @ts-expect-error The schema does not describe orders.
  await openQueue<Order>('orders', { dataDir: 'data', schema });
  cluster.queue('lines', { value: text }).process(({ value }) => typeOf(value).is<string | null>(true));
  cluster.queue('untyped').process(({ value }) => typeOf(value).is<unknown>(true));
}

async function typesFlowThroughSteps(cluster: Cluster, job: Job): Promise<void> {
  const labels = cluster.queue<Order, { printed: Date }>('labels');
  typeOf(await job.step('key', ({ idempotencyKey }) => idempotencyKey)).is<string>(true);
  typeOf(await job.step('dates', async () => ({ at: [new Date()] }))).is<{ at: string[] }>(true);
  const race = await job.race('race', {
    order: job.waitFor<Order>('order'),
    late: job.sleepUntil('late', 1),
  });
  typeOf(race.winner).is<'order' | 'late'>(true);
  if (race.winner === 'order') typeOf(race.value).is<Order>(true);
  typeOf(await job.waitFor('untyped')).is<unknown>(true);
  typeOf(await job.waitFor<Order>('order')).is<Order>(true);
  typeOf(await job.waitFor<Order>('order', { timeoutMs: 1 })).is<Order | undefined>(true);
  typeOf(await job.call('label', labels, { items: 1 })).is<{ printed: string }>(true);
  // @ts-expect-error The value is not an order.
  await job.call('label', labels, { items: '1' });
  // @ts-expect-error The queue chooses the id of a child.
  await job.call('label', labels, { items: 1 }, { id: 'a' });
  const schema = z.object({ to: z.string(), copies: z.number().default(1) });
  await job.call('mail', cluster.queue('mails', { schema }), { to: 'ada' });
}

void [typesFlowFromTypeArguments, typesFlowFromASchema, typesFlowThroughSteps];

test('the comments of the published types say that delivery is at least once', () => {
  const types = readFileSync(new URL('../../package/index.d.cts', import.meta.url), 'utf8');
  for (const declaration of [
    'function openQueue<',
    'class Queue<',
    'class QueueWorker<',
    'class Job<',
    ' process(',
    ' processBatch(',
  ]) {
    const at = types.indexOf(declaration);
    const comment = types.slice(types.lastIndexOf('/**', at), at).replace(/\s*\n\s*\*/g, '');
    assert.match(comment, 'at least once', declaration);
  }
});

test.run();
