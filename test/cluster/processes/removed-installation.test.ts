// time limit: 180 s
// Processes whose installation is deleted while they run, as by `npm ci` or a deployment.
// real threads

import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { consumerGroupHeartbeat, findCoordinator } from '../../../src/groups/protocol/groups.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { freePorts, until } from '../../threads/fixtures.ts';
import { WireClient } from '../../threads/wire-client.ts';
import { testWithPosix } from '../../tools/platform.ts';
import { type Sharing, withSharing } from './process-fixtures.ts';

/** Starts a process from a copy of the package, runs `start` there, and deletes the copy. */
async function uninstalled({ root, spawn }: Sharing, start: string) {
  const release = join(root, 'release');
  for (const path of ['package.json', 'dist/package'])
    cpSync(new URL(`../../../../${path}`, import.meta.url), join(release, path), { recursive: true });
  const peer = spawn([], pathToFileURL(join(release, 'dist/package/index.js')));
  await peer.run(start);
  rmSync(release, { recursive: true });
  return peer;
}

test('a host restarts and adds brokers, compacts, matches patterns and makes a backup', () =>
  withSharing(async (sharing) => {
    const maintenance = { intervalMs: 30, compactionBytesPerSecond: 1 << 30 };
    const options = { dataDir: sharing.dataDir, brokers: 1, listen: { port: 0 }, maintenance };
    const host = await uninstalled(
      sharing,
      `globalThis.cluster = await Cluster.start(${JSON.stringify(options)})`,
    );

    await host.run('await cluster.faults.kill(1); await cluster.faults.restart(1);');
    await host.run(`
      const config = { 'cleanup.policy': 'compact', 'segment.bytes': 16384, 'min.cleanable.dirty.ratio': 0.1 };
      await cluster.admin.createTopic('t', { config, partitions: 1 });
      const producers = ['lz4', 'snappy', 'gzip'].map((compression) => cluster.producer({ compression }));
      do for (const producer of producers) await producer.send('t', { key: 'k', value: 'v'.repeat(9000) });
      while ((await cluster.read('t', { partition: 0, offset: 0 })).records[0]?.offset === 0);`);

    const client = await WireClient.connect(await host.run('return cluster.addresses[0]'));
    const member = {
      groupId: 'g',
      memberId: 'm',
      memberEpoch: 0,
      rebalanceTimeoutMs: 60_000,
      topicPartitions: [],
    };
    await until('a member subscribes by pattern', async () => {
      await client.ask(findCoordinator, 4, { coordinatorKeys: ['g'] });
      const response = await client.ask(consumerGroupHeartbeat, 1, { ...member, subscribedTopicRegex: 't+' });
      return response.errorCode === 0;
    });
    await client.close();

    assert.is(await host.run('return cluster.addBroker()'), 2);
    await host.run(`
      await cluster.admin.setUser('ann', 'secret');
      await cluster.backup(${JSON.stringify(join(sharing.root, 'backup'))});
      await cluster.close();`);
  }));

test('a process takes over, serves the web console and runs the schedules', () =>
  withSharing(async (sharing) => {
    const { dataDir } = sharing;
    const first = await sharing.start();
    const port = await freePorts(1);
    const options = { dataDir, host: { http: { port }, listen: { port: 0, tls: true } } };
    const standby = await uninstalled(
      sharing,
      `globalThis.client = await connect(${JSON.stringify(options)})`,
    );
    await first.run(
      `await client.queue('q').schedule('s', { cron: '* * * * * *', timeZone: 'Europe/Berlin' }, 1)`,
    );
    await first.kill();

    await until('it is the host', () => standby.run('return client.isHost'));
    await standby.run(`
      const hostedAt = Date.now();
      await new Promise((resolve) => client.queue('q').process(({ id }) => {
        if (Date.parse(id.slice('s@'.length)) > hostedAt) resolve();
      }));`);
    const page = await fetch(`http://localhost:${port}/`);
    assert.match(await page.text(), /^<!doctype html>/);
  }));

testWithPosix('deleting the working directory')(
  'a broker that cannot start without a working directory says so',
  () =>
    withSharing(async (sharing) => {
      const release = JSON.stringify(join(sharing.root, 'release'));
      const host = await uninstalled(
        sharing,
        `process.chdir(${release}); await (await Cluster.start()).close();`,
      );
      await assertRejected(host.run('await Cluster.start()'), 'BROKER_FAILED', /working directory/);
    }),
);

test.run();
