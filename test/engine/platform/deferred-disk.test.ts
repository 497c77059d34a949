import fs, { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join, posix } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { replaceFile } from '../../../src/engine/log/files/checkpoint-files.ts';
import { DiskError } from '../../../src/engine/log/files/disk.ts';
import { DeferredDisk } from '../../../src/engine/platform/deferred-disk.ts';
import { FileDisk } from '../../../src/engine/platform/file-disk.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';
import { testDiskContract } from '../log/files/disk-contract.ts';

/** All files below a directory, with their contents. */
function filesIn(root: string): Map<string, string> {
  const files = new Map<string, string>();
  for (const entry of readdirSync(root, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name);
    files.set(path.slice(root.length + 1), entry.isFile() ? readFileSync(path, 'latin1') : '');
  }
  return files;
}

testDiskContract((use) =>
  withDirectory(async (root) => {
    const disk = new DeferredDisk(new FileDisk(root), 'none');
    await use(disk);
    await disk.written();
    // What was read from memory is also on the disk.
    const compare = (directory: string): void => {
      for (const name of disk.list(directory)) {
        const path = posix.join(directory, name);
        if (name.endsWith('/')) compare(path.slice(0, -1));
        else {
          const file = disk.open(path);
          assert.is(file.read(0, file.size).toString('latin1'), filesIn(root).get(join(path)));
          file.close();
        }
      }
    };
    compare('');
  }),
);

testWithPosix('error for a directory that is opened as a file')(
  'nothing is changed after a change that has failed',
  () =>
    withDirectory(async (root) => {
      const disk = new DeferredDisk(new FileDisk(root), 'none');
      const kept = disk.open('kept', 'create');
      await disk.written();
      rmSync(join(root, 'kept'));
      disk.remove('kept');
      mkdirSync(join(root, 'made'));
      disk.open('made', 'create').close();
      disk.open('later', 'create').close();
      const isRejected = (error: unknown): void =>
        assert.ok(error instanceof DiskError && error.code === 'EISDIR');
      await disk.written().then(() => assert.unreachable(), isRejected);
      await kept.sync().then(() => assert.unreachable(), isRejected);
      kept.close();
      assert.equal(readdirSync(root), ['made']);
    }),
);

test('a failed sync rejects with a DiskError that names the file', () =>
  withDirectory(async (root) => {
    const disk = new DeferredDisk(new FileDisk(root), 'none');
    const file = disk.open('log', 'create');
    const { fdatasync } = fs;
    const cause = Object.assign(new Error('i/o error'), { code: 'EIO', syscall: 'fdatasync' });
    Object.assign(fs, { fdatasync: (_descriptor: number, done: fs.NoParamCallback) => done(cause) });
    const error = await file.sync().catch((error) => error);
    Object.assign(fs, { fdatasync });
    file.close();
    await disk.written();
    assert.instance(error, DiskError);
    assert.equal([error.operation, error.code, error.path], ['sync', 'EIO', join(root, 'log')]);
  }));

/** Replaces `broker/voter/state`, while another program deletes `path` just before the given step. */
async function replaceDuringDeletion(
  root: string,
  path: string,
  step: 'rename' | 'syncDirectory',
): Promise<DeferredDisk> {
  mkdirSync(join(root, 'broker'));
  const disk = new DeferredDisk(new FileDisk(join(root, 'broker')), 'voter');
  disk.makeDirectory('voter');
  await replaceFile(disk, 'voter/state', Buffer.from('old'));
  const temporary = disk.open('voter/state.tmp', 'create');
  temporary.write(0, [Buffer.from('new')]);
  temporary.close();
  await disk.written();
  if (step === 'rename') rmSync(join(root, path), { recursive: true });
  disk.rename('voter/state.tmp', 'voter/state');
  await disk.written();
  if (step === 'syncDirectory') rmSync(join(root, path), { recursive: true });
  await disk.syncDirectory('voter');
  return disk;
}

for (const path of ['broker/voter', 'broker/voter/state.tmp'])
  test(`a rename writes its file again if ${path} was deleted`, () =>
    withDirectory(async (root) => {
      await replaceDuringDeletion(root, path, 'rename');
      assert.equal([...filesIn(join(root, 'broker/voter'))], [['state', 'new']]);
    }));

test('a directory that was deleted before its sync can be restored', () =>
  withDirectory(async (root) => {
    const disk = await replaceDuringDeletion(root, 'broker/voter', 'syncDirectory');
    assert.ok(await disk.hasLostFiles('voter'));
    assert.equal(await disk.restore('voter'), ['voter/state']);
    assert.equal([...filesIn(join(root, 'broker/voter'))], [['state', 'new']]);
  }));

for (const step of ['rename', 'syncDirectory'] as const)
  testWithPosix('syncing directories')(`${step}() fails if the disk's root was deleted`, () =>
    withDirectory(async (root) => {
      const error = await replaceDuringDeletion(root, 'broker', step).catch((error) => error);
      assert.is(error.code, 'ENOENT');
      assert.equal(readdirSync(root), []);
    }),
  );

test('a file is restored although `rm -r` removes its emptied directory at that moment', () =>
  withDirectory(async (root) => {
    const disk = await replaceDuringDeletion(root, 'broker/voter/state', 'syncDirectory');
    const { open } = fs;
    const removeAndOpen = (...args: Parameters<typeof open>): void => {
      Object.assign(fs, { open });
      fs.rmdirSync(join(root, 'broker/voter'));
      open(...args);
    };
    Object.assign(fs, { open: removeAndOpen });
    await disk.restore('voter').finally(() => Object.assign(fs, { open }));
    assert.equal([...filesIn(join(root, 'broker/voter'))], [['state', 'new']]);
  }));

test.run();
