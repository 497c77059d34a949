// own process: it counts the open file descriptors
import fs, { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readWhole } from '../../../src/engine/log/files/checkpoint-files.ts';
import { type Disk, DiskError } from '../../../src/engine/log/files/disk.ts';
import { FileDisk } from '../../../src/engine/platform/file-disk.ts';
import { asPlatform, testWithLinux, testWithPosix } from '../../tools/platform.ts';
import { testDiskContract } from '../log/files/disk-contract.ts';

async function inDirectory(use: (disk: Disk, root: string) => void | Promise<void>): Promise<void> {
  const root = mkdtempSync(join(tmpdir(), 'tidemark-disk-'));
  try {
    await use(new FileDisk(root), root);
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
}

testDiskContract(inDirectory);

/** Replaces functions of node:fs while `use` runs. */
function withCalls(calls: Partial<typeof fs>, use: () => void): void {
  const before = Object.fromEntries(Object.keys(calls).map((name) => [name, fs[name as keyof typeof fs]]));
  Object.assign(fs, calls);
  syncBuiltinESMExports();
  try {
    use();
  } finally {
    Object.assign(fs, before);
    syncBuiltinESMExports();
  }
}

test('partial writes are continued', () =>
  inDirectory((disk) => {
    const { writeSync, writevSync } = fs;
    let short = 0;
    const calls = {
      writeSync: (fd: number, bytes: Uint8Array, offset: number, length: number, position: number) => {
        short += 1;
        return writeSync(fd, bytes, offset, Math.min(length, 7), position);
      },
      writevSync: (fd: number, pieces: readonly Uint8Array[], position: number) => {
        short += 1;
        const cut = Buffer.concat(pieces).subarray(0, 25);
        return writevSync(fd, [cut], position);
      },
    };
    withCalls(calls as unknown as Partial<typeof fs>, () => {
      const file = disk.open('a', 'create');
      const pieces = [10, 10, 10, 0, 1, 40].map((length, n) => Buffer.alloc(length, 0x41 + n));
      file.write(5, pieces);
      file.write(76, [Buffer.alloc(20, 0x61)]);
      assert.ok(short > 10);
      const wanted = Buffer.concat([Buffer.alloc(5), ...pieces, Buffer.alloc(20, 0x61)]);
      assert.ok(file.read(0, 1000).equals(wanted));
      assert.is(file.size, 96);
      file.close();
    });
  }));

test('after a write that fails half-way, the size is that of the file', () =>
  inDirectory((disk, root) => {
    const { writeSync } = fs;
    let calls = 0;
    const failing = (fd: number, bytes: Uint8Array, offset: number, _length: number, position: number) => {
      calls += 1;
      if (calls === 3) throw Object.assign(new Error('full'), { code: 'ENOSPC', syscall: 'write' });
      return writeSync(fd, bytes, offset, 10, position);
    };
    withCalls({ writeSync: failing as unknown as typeof writeSync }, () => {
      const file = disk.open('a', 'create');
      assert.throws(
        () => file.write(0, [Buffer.alloc(50, 1)]),
        (error: unknown) =>
          error instanceof DiskError && error.code === 'ENOSPC' && error.cause !== undefined,
      );
      assert.is(file.size, 20);
      assert.is(statSync(join(root, 'a')).size, 20);
      file.close();
    });
  }));

testWithLinux('/dev/full')('an error of a full device has its code, the absolute path and its meaning', () =>
  inDirectory((disk, root) => {
    symlinkSync('/dev/full', join(root, 'full'));
    const file = disk.open('full');
    for (const pieces of [[Buffer.from('a')], [Buffer.from('a'), Buffer.from('b')]]) {
      assert.throws(
        () => file.write(0, pieces),
        (error: unknown) =>
          error instanceof DiskError &&
          error.code === 'ENOSPC' &&
          error.path === join(root, 'full') &&
          error.message === `write ${join(root, 'full')}: ENOSPC, no space is left on the device`,
      );
    }
    file.close();
  }),
);

test('files are stored in the directory under their names', () =>
  inDirectory((disk, root) => {
    disk.makeDirectory('topic-0');
    const file = disk.open('topic-0/a.log', 'create');
    file.write(0, [Buffer.from('bytes')]);
    assert.is(readFileSync(join(root, 'topic-0', 'a.log'), 'utf8'), 'bytes');
    assert.is(disk.locate('topic-0/a.log'), join(root, 'topic-0', 'a.log'));
    assert.is(disk.locate(''), root);
    file.close();
  }));

testWithPosix('symbolic links for all users')(
  'a link to a directory is listed as a directory, and a broken link as a file',
  () =>
    inDirectory((disk, root) => {
      disk.makeDirectory('real');
      symlinkSync(join(root, 'real'), join(root, 'linked'));
      symlinkSync(join(root, 'nowhere'), join(root, 'broken'));
      assert.equal(disk.list(''), ['broken', 'linked/', 'real/']);
    }),
);

testWithLinux('/proc')(
  'every descriptor is closed: of handles, of renamed and removed files, and of syncs',
  () =>
    inDirectory(async (disk) => {
      const before = readdirSync('/proc/self/fd').length;
      const syncs: Promise<void>[] = [];
      for (let n = 0; n < 10; n++) {
        const file = disk.open(`${n}`, 'create');
        const again = disk.open(`${n}`);
        if (n % 3 === 1) disk.rename(`${n}`, 'renamed');
        if (n % 3 === 2) disk.remove(`${n}`);
        syncs.push(file.sync(), again.sync(), disk.syncDirectory(''));
        file.close();
        again.close();
      }
      await Promise.all(syncs);
      assert.is(readdirSync('/proc/self/fd').length, before);
    }),
);

test('on Windows, the files that are in the way of a rename are closed, and their syncs still count', () =>
  inDirectory((disk) =>
    asPlatform('win32', async () => {
      disk.makeDirectory('old');
      disk.open('new', 'create').close();
      const files = ['replaced', 'old/moved'].map((path) => disk.open(path, 'create'));
      const syncs = files.map((file) => file.sync());
      const calls: string[] = [];
      const noted = (name: 'fdatasyncSync' | 'closeSync' | 'renameSync') => {
        const real = fs[name] as (...args: unknown[]) => void;
        return { [name]: (...args: unknown[]) => calls.push(name) && real(...args) };
      };
      withCalls({ ...noted('fdatasyncSync'), ...noted('closeSync'), ...noted('renameSync') }, () => {
        disk.rename('new', 'replaced');
        disk.rename('old', 'other');
        for (const file of files) assert.throws(() => file.read(0, 1), /after it was closed/);
        for (const file of files) file.close();
      });
      const steps = ['fdatasyncSync', 'closeSync', 'renameSync'];
      assert.equal(calls, [...steps, ...steps]);
      await Promise.all(syncs);
      assert.equal(disk.list(''), ['other/', 'replaced']);
    }),
  ));

test('on Windows, a rename waits for another process to close the file', () =>
  inDirectory((disk) =>
    asPlatform('win32', async () => {
      const real = fs.renameSync;
      let refusals = 3;
      const renameSync: typeof real = (from, to) => {
        if (refusals-- > 0) throw Object.assign(new Error('open'), { code: 'EPERM', syscall: 'rename' });
        real(from, to);
      };
      disk.open('a', 'create').close();
      withCalls({ renameSync }, () => disk.rename('a', 'b'));
      assert.equal(disk.list(''), ['b']);
    }),
  ));

test('a large read grows the shared scratch buffer, which later reads reuse', () =>
  inDirectory((disk) => {
    const file = disk.open('a', 'create');
    file.write(0, [Buffer.alloc(300_000, 5)]);
    const large = file.read(0, 1e9);
    assert.ok(large.equals(Buffer.alloc(300_000, 5)));
    assert.is(file.read(0, 10).buffer, large.buffer);
    file.close();
  }));

test('a relative path is rejected', () => {
  assert.throws(() => new FileDisk('data'), /must be an absolute path, not 'data'/);
});

test('a reader needs no right to write, and does not keep a writer from writing', () =>
  inDirectory((disk) => {
    disk.open('file', 'create').close();
    const { openSync } = fs;
    const readOnly: typeof openSync = (path, flags) => {
      if (flags === fs.constants.O_RDONLY) return openSync(path, flags);
      throw Object.assign(new Error(), { code: 'EROFS', syscall: 'open' });
    };
    withCalls({ openSync: readOnly }, () => assert.equal(readWhole(disk, 'file'), Buffer.alloc(0)));
    const [reader, writer] = [disk.open('file', 'read'), disk.open('file')];
    writer.write(0, [Buffer.from('new')]);
    assert.is(`${readWhole(disk, 'file')}`, 'new');
    for (const file of [reader, writer]) file.close();
  }));

test.run();
