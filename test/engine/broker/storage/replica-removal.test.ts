import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ReplicaRemoval } from '../../../../src/engine/broker/storage/replica-removal.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';

test('a close leaves the files of a removed partition to the next start', async () => {
  const disk = new FaultyDisk();
  disk.makeDirectory('a-delete');
  disk.open('a-delete/file', 'create').close();
  const loader = { disk, environment: { clock: new FakeClock() } };
  const removal = new ReplicaRemoval({} as never, {} as never, loader as never);
  removal.sweep();
  await removal.close();
  assert.equal(disk.list('a-delete'), ['file']);
});

test.run();
