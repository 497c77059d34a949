// real threads
// The commands for users.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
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

test.run();
