// time limit: 120 s
// real threads
// Data passes through the commands unchanged, and a command that stops says how far it has come.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { runCommandLine } from '../../src/cli/program.ts';
import { withCluster as withRemoteCluster } from '../../src/cli/remote.ts';
import { Cluster } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until, withCluster } from '../threads/fixtures.ts';
import { testWithPosix } from '../tools/platform.ts';
import { withInput } from './fixtures.ts';
import { program } from './program-fixtures.ts';

const LONG = '{"id":1234567890123456789,"price":10.50}';
const NEWLINE = Buffer.from('\n');

let cluster: Cluster;

test.before(async () => {
  cluster = await Cluster.start({ brokers: 1, durability: 'memory', listen: { port: 0 } });
});
test.after(() => cluster.close());

interface RunOptions {
  readonly on?: Cluster;
  /** Called whenever the command waits for its output. */
  readonly drained?: () => Promise<void>;
  readonly onOutput?: () => void;
}

async function run(line: string, input: Parameters<typeof withInput>[0] = [], options: RunOptions = {}) {
  const { on = cluster, drained, onOutput } = options;
  const printed: Buffer[] = [];
  let err = '';
  const exitCode = await withInput(input, () =>
    runCommandLine([...line.split(' '), '--bootstrap', on.addresses[0]], {
      out: (data) => {
        printed.push(Buffer.from(data));
        onOutput?.();
      },
      err: (text) => {
        err += text;
      },
      ...{ drained, showsProgress: false, hasColors: false, keys: undefined },
    }),
  );
  const bytes = Buffer.concat(printed);
  return { exitCode, err, bytes, out: bytes.toString() };
}

/** The lines that were written, that may have been, and that were not. */
function reportOf(err: string): string[] {
  return Array.from(err.matchAll(/^Lines .*: (.*)$/gm), ([, lines]) => lines);
}

function numbers(from: number, to: number): string {
  return Array.from({ length: to - from + 1 }, (_, n) => `${from + n}\n`).join('');
}

function hwmOf(on: Cluster, topic: string): number {
  return on.status().topics.find(({ name }) => name === topic)?.partitions[0].hwm ?? 0;
}

/** Splits the input as a pipe does. */
function chunksOf(text: string): string[] {
  return text.match(/.{1,65536}/gs) ?? [];
}

test('any bytes but a newline pass through produce and consume, and with --json all', async () => {
  const all = Array.from({ length: 256 }, (_, byte) => byte).filter((byte) => byte !== NEWLINE[0]);
  const lines = Buffer.concat(
    [all, ...all.map((byte) => [byte])].flatMap((line) => [Buffer.from(line), NEWLINE]),
  );
  await run('produce bytes', [lines]);
  assert.equal((await run('consume bytes')).bytes, lines);
  await run('produce keys --key-separator =', [Buffer.from('\xff=\xfe\r\n', 'latin1')]);
  assert.is(
    (await run('consume keys --key-separator : --follow --count 1')).bytes.toString('latin1'),
    '\xff:\xfe\r\n',
  );

  await cluster.producer().send('bytes', { value: lines });
  await run('produce copied --json', [(await run('consume bytes --json')).bytes]);
  assert.equal((await run('consume copied')).bytes, Buffer.concat([lines, lines, NEWLINE]));
});

test('produce --json keeps the digits of a number', async () => {
  await run('produce long --json', [`{"key":1234567890123456789,"value":${LONG},"timestamp":5.0}\r\n`]);
  assert.is((await run('consume long --key-separator =')).out, `1234567890123456789=${LONG}\n`);
});

test('produce --json rejects what it would store as other bytes', async () => {
  for (const value of ['{"base64":"not base64!"}', '{"base64":1234}', '"\\ud800"', '"\xff"']) {
    const { exitCode, err } = await run('produce other --json', [
      Buffer.from(`{"value":${value}}`, 'latin1'),
    ]);
    assert.equal([exitCode, reportOf(err)], [2, ['none', 'none', '1-end']], value);
  }
});

test('queues send rejects an argument that was not UTF-8, but not the escape of U+FFFD', async () => {
  assert.is((await run('queues send replacement "\ufffd"')).exitCode, 2);
  assert.is((await run('queues send replacement "\\ufffd"')).exitCode, 0);
});

test('a job keeps the digits of a number in each command, and a signal that would not is rejected', async () => {
  await run(`queues send digits ${LONG} --id a`);
  await run('queues send digits --id b', [`${LONG}\r\n`]);
  for (const line of [
    'get digits a',
    'get digits b',
    'jobs digits',
    `schedule digits s ${LONG} --every 7d`,
    'schedules digits',
  ])
    for (const format of ['', ' --json'])
      assert.match((await run(`queues ${line}${format}`)).out, LONG, line + format);
  assert.is((await run(`queues signal digits a go ${LONG}`)).exitCode, 2);
  assert.is((await run('queues signal digits a go 0.1234567890123456789')).exitCode, 2);
  assert.is((await run(`queues signal digits a go [10.50,1E+21,-0.0,"${'1'.repeat(19)}"]`)).exitCode, 0);
});

