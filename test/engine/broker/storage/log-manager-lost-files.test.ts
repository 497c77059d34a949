import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LostFiles } from '../../../../src/engine/broker/storage/log-manager.ts';
import {
  encodeChecked,
  META_PROPERTIES_FILE,
  replaceFileNow,
} from '../../../../src/engine/log/files/checkpoint-files.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';

const logs = [{ directory: 't-0', segments: [{ path: 't-0/0.log' }] }] as unknown as SegmentLog[];
const isMissing = (error: unknown): boolean => error instanceof DiskError && error.code === 'ENOENT';

function diskWithLog(): FaultyDisk {
  const disk = new FaultyDisk();
  disk.makeDirectory('t-0');
  disk.open('t-0/0.log', 'create').close();
  replaceFileNow(disk, META_PROPERTIES_FILE, encodeChecked('one'));
  return disk;
}

test('a deleted segment is marked as corrupt, and a deleted directory is a loss', () => {
  const disk = diskWithLog();
  const files = new LostFiles(disk);
  files.check(logs);
  const [segment] = logs[0].segments;
  assert.is(segment.corruption, undefined);
  disk.remove(segment.path);
  files.check(logs);
  assert.is(segment.corruption?.path, segment.path);
  disk.rename('t-0', 'elsewhere');
  assert.throws(() => files.check(logs), isMissing);
});

test('the meta.properties of another directory is a loss, but a corrupt or missing one is not', () => {
  const disk = diskWithLog();
  const files = new LostFiles(disk);
  disk.flipBit(META_PROPERTIES_FILE, 1);
  files.check(logs);
  disk.remove(META_PROPERTIES_FILE);
  files.check(logs);
  replaceFileNow(disk, META_PROPERTIES_FILE, encodeChecked('other'));
  assert.throws(() => files.check(logs), isMissing);
});

test('a disk that will not list or open a file has not lost it', () => {
  for (const kind of ['open', 'list'] as const) {
    const disk = diskWithLog();
    const files = new LostFiles(disk);
    disk.fail({ kind, nth: 1, code: 'EMFILE' });
    files.check(logs);
    files.check(logs);
  }
});

test.run();
