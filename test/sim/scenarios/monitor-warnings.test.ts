// What a cluster without a logger prints: each outage once, and none that the application has caused.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Cluster } from '../../../src/index.ts';
import { TestKafka } from '../../../src/test-kit/index.ts';
import { partitionOf, stateOf } from '../../cluster/helpers.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import { connect, sleep, takes, until, withCluster } from './fixtures.ts';

/** Longer than the cluster waits for an outage to end by itself, including the time to fence a broker. */
const LASTING_MS = 8_000;

const ignore = (): void => undefined;

const codes: unknown[] = [];
process.removeAllListeners('warning');
process.on('warning', (warning) => codes.push((warning as { code?: string }).code));

/** Returns the codes of the warnings since the last call. Node.js emits them in real time. */
async function warnings(): Promise<unknown[]> {
  await new Promise((resolve) => process.nextTick(resolve));
  return codes.splice(0);
}

// A client that closes during a real outage warns of what it could not commit.
test.after.each(async () => void (await warnings()));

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

/** Starts a consumer, a worker and a listener. */
function startLoops(client: Pick<Cluster, 'consumer' | 'queue'>, topic = 't'): void {
  client.consumer({ group: 'g', topics: topic }).run(ignore).catch(ignore);
  client.consumer({ topics: topic }).run(ignore).catch(ignore);
  client.queue('q').on('failed', ignore).process(ignore);
}

for (const isDeliberate of [true, false])
  test(`the client of another thread prints ${isDeliberate ? 'nothing after a kill' : 'warnings after a crash'}`, () =>
    withCluster({ brokers: 1 }, async (cluster, simulation) => {
      startLoops(await connect(cluster.handle));
      await sleep(1_000);
      await (isDeliberate ? cluster.faults.kill(1) : simulation.threadOf(1).terminate());
      await sleep(LASTING_MS);
      if (isDeliberate) {
        // The partitions were only in memory, so the outage goes on with the broker running.
        await cluster.faults.restart(1);
        await sleep(60_000);
        assert.equal(await warnings(), []);
      } else assert.ok((await warnings()).includes('QUEUE_UNAVAILABLE'));
    }));

test('clients print a real outage that follows an injected one, and each code once', () =>
  withCluster({ brokers: 1, durability: 'os' }, async (cluster, simulation) => {
    startLoops(await connect(cluster.handle));
    await sleep(1_000);
    await cluster.faults.restart(1);
    await sleep(2_000);
    await simulation.threadOf(1).terminate();
    await sleep(10_000);
    // Two of them are the cluster's own.
    const expected = ['BROKER_FAILED', 'LEADER_NOT_AVAILABLE', 'LEADER_NOT_AVAILABLE', 'QUEUE_UNAVAILABLE'];
    assert.equal((await warnings()).sort(), expected);
  }));

test('the failure of a handler is printed also during an injected outage', () =>
  withCluster({ replicationFactor: 1 }, async (cluster) => {
    await cluster.admin.createTopic('working');
    const fail = (): never => {
      throw new Error('on purpose');
    };
    await cluster.faults.kill(partitionOf(cluster).leader);
    const queue = cluster.queue('q', { attempts: 1 });
    queue.process(fail);
    await queue.send('job');
    await sleep(1_000);
    assert.equal(await warnings(), ['HANDLER_FAILED']);
    void cluster.consumer({ topics: 'working' }).run(fail, { retries: 0, onFailure: 'skip' });
    await cluster.producer().send('working', { value: 'record' });
    await sleep(1_000);
    assert.equal(await warnings(), ['HANDLER_FAILED']);
  }));

for (const isReset of [true, false])
  test(`clients print ${isReset ? 'nothing after reset()' : 'that the queue is missing after deleteTopic()'}, and go on with the next job`, () =>
    withCluster({ brokers: 1 }, async (cluster) => {
      const client = await connect(cluster.handle);
      startLoops(client);
      await sleep(1_000);
      await (isReset ? new TestKafka(cluster, new Map()).reset() : cluster.admin.deleteTopic('q'));
      await sleep(60_000);
      assert.equal(await warnings(), isReset ? [] : ['QUEUE_NOT_FOUND']);
      const queue = cluster.queue('q');
      await queue.result(await queue.send('next'));
      assert.equal(await warnings(), []);
    }));

test('a worker closes at once and in silence after reset() has deleted the job whose step is running', () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    const reasons: string[] = [];
    const worker = cluster.queue('q').process((job) => {
      job.signal.addEventListener('abort', () => reasons.push(job.signal.reason.code));
      return job.step('slow', () => sleep(500));
    });
    await cluster.queue('q').send('job');
    await sleep(100);
    await new TestKafka(cluster, new Map()).reset();
    await takes(0, 3_000, worker.close());
    assert.equal([await warnings(), reasons], [[], ['JOB_CANCELLED']]);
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

test('a client prints a second outage that follows the first within seconds', () =>
  withCluster({ brokers: 1, durability: 'os' }, async (cluster, simulation) => {
    startLoops(await connect(cluster.handle));
    for (let outage = 0; outage < 2; outage++) {
      await sleep(3_000);
      await simulation.threadOf(1).terminate();
      await sleep(10_000);
      assert.ok((await warnings()).includes('QUEUE_UNAVAILABLE'), `outage ${outage}`);
      await cluster.startBroker(1);
    }
  }));

test('a deleted queue is printed also during an injected outage of another topic', () =>
  withCluster({ replicationFactor: 1 }, async (cluster) => {
    await cluster.faults.kill(partitionOf(cluster).leader);
    cluster.queue('q').process(ignore);
    await sleep(1_000);
    await cluster.admin.deleteTopic('q');
    await sleep(10_000);
    assert.equal(await warnings(), ['QUEUE_NOT_FOUND']);
  }));

test.run();
