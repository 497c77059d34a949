import { context, type HrTime, ROOT_CONTEXT, SpanKind, SpanStatusCode } from '@opentelemetry/api';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import {
  activeTrace,
  idOf,
  inSpan,
  register,
  spansOf,
  unregister,
  withBaggage,
} from '../../queue/tracing-fixtures.ts';
import { sleep, until } from './fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

test.before.each(register);
test.after.each(unregister);

test('spans have the kinds and attributes of the conventions for messaging', () =>
  withQueues({}, async ({ cluster }) => {
    const queue = cluster.queue('attributes');
    queue.process(() => undefined);
    await queue.send('job', { id: 'a', name: 'checkout', key: 'ada' });
    const [[send], [processing]] = [await spansOf('send attributes'), await spansOf('process attributes')];
    const attributesOf = (operation: string) => ({
      'messaging.system': 'tidemark',
      'messaging.destination.name': 'attributes',
      'messaging.operation.name': operation,
      'messaging.operation.type': operation,
      'messaging.message.id': 'a',
      'messaging.tidemark.job.name': 'checkout',
      'messaging.tidemark.job.key': 'ada',
    });
    assert.equal([send.kind, processing.kind], [SpanKind.PRODUCER, SpanKind.CONSUMER]);
    assert.equal(send.attributes, attributesOf('send'));
    assert.equal(processing.attributes, { ...attributesOf('process'), 'messaging.tidemark.job.attempt': 1 });
    assert.is(processing.status.code, SpanStatusCode.UNSET);
  }));

test('a throw, a timeout of a handler that never settles, and a failed send end their spans with an error', () =>
  withQueues({}, async ({ cluster }) => {
    const queue = cluster.queue('errors', { attempts: 2, backoff: { baseMs: 1, maxMs: 1 }, timeoutMs: 50 });
    queue.on('warning', () => undefined);
    queue.process(({ attempt }) =>
      attempt === 1 ? Promise.reject(new RangeError('no')) : new Promise(() => {}),
    );
    await queue.send('job');
    const attempts = await spansOf('process errors', 2);
    await queue.close({ timeoutMs: 0 });
    await assertRejected(queue.send('late'), 'CLOSED');
    const [, send] = await spansOf('send errors', 2);
    assert.equal(
      [...attempts, send].map(({ status, attributes, events }) => [
        status.code,
        attributes['error.type'],
        events.map(({ name }) => name),
      ]),
      ['RangeError', 'JOB_TIMED_OUT', 'CLOSED'].map((type) => [SpanStatusCode.ERROR, type, ['exception']]),
    );
  }));

test('a step is a span in the run that executes it, the span of a wait starts with it, and a child continues the trace', () =>
  withQueues({}, async ({ cluster }) => {
    const [queue, children] = [cluster.queue('steps'), cluster.queue('children')];
    children.process(() => undefined);
    queue.process(async (job) => {
      await job.step('charge', () => sleep(1).then(() => inSpan('bank', () => undefined)));
      await job
        .step('ship', () => Promise.reject(new RangeError('no')), { attempts: 1 })
        .catch(() => undefined);
      await job.waitFor('go');
      await job.call('label', children, 'child');
    });
    const id = await queue.send('job');
    await queue.idle();
    await sleep(20);
    await queue.signal(id, 'go');
    await queue.result(id);
    const runs = await spansOf('process steps', 3);
    const parents = {
      'step charge': runs[0],
      bank: (await spansOf('step charge'))[0],
      'step ship': runs[0],
      'waitFor go': runs[1],
      'process children': runs[1],
      'call label': runs[2],
    };
    // spansOf() waits for exactly one span, although the later runs replay the steps.
    for (const [name, parent] of Object.entries(parents))
      assert.is((await spansOf(name))[0].parentSpanContext?.spanId, idOf(parent), name);
    assert.is(new Set(runs.map((run) => run.spanContext().traceId)).size, 1);
    const [[ship], [wait]] = [await spansOf('step ship'), await spansOf('waitFor go')];
    assert.equal(
      [ship, wait, ...runs].map(({ status }) => status.code === SpanStatusCode.ERROR),
      [true, false, false, false, false],
    );
    assert.equal(ship.attributes, { 'messaging.tidemark.step.name': 'ship', 'error.type': 'RangeError' });
    const { started } = (await queue.get(id))?.steps[2].times ?? {};
    const msOf = ([seconds, nanoseconds]: HrTime): number => Math.round(1_000 * seconds + nanoseconds / 1e6);
    assert.is(msOf(wait.startTime), started);
  }));

test('a provider that is registered later is used, and a handler never joins the trace that started its worker', () =>
  withQueues({}, async ({ cluster }) => {
    unregister();
    const queue = cluster.queue('late');
    const untraced = await queue.send('job');
    register();
    inSpan('startup', () => withBaggage('root', () => queue.process(activeTrace)));
    await queue.result(untraced);
    await queue.result(await queue.send('job'));
    const [[send], attempts] = [await spansOf('send late'), await spansOf('process late', 2)];
    assert.equal(
      attempts.map((span) => span.parentSpanContext?.spanId),
      [undefined, idOf(send)],
    );
  }));

for (const hasManager of [false, true])
  test(`${hasManager ? 'with a context manager that does nothing' : 'without a context manager'}, a job continues the trace of its send`, () =>
    withQueues({}, async ({ cluster }) => {
      context.disable();
      const idle = {
        active: () => ROOT_CONTEXT,
        with: (_: unknown, run: () => unknown) => run(),
        disable: () => idle,
      };
      if (hasManager) context.setGlobalContextManager(idle as never);
      const name = `unmanaged-${hasManager}`;
      const queue = cluster.queue(name);
      queue.process(() => 'done');
      await queue.result(await queue.send('job'));
      const [[send], [attempt]] = [await spansOf(`send ${name}`), await spansOf(`process ${name}`)];
      assert.is(attempt.parentSpanContext?.spanId, idOf(send));
    }));

test('a job that is sent in a transaction keeps its trace and baggage', () =>
  withQueues({}, async ({ cluster }) => {
    const queue = cluster.queue('outbox');
    queue.process(activeTrace);
    const producer = cluster.producer({ transactionalId: 'outbox' });
    await producer.transaction((tx) => withBaggage('ada', () => tx.sendJob(queue, 'job', { id: 'a' })));
    await until('the job exists', async () => (await queue.get('a')) !== undefined);
    const [send] = await spansOf('send outbox');
    assert.equal(await queue.result('a'), { traceId: send.spanContext().traceId, state: null, user: 'ada' });
  }));

test("a producer's record continues the trace of its W3C headers", () =>
  withQueues({}, async ({ cluster }) => {
    const queue = cluster.queue('records');
    await queue.ready();
    queue.process(activeTrace);
    const traceId = '12'.repeat(16);
    const headers = {
      traceparent: `00-${traceId}-${'34'.repeat(8)}-01`,
      tracestate: 'vendor=a:b',
      baggage: 'user=ada',
      'tidemark-options': '{"id":"a"}',
    };
    await cluster.producer().send('records', { value: '1', headers });
    await spansOf('process records');
    assert.equal(await queue.result('a'), { traceId, state: 'vendor=a:b', user: 'ada' });
  }));

test.run();