for (const [command, name, stored] of [
  [
    'produce',
    'records',
    async (topic: string) =>
      (await cluster.read(topic, { partition: 0, offset: 0 })).records
        .map(({ value }) => `${value}\n`)
        .join(''),
  ],
  [
    'queues send',
    'jobs',
    async (queue: string) =>
      (await cluster.queue(queue).list({ limit: 10_000 })).map(({ value }) => `${value}\n`).join(''),
  ],
] as const) {
  test(`${command} writes all lines before an oversized one, and none after it`, async () => {
    const input = `${numbers(1, 300)}"${'x'.repeat(1_100_000)}"\n${numbers(302, 600)}`;
    const { exitCode, err } = await run(`${command} large-${name}`, chunksOf(input));
    assert.equal([exitCode, reportOf(err)], [2, ['1-300', 'none', '301-end']], err);
    assert.is(await stored(`large-${name}`), numbers(1, 300));
  });

  test(`${command} says after Ctrl-C which lines it has written`, async () => {
    const input = new Readable({ read: () => undefined });
    input.push(`${numbers(1, 3)}4`);
    await cluster.admin.createTopic(`stopped-${name}`, {
      config: name === 'jobs' ? { 'cleanup.policy': 'queue' } : {},
    });
    const ended = run(`${command} stopped-${name}`, input);
    await until('the lines are written', async () => (await stored(`stopped-${name}`)) !== '');
    process.emit('SIGINT');
    const { exitCode, err } = await ended;
    assert.equal([exitCode, reportOf(err)], [1, ['1-3', 'none', '4-end']], err);
    assert.is(await stored(`stopped-${name}`), numbers(1, 3));
  });

  testWithPosix('a directory can be opened')(`${command} rejects a directory as its input`, async () => {
    const directory = openSync(tmpdir(), 'r');
    const args = [program, ...command.split(' '), name, '--bootstrap', cluster.addresses[0]];
    const [status] = await once(
      spawn(process.execPath, args, { stdio: [directory], timeout: 30_000 }),
      'exit',
    );
    closeSync(directory);
    assert.is(status, 2);
  });
}

test('queues send fails if its queue is deleted meanwhile', async () => {
  const input = new Readable({ read: () => undefined });
  let deleted: Promise<void> | undefined;
  const onOutput = (): void => {
    deleted ??= cluster.admin.deleteTopic('gone').then(() => {
      input.push('2\n');
      input.push(null);
    });
  };
  input.push('1\n');
  const { exitCode, err } = await run('queues send gone', input, { onOutput });
  await deleted;
  assert.equal([exitCode, reportOf(err).at(-1)?.endsWith('-end')], [2, true], err);
});

test('queues send lists a denied job as possibly written, and one whose id is taken as not written', async () => {
  await cluster.queue('denied').send(1, { id: 'a' });
  const taken = await run('queues send denied --id a --if-exists reject', ['2\n']);
  assert.equal([taken.exitCode, reportOf(taken.err)], [2, ['none', 'none', '1-end']], taken.err);
  await run('acls add ANONYMOUS read --topic denied');
  const { exitCode, err } = await run('queues send denied', ['3\n']);
  assert.equal([exitCode, reportOf(err)], [1, ['none', '1', '2-end']], err);
});

test('produce writes all lines before an invalid one, and none after it', async () => {
  for (const [topic, invalid] of [
    ['syntax', '{'],
    ['field', '{"value":3,"timestamp":"now"}'],
    ['size', `{"value":"${'x'.repeat(2_000)}"}`],
  ]) {
    await cluster.admin.createTopic(topic, { config: { 'max.message.bytes': 1_000 } });
    const { exitCode, err } = await run(`produce ${topic} --json`, [
      `{"value":1}\n{"value":2}\n${invalid}\n{"value":4}\n`,
    ]);
    assert.equal([exitCode, reportOf(err)], [2, ['1-2', 'none', '3-end']], err);
    assert.is((await run(`consume ${topic}`)).out, '1\n2\n');
  }
});

/** Lines for `produce --json --keep-partitions`. */
function linesFor(...partitions: number[]): string[] {
  return [partitions.map((partition, n) => `{"partition":${partition},"value":${n + 1}}\n`).join('')];
}

test('produce names the lines of a partition that has failed, and does not say that nothing was written', async () => {
  await cluster.admin.createTopic('half', { partitions: 2 });
  const input = new Readable({ read: () => undefined });
  const ended = run('produce half --json --keep-partitions', input);
  input.push(linesFor(0)[0]);
  await until('the first line is written', () => hwmOf(cluster, 'half') === 1);
  // The command has read the limit already, so only the broker rejects the line.
  await cluster.admin.alterTopicConfig('half', { set: { 'max.message.bytes': 1_000 } });
  input.push(linesFor(0, 1, 0)[0].replace('"value":2', `"value":"${'x'.repeat(2_000)}"`));
  const { exitCode, err } = await ended;
  assert.equal([exitCode, reportOf(err)], [2, ['1-2,4', 'none', '3,5-end']], err);
  assert.not.match(err, 'Nothing was written');
  assert.is((await run('consume half')).out, '1\n1\n3\n');
});

