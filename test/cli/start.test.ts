// The command that starts a cluster, as a process of its own.
// time limit: 120 s
// real threads
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Kafka } from 'kafkajs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Terminal } from '../../src/cli/command-line.ts';
import { handleKey } from '../../src/cli/start.ts';
import { withCluster } from '../threads/fixtures.ts';
import { newKafka } from '../tools/kafkajs.ts';
import { linesOf, tidemark } from './fixtures.ts';
import { launch, program, runOn, startServer, withServer } from './program-fixtures.ts';

async function withDirectory(use: (path: string) => Promise<void>): Promise<void> {
  const path = mkdtempSync(join(tmpdir(), 'tidemark-start-'));
  try {
    await use(path);
  } finally {
    rmSync(path, { recursive: true, force: true });
  }
}

function clientOf(brokers: string[]): Kafka {
  return newKafka(brokers);
}

test('--json prints one line with the addresses, and Ctrl-C stops the server cleanly', async () => {
  const { child, ended, bootstrap, brokers } = await startServer('--topic', 'orders:3', '--topic', 'other');
  assert.is(brokers.length, 3);
  assert.is(bootstrap, brokers.join(','));
  const admin = clientOf(brokers).admin();
  await admin.connect();
  const { topics } = await admin.fetchTopicMetadata({ topics: ['orders', 'other'] });
  assert.equal(topics.map(({ name, partitions }) => [name, partitions.length]).sort(), [
    ['orders', 3],
    ['other', 1],
  ]);
  await admin.disconnect();
  child.kill('SIGINT');
  const { exitCode, out } = await ended;
  assert.is(exitCode, 0);
  assert.is(out.split('\n').length, 2);
});

test('the text for people names version, directory, durability and the address of each broker', () =>
  withDirectory(async (path) => {
    const { child, ended } = launch([
      'start',
      '--port',
      '0',
      '--brokers',
      '2',
      '--data',
      path,
      '--durability',
      'fsync',
    ]);
    child.stdout?.once('data', () => child.kill('SIGTERM'));
    const { exitCode, out } = await ended;
    assert.is(exitCode, 0);
    for (const part of [
      /Tidemark \d+\.\d+\.\d+/,
      /fsync/,
      /^ +1 +127\.0\.0\.1:\d+$/m,
      /^ +2 +127\.0\.0\.1:\d+$/m,
      /kcat -b 127/,
    ])
      assert.match(out, part);
    assert.ok(out.includes(path));
  }));

const CONTAINER = ['unshare', '--map-root-user', '--pid', '--fork', '--kill-child', '--mount-proc'] as const;
const early = 'process 1 of a container ends when it gets SIGTERM before its command is loaded';
const hasContainers = spawnSync(CONTAINER[0], [...CONTAINER.slice(1), 'true']).status === 0;
if (!hasContainers) console.log(`skipped: ${early}, because this user cannot make namespaces`);
else
  test(early, () => {
    const signal = "process.once('newListener', () => setImmediate(() => process.kill(1, 'SIGTERM')))";
    const node = [process.execPath, '--import', `data:text/javascript,${signal}`];
    const args = [...CONTAINER.slice(1), ...node, program, 'start', '--port', '0', '--json'];
    const { status, stdout } = spawnSync(CONTAINER[0], args, { timeout: 20_000, encoding: 'utf8' });
    assert.equal([status, stdout], [128 + constants.signals.SIGTERM, '']);
  });

test('a second signal ends the process at once, and the next start still finds everything', () =>
  withDirectory(async (path) => {
    const first = await startServer('--data', path, '--brokers', '2', '--topic', 'orders');
    const producer = clientOf(first.brokers).producer();
    await producer.connect();
    await producer.send({ topic: 'orders', messages: [{ value: 'kept' }] });
    await producer.disconnect();
    // The server is paused, or it could end before the second signal. Two of the same kind would arrive as one.
    for (const signal of ['SIGSTOP', 'SIGINT', 'SIGTERM', 'SIGCONT'] as const) first.child.kill(signal);
    assert.is((await first.ended).exitCode, 1);

    // As many brokers as before, and the topic stays as it is.
    await withServer(['--data', path, '--topic', 'orders:2'], async ({ brokers }) => {
      assert.is(brokers.length, 2);
      const admin = clientOf(brokers).admin();
      await admin.connect();
      const offsets = await admin.fetchTopicOffsets('orders');
      await admin.disconnect();
      assert.equal(
        offsets.map(({ partition, high }) => [partition, high]),
        [[0, '1']],
      );
    });
  }));

test('--log-level writes events as lines of pino, from that level on', async () => {
  const { child, ended, brokers } = await startServer('--brokers', '1', '--log-level', 'warn');
  // A browser that takes the broker for a web server.
  await fetch(`http://${brokers[0]}/`);
  child.kill('SIGINT');
  const lines = (await ended).err.trimEnd().split('\n');
  const [{ level, time, pid, event, msg }] = lines.map((line) => JSON.parse(line));
  assert.is(lines.length, 1);
  assert.equal({ level, pid, event }, { level: 40, pid: child.pid, event: 'warning' });
  assert.ok(Math.abs(Date.now() - time) < 60_000);
  assert.type(msg, 'string');
});

