// real threads
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { join, resolve } from 'node:path';
import type { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { TidemarkError } from '../../../src/engine/common/errors.ts';
import { DirectoryLock, lockHolder } from '../../../src/engine/data-directory/directory-lock.ts';
import { decodeHolder, type Holder, stateOf } from '../../../src/engine/data-directory/lock-holder.ts';
import { CONTAINER, containerObstacle } from '../../cluster/processes/process-fixtures.ts';
import { until } from '../../threads/fixtures.ts';
import {
  asPlatform,
  isWindows,
  pattern,
  testUnless,
  testWithLinux,
  testWithPosix,
} from '../../tools/platform.ts';
import { assertRejected, rejection } from '../client/error-assertions.ts';
import { withDirectory } from './directory-fixtures.ts';

const TAKERS = 5;
const ROUNDS = 2;

const threads = new Set<Worker>();
process.on('worker', (thread) => threads.add(thread.once('exit', () => threads.delete(thread))));

const assertLocked = (directory: string, message?: RegExp): Promise<unknown> =>
  assertRejected(DirectoryLock.acquire(directory), 'DATA_DIRECTORY_LOCKED', message);

interface Taker {
  readonly child: ChildProcess;
  /** Its next line of output. */
  line(): Promise<string>;
  take(): Promise<string>;
}

/**
 * A child process that takes the lock on request, reports the result, and holds the lock until it is ended.
 */
async function taker(
  directory: string,
  within: readonly string[] = [],
  flags: readonly string[] = [],
): Promise<Taker> {
  const module = new URL('../../../src/engine/data-directory/directory-lock.js', import.meta.url).href;
  const script = `import { DirectoryLock } from ${JSON.stringify(module)};
    process.stdin.on('data', async (text) => {
      if (String(text).startsWith('block')) {
        console.log('blocked');
        for (;;);
      }
      try { await DirectoryLock.acquire(${JSON.stringify(directory)}); console.log('taken'); }
      catch (error) { console.log(error.code + ' ' + error.message); }
    });
    console.log('ready');`;
  const [program, ...args] = [...within, process.execPath, ...flags, '--input-type=module', '-e', script];
  const child = spawn(program, args, { timeout: 20_000 });
  const line = (): Promise<string> =>
    new Promise((resolve, reject) => {
      child.stdout.once('data', (chunk: Buffer) => resolve(chunk.toString().trim()));
      child.once('exit', () => reject(new Error('the taker has ended')));
    });
  await line();
  const take = (): Promise<string> => {
    const response = line();
    child.stdin.write('now\n');
    return response;
  };
  return { child, line, take };
}

async function killed(child: ChildProcess): Promise<void> {
  const ended = new Promise((resolve) => child.once('exit', resolve));
  child.kill('SIGKILL');
  await ended;
}

/** The lock of a process of this machine that was killed. */
async function leaveDead(root: string, token: string, changes: object = {}): Promise<void> {
  const lock = await DirectoryLock.acquire(root);
  const text = readFileSync(join(root, '.lock'), 'utf8');
  await lock.release();
  const socket = `.lock.${token}.socket`;
  const server = createServer();
  await new Promise<void>((listens) => server.listen(join(root, 'socket'), listens));
  // Node.js would remove it when it closes the server.
  renameSync(join(root, 'socket'), join(root, socket));
  server.close();
  writeFileSync(join(root, '.lock'), JSON.stringify({ ...JSON.parse(text), socket, token, ...changes }));
}

test('a second cluster of the same process is rejected', () =>
  withDirectory(async (root) => {
    const lock = await DirectoryLock.acquire(root);
    assert.is((await lockHolder(root))?.pid, process.pid);
    await assertLocked(root, pattern(`${root} is in use by this process (pid ${process.pid})`));
    await lock.release();
    assert.is(await lockHolder(root), undefined);
    await (await DirectoryLock.acquire(root)).release();
    assert.equal(readdirSync(root), []);
  }));

test('a live process keeps its lock, also while it stands still, and a killed one does not', () =>
  withDirectory(async (root) => {
    const { child, line, take } = await taker(root);
    assert.is(await take(), 'taken');
    await assertLocked(root, new RegExp(`process with pid ${child.pid}\\.`));
    const blocked = line();
    child.stdin?.write('block\n');
    await blocked;
    await assertLocked(root);
    if (!isWindows) {
      child.kill('SIGSTOP');
      await assertLocked(root);
    }
    await killed(child);
    assert.is(await lockHolder(root), undefined);
    await (await DirectoryLock.acquire(root)).release();
    assert.equal(readdirSync(root), []);
  }));

testUnless(containerObstacle)(
  'of two containers that share a directory, the second gets it once the first has ended',
  () =>
    withDirectory(async (root) => {
      const [first, second] = await Promise.all([taker(root, CONTAINER), taker(root, CONTAINER)]);
      try {
        assert.is(await first.take(), 'taken');
        // Both are process 1.
        assert.match(await second.take(), /^DATA_DIRECTORY_LOCKED .* pid 1\b/);
        await assertLocked(root, /pid 1\b/);
        await killed(first.child);
        await until('the second gets it', async () => (await second.take()) === 'taken');
        await assertLocked(root);
      } finally {
        await Promise.all(
          [first, second].map(({ child }) => child.exitCode ?? child.signalCode ?? killed(child)),
        );
      }
      await until('the second has ended too', async () => (await lockHolder(root)) === undefined);
    }),
);

test('a container that started in the same moment, with the same pid and name, is not taken for this process', () =>
  withDirectory(async (root) => {
    const lock = await DirectoryLock.acquire(root);
    const path = join(root, '.lock');
    const text = readFileSync(path, 'utf8');
    writeFileSync(path, text.replace(/"namespace":"[^"]*"/, '"namespace":"another"'));
    await assertLocked(root, new RegExp(`the process with pid ${process.pid} in another container`));
    writeFileSync(path, text);
    await lock.release();
  }));

testWithPosix('zombies')(
  'a process that has ended does not keep its lock, though its parent never asks for the exit code',
  () =>
    withDirectory(async (root) => {
      const module = new URL('../../../src/engine/data-directory/directory-lock.js', import.meta.url).href;
      const script = `import { DirectoryLock } from ${JSON.stringify(module)};
      await DirectoryLock.acquire(${JSON.stringify(root)});
      process.kill(process.pid, 'SIGKILL');`;
      const args = ['-c', '"$0" --input-type=module -e "$1" & exec sleep 20', process.execPath, script];
      const parent = spawn('sh', args, { timeout: 20_000 });
      try {
        await until('the lock was taken', () => existsSync(join(root, '.lock')));
        await until('its holder has ended', async () => (await lockHolder(root)) === undefined);
        assert.is(parent.exitCode, null);
      } finally {
        await killed(parent);
      }
    }),
);

test('of many processes that take over a dead lock at once, exactly one gets it', () =>
  withDirectory(async (root) => {
    for (let round = 0; round < ROUNDS; round++) {
      const takers = await Promise.all(Array.from({ length: TAKERS }, () => taker(root)));
      try {
        const responses = await Promise.all(takers.map(({ take }) => take()));
        assert.is(responses.filter((response) => response === 'taken').length, 1, responses.join('\n'));
        const rejected = responses.filter((response) => response !== 'taken');
        for (const response of rejected) assert.match(response, /^DATA_DIRECTORY_LOCKED .* pid \d+\./);
      } finally {
        // The lock of this round is the dead lock of the next one.
        await Promise.all(takers.map(({ child }) => killed(child)));
      }
      assert.ok(existsSync(join(root, '.lock')));
    }
  }));

testWithPosix('socket files')('a holder on another machine keeps its lock while it touches it', () =>
  withDirectory(async (root) => {
    const path = join(root, '.lock');
    await leaveDead(root, 'elsewhere', { boot: 'of the other machine', host: 'other' });
    const touches = setInterval(() => utimesSync(path, 1, 1), 100);
    await assertLocked(root, /on 'other'\./);
    clearInterval(touches);
    const lock = await DirectoryLock.acquire(root, 300);
    assert.ok(lock.isOurs);
    await lock.release();
    assert.equal(readdirSync(root), []);
  }),
);

test('a socket that was deleted, and a path that is too long for one, do not let others in', () =>
  withDirectory(async (root) => {
    const path = join(root, 'long'.repeat(40));
    mkdirSync(path);
    const lock = await DirectoryLock.acquire(path);
    await assertLocked(path);
    for (const name of readdirSync(path)) if (name.endsWith('.socket')) rmSync(join(path, name));
    await assertLocked(path);
    await lock.release();
    assert.equal(readdirSync(path), []);
  }));

test('a killed process does not keep its lock because another one has its pid', () =>
  withDirectory(async (root) => {
    const path = join(root, '.lock');
    const { child, take } = await taker(root);
    assert.is(await take(), 'taken');
    await killed(child);
    writeFileSync(path, readFileSync(path, 'utf8').replace(`"pid":${child.pid}`, `"pid":${process.pid}`));
    await (await DirectoryLock.acquire(root, 0)).release();
  }));

/** Runs as on macOS, with the lock of a live process whose socket refuses connections. */
function withRefusingHolder(run: (root: string, child: ChildProcess) => Promise<void>): Promise<void> {
  return withDirectory(async (root) => {
    const { child } = await taker(root);
    try {
      await asPlatform('darwin', async () => {
        await leaveDead(root, 'refuses', { pid: child.pid });
        await run(root, child);
      });
    } finally {
      await killed(child);
    }
  });
}

const testWithPs = testUnless(!isWindows && existsSync('/bin/ps') ? undefined : 'there is no /bin/ps');

testWithPs('on macOS, where a full backlog refuses connections too, a stopped holder keeps its lock', () =>
  withRefusingHolder(async (root, child) => {
    child.kill('SIGSTOP');
    const args = ['-o', 'stat=', '-p', String(child.pid)];
    await until('it is stopped', () => String(execFileSync('/bin/ps', args)).includes('T'));
    await assertRejected(DirectoryLock.acquire(root, 0), 'DATA_DIRECTORY_LOCKED');
  }),
);

testWithPs('on macOS, a running holder that refuses connections keeps its lock while it touches it', () =>
  withRefusingHolder(async (root) => {
    const touches = setInterval(() => utimesSync(join(root, '.lock'), 1, 1), 100);
    await assertLocked(root).finally(() => clearInterval(touches));
    await (await DirectoryLock.acquire(root, 0)).release();
  }),
);

testWithPs('on macOS, a process that started after the lock was last touched is not its holder', () =>
  withRefusingHolder(async (root) => {
    const path = join(root, '.lock');
    const text = readFileSync(path, 'utf8');
    const holder = decodeHolder(text) as Holder;
    // A reboot empties the temporary directory, which has the sockets of long paths.
    rmSync(resolve(root, holder.socket));
    assert.is(await stateOf(path, { text, touchedMs: Date.now() }, holder, 0), 'unreachable');
    assert.is(await stateOf(path, { text, touchedMs: Date.now() - 600_000 }, holder, 0), 'dead');
  }),
);

test('a process that has lost its lock does not remove that of the next owner', () =>
  withDirectory(async (root) => {
    const lost = await DirectoryLock.acquire(root);
    const path = join(root, '.lock');
    writeFileSync(path, readFileSync(path, 'utf8').replace(/"token":"\w+"/, '"token":"another"'));
    assert.not(lost.isOurs);
    await lost.release();
    assert.equal(readdirSync(root), ['.lock']);
  }));

testWithLinux('sockets that prove the end of their holder')(
  'a process that died in the middle of a takeover does not keep others out',
  () =>
    withDirectory(async (root) => {
      // A dead lock, and the lock of a dead process that was replacing it.
      const path = join(root, '.lock');
      await leaveDead(root, 'first');
      const first = readFileSync(path);
      const right = `${path}.${createHash('sha256').update(first).digest('hex').slice(0, 16)}`;
      renameSync(path, join(root, 'first'));
      await leaveDead(root, 'second');
      renameSync(path, right);
      renameSync(join(root, 'first'), path);
      const lock = await DirectoryLock.acquire(root);
      await assertLocked(root, /this process/);
      await lock.release();
      assert.equal(readdirSync(root), []);
    }),
);

test('an unreadable lock is rejected, again and again', () =>
  withDirectory(async (root) => {
    const path = join(root, '.lock');
    const assertUnreadable = (message: RegExp): Promise<void> =>
      DirectoryLock.acquire(root).then(
        () => assert.unreachable(),
        (error: TidemarkError) => {
          assert.ok(rejection('DATA_DIRECTORY_INVALID', message)(error) && !error.retriable, String(error));
        },
      );
    for (const text of ['', '{}', 'pid 5', '{"pid":-1,"startTime":"","token":""}']) {
      writeFileSync(path, text);
      await assertUnreadable(pattern(`${path} is a lock file`));
    }
    rmSync(path);
    mkdirSync(path);
    await assertUnreadable(pattern(`${path} is a directory`));
    assert.equal(readdirSync(root), ['.lock']);
  }));

test('a process whose temporary file a rival has removed tries again', () =>
  withDirectory(async (root) => {
    let removals = 0;
    const removeBeforeLink = (thread: Worker): void => {
      const post = thread.postMessage.bind(thread);
      thread.postMessage = (call) => {
        if (call[0] === 'link' && removals++ === 0) rmSync(call[1][0]);
        post(call);
      };
    };
    await until('the threads of earlier tests have ended', () => threads.size === 0);
    process.on('worker', removeBeforeLink);
    const lock = await DirectoryLock.acquire(root).finally(() => process.off('worker', removeBeforeLink));
    assert.equal([lock.isOurs, removals], [true, 2]);
    await lock.release();
  }));

test("a process whose clock is far ahead of the files' times keeps the new files of its rivals", () =>
  withDirectory(async (root) => {
    const ofRival = ['.lock.0123456789abcdef.tmp', '.lock.0123456789abcdef.socket'];
    for (const name of ofRival) writeFileSync(join(root, name), '');
    const ahead = 'data:text/javascript,const{now}=Date;Date.now=()=>now()+86400000';
    const { child, take } = await taker(root, [], [`--import=${ahead}`]);
    try {
      assert.is(await take(), 'taken');
      assert.ok(ofRival.every((name) => existsSync(join(root, name))));
    } finally {
      await killed(child);
    }
  }));

testWithLinux('/dev/full')(
  'a full disk is left as it was, and the next start removes the remains of dead processes',
  () =>
    withDirectory(async (root) => {
      // An I/O thread writes the lock, so it is told to write to a device that is always full.
      const full = openSync('/dev/full', 'w');
      const fill = (thread: Worker): void => {
        const post = thread.postMessage.bind(thread);
        thread.postMessage = (call) => post(call[0] === 'writeFile' ? [call[0], [full, 'text']] : call);
      };
      await until('the threads of earlier tests have ended', () => threads.size === 0);
      process.on('worker', fill);
      try {
        await DirectoryLock.acquire(root).then(
          () => assert.unreachable(),
          (error: NodeJS.ErrnoException) => assert.is(error.code, 'ENOSPC'),
        );
      } finally {
        process.off('worker', fill);
        closeSync(full);
      }
      assert.equal(readdirSync(root), []);
      const young = '.lock.fedcba9876543210.tmp';
      const old = ['.lock.0123456789abcdef.tmp', '.lock.0123456789abcdef.socket'];
      for (const name of [young, ...old]) writeFileSync(join(root, name), '');
      for (const name of old) utimesSync(join(root, name), 1, 1);
      const lock = await DirectoryLock.acquire(root);
      const { socket } = (await lockHolder(root)) as Holder;
      assert.equal(
        readdirSync(root)
          .filter((name) => name !== socket)
          .sort(),
        ['.lock', young],
      );
      await lock.release();
      assert.equal(readdirSync(root), [young]);
    }),
);

test.run();