test('after Ctrl-C, a line that is not acknowledged may have been written', () =>
  withCluster({ listen: { port: 0 } }, async (on) => {
    await on.admin.createTopic('slow', { assignments: [[1], [3]] });
    await on.stopBroker(3);
    const ended = run('produce slow --json --keep-partitions', linesFor(0, 1, 0), { on });
    await until('the other lines are written', () => hwmOf(on, 'slow') === 2);
    process.emit('SIGINT');
    const { exitCode, err } = await ended;
    assert.equal([exitCode, reportOf(err)], [1, ['1,3', '2', '4-end']], err);
  }));

test('consume --group rejects a group that has members, unless it follows', async () => {
  await cluster.admin.createTopic('shared', { partitions: 3 });
  await run('produce shared --json --keep-partitions', linesFor(0, 1, 1, 2));
  assert.is((await run('consume shared --group g --count 2')).out.length, 4);
  const member = cluster.consumer({ group: 'g', topics: 'shared' });
  await until('the member has its partitions', () => member.assignment.length === 3);
  const { exitCode, out } = await run('consume shared --group g');
  await member.close();
  assert.equal([exitCode, out], [1, '']);
  const members: number[] = [];
  const drained = async () => void members.push((await cluster.admin.describeGroup('g')).members.length);
  assert.is((await run('consume shared --group g', [], { drained })).out, '3\n4\n');
  assert.is(Math.max(...members), 0);
  assert.is((await run('consume shared --group g')).out, '');
});

test('consume prints records of any time', async () => {
  await cluster.producer().sendBatch('early', [{ value: '1', timestamp: -5 }, { value: '2' }]);
  for (const options of ['', ' --partition 0'])
    assert.is((await run(`consume early${options}`)).out, '1\n2\n');
});

for (const isCreatedAgain of [false, true])
  test(`consume fails if its topic is deleted meanwhile${isCreatedAgain ? ', and created again' : ''}`, async () => {
    const topic = `deleted-${isCreatedAgain}`;
    const fill = async (): Promise<void> => {
      await cluster.admin.createTopic(topic, { partitions: 2 });
      for (const partition of [0, 1]) await cluster.producer().send(topic, { partition, value: 'v' });
    };
    await fill();
    let deleted: Promise<void> | undefined;
    const drained = () =>
      (deleted ??= cluster.admin.deleteTopic(topic).then(isCreatedAgain ? fill : undefined));
    const { exitCode, out } = await run(`consume ${topic}`, [], { drained });
    assert.equal([exitCode, out], [2, 'v\n']);
  });

test('consume --group commits nothing for a topic that was created again while it printed', async () => {
  await run('produce replaced', ['old\n']);
  const drained = async (): Promise<void> => {
    await cluster.admin.deleteTopic('replaced');
    await cluster.admin.createTopic('replaced');
    await cluster.producer().sendBatch('replaced', [{ value: '1' }, { value: '2' }]);
  };
  let replaced: Promise<void> | undefined;
  const first = await run('consume replaced --group slow', [], { drained: () => (replaced ??= drained()) });
  const second = await run('consume replaced --group slow');
  assert.equal([first.exitCode, first.out, second.out], [2, 'old\n', '1\n2\n']);
});

test('without a leader, lag and offsets are unknown, and status fails', () =>
  withCluster({ listen: { port: 0 } }, async (on) => {
    await on.admin.createTopic('half', { assignments: [[1], [3]] });
    await run('produce half --json --keep-partitions', linesFor(0, 1), { on });
    await on.admin.resetOffsets('g', { topics: 'half', to: 0 });
    await on.stopBroker(3);
    const status = await run('status', [], { on });
    assert.is(status.exitCode, 1);
    assert.match(status.out, /^half +2 +1 +unknown /m);
    const groups = await run('groups', [], { on });
    assert.is(groups.exitCode, 1);
    assert.match(groups.out, /^g +empty +0 +unknown$/m);
  }));

test('a close that fails, as on a full disk, does not hide the error of the command', async () => {
  const [report, full] = [new Error('report'), new Error('full')];
  const errorOf = (command: () => Promise<void>) =>
    withRemoteCluster({ bootstrap: cluster.addresses[0] }, ({ client }) => {
      const close = client.close.bind(client);
      client.close = () => close().then(() => Promise.reject(full));
      return command();
    }).catch((error) => error);
  assert.is(await errorOf(() => Promise.reject(report)), report);
  assert.is(await errorOf(() => Promise.resolve()), full);
});

testWithPosix('ulimit')('a disk without space is a failure, and not an invalid argument', () =>
  withDirectory(async (root) => {
    const args = [process.execPath, program, 'start', '--port', '0', '--data', root];
    const child = spawn('sh', ['-c', 'ulimit -f 0; exec "$@"', 'sh', ...args], { timeout: 30_000 });
    const [err, [status]] = await Promise.all([text(child.stderr), once(child, 'exit')]);
    assert.equal([status, err.includes('EFBIG')], [1, true], err);
  }),
);

test.run();
