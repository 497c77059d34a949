// real threads
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Command } from 'commander';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BOOTSTRAP } from '../../src/cli/remote.ts';
import { describeProperties } from '../../src/engine/common/config.ts';
import { pattern, testWithPosix } from '../tools/platform.ts';
import { linesOf, TOPIC_LOG, tidemark, withDataDirectory } from './fixtures.ts';

const main = fileURLToPath(new URL('../../package/cli.js', import.meta.url));

test('help and the version exit with 0', async () => {
  for (const args of [['--help'], ['log', '--help'], ['log', 'verify', '--help'], ['help', 'log']]) {
    const { exitCode, out, err } = await tidemark(...args);
    assert.is(exitCode, 0, args.join(' '));
    assert.match(out, /^Usage: tidemark/);
    assert.is(err, '');
  }
  assert.match((await tidemark('log', 'dump', '--help')).out, /--limit <batches>[^-]*\(default:\s+all\)/);
  const { exitCode, out } = await tidemark('--version');
  assert.is(exitCode, 0);
  assert.match(out, /^\d+\.\d+\.\d+\n$/);
});

test('an empty TIDEMARK_BOOTSTRAP counts as not set', () => {
  const chosen = (addresses: string): unknown => {
    process.env.TIDEMARK_BOOTSTRAP = addresses;
    return new Command().addOption(BOOTSTRAP).parse([], { from: 'user' }).opts().bootstrap;
  };
  try {
    assert.equal(['', 'kafka:9092'].map(chosen), ['127.0.0.1:9092', 'kafka:9092']);
  } finally {
    delete process.env.TIDEMARK_BOOTSTRAP;
  }
});

test('a wrong command line exits with 2, and similar names are suggested', async () => {
  const mistakes: [string[], RegExp][] = [
    [[], /^Usage: tidemark/],
    [['log'], /^Usage: tidemark log/],
    [['lgo', 'dump', 'x'], /unknown command 'lgo'\n\(Did you mean log\?\)/],
    [
      ['verify', 'x'],
      /unknown command 'verify'\n.*\n\(did you mean tidemark topics verify or tidemark log verify\?\)/,
    ],
    [['log', 'verfy', 'x'], /unknown command 'verfy'\n\(Did you mean verify\?\)/],
    [['log', 'dump'], /missing required argument 'path'/],
    [['log', 'dump', 'x', 'y'], /too many arguments/],
    [['log', 'dump', 'x', '--record'], /unknown option '--record'\n\(Did you mean --records\?\)/],
    [['log', 'dump', 'x', '--limit', 'many'], /'many' is invalid. It must be a whole number/],
    [['log', 'dump', 'x', '--from', '-1'], /It must be a whole number/],
    [['topics', 'create', 'orders:three'], /'orders:three' is invalid.*orders:3/],
    [['topics', 'create', 'orders', '--partitions', '3'], /tidemark topics create NAME:PARTITIONS/],
    [['topics', 'create', '--partitions=3'], /tidemark topics create NAME:PARTITIONS/],
    [['topics', 'create', 'orders', '--replication-factor', '3'], /tidemark topics create NAME --replicas/],
    [['topics', '--create', '--topic', 'orders'], /tidemark topics create\?/],
    [['groups', '--describe'], /tidemark groups list\?/],
    [['topics', 'create', 'orders:3', 'orders:4'], /'orders:4' is invalid/],
    [['start', '--topic', 'orders:3', '--topic', 'orders', '--brokers', '0'], /'orders' is invalid/],
    [['consume', 'orders', '--from', '2026-02-31'], /'2026-02-31' is invalid/],
    [['groups', 'reset', 'billing', '--to', '2026-04-31T12:00Z'], /'2026-04-31T12:00Z' is invalid/],
    [['status', '--bootstrap', ''], /--bootstrap is empty/],
    [['status', '--ca', ''], /--ca is empty/],
    [['log', 'dump', '/no/such/file'], /[\\/]no.such.file does not exist\./],
    [['log', 'verify', '/no/such/file'], /[\\/]no.such.file does not exist\./],
    [['log', 'verify', 'nope'], pattern(` ${join(process.cwd(), 'nope')} does not exist.`)],
  ];
  for (const [args, message] of mistakes) {
    const { exitCode, out, err } = await tidemark(...args);
    assert.is(exitCode, 2, args.join(' '));
    assert.match(err, message);
    assert.is(out, '');
  }
});

test('a path without a log is rejected, and the message names what was expected', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-cli-'));
  try {
    writeFileSync(join(directory, 'notes.txt'), 'hello');
    for (const command of ['verify', 'dump']) {
      const { exitCode, err } = await tidemark('log', command, directory);
      assert.is(exitCode, 2);
      assert.match(err, /holds no log: expected a data directory \(with cluster.json\)/);
    }
    const dumped = await tidemark('log', 'dump', join(directory, 'notes.txt'));
    assert.is(dumped.exitCode, 2);
    assert.match(dumped.err, /notes.txt is not a file of a log: expected one such as 0{20}\.log/);
    const verified = await tidemark('log', 'verify', join(directory, 'notes.txt'));
    assert.is(verified.exitCode, 2);
    assert.match(verified.err, /is not a segment/);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

test('every topic property is printed, as text and as JSON', async () => {
  const { exitCode, out } = await tidemark('topic-properties');
  assert.is(exitCode, 0);
  for (const { name, help } of describeProperties()) assert.ok(out.includes(`${name}\n  ${help}\n`), name);
  const { out: json } = await tidemark('topic-properties', '--json');
  assert.is(linesOf(json).length, describeProperties().length);
});

testWithPosix('bash')(
  'the program sets the exit code, and ends quietly when its output is closed',
  async () => {
    await withDataDirectory({ batches: 400, segments: 2 }, async ({ at }) => {
      const run = (...args: string[]) =>
        spawnSync(process.execPath, [main, ...args], { encoding: 'utf8', timeout: 20_000 });
      const verified = run('log', 'verify', at(''));
      assert.is(verified.status, 0, verified.stderr);
      assert.match(verified.stdout, /2 partitions: no problems\./);
      assert.is(run('log', 'dump', at('')).status, 2);
      const script = `"${process.execPath}" "${main}" log dump --records "${at(TOPIC_LOG)}" | head -n 1; exit $\{PIPESTATUS[0]}`;
      const { status, stdout, stderr } = spawnSync('bash', ['-c', script], {
        encoding: 'utf8',
        timeout: 20_000,
      });
      assert.is(stderr, '');
      assert.is(status, 141);
      assert.is(stdout.split('\n').length, 2);
    });
  },
);

test.run();
