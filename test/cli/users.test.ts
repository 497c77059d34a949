// real threads
// The commands for users.
import { Readable } from 'node:stream';
import type { ReadStream } from 'node:tty';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { runCommandLine } from '../../src/cli/program.ts';
import { Cluster } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until, withCluster } from '../threads/fixtures.ts';
import { type CommandResult, tidemark, withInput } from './fixtures.ts';

function setUser(name: string, dataDir: string): Promise<CommandResult> {
  return withInput(['secret\n'], () => tidemark('users', 'set', name, '--data', dataDir));
}

test('users set --data does not say that a secured cluster needs no login', () =>
  withDirectory((dataDir) =>
    withCluster(
      { brokers: 1, dataDir, durability: 'os', listen: { port: 0, users: {} } },
      async (cluster) => {
        assert.equal(await setUser('ada', dataDir), { exitCode: 0, out: '', err: '' });
        assert.equal(await cluster.admin.listUsers(), ['ada']);
      },
    ),
  ));

test('users set --data rejects the users of the last start that listened, although the cluster has stopped', () =>
  withDirectory(async (dataDir) => {
    const startAndStop = async (users?: Record<string, string>) =>
      (await Cluster.start({ dataDir, listen: { port: 0, users } })).close();
    await startAndStop({ admin: 'root' });
    // This command starts the cluster without listening, which must keep the names.
    assert.is((await setUser('ada', dataDir)).exitCode, 0);
    const { exitCode, err } = await setUser('admin', dataDir);
    assert.equal([exitCode, err.includes('--users')], [2, true], err);
    assert.is((await tidemark('users', '--data', dataDir)).out, 'ada\n');
    await startAndStop();
    assert.is((await setUser('admin', dataDir)).exitCode, 0);
  }));

test('users set exits with 1 after Ctrl-C at its prompt', async () => {
  const keys = { setRawMode: () => undefined } as unknown as ReadStream;
  const terminal = {
    out: () => undefined,
    err: () => undefined,
    showsProgress: false,
    hasColors: false,
    keys,
  };
  assert.is(await withInput(['abc\u0003'], () => runCommandLine(['users', 'set', 'ada'], terminal)), 1);
});

test('users set exits with 1 after Ctrl-C while it reads a pipe', async () => {
  const input = new Readable({ read: () => undefined });
  const ended = withInput(input, () => tidemark('users', 'set', 'ada'));
  await until('the command reads', () => input.listenerCount('readable') > 0);
  process.emit('SIGINT');
  input.push(null);
  assert.is((await ended).exitCode, 1);
});

test.run();
