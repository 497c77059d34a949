// real threads
import { once } from 'node:events';
import { deserialize, serialize } from 'node:v8';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ConsoleApp } from '../../src/console/console-app.ts';
import { createConsole, type Redact } from '../../src/console/index.ts';
import { HOUR, ignore, SILENT, shareCluster } from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { CHANGE, callsOf } from './fixtures.ts';

const { cluster, open } = await shareCluster();
const producer = cluster.producer();

const SECRETS = /secret-[a-z]+/g;
const hideSecrets: Redact = (_name, value) =>
  typeof value === 'string' ? value.replace(SECRETS, '***') : value;

/** Puts a secret of its own into each place that can have content. */
async function plantSecrets(): Promise<void> {
  const queue = open<unknown>({ attempts: 1 }, 'planted').on('failed', ignore);
  await queue.sendBatch(['failed', 'completed'].map((id) => ({ id, value: { deep: ['secret-value'] } })));
  await queue.signal('failed', 'go', 'secret-signal');
  await queue.schedule('later', { everyMs: 24 * HOUR }, 'secret-schedule');
  queue.process(async (job) => {
    if (job.id === 'completed') return 'secret-result';
    await job.progress('secret-progress');
    await job.step('good', () => 'secret-step');
    await job.step('bad', () => Promise.reject(new Error('secret-steperror'))).catch(ignore);
    const cause = Object.assign(new Error('secret-cause'), { name: 'secret-name', code: 'secret-code' });
    throw Object.assign(new AggregateError([cause], 'secret-message', { cause }), { stack: 'secret-stack' });
  });
  await queue.idle();
  await producer.send('records', { value: '{"a":"secret-json"}', headers: { h: 'secret-header' } });
  await producer.send('records', { value: 'a secret-text' });
}

/** Makes every call that a viewer may make, including those that will be added, and returns the secrets in the responses. */
async function secretsShownWith(redact: Redact | undefined): Promise<string[]> {
  const app = new ConsoleApp(cluster, { faults: false, redact });
  const reads = [...app.handlers].filter(([, { role }]) => role === 'view').map(([name]) => name);
  let bodies = '';
  for (const call of ['overview', ...reads])
    for (const [offset, id] of ['failed', 'completed'].entries()) {
      const given = {
        queue: 'planted',
        id,
        filter: {},
        topic: 'records',
        partition: 0,
        offset,
        group: 'none',
      };
      const query = new URLSearchParams({ call, with: JSON.stringify(given) });
      const request = {
        method: 'GET',
        query,
        header: () => undefined,
        body: async () => '',
        takesGzip: false,
      };
      bodies += (await app.handle(request, 'view')).body;
    }
  await app.close();
  return [...new Set(bodies.match(SECRETS))];
}

test('no call shows a secret that redact hides, or any content if it throws', async () => {
  await plantSecrets();
  assert.is((await secretsShownWith(undefined)).length, 15);
  assert.equal(await secretsShownWith(hideSecrets), []);
  assert.equal(await secretsShownWith(() => undefined), []);
  assert.equal(await secretsShownWith(async (_name, value) => value), []);
  const warned = once(process, 'warning');
  assert.equal(await secretsShownWith((_name, value) => assert.unreachable(JSON.stringify(value))), []);
  await warned;
});

test('a search cannot guess a secret, binary data is hidden, and other records stay as they are', async () => {
  const topic = 'searched';
  const untouched = '{ "id": 12345678901234567890 }';
  const values = ['{"password":"hunter2"}', Buffer.from([0xff, 1]), untouched];
  await producer.sendBatch(
    topic,
    values.map((value) => ({ value })),
  );
  const handler = createConsole(cluster, {
    redact: (name, value, source) => (name === 'password' ? source : value),
  });
  const found = async (text?: string) =>
    (await callsOf(handler)('records', { topic, text })).records.map(({ value }) => value?.text);
  assert.equal(await found(), [untouched, '[hidden]', '{"password":"searched"}']);
  assert.equal(await found('hunter'), []);
  await handler.close();
});

test('a rule for signals or for one queue also covers the copies in steps and dead letters', async () => {
  const letters = open<string>({}, 'letters');
  const payments = open<string, string>({ attempts: 1, deadLetter: 'letters' }, 'payments').on(
    'failed',
    ignore,
  );
  const orders = open<null>({ attempts: 1 }, 'orders').on('failed', ignore);
  await letters.ready();
  payments.process(({ value }) =>
    value === 'good' ? 'secret-result' : Promise.reject(new Error('secret-error')),
  );
  const id = await orders.send(null);
  await orders.signal(id, 'go', 'secret-signal');
  orders.process(async (job) => {
    await job.waitFor('go');
    await job.call('good', payments, 'good');
    await job.call('bad', payments, 'secret-value');
  });
  await orders.result(id).catch(ignore);
  await until('the letter has arrived', async () => (await letters.list()).length === 1);
  const secretsWith = async (redact?: Redact) => {
    const handler = createConsole(cluster, { redact });
    const shown = [
      await callsOf(handler)('job', { queue: 'orders', id }),
      await callsOf(handler)('job', { queue: 'letters', id: (await letters.list())[0].id }),
    ];
    await handler.close();
    return new Set(JSON.stringify(shown).match(SECRETS)).size;
  };
  assert.is(await secretsWith(), 4);
  assert.is(
    await secretsWith((name, value, source) => (name === 'signal' || source === 'payments' ? '***' : value)),
    0,
  );
});

test('bytes that redact leaves alone do not count as hidden', async () => {
  const queue = open<Buffer | null>({ value: { encode: (bytes) => bytes, decode: (bytes) => bytes } });
  const id = await queue.send(Buffer.from('plain'));
  const handler = createConsole(queue, { redact: hideSecrets });
  assert.is((await callsOf(handler)('job', { queue: queue.name, id }))?.isRedacted, false);
});

test('an async redact is rejected', () =>
  assert.throws(
    () => createConsole(cluster, { redact: async (_name, value) => value }),
    ({ code }: { code: string }) => code === 'INVALID_ARGUMENT',
  ));

test('bytes inside a value are hidden', async () => {
  const queue = open<unknown>({
    value: { encode: serialize, decode: (bytes) => bytes && deserialize(bytes) },
  });
  const id = await queue.send({ file: Buffer.from('secret-file') });
  const handler = createConsole(queue, { redact: hideSecrets });
  const job = await callsOf(handler)('job', { queue: queue.name, id });
  assert.equal(JSON.parse(job?.value.text ?? ''), { file: '[hidden]' });
});

test('only a job whose value is shown in full can be edited and sent again', async () => {
  const queue = open();
  await queue.sendBatch(['secret-a', 'plain'].map((value, n) => ({ id: `job ${n}`, value })));
  const handler = createConsole(queue, { role: 'operate', redact: hideSecrets, logger: SILENT });
  const outcomeOf = async (id: string) => {
    const body = JSON.stringify({ queue: queue.name, id, state: 'waiting', json: '"***"' });
    const init = { method: 'POST', headers: CHANGE, body };
    const { status } = await handler.fetch(new Request('http://localhost/?call=sendAgain', init));
    return [(await callsOf(handler)('job', { queue: queue.name, id }))?.isRedacted, status];
  };
  assert.equal(await outcomeOf('job 0'), [true, 409]);
  assert.equal(await outcomeOf('job 1'), [false, 200]);
});

test.run();
