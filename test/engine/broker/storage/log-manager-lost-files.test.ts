import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LostFiles } from '../../../../src/engine/broker/storage/log-manager.ts';
import { META_PROPERTIES_FILE } from '../../../../src/engine/log/files/checkpoint-files.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';

const logs = [{ directory: 't-0', segments: [{ path: 't-0/0.log' }] }] as unknown as SegmentLog[];
const isMissing = (error: unknown): boolean => error instanceof DiskError && error.code === 'ENOENT';

function diskWithLog(): FaultyDisk {
  const disk = new FaultyDisk();
  disk.makeDirectory('t-0');
  for (const path of [META_PROPERTIES_FILE, 't-0/0.log']) disk.open(path, 'create').close();
  return disk;
}

test('the files of a broker are missed once they are deleted', () => {
  for (const path of [META_PROPERTIES_FILE, 't-0/0.log']) {
    const disk = diskWithLog();
    const files = new LostFiles(disk);
    files.check(logs);
    disk.remove(path);
    assert.throws(() => files.check(logs), isMissing);
  }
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
