// What a cluster without a logger prints: each outage once, and none that the application has caused.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { TestKafka } from '../../../src/test-kit/index.ts';
import { partitionOf, stateOf } from '../../cluster/helpers.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import { sleep, until, withCluster } from './fixtures.ts';

/** Longer than the cluster waits for an outage to end by itself, including the time to fence a broker. */
const LASTING_MS = 8_000;

const codes: unknown[] = [];
process.removeAllListeners('warning');
process.on('warning', (warning) => codes.push((warning as { code?: string }).code));

/** Returns the codes of the warnings since the last call. Node.js emits them in real time. */
async function warnings(): Promise<unknown[]> {
  await new Promise((resolve) => process.nextTick(resolve));
  return codes.splice(0);
}

test('a broker that crashes warns at once, and not again for the same cause', () =>
  withCluster({ brokers: 1, durability: 'os', restartBrokers: true }, async (cluster, simulation) => {
    for (const expected of [['BROKER_FAILED'], [], []]) {
      await simulation.threadOf(1).terminate();
      await until('the crash is detected', () => stateOf(cluster, 1) === 'failed');
      await sleep(1);
      assert.equal(await warnings(), expected);
      await until('it is back', () => stateOf(cluster, 1) === 'running' && partitionOf(cluster).leader === 1);
    }
    await sleep(LASTING_MS);
    assert.equal(await warnings(), []);
  }));

test('partitions that stay without a leader warn once, even if the application has killed that broker before', () =>
  withCluster({ brokers: 1, partitions: 20, durability: 'os' }, async (cluster, simulation) => {
    await cluster.faults.restart(1);
    await simulation.threadOf(1).terminate();
    await sleep(2 * LASTING_MS);
    assert.equal(await warnings(), ['BROKER_FAILED', 'LEADER_NOT_AVAILABLE']);
  }));

test('a broker that hangs warns, unless it resumes soon', () =>
  withCluster({}, async (cluster, simulation) => {
    for (const [hangMs, expected] of [
      [4_000, []],
      [LASTING_MS, ['BROKER_FAILED']],
    ] as const) {
      simulation.threadOf(2).strand.stall(hangMs);
      await until('it is fenced', () => stateOf(cluster, 2) === 'fenced');
      await sleep(LASTING_MS);
      assert.equal(await warnings(), expected);
    }
  }));

test('with a logger, nothing is printed', () =>
  withCluster({ brokers: 1, logger: SILENT }, async (_, simulation) => {
    await simulation.threadOf(1).terminate();
    await sleep(LASTING_MS);
    assert.equal(await warnings(), []);
  }));

const DELIBERATE: Record<string, (cluster: Cluster, id: number) => Promise<unknown>> = {
  stopBroker: (cluster, id) => cluster.stopBroker(id),
  kill: ({ faults }, id) => faults.kill(id),
  restart: ({ faults }, id) => faults.restart(id),
  pause: ({ faults }, id) => faults.pause(id),
  isolate: ({ faults }, id) => faults.isolate([id]),
  'a wiped disk': ({ faults }, id) => faults.disk(id, 'wiped'),
  'a failing disk': async (cluster, id) => {
    await cluster.faults.disk(id, 'failing');
    const sent = cluster.producer({ deliveryTimeoutMs: 100 }).send('t', { value: 'v' });
    await sent.catch(() => undefined);
    await cluster.faults.disk(id, 'healthy');
  },
};

for (const [name, cause] of Object.entries(DELIBERATE))
  test(`an outage after ${name} prints nothing`, () =>
    withCluster({ replicationFactor: 1 }, async (cluster) => {
      await cluster.producer().send('t', { value: 'lost with its broker' });
      await cause(cluster, partitionOf(cluster).leader);
      await sleep(LASTING_MS);
      assert.is(partitionOf(cluster).leader, -1);
      assert.equal(await warnings(), []);
    }));

for (const isDeliberate of [true, false])
  test(`the cluster's own clients print ${isDeliberate ? 'nothing after a kill' : 'warnings after a crash'}, also while it closes`, () =>
    withCluster({ brokers: 1 }, async (cluster, simulation) => {
      void cluster.consumer({ group: 'g', topics: 't' }).run(() => undefined);
      cluster.queue('q').process(() => undefined);
      await sleep(1_000);
      await cluster.producer().send('t', { value: 'not committed' });
      await (isDeliberate ? cluster.faults.kill(1) : simulation.threadOf(1).terminate());
      await sleep(LASTING_MS);
      await cluster.close();
      const printed = await warnings();
      if (isDeliberate) assert.equal(printed, []);
      else assert.ok(printed.includes('QUEUE_UNAVAILABLE'));
    }));

test('a consumer prints nothing while reset() recreates its topic', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const kafka = new TestKafka(cluster, new Map([['t', { partitions: 1 }]]));
    void cluster.consumer({ topics: 't' }).run(() => undefined);
    await sleep(3_000);
    await kafka.reset();
    await sleep(3_000);
    assert.equal(await warnings(), []);
  }));

test.run();