test('--brokers adds brokers to a directory in use, and removes some if no partition needs them', () =>
  withDirectory(async (path) => {
    await withServer(['--data', path, '--brokers', '1', '--topic', 'orders'], async () => undefined);
    await withServer(
      ['--data', path, '--brokers', '3', '--racks', 'a,b,c', '--topic', 'safe'],
      async (server) => {
        const brokers = linesOf(await runOn(server, ['brokers', '--json']));
        assert.equal(
          brokers.map(({ rack }) => rack),
          ['a', 'b', 'c'],
        );
      },
    );
    const { exitCode, err } = await launch(['start', '--port', '0', '--data', path, '--brokers', '2']).ended;
    assert.is(exitCode, 2);
    assert.match(err, /has 3 brokers/);
    await withServer(['--data', path], async (server) => {
      assert.is(server.brokers.length, 3);
      await runOn(server, ['reassign', '--all', '--replicas', '2']);
    });
    await withServer(['--data', path, '--brokers', '2'], async ({ brokers }) => {
      assert.is(brokers.length, 2);
    });
  }));

test('a port or a directory in use ends the command with exit code 1, and a wrong option with 2', () =>
  withDirectory(async (path) => {
    await withServer(['--data', path, '--brokers', '1'], async ({ brokers }) => {
      const [, port] = brokers[0].split(':');
      for (const [args, code, part] of [
        [['--port', port, '--brokers', '1'], 1, new RegExp(`${port}.*--port 0`)],
        [['--port', '0', '--data', path], 1, / in use by the process/],
        [['--port', '0', '--config', 'num.partition=2'], 2, /num\.partition/],
        [['--port', '0', '--config', 'num.partitions'], 2, /num\.partitions=4/],
        [['--port', '0', '--topic', 'a:b'], 2, /whole number/],
        [['--port', '0', '--durability', 'none'], 2, /memory, os, fsync/],
        [['--port', '70000'], 2, /--port/],
        [['--port', '0', '--http', port], 1, new RegExp(`${port}.*--http`)],
        [['--port', '0', '--http', 'page'], 2, /0\.0\.0\.0:8080/],
      ] as const) {
        // A start that fails late must leave nothing that keeps its process alive.
        const { exitCode, out, err } = await (code === 1
          ? launch(['start', ...args]).ended
          : tidemark('start', ...args));
        assert.is(exitCode, code, args.join(' '));
        assert.match(err, part);
        assert.is(out, '');
      }
    });
  }));

test('--config sets properties, also from a file, and --advertise is what clients are told', async () => {
  const file = fileURLToPath(new URL('../../../test/cli/server.properties', import.meta.url));
  const args = [
    '--config',
    file,
    '--config',
    'num.partitions=4',
    '--topic',
    'orders',
    '--advertise',
    'localhost',
  ];
  await withServer(args, async ({ brokers }) => {
    assert.ok(brokers.every((address) => address.startsWith('localhost:')));
    const admin = clientOf(brokers).admin();
    await admin.connect();
    const [{ partitions }] = (await admin.fetchTopicMetadata({ topics: ['orders'] })).topics;
    const resources = [{ type: 2, name: 'orders', configNames: ['retention.ms'] }];
    const described = await admin.describeConfigs({ resources, includeSynonyms: false });
    await admin.disconnect();
    assert.is(described.resources[0].configEntries[0].configValue, '7200000');
    assert.is(partitions.length, 4);
  });
});

test('--http serves the web console, and --json says where', () =>
  withServer(['--brokers', '1', '--http', '127.0.0.1:0'], async ({ http }) => {
    assert.is((await fetch(`${http}/health/ready`)).status, 200);
  }));

test('a temporary directory is removed at the end', async () => {
  let own: string[] = [];
  await withServer(['--brokers', '1'], async ({ child }) => {
    own = readdirSync(tmpdir())
      .filter((name) => /^tidemark-\w{6}$/.test(name))
      .map((name) => join(tmpdir(), name))
      .filter((path) => ownerOf(path) === child.pid);
  });
  assert.is(own.length, 1);
  assert.not(existsSync(own[0]));
});

/** Other tests create and remove such directories too. */
function ownerOf(path: string): number | undefined {
  try {
    return JSON.parse(readFileSync(join(path, '.owner'), 'utf8')).pid;
  } catch {
    return undefined;
  }
}

test('keys kill and restart a broker, show the status, and stop the server', () =>
  withCluster({}, async (cluster) => {
    const shown: string[] = [];
    const stops: string[] = [];
    const terminal = { err: (text: string) => void shown.push(text) } as unknown as Terminal;
    const key = (name: string): Promise<void> =>
      handleKey(name, cluster, terminal, () => void stops.push(name));
    const states = (): string[] => cluster.status().brokers.map(({ state }) => state);
    await key('2');
    assert.equal(states(), ['running', 'failed', 'running']);
    await key('s');
    assert.match(shown.at(-1) ?? '', /^ +2 .*failed/m);
    await key('2');
    assert.equal(states(), ['running', 'running', 'running']);
    await key('9');
    assert.match(shown.at(-1) ?? '', /no broker 9/);
    assert.equal(stops, []);
    const stopKeys = ['q', '\u0003', '\u0004'];
    for (const name of stopKeys) await key(name);
    assert.equal(stops, stopKeys);
  }));

test.run();
