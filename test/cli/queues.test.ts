// time limit: 120 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, openQueue, type Queue } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { type CommandResult, linesOf, tidemark } from './fixtures.ts';
import { launch } from './program-fixtures.ts';

let cluster: Cluster;

test.before(async () => {
  cluster = await Cluster.start({ brokers: 1, durability: 'memory', listen: { port: 0 } });
});
test.after(() => cluster.close());

/** No argument of these tests contains a space, unless it is passed in `more`. */
function argumentsOf(line: string, ...more: string[]): string[] {
  return ['queues', ...line.split(' '), ...more, '--bootstrap', cluster.addresses[0]];
}

function run(line: string, ...more: string[]): Promise<CommandResult> {
  return tidemark(...argumentsOf(line, ...more));
}

async function output(line: string, ...more: string[]): Promise<string> {
  const { exitCode, out, err } = await run(line, ...more);
  assert.equal([exitCode, err], [0, ''], line);
  return out;
}

async function json(line: string, ...more: string[]): Promise<Record<string, unknown>[]> {
  const out = await output(line, ...more, '--json');
  return out === '' ? [] : linesOf(out);
}

async function assertRefused(line: string, hint: RegExp): Promise<void> {
  const { exitCode, out, err } = await run(line);
  assert.equal([exitCode, out], [2, ''], line);
  assert.match(err, hint);
}

async function statesOf(queue: Queue): Promise<Record<string, string>> {
  return Object.fromEntries((await queue.list()).map(({ id, state }) => [id, state]));
}

test('queues are listed with their counts, and other topics are not', async () => {
  await cluster.admin.createTopic('records');
  assert.match(await output('list'), /no queues/);
  await cluster.queue('counted').sendBatch([{ value: 1 }, { value: 2 }, { value: 3, delayMs: 100_000 }]);
  assert.equal(await json('pause counted'), [{ name: 'counted', isPaused: true }]);
  assert.match(await output('list'), /^counted +2 +1( +0){6} +<1 min +paused\n$/m);
  await output('resume counted');
  const [{ name, waiting, delayed, isPaused }] = await json('counted');
  assert.equal([name, waiting, delayed, isPaused], ['counted', 2, 1, false]);
  await assertRefused('jobs records', /not a queue/);
});

test('a subcommand that does not exist gets a hint, unless it is the name of a queue', async () => {
  await assertRefused('delete mail', /tidemark topics delete/);
  await assertRefused('create mail', /tidemark queues send/);
  await assertRefused('describe mail', /tidemark queues list/);
  await output('send delete 1');
  assert.is((await json('delete'))[0].name, 'delete');
});

test('only send creates a queue', async () => {
  for (const line of [
    ...['list', 'jobs', 'pause', 'resume', 'settings', 'schedules'].map((command) => `${command} absent`),
    ...['get', 'retry', 'cancel', 'remove', 'promote', 'unschedule'].map((command) => `${command} absent a`),
    'schedule absent a 1 --every 1h',
    'signal absent a go',
  ])
    await assertRefused(line, /'absent'/);
  await assertRefused('send absent {to:ada}', /JSON/);
  await assertRefused('send absent 1 --attempts 0', /attempts/);
  await assertRefused('send absent 1 --delay 5', /30s/);
  assert.not.ok((await cluster.admin.listTopics()).includes('absent'));
  await output('send absent 1');
  assert.is((await cluster.queue('absent').stats()).waiting, 1);
});

test('jobs lists several pages, and filters by state, key and name', async () => {
  const ids = await cluster.queue('many').sendBatch(
    Array.from({ length: 400 }, (_, n) => ({
      value: n,
      key: `k${n % 2}`,
      name: `n${n % 3}`,
      delayMs: n < 12 ? 100_000 : 0,
    })),
  );
  const idsOf = async (line: string) => (await json(line)).map(({ id }) => id);
  assert.equal(await idsOf('jobs many'), ids);
  assert.equal(await idsOf('jobs many --count 201'), ids.slice(0, 201));
  assert.equal(await idsOf('jobs many --newest --count 201'), ids.slice(-201).reverse());
  assert.equal(await idsOf('jobs many --state delayed --job-key k1 --name n0'), [ids[3], ids[9]]);
  assert.equal(await idsOf('jobs many --state failed'), []);
  const lines = (await output('jobs many')).trimEnd().split('\n');
  assert.equal(
    lines.map((line) => line.split(' ')[0]),
    ['id', ...ids],
  );
});

