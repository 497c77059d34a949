// real threads
// The commands for users.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { withCluster } from '../threads/fixtures.ts';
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

test.run();
