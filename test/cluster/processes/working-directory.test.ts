// time limit: 180 s
// Processes whose working directory is deleted, as `next build` does to a standalone server. Node.js starts no thread then.
// real threads

import { existsSync, mkdirSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { until } from '../../threads/fixtures.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { type Sharing, withSharing } from './process-fixtures.ts';

const sourceUrl = (path: string): URL => new URL(`../../../src/${path}`, import.meta.url);
const testDeleting = testWithPosix('deleting the working directory');

/** Starts a process, runs `start` there, and then replaces its working directory with an empty one. */
async function withoutDirectory({ root, spawn }: Sharing, start: string, entry?: URL) {
  const directory = join(root, 'standalone');
  mkdirSync(directory);
  const peer = spawn([], entry);
  await peer.run(`process.chdir(${JSON.stringify(directory)}); ${start}`);
  rmSync(directory, { recursive: true });
  mkdirSync(directory);
  return peer;
}

/** Code that connects `client`, and resolves `warning` when it warns of the working directory. */
const connecting = ({ dataDir }: Sharing, hostOptions = ''): string => `
  const logger = { info() {}, error() {} };
  globalThis.warning = new Promise((resolve) => {
    logger.warn = (_, message) => message.includes('working directory') && resolve();
  });
  globalThis.client = await connect({ dataDir: ${JSON.stringify(dataDir)}, host: { logger, ${hostOptions} } });`;

for (const [what, start] of [
  ['has cached', 'process.cwd()'],
  ['has not cached', ''],
]) {
  testDeleting(`a start asks for a restart and writes nothing, if Node.js ${what} the directory`, () =>
    withSharing(async (sharing) => {
      const peer = await withoutDirectory(sharing, start);
      for (const options of [{ dataDir: sharing.dataDir }, { dataDir: './data' }, { durability: 'memory' }]) {
        await assertRejected(
          peer.run(`await openQueue('q', ${JSON.stringify(options)})`),
          'RESTART_REQUIRED',
        );
        await assertRejected(peer.run(`await Cluster.start(${JSON.stringify(options)})`), 'RESTART_REQUIRED');
      }
      assert.not.ok(existsSync(sharing.dataDir));
    }),
  );
}

testDeleting('a second queue opens by the relative path of a link that was deleted with the directory', () =>
  withSharing(async (sharing) => {
    mkdirSync(sharing.dataDir);
    const open = `await openQueue('q', { dataDir: './data' })`;
    const peer = await withoutDirectory(
      sharing,
      `process.getBuiltinModule('node:fs').symlinkSync('../data', 'data'); await (${open}).send('a');`,
    );
    assert.is(await peer.run(`return (await (${open}).stats()).waiting`), 1);
  }),
);

testDeleting('a process that cannot take over warns, leaves the lock alone, and joins the next host', () =>
  withSharing(async (sharing) => {
    const { dataDir } = sharing;
    const first = await sharing.open();
    // With an HTTP server, a takeover acquires the lock before it starts any thread.
    const standby = await withoutDirectory(sharing, connecting(sharing, 'http: { port: 0 }'));
    await first.close();
    await standby.run('await warning');
    // health() waits for a host for longer than the pause between two takeovers.
    const { mtimeMs } = statSync(dataDir);
    assert.is(await standby.run('return (await client.health()).ready.ok'), false);
    assert.is(statSync(dataDir).mtimeMs, mtimeMs);
    assert.ok((await sharing.open()).isHost);
    await standby.run(`await client.producer().send('t', { value: 'a' })`);
  }),
);

testDeleting('a host that has lost its last broker lets another process take over', () =>
  withSharing(async (sharing) => {
    const host = await withoutDirectory(
      sharing,
      `process.on('worker', (thread) => { if (thread.constructor.name !== 'Worker') globalThis.broker = thread; });
      ${connecting(sharing)}
      await client.producer().send('t', { value: 'a' });`,
    );
    const standby = await sharing.open();
    await host.run(
      `const { terminateSafely } = await import('${sourceUrl('engine/platform/thread-end.js')}');
      await terminateSafely(() => broker.terminate());`,
    );
    await until('the other process is the host', () => standby.isHost);
    assert.is((await standby.producer().send('t', { value: 'b' })).offset, 1);
    await host.run('await warning');
    await assertRejected(host.run('await client.status()'), 'CLOSED');
    await host.run('await client.close()');
  }),
);

testDeleting('a broker and the threads of a handler say why they cannot start', () =>
  withSharing(async (sharing) => {
    const host = await withoutDirectory(
      sharing,
      `globalThis.cluster = await Cluster.start({ durability: 'memory' })`,
    );
    const work = `cluster.queue('q').process(new URL('data:text/javascript,export default () => 1'))`;
    await assertRejected(host.run(work), 'RESTART_REQUIRED');
    await assertRejected(host.run('await cluster.faults.restart(1)'), 'BROKER_FAILED', /Restart the process/);
  }),
);

testDeleting('a background task says why it cannot start', () =>
  withSharing(async (sharing) => {
    const peer = await withoutDirectory(sharing, '', sourceUrl('engine/pool/background.js'));
    const run = `return new Background().run({ kind: 'scan' }).catch(({ message }) => message)`;
    assert.match(await peer.run(run), /Restart the process/);
  }),
);

testDeleting('a call of the file system succeeds without trying to start an I/O thread', () =>
  withSharing(async (sharing) => {
    const start = `globalThis.threads = 0; process.on('worker', () => threads++); useIoThreads();`;
    const peer = await withoutDirectory(sharing, start, sourceUrl('engine/platform/io-threads.js'));
    const list = `return [await callFs('readdir', ${JSON.stringify(sharing.root)}), threads]`;
    assert.equal(await peer.run(list), [['standalone'], 0]);
  }),
);

test.run();