test('get shows the stack and the causes of each attempt, with control characters escaped', async () => {
  const queue = cluster.queue('failing', { attempts: 2, backoff: { baseMs: 0 } });
  const worker = queue.process(async function deliver(job) {
    await job.progress({ percent: 10 });
    const cause = Object.assign(new RangeError('refused'), { code: 'ECONNREFUSED' });
    throw new Error(`try ${job.attempt} \x1b[2J`, { cause });
  });
  const sent = await run(
    'send failing {"to":"\x9b"} --id a --wait --attempts 2 --backoff 0ms --name',
    '\x07',
  );
  await worker.close();
  assert.equal([sent.exitCode, sent.out], [1, '']);
  assert.match(sent.err, 'try 2 \\x1b[2J');
  const text = await output('get failing a');
  assert.match(text, /^state +failed$.*^attempts +2 of 2$.*^progress +{"percent":10}$/ms);
  for (const attempt of [1, 2])
    assert.match(
      text,
      new RegExp(
        `^attempt ${attempt}, .*\n  Error: try ${attempt} .*\n +at .*deliver[^]*?caused by RangeError: refused\n +at [^]*?ECONNREFUSED`,
        'm',
      ),
    );
  const table = await output('jobs failing');
  assert.match(table, /^a +failed .* try 2 /m);
  assert.not.match((text + table).replaceAll('\n', ''), /\p{Cc}/u);
  const { cursor: _, ...job } = (await queue.get('a')) ?? {};
  assert.equal(await json('get failing a'), [JSON.parse(JSON.stringify(job))]);
  await assertRefused('get failing b', /'b'/);
});

