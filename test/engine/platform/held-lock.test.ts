import { readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  LOCK_CHECK_INTERVAL_MS,
  LOCK_STALE_MS,
  LOCK_TOUCH_INTERVAL_MS,
} from '../../../src/engine/common/limits.ts';
import { DiskError } from '../../../src/engine/log/files/disk.ts';
import { FileDisk } from '../../../src/engine/platform/file-disk.ts';
import { HeldLock, type LockFile } from '../../../src/engine/platform/held-lock.ts';
import { until } from '../../threads/fixtures.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';
import { withDirectory } from '../data-directory/directory-fixtures.ts';

const isGone = (error: unknown): boolean => error instanceof DiskError && error.code === 'ENOENT';
const lockFile = (path: string): LockFile => ({ path, mark: 'mine', touched: new Int32Array(1) });

test('a holder that stood still writes nothing once another process has taken its directory', () =>
  withDirectory(async (root) => {
    const path = join(root, '.lock');
    writeFileSync(path, 'mine');
    const clock = new FakeClock();
    const lock = new HeldLock(lockFile(path), clock);
    const disk = new FileDisk(root, { requireLock: lock.require });
    const file = disk.open('file', 'create');
    file.write(0, [Buffer.from('before')]);
    clock.lag(LOCK_STALE_MS);
    file.write(0, [Buffer.from('still mine')]);
    writeFileSync(path, 'of another process');
    clock.lag(LOCK_CHECK_INTERVAL_MS);
    assert.throws(() => file.write(0, [Buffer.from('lost')]), isGone);
    assert.throws(() => file.truncate(0), isGone);
    assert.throws(() => disk.open('new', 'create'), isGone);
    assert.throws(() => disk.rename('file', 'other'), isGone);
    assert.throws(() => disk.remove('file'), isGone);
    assert.throws(() => disk.makeDirectory('directory'), isGone);
    await file.sync().then(
      () => assert.unreachable(),
      (error) => assert.ok(isGone(error)),
    );
    assert.is(readFileSync(join(root, 'file'), 'utf8'), 'still mine');
    file.close();
    lock.stop();
  }));

test('a write does not count if the lock was taken while the holder stood still before it', () =>
  withDirectory(async (root) => {
    const path = join(root, '.lock');
    writeFileSync(path, 'mine');
    const clock = new FakeClock();
    const lock = new HeldLock(lockFile(path), clock);
    let afterCheck = (): void => undefined;
    const requireLock = (): void => {
      lock.require();
      afterCheck();
    };
    const file = new FileDisk(root, { requireLock }).open('file', 'create');
    afterCheck = () => {
      writeFileSync(path, 'of another process');
      clock.lag(LOCK_CHECK_INTERVAL_MS);
    };
    assert.throws(() => file.write(0, [Buffer.from('late')]), isGone);
    file.close();
    lock.stop();
  }));

test('a holder that runs touches its lock, and detects when it was taken or deleted', () =>
  withDirectory(async (root) => {
    const path = join(root, '.lock');
    writeFileSync(path, 'mine');
    const clock = new FakeClock();
    const lock = new HeldLock(lockFile(path), clock);
    lock.keepTouching();
    utimesSync(path, 1, 1);
    clock.advance(LOCK_TOUCH_INTERVAL_MS);
    await until('the lock is touched', () => statSync(path).mtimeMs > 1_000);
    assert.ok(lock.isOurs);
    writeFileSync(path, 'of another process');
    assert.not(lock.isOurs);
    rmSync(path);
    assert.not(lock.isOurs);
    lock.stop();
  }));

test('a broker touches only its own lock, and the main thread takes over when the broker stops', () =>
  withDirectory(async (root) => {
    const file = lockFile(join(root, '.lock'));
    writeFileSync(file.path, 'mine');
    const clock = new FakeClock();
    const [main, broker] = [new HeldLock(file, clock), new HeldLock(file, clock)];
    const isTouched = (): boolean => statSync(file.path).mtimeMs > 1_000;
    main.keepTouching();
    for (let round = 0; round < 2; round++) {
      utimesSync(file.path, 1, 1);
      assert.ok(broker.renew());
      assert.ok(isTouched());
      clock.advance(LOCK_TOUCH_INTERVAL_MS);
    }
    utimesSync(file.path, 1, 1);
    clock.advance(LOCK_TOUCH_INTERVAL_MS);
    await until('the main thread touches the lock', isTouched);
    main.stop();
    writeFileSync(file.path, 'of another process');
    utimesSync(file.path, 1, 1);
    assert.not(broker.renew());
    assert.not(isTouched());
  }));

test('a holder goes on touching its lock after it could not read it', () =>
  withDirectory(async (root) => {
    const file = { ...lockFile(join(root, 'unreachable')) };
    const clock = new FakeClock();
    new HeldLock(file, clock).keepTouching();
    clock.advance(LOCK_TOUCH_INTERVAL_MS);
    file.path = join(root, '.lock');
    writeFileSync(file.path, 'mine');
    for (let round = 0; round < 2; round++) {
      utimesSync(file.path, 1, 1);
      clock.advance(LOCK_TOUCH_INTERVAL_MS);
      await until('the lock is touched', () => statSync(file.path).mtimeMs > 1_000);
    }
  }));

test.run();
