// real threads
// time limit: 120 s
// Every command, with an output that is closed or on a full disk, and without a quorum.
// Exit code 0 means that all of it was done.
import { execFile } from 'node:child_process';
import { appendFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate as nextTick } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Terminal } from '../../src/cli/command-line.ts';
import { runCommandLine } from '../../src/cli/program.ts';
import type { Cluster } from '../../src/index.ts';
import { numbered } from '../cluster/helpers.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { withCluster } from '../threads/fixtures.ts';
import { testWithLinux } from '../tools/platform.ts';
import { allCommands, TOPIC_LOG, tidemark, withDataDirectory, withInput } from './fixtures.ts';
import { program } from './program-fixtures.ts';

const EXIT_CODES = { EPIPE: 141, ENOSPC: 1 } as const;
type Fault = keyof typeof EXIT_CODES;
const FAULTS = Object.keys(EXIT_CODES) as Fault[];
const LISTENING = { brokers: 1, listen: { port: 0 } };

function writeError(code: Fault): Error {
  return Object.assign(new Error(`${code}: write`), { code, syscall: 'write' });
}

/** Runs a command line with these streams, and collects its stderr. */
async function runWith(streams: Partial<Terminal>, line: string) {
  let err = '';
  const exitCode = await runCommandLine(line.split(' '), {
    out: () => undefined,
    err: (text) => {
      err += text;
    },
    ...{ showsProgress: false, hasColors: false, keys: undefined },
    ...streams,
  });
  return { exitCode, err };
}

/** An output that fails at its first write. A queued one reports that only afterwards. */
function failing(fault: Fault, isQueued = false, onWrite = (): unknown => undefined): Partial<Terminal> {
  let hasFailed = false;
  return {
    out: (text) => {
      if (hasFailed) throw writeError(fault);
      hasFailed = text !== '';
      onWrite();
      if (hasFailed && !isQueued) throw writeError(fault);
    },
    drained: async () => {
      await nextTick();
      if (hasFailed && isQueued) throw writeError(fault);
    },
  };
}

/**
 * Each command with arguments that succeed, in an order that can be repeated. The flags:
 *
 *    changes  it needs the metadata quorum
 *    quiet    it prints nothing, so it succeeds with any output
 *    local    it takes no --bootstrap
 *    server   it runs until Ctrl-C
 */
const COMMANDS: readonly (readonly [command: string, args: string, ...flags: string[]])[] = [
  ['start', '--brokers 1 --port 0 --durability memory', 'local', 'server'],
  ['console', '--port 0', 'server'],
  ['status', ''],
  ['topic-properties', '', 'local'],
  ['topics create', 'new', 'quiet', 'changes'],
  ['topics list', ''],
  ['topics alter', 'new --partitions 2', 'changes'],
  ['configs', 'new'],
  ['produce', 'new', 'quiet', 'changes'],
  ['consume', 'new'],
  ['consume', 'new --group g', 'changes'],
  ['consume', 't --partition 0 --follow'],
  ['topics verify', 'new'],
  ['groups reset', 'g --to latest --topic new', 'changes'],
  ['groups list', 'g'],
  ['groups delete', 'g', 'quiet', 'changes'],
  ['topics delete', 'new', 'quiet', 'changes'],
  ['queues send', 'q 1 --id a --delay 1h', 'changes'],
  ['queues list', 'q'],
  ['queues jobs', 'q'],
  ['queues get', 'q a'],
  ['queues reschedule', 'q a --delay 2h --json', 'changes'],
  ['queues signal', 'q a go', 'changes'],
  ['queues promote', 'q a', 'changes'],
  ['queues cancel', 'q a', 'changes'],
  ['queues retry', 'q a', 'changes'],
  ['queues remove', 'q a', 'changes'],
  ['queues pause', 'q --json', 'changes'],
  ['queues resume', 'q --json', 'changes'],
  ['queues settings', 'q --set limit.running=2', 'changes'],
  ['queues schedule', 'q s 1 --every 7d', 'changes'],
  ['queues schedules', 'q'],
  ['queues unschedule', 'q s --json', 'changes'],
  ['acls add', 'ada read --topic other', 'quiet', 'changes'],
  ['acls list', ''],
  ['acls remove', 'ada read --topic other', 'quiet', 'changes'],
  ['users set', 'ada', 'quiet', 'changes'],
  ['users list', ''],
  ['users delete', 'ada', 'quiet', 'changes'],
  ['brokers add', '--id 2', 'changes'],
  ['brokers list', ''],
  ['brokers kill', '2'],
  ['brokers start', '2'],
  ['brokers stop', '2'],
  ['brokers remove', '2', 'changes'],
  ['reassign', 't --brokers 1', 'changes'],
  ['rebalance', '', 'changes'],
  ['elect', '', 'changes'],
  ['backup', 'ROOT/backup --data ROOT/data', 'local'],
  ['log verify', 'ROOT/backup', 'local'],
  ['log dump', 'ROOT/backup/broker-1/logs-checkpoint', 'local'],
];
/** It needs Redis or PostgreSQL, so interop/move.test.ts runs it with a failing output. */
const MOVE = 'queues move';

