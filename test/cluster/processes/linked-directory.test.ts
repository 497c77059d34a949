// time limit: 180 s
// Each release of an application has a link to the shared data directory, and is deleted after the next has started.
// real threads

import { existsSync, mkdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, openQueue } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { type Sharing, valuesIn, withSharing } from './process-fixtures.ts';

/** Creates a release whose `data` is a link to the shared directory. */
function newRelease({ root, dataDir }: Sharing, name: string) {
  const release = join(root, name);
  for (const path of [dataDir, release]) mkdirSync(path, { recursive: true });
  symlinkSync(dataDir, join(release, 'data'), 'junction');
  return { link: join(release, 'data'), remove: () => rmSync(release, { recursive: true }) };
}

for (const [what, below] of [
  ['a directory', ''],
  ['a directory that it has created', 'app/log'],
]) {
  test(`a host keeps serving ${what} after its link is deleted`, () =>
    withSharing(async (sharing) => {
      const [old, next] = [newRelease(sharing, 'old'), newRelease(sharing, 'next')];
      const cluster = await Cluster.start({ dataDir: join(old.link, below) });
      try {
        const client = await sharing.open({ dataDir: join(next.link, below) });
        old.remove();
        await client.producer().send('t', { value: 'a' });
        await cluster.faults.restart(1);
        await cluster.backup(join(sharing.root, 'backup'));
        assert.equal(await valuesIn(cluster, 't'), ['a']);
      } finally {
        await cluster.close({ timeoutMs: 0 });
      }
    }));
}

test('a process takes over after its link is deleted', () =>
  withSharing(async (sharing) => {
    const { link, remove } = newRelease(sharing, 'old');
    const first = await sharing.open();
    const standby = await sharing.open({ dataDir: link });
    remove();
    await first.close();
    await standby.producer().send('t', { value: 'a' });
    assert.ok(standby.isHost);
  }));

test('queues share a directory under all of its paths, even under a link that is deleted by now', () =>
  withSharing(async (sharing) => {
    const { link, remove } = newRelease(sharing, 'old');
    const first = await openQueue('q', { dataDir: link });
    try {
      // Only queues that share a client must agree on their options.
      const other = openQueue('q', { dataDir: sharing.dataDir, host: false });
      await assertRejected(
        other.then((queue) => queue.close()),
        'INVALID_ARGUMENT',
      );
      await first.send('a');
      remove();
      const second = await openQueue('q', { dataDir: link });
      assert.is((await second.stats().finally(() => second.close())).waiting, 1);
      assert.not.ok(existsSync(link));
    } finally {
      await first.close({ timeoutMs: 0 });
    }
  }));

test('a backup is completed after the link to its target is deleted', () =>
  withSharing(async (sharing) => {
    const { link, remove } = newRelease(sharing, 'old');
    const client = await sharing.open({ dataDir: join(sharing.root, 'source') });
    await client.producer().send('t', { value: 'a' });
    const backup = client.backup(link);
    remove();
    await backup;
    assert.equal(await valuesIn(await sharing.open(), 't'), ['a']);
  }));

test('a link that now leads to a missing directory does not open the one that it led to before', () =>
  withSharing(async (sharing) => {
    const { link } = newRelease(sharing, 'release');
    await (await Cluster.start({ dataDir: link })).close();
    rmSync(link);
    symlinkSync(join(sharing.root, 'not mounted'), link, 'junction');
    const started = Cluster.start({ dataDir: link }).then((cluster) => cluster.close());
    await assertRejected(started, 'DATA_DIRECTORY_INVALID');
  }));

test.run();