test('get shows steps, signals, the parent, and what a suspended job waits for', async () => {
  const [parents, children] = [cluster.queue('parents'), cluster.queue('children')];
  await parents.send(1, { id: 'a' });
  await parents.signal('a', 'early', { by: 'ada' });
  const worker = parents.process(async (job) => {
    await job.step('charge', () => ({ cents: 5 }));
    const ship = () => Promise.reject(new RangeError('sold out \x1b[2J'));
    await job.step('ship', ship, { attempts: 1 }).catch(() => undefined);
    await Promise.all([job.call('label', children, 1), job.sleep('a day', 86_400_000)]);
  });
  await until('the job is suspended', async () => (await parents.stats()).suspended === 1);
  await until('the child is sent', async () => (await children.stats()).waiting === 1);
  await worker.close();
  const [[child], [{ steps }]] = [await children.list(), await parents.list()];
  const text = await output('get parents a');
  const due = new Date(steps.find(({ type }) => type === 'sleep')?.times.due ?? 0).toJSON();
  for (const row of [
    /^waits for +label, a day$/m,
    /^charge +step +completed +1 +\S+Z +\S+Z +{"cents":5}$/m,
    /^ship +step +failed +1 +\S+Z +\S+Z +RangeError: sold out \\x1b\[2J$/m,
    new RegExp(`^label +call +waiting +\\S+Z +children ${child.id}$`, 'm'),
    new RegExp(`^a day +sleep +waiting +\\S+Z +${due}$`, 'm'),
    /^early +\S+Z +{"by":"ada"}$/m,
  ])
    assert.match(text, row);
  const childText = await output('get children', child.id);
  assert.match(childText, /^parent +parents a$/m);
  assert.not.match(childText, /^(waits for|step|signal) /m);
});

test('signal and promote end the waits of a suspended job', async () => {
  const queue = cluster.queue('waits');
  const worker = queue.process(async (job) => {
    for (const name of ['first', 'second']) await job.sleep(name, 86_400_000);
    return [await job.waitFor('answer'), await job.waitFor('empty')];
  });
  await queue.send(1, { id: 'a' });
  await queue.idle();
  assert.is(await output('promote waits --all'), '0\n');
  assert.is(await output('promote waits --state suspended'), '1\n');
  await queue.idle();
  assert.is(await output('promote waits a'), '1\n');
  await assertRefused('signal waits a answer yes', /JSON/);
  await assertRefused('signal waits b answer', /'b'/);
  assert.is(await output('signal waits a answer {"n":1}'), '1\n');
  assert.equal(await json('signal waits a answer 2'), [{ changed: 0 }]);
  await output('signal waits a empty');
  assert.equal(await queue.result('a'), [{ n: 1 }, null]);
  await assertRefused('signal waits a late', /completed/);
  await worker.close();
});

test('values that are not JSON are shown as text or as bytes', async () => {
  const value = { encode: (bytes: Buffer | null) => bytes, decode: (bytes: Buffer | null) => bytes };
  const values = [Buffer.from('"json"'), Buffer.from('plain'), Buffer.of(0xff, 0), null];
  await cluster.queue('raw', { value }).sendBatch(values.map((each) => ({ value: each })));
  assert.equal(
    (await json('jobs raw')).map((job) => Object.entries(job).filter(([field]) => field.startsWith('value'))),
    [[['value', 'json']], [['valueText', 'plain']], [['valueBase64', '/wA=']], [['value', null]]],
  );
  assert.match(await output('jobs raw'), / "json"\n.* plain\n.* 0xff00\n.* null\n$/);
});

test('send passes its options on, and reschedule changes them', async () => {
  const queue = cluster.queue('options');
  const line = 'send options {"n":1} --id a --name mail --job-key ada --priority -3 --attempts 7 --delay 2h';
  assert.is(await output(line), 'a\n');
  assert.equal(await json('send options 2 --id a'), [{ id: 'a' }]);
  const { value, name, key, priority, maxAttempts, times } = (await queue.get('a')) ?? {};
  assert.equal([value, name, key, priority, maxAttempts], [{ n: 1 }, 'mail', 'ada', -3, 7]);
  assert.is(Math.round(((times?.due ?? 0) - Date.now()) / 60_000), 120);
  await output('reschedule options a --delay 0s --priority 9');
  assert.equal(await queue.get('a').then((job) => [job?.state, job?.priority]), ['waiting', 9]);
  await output('send options 3 --id a --if-exists replace --unique-for 1h');
  assert.is((await queue.get('a'))?.value, 3);
  await queue.cancel('a');
  await output('send options 4 --id a');
  assert.is((await queue.get('a'))?.state, 'cancelled');
  assert.match((await run('send options 5 --expires-in 1ms --wait')).err, /expired/);
});

test('send reads lines until an invalid one, and --wait prints the results in their order', async () => {
  const queue = cluster.queue<number>('lines');
  const worker = queue.process(({ value }) => ({ twice: 2 * value }), { concurrency: 3 });
  const { exitCode, out, err } = await launch(argumentsOf('send lines --wait'), '1\r\n\n2\nthree\n4').ended;
  await worker.close();
  assert.equal([exitCode, out], [2, '{"twice":2}\n{"twice":4}\n']);
  assert.match(err, /Line 4 /);
  const repeated = await launch(argumentsOf('send lines --id a'), '5\n6\n').ended;
  assert.equal([repeated.exitCode, repeated.out], [2, 'a\n']);
  assert.equal((await queue.list()).map(({ value }) => value).sort(), [1, 2, 5]);
});

test('send --wait exits with 1 after Ctrl-C, and leaves its job', async () => {
  const queue = cluster.queue('interrupted');
  await queue.ready();
  const waiting = tidemark(...argumentsOf('send interrupted 1 --id a --wait'));
  const listeners = process.listenerCount('SIGINT');
  await until('the command waits', () => process.listenerCount('SIGINT') > listeners);
  process.emit('SIGINT');
  const { exitCode, out, err } = await waiting;
  assert.equal([exitCode, out, err.includes("'a'")], [1, '', true], err);
  assert.equal(await statesOf(queue), { a: 'waiting' });
});

test('jobs are changed by id, by filter and with --all', async () => {
  const queue = cluster.queue('changed');
  await queue.sendBatch([...'abcd'].map((id) => ({ id, value: 1, key: id, delayMs: 100_000 })));
  assert.is(await output('promote changed a b'), '2\n');
  assert.is(await output('promote changed a'), '0\n');
  assert.equal(await json('cancel changed --state delayed'), [{ changed: 2 }]);
  assert.is(await output('retry changed --all'), '0\n');
  assert.is(await output('retry changed --state cancelled --job-key c'), '1\n');
  assert.equal(await statesOf(queue), { a: 'waiting', b: 'waiting', c: 'waiting', d: 'cancelled' });
  await assertRefused('retry changed a', /waiting/);
  const { exitCode, out, err } = await run('remove changed x a');
  assert.equal([exitCode, out], [2, '1\n']);
  assert.match(err, /'x'/);
  assert.is(await output('remove changed --all'), '3\n');
  assert.equal(await statesOf(queue), {});
});

test('an unclear selection of jobs changes none', async () => {
  const queue = cluster.queue('guarded');
  await queue.send(1, { id: 'a', key: 'ada', delayMs: 100_000 });
  for (const action of ['retry', 'cancel', 'remove', 'promote'])
    await assertRefused(`${action} guarded`, /--all/);
  await assertRefused('remove guarded a --state failed', /--all/);
  await assertRefused('remove guarded --all --name other', /--all/);
  await assertRefused('remove guarded --state delayed --key bob', /--job-key/);
  // A shell passes an unset variable as an empty argument.
  assert.is(await output('remove guarded --job-key', ''), '0\n');
  assert.equal(await statesOf(queue), { a: 'delayed' });
});

test('settings are shown and changed, and an invalid one changes none', async () => {
  const queue = cluster.queue('set', { limit: { running: 4 } });
  await queue.ready();
  const changes = [
    'orderBy=key',
    'limit.perKey.rate.jobs=2',
    'limit.perKey.rate.perMs=10',
    'keep.completed=null',
  ];
  const text = await output('settings set', ...changes.flatMap((change) => ['--set', change]));
  assert.match(
    text,
    /^limit\.running +4$.*^limit\.perKey\.rate\.perMs +10$.*^keep\.completed\.count +null$/ms,
  );
  await assertRefused('settings set --set orderBy=none --set limit.runing=1', /'running'/);
  const settings = await queue.settings();
  assert.is(settings.orderBy, 'key');
  assert.equal(await json('settings set'), [settings]);
});

test('schedules are set, listed and removed', async () => {
  const queue = cluster.queue('scheduled');
  await queue.ready();
  await output('schedule scheduled yearly {"n":1} --time-zone Asia/Tokyo --cron', '0 3 1 1 *');
  const [weekly, ...others] = await json('schedule scheduled weekly 2 --every 7d');
  assert.equal([weekly.everyMs, weekly.value, others], [604_800_000, 2, []]);
  assert.equal(await json('schedules scheduled'), await queue.schedules());
  assert.match(
    await output('schedules scheduled'),
    /^yearly +0 3 1 1 \* \(Asia\/Tokyo\) +\d+-12-31T18:00:00.000Z +{"n":1}$/m,
  );
  await output('unschedule scheduled weekly');
  await assertRefused('unschedule scheduled weekly', /'weekly'/);
  await assertRefused('schedule scheduled other 1', /--cron/);
  await assertRefused('schedule scheduled other 1 --cron daily', /'daily'/);
  assert.equal(
    (await queue.schedules()).map(({ name }) => name),
    ['yearly'],
  );
});

test('consume on a queue names the command to use', async () => {
  await cluster.queue('consumed').send(1);
  for (const more of [[], ['--partition', '0']]) {
    const { exitCode, err } = await tidemark(
      'consume',
      'consumed',
      ...more,
      '--bootstrap',
      cluster.addresses[0],
    );
    assert.is(exitCode, 2);
    assert.match(err, /queues jobs consumed/);
  }
});

test('--data works while the application runs, and after it has stopped', () =>
  withDirectory(async (dataDir) => {
    const queue = await openQueue<number, number>('local', { dataDir });
    try {
      const { ended } = launch([
        'queues',
        'send',
        'local',
        '20',
        '--id',
        'a',
        '--wait',
        '--json',
        '--data',
        dataDir,
      ]);
      await until('the job is sent', async () => (await queue.get('a')) !== undefined);
      queue.process(({ value }) => value + 1);
      assert.equal(await ended, { exitCode: 0, out: '{"id":"a","result":21}\n', err: '' });
    } finally {
      await queue.close();
    }
    const { out, err } = await tidemark('queues', 'get', 'local', 'a', '--data', dataDir);
    assert.match(out, /^result +21$/m, err);
  }));

test.run();