test('the table has every command', async () => {
  assert.equal(
    [...new Set([...COMMANDS.map(([command]) => command), MOVE])].sort(),
    (await allCommands()).sort(),
  );
});

test('no command exits with 0 if its output is lost, and each finishes its changes', () =>
  withDirectory((root) =>
    withCluster({ ...LISTENING, durability: 'os', dataDir: join(root, 'data') }, async (cluster) => {
      await cluster.producer().send('t', { value: 'v' });
      // Broker 2 comes and goes, so the internal topics must exist before.
      await cluster.admin.resetOffsets('other', { topics: 't', to: 0 });
      for (const fault of FAULTS) {
        for (const [command, args, ...flags] of COMMANDS) {
          const bootstrap = flags.includes('local') ? '' : `--bootstrap ${cluster.addresses[0]}`;
          const line = [command, args.replaceAll('ROOT', root), bootstrap].filter(Boolean).join(' ');
          const stop = () => flags.includes('server') && setImmediate(() => process.emit('SIGINT'));
          const streams = failing(fault, fault === 'ENOSPC' && !command.startsWith('log'), stop);
          // Each row needs the changes of those before it, and would report an error of its own without them.
          const { exitCode, err } = await withInput(['1\n'], () => runWith(streams, line));
          const isQuiet = flags.includes('quiet');
          assert.is(exitCode, isQuiet ? 0 : EXIT_CODES[fault], `${line}: ${err}`);
          const errors = err.match(/^tidemark: .*/gm) ?? [];
          assert.equal(
            errors.map((error) => error.includes(fault)),
            isQuiet || fault === 'EPIPE' ? [] : [true],
            `${line}: ${err}`,
          );
        }
      }
    }),
  ));

test('without a quorum, each change fails at once and names a broker to start', () =>
  withCluster({ durability: 'os', listen: { port: 0 } }, async (cluster) => {
    const run = (line: string) =>
      withInput(['1\n'], () => runWith({}, `${line} --bootstrap ${cluster.addresses[0]}`));
    await cluster.admin.createTopic('alone', { assignments: [[1]], config: { 'cleanup.policy': 'queue' } });
    await cluster.queue('alone').send(1);
    await cluster.queue('q').send(1);
    await cluster.admin.createTopic('near', { assignments: [[1]] });
    await cluster.admin.resetOffsets('g', { topics: 'near', to: 0 });
    await cluster.faults.kill(2);
    await cluster.faults.kill(3);
    for (const [command, args, ...flags] of COMMANDS) {
      if (!flags.includes('changes')) continue;
      const { exitCode, err } = await run(`${command} ${args}`.trim());
      assert.is(exitCode, 1, `${command}: ${err}`);
      assert.match(err, 'tidemark brokers start 2', command);
    }
    const groups = await run('groups list');
    assert.equal([groups.exitCode, groups.err.includes('__consumer_offsets')], [1, true], groups.err);
    const printed: string[] = [];
    const status = await runWith(
      { out: (text) => void printed.push(`${text}`) },
      `status --bootstrap ${cluster.addresses[0]}`,
    );
    assert.is(status.exitCode, 1);
    assert.match(printed.join(''), /^critical: .*no leader/m);
    for (const line of [
      'queues jobs alone',
      'rebalance --dry-run',
      'queues send alone 2',
      'brokers start 2',
      'topics create new',
    ])
      assert.equal(await run(line), { exitCode: 0, err: '' }, line);
  }));

