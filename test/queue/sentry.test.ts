// time limit: 180 s
// real threads
// Sentry's propagator and context manager have rules that OpenTelemetry's own do not have.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { runExample } from '../tools/examples.ts';
import { cacheOf, installCached } from '../tools/installing.ts';
import { testUnless } from '../tools/platform.ts';

const PROGRAM = `
  import * as Sentry from '@sentry/node';
  import { openQueue } from 'tidemark';

  Sentry.init({
    dsn: 'http://key@127.0.0.1/1',
    enableOpenTelemetrySetup: true,
    tracesSampleRate: 1,
    transport: () => ({ send: async () => ({}), flush: async () => true }),
  });
  const traceId = () => Sentry.getActiveSpan().spanContext().traceId;
  const queue = await openQueue('orders', { durability: 'memory', attempts: 1 });
  queue.process(async (job) => (job.value === 'child' ? [traceId()] : [traceId(), ...(await job.call('child', queue, 'child'))]));
  const request = () => Sentry.startNewTrace(() => Sentry.startSpan({ name: 'request' }, async () => [traceId(), await queue.send('parent')]));
  const traces = [];
  for (const [sent, id] of await Promise.all([request(), request()])) traces.push([sent, ...(await queue.result(id))]);
  await queue.close();
  console.log(JSON.stringify(traces));`;

testUnless(await installCached('sentry'))(
  'with Sentry, a job and its child stay in the trace of their request, and nothing is printed',
  async () => {
    const [first, second] = JSON.parse(await runExample(PROGRAM, cacheOf('sentry')));
    assert.is.not(first[0], second[0]);
    for (const trace of [first, second]) assert.equal(trace, [trace[0], trace[0], trace[0]]);
  },
);

test.run();
