// time limit: 180 s
// Tidemark beside an application that keeps all threads of libuv's pool busy.
// real threads

import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, type ClusterOptions, type ConnectToDirectoryOptions } from '../../../src/index.ts';
import { allInSync, LONG_SESSION, until } from '../../threads/fixtures.ts';
import { blockThreadPool, deleteWorkingDirectory } from '../../tools/hostile-application.ts';
import { testWithLinux, testWithPosix } from '../../tools/platform.ts';
import { withSharing } from './process-fixtures.ts';

/** Fails if `run` does not end while the pool is blocked. Afterwards, it can end and clean up. */
async function withBlockedPool(run: () => Promise<void>): Promise<void> {
  const unblock = blockThreadPool();
  let hasEnded = false;
  const running = run().finally(() => {
    hasEnded = true;
  });
  running.catch(() => undefined);
  try {
    await until('the work has ended', () => hasEnded, 40_000);
  } finally {
    await unblock();
    await running;
  }
}

async function withStarted(options: ClusterOptions, run: (cluster: Cluster) => Promise<void>): Promise<void> {
  const cluster = await Cluster.start({ config: LONG_SESSION, ...options });
  try {
    await run(cluster);
  } finally {
    await cluster.close();
  }
}

const settings: Record<string, (dataDir: string) => ClusterOptions> = {
  "durability 'fsync'": (dataDir) => ({ dataDir, durability: 'fsync' }),
  'a temporary directory': () => ({}),
};

for (const [name, optionsOf] of Object.entries(settings)) {
  testWithPosix('FIFOs')(`with ${name}, a cluster starts, takes sends, fails over and closes`, () =>
    withSharing(({ dataDir }) =>
      withBlockedPool(() =>
        withStarted({ brokers: 3, ...optionsOf(dataDir) }, async (cluster) => {
          await cluster.admin.createTopic('t', { partitions: 1, replicationFactor: 3 });
          const producer = cluster.producer();
          await producer.send('t', { value: 'before' });
          const { leader } = cluster.status().topics[0].partitions[0];
          await cluster.faults.kill(leader);
          assert.is((await producer.send('t', { value: 'after' })).offset, 1);
          await cluster.startBroker(leader);
          await allInSync(cluster);
          await cluster.admin.deleteTopic('t');
        }),
      ),
    ),
  );
}

testWithPosix('FIFOs')("with durability 'os', writes are synced", () =>
  withSharing(({ dataDir }) =>
    withStarted({ dataDir }, async (cluster) => {
      await cluster.admin.createTopic('t');
      const [{ metrics }] = cluster.coordinator.brokers.all;
      const unsyncedMs = (): number => metrics.unsyncedMs(cluster.coordinator.platform.clock.nowMs());
      await withBlockedPool(async () => {
        await cluster.producer().send('t', { value: 'v' });
        await until('the write is synced', () => unsyncedMs() === 0);
      });
    }),
  ),
);

/** The paths of all files and directories of broker 1. */
function pathsIn(dataDir: string): string[] {
  for (;;) {
    try {
      return readdirSync(join(dataDir, 'broker-1'), { recursive: true }) as string[];
    } catch (error) {
      // A directory was removed during the listing.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }
}

testWithLinux('dd')('old records are read, replicated and deleted', () =>
  withSharing(async ({ dataDir }) => {
    const records = Array.from({ length: 40 }, () => ({ value: Buffer.alloc(500_000) }));
    await withStarted({ dataDir, brokers: 3 }, async (cluster) => {
      for (const name of ['t', 'u']) {
        await cluster.admin.createTopic(name, { assignments: [[1]], config: { 'segment.bytes': 2 << 20 } });
        await cluster.producer().sendBatch(name, records);
      }
    });
    const segments = (): string[] => pathsIn(dataDir).filter((path) => /^[tu]-0.*\.log$/.test(path));
    // Evict the segments from the page cache. On a disk that is not very fast, the broker then reads ahead.
    for (const path of segments())
      execFileSync('dd', [
        `if=${join(dataDir, 'broker-1', path)}`,
        'iflag=nocache',
        'count=0',
        'status=none',
      ]);
    await withBlockedPool(() =>
      withStarted({ dataDir }, async (cluster) => {
        let left = records.length;
        for await (const _ of cluster.consumer({ topics: ['u'], from: 'earliest' })) if (--left === 0) break;
        await cluster.admin.reassign('t', { replicationFactor: 3 });
        await until('it has moved', async () => (await cluster.admin.listReassignments()).length === 0);
        await cluster.admin.deleteRecords('t', { 0: -1 });
        await cluster.admin.deleteTopic('u');
        await until('the trash is empty', () => !pathsIn(dataDir).some((path) => path.endsWith('-delete')));
        assert.is(segments().length, 1);
      }),
    );
  }),
);

const hosts: Record<string, ConnectToDirectoryOptions['host']> = {
  'the default options': true,
  users: { listen: { port: 0, users: { ada: 'secret' } } },
  'a Kafka port on localhost': { listen: { port: 0, host: 'localhost' } },
  'an HTTP port on localhost': { http: { port: 0, host: 'localhost' } },
};

for (const [name, host] of Object.entries(hosts)) {
  testWithPosix('FIFOs')(`with ${name}, a process takes over from a host that was killed`, () =>
    withSharing(async ({ start, open }) => {
      const first = await start({ durability: 'fsync' });
      const client = await open({ durability: 'fsync', host });
      const queue = client.queue('q');
      const before = await queue.send('before');
      await withBlockedPool(async () => {
        await first.kill();
        queue.process(({ value }) => value);
        assert.equal(
          [await queue.result(before), await queue.result(await queue.send('after')), client.isHost],
          ['before', 'after', true],
        );
      });
    }),
  );
}

testWithPosix('FIFOs')(
  'syncs go on after the working directory was deleted, where no further thread may start',
  () =>
    withSharing(({ dataDir }) =>
      withStarted({ dataDir, durability: 'fsync' }, async (cluster) => {
        await cluster.admin.createTopic('first');
        const restore = deleteWorkingDirectory();
        await withBlockedPool(async () => {
          await cluster.admin.createTopic('t', { partitions: 8 });
          const records = Array.from({ length: 8 }, (_, partition) => ({ partition, value: 'v' }));
          const producer = cluster.producer();
          // A lasting load calls for further I/O threads. A fixed number of syncs could take too long on a slow disk.
          const endMs = performance.now() + 500;
          do await producer.sendBatch('t', records);
          while (performance.now() < endMs);
        }).finally(restore);
      }),
    ),
);

test.run();
