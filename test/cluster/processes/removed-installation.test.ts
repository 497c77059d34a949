// time limit: 180 s
// Processes whose installation is deleted while they run, as by `npm ci` or a deployment.
// real threads

import { cpSync, existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { consumerGroupHeartbeat, findCoordinator } from '../../../src/groups/protocol/groups.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { freePorts, until } from '../../threads/fixtures.ts';
import { WireClient } from '../../threads/wire-client.ts';
import { type Sharing, withSharing } from './process-fixtures.ts';

function install(release: string): void {
  for (const path of ['package.json', 'dist/package'])
    cpSync(new URL(`../../../../${path}`, import.meta.url), join(release, path), { recursive: true });
}

/** Starts a process from a copy of the package, runs `start` there, and deletes the copy. */
async function uninstalled({ root, spawn }: Sharing, start: string) {
  const release = join(root, 'release');
  install(release);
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

/** Installs a build that shares no lazily imported file with ours, and whose brokers would run as well. */
function installOtherBuild(release: string): void {
  install(release);
  const directory = join(release, 'dist/package');
  for (const name of readdirSync(directory)) if (name.startsWith('index-')) rmSync(join(directory, name));
  writeFileSync(join(directory, 'build-id.txt'), 'another');
}

for (const [what, deploy] of [
  ['removed', () => undefined],
  ['replaced', installOtherBuild],
] as const) {
  test(`a first use after the installation was ${what} asks for a restart, until the same build is back`, () =>
    withSharing(async (sharing) => {
      const release = join(sharing.root, 'release');
      const peer = await uninstalled(sharing, '');
      const port = await freePorts(1);
      const calls = [
        `await (await openQueue('q', ${JSON.stringify({ dataDir: sharing.dataDir })})).close()`,
        `globalThis.cluster = await Cluster.start({ brokers: 1, listen: { port: ${port} } })`,
        `await (await connect({ brokers: ['127.0.0.1:${port}'], deliveryTimeoutMs: 20000 })).close()`,
        `await (await Cluster.start({ http: { port: 0 } })).close(); await cluster.close()`,
      ];
      deploy(release);
      for (const call of calls) await assertRejected(peer.run(call), 'RESTART_REQUIRED');
      assert.not.ok(existsSync(sharing.dataDir));
      install(release);
      for (const call of calls) await peer.run(call);
    }));

  test(`a host asks for a restart for code that it has not loaded before the installation was ${what}`, () =>
    withSharing(async (sharing) => {
      const host = await uninstalled(
        sharing,
        `globalThis.cluster = await Cluster.start({ durability: 'memory', listen: { port: 0 } });
        // This reads the page, but not the code of the HTTP server.
        const { createConsole } = await import(new URL('console.js', process.argv[1]));
        await createConsole(cluster).fetch(new Request('http://localhost/'));`,
      );
      deploy(join(sharing.root, 'release'));
      await host.run('await (await connect({ brokers: cluster.addresses })).close()');
      for (const call of [
        `await Cluster.start({ durability: 'memory', http: { port: 0 } })`,
        `cluster.queue('q').process(new URL('data:text/javascript,export default () => 1'))`,
      ])
        await assertRejected(host.run(call), 'RESTART_REQUIRED');
    }));
}

test.run();
