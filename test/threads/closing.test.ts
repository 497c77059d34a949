// What keeps a process alive, and what a closed cluster leaves of its threads, ports and files.
// time limit: 120 s
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, connect } from '../../src/index.ts';
import { numbered } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { removeWhileInUse, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { runExample } from '../tools/examples.ts';
import { LONG_SESSION, until, withCluster } from './fixtures.ts';

test('a program stays alive while a send is pending, and ends by itself once its cluster is closed', async () => {
  const program = `
    import { Cluster, connect } from 'tidemark';
    const cluster = await Cluster.start({ brokers: 3, durability: 'memory' });
    await cluster.admin.createTopic('t', { partitions: 2 });
    const client = await connect(cluster.handle);
    await client.producer({ acks: 1 }).send('t', { value: 'first', partition: 0 });
    await client.close();
    await cluster.read('t', { partition: 1, offset: 0, waitMs: 50 });
    void cluster.read('t', { partition: 1, offset: 0, waitMs: 600_000 }).catch(() => {});
    const last = cluster.producer().send('t', { value: 'last', partition: 0 });
    await cluster.close();
    await last;
    console.log('timers:', process.getActiveResourcesInfo().filter((name) => name === 'Timeout').length);`;
  // A timer, such as that of a broker's stop, would delay the end.
  assert.is(await runExample(program), 'timers: 0\n');
});

test('with ref: false a program ends without close(), once its sends are acknowledged', async () => {
  const program = `
    import { Cluster } from 'tidemark';
    const cluster = await Cluster.start({ brokers: 3, ref: false });
    await cluster.admin.createTopic('t');
    await cluster.faults.restart(2);
    void cluster.producer().send('t', { value: 'v' }).then(({ offset }) => console.log('sent', offset));`;
  assert.is(await runExample(program), 'sent 0\n');
});

test('a program whose only broker crashes stays alive, and gets the broker back', async () => {
  const program = `
    import { Cluster } from 'tidemark';
    process.removeAllListeners('warning').on('warning', ({ code }) => console.log(code));
    let thread;
    process.once('worker', (worker) => { thread = worker; });
    const cluster = await Cluster.start({ durability: 'memory' });
    const isBack = new Promise((resolve) => {
      cluster.on('broker', ({ state }) => state === 'running' && resolve());
    });
    await thread.terminate();
    await isBack;
    console.log('it runs again');
    await cluster.close();`;
  assert.is(await runExample(program), 'BROKER_FAILED\nit runs again\n');
});

test('clusters in one process are independent', () =>
  withCluster({ brokers: 1 }, (one) =>
    withCluster({ brokers: 1 }, async (other) => {
      await one.producer().sendBatch('t', numbered(5));
      await other.producer().sendBatch('t', numbered(3));
      assert.is.not(one.status().clusterId, other.status().clusterId);
      const client = await connect(other.handle);
      assert.is((await client.read('t', { partition: 0, offset: 0 })).nextOffset, 3);
      await client.close();
      await other.close();
      assert.is((await one.read('t', { partition: 0, offset: 0 })).nextOffset, 5);
    }),
  ));

for (const brokers of [1, 3]) {
  test(`closing ${brokers} brokers whose directory was deleted ends them, and names that directory`, () =>
    withDirectory(async (root) => {
      const dataDir = join(root, 'data');
      const listeners = process.listenerCount('exit');
      const cluster = await Cluster.start({ brokers, dataDir, config: LONG_SESSION });
      await cluster.admin.createTopic('t');
      await cluster.producer().send('t', { value: 'v' });
      removeWhileInUse(dataDir);
      for (let round = 1; round <= 2; round++)
        await assertRejected(cluster.close(), 'KAFKA_STORAGE_ERROR', new RegExp(dataDir));
      assert.ok(cluster.status().brokers.every(({ state }) => state === 'closed' || state === 'failed'));
      assert.is(process.listenerCount('exit'), listeners, 'a listener for the exit of the process is left');
      await assertRejected(connect(cluster.handle), 'CLOSED');
      await using next = await Cluster.start({ brokers, dataDir });
      assert.equal(next.status().topics, []);
    }));
}

test('a closed cluster leaves no open ports', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const before = process.getActiveResourcesInfo().filter((name) => name === 'MessagePort').length;
    const client = await connect(cluster.handle);
    await client.close();
    await cluster.close();
    await until('its ports are closed', () => {
      const ports = process.getActiveResourcesInfo().filter((name) => name === 'MessagePort').length;
      return ports < before || ports === 0;
    });
  }));

test.run();