test('without a quorum, a move of a queue fails at once too', () =>
  withDirectory((dataDir) =>
    withCluster({ durability: 'os', dataDir }, async (cluster) => {
      await cluster.queue('q').send(1);
      await cluster.faults.kill(2);
      await cluster.faults.kill(3);
      const { exitCode, err } = await runWith({}, `${MOVE} q --from ${dataDir} --to redis://127.0.0.1:1`);
      assert.is(exitCode, 1, err);
      assert.match(err, 'tidemark brokers start 2');
    }),
  ));

test('help and the version do not exit with 0 either if their output is lost', async () => {
  for (const line of ['--help', '--version'])
    for (const isQueued of [false, true])
      assert.is((await runWith(failing('ENOSPC', isQueued), line)).exitCode, 1);
});

async function committedBy(cluster: Cluster, group: string): Promise<number> {
  const described = await cluster.admin.describeGroup(group).catch(() => undefined);
  return Math.max(0, described?.partitions[0]?.offset ?? 0);
}

test('a group commits only records that are written, and exits with 1 if it cannot commit or is interrupted', () =>
  withCluster(LISTENING, async (cluster) => {
    const consume = `consume t --bootstrap ${cluster.addresses[0]} --group`;
    const producer = cluster.producer();
    await producer.sendBatch('t', numbered(10));
    for (const fault of FAULTS) {
      let writes = 0;
      const streams: Partial<Terminal> = {
        out: (text) => {
          if (text !== '' && ++writes === 1) void producer.sendBatch('t', numbered(10));
        },
        drained: async () => {
          await nextTick();
          if (writes > 1) throw writeError(fault);
        },
      };
      const written = cluster.status().topics.find(({ name }) => name === 't')?.partitions[0].hwm;
      const { exitCode } = await runWith(streams, `${consume} ${fault} --follow`);
      assert.equal([exitCode, await committedBy(cluster, fault)], [EXIT_CODES[fault], written]);
    }

    const interrupt = () => void process.emit('SIGINT');
    assert.is((await runWith({ out: interrupt }, `${consume} stopped --follow --count 99`)).exitCode, 1);
    assert.is(await committedBy(cluster, 'stopped'), 30);

    let denied: Promise<unknown> | undefined;
    const deny = async (): Promise<void> => {
      const bootstrap = ['--bootstrap', cluster.addresses[0]];
      denied ??= tidemark('acls', 'add', '*', 'read', '--group', 'denied', '--deny', ...bootstrap);
      await denied;
    };
    const { exitCode, err } = await runWith({ drained: deny }, `${consume} denied --count 30`);
    assert.is(exitCode, 1, err);
  }));

test('queues send sends all of its input after its output has failed', () =>
  withCluster(LISTENING, async (cluster) => {
    for (const fault of FAULTS) {
      const line = `queues send ${fault} --bootstrap ${cluster.addresses[0]}`;
      const { exitCode } = await withInput(['1\n', '2\n', '3\n'], () => runWith(failing(fault), line));
      assert.equal([exitCode, (await cluster.queue(fault).stats()).waiting], [EXIT_CODES[fault], 3]);
    }
  }));

test('a log is verified to the end, although stdout and stderr are closed', () =>
  withDataDirectory({ batches: 4, segments: 1 }, async ({ path, at }) => {
    const segment = readdirSync(at(TOPIC_LOG)).findLast((name) => name.endsWith('.log'));
    appendFileSync(at(`${TOPIC_LOG}/${segment}`), 'torn');
    const run = async (line: string): Promise<number> =>
      (await runWith({ ...failing('EPIPE'), err: failing('EPIPE').out }, line)).exitCode;
    assert.is(await run(`log verify ${path}`), 1);
    assert.is(await run(`log verify ${at('missing')}`), 2);
  }));

testWithLinux('/dev/full')('the program notices a real full disk and a real closed pipe', () =>
  withCluster(LISTENING, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const script = `
      tidemark() { "${process.execPath}" "${program}" "$@" --bootstrap ${cluster.addresses[0]}; }
      tidemark consume t --group g > /dev/full; echo $?
      seq 30000 | tidemark queues send q | head -1 > /dev/null; echo $\{PIPESTATUS[1]}`;
    const printed = await new Promise((resolve) =>
      execFile('bash', ['-c', script], (_, out) => resolve(out)),
    );
    assert.is(printed, '1\n141\n');
    assert.is(await committedBy(cluster, 'g'), 0);
    assert.is((await cluster.queue('q').stats()).waiting, 30_000);
  }),
);

test.run();
