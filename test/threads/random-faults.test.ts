// Brokers are killed, stopped and paused at random under load. Afterwards every record that was acknowledged
// with acks=all is at its offset, and all replicas are equal.
// time limit: 120 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Client, type Cluster, connect } from '../../src/index.ts';
import { partitionOf, recordsOf, text } from '../cluster/helpers.ts';
import { seededRandom } from '../engine/log/seeded-random.ts';
import { SEED } from '../tools/seed.ts';
import { allInSync, assertReplicated, sleep, withCluster } from './fixtures.ts';

const PARTITIONS = 4;
const RUN_MS = 5_000;
const SESSION_MS = 700;

/** Maps each partition and offset to the acknowledged value. */
type Acknowledged = Map<string, string>;

interface Load {
  stop(): Promise<void>;
}

/** Sends unique records one after another, some of them in batches. */
function startLoad(client: Cluster | Client, name: string, acknowledged: Acknowledged): Load {
  const producer = client.producer();
  let isOver = false;
  const run = async (): Promise<void> => {
    for (let n = 0; !isOver; n++) {
      const records = Array.from({ length: n % 7 === 0 ? 20 : 1 }, (_, m) => {
        const value = `${name} ${n} ${m}`;
        return { key: value, value };
      });
      try {
        const places = await producer.sendBatch('t', records);
        for (const [m, { partition, offset }] of places.entries()) {
          const key = `${partition} ${offset}`;
          assert.not(acknowledged.has(key), `${key} was acknowledged twice`);
          acknowledged.set(key, records[m].value);
        }
      } catch (error) {
        // Failed assertions end the load, and failed sends do not.
        if ((error as { code?: string }).code === 'ERR_ASSERTION') throw error;
        await sleep(2);
      }
    }
    await producer.close();
  };
  const running = run();
  return {
    stop: () => {
      isOver = true;
      return running;
    },
  };
}

/** Injects a fault, or repairs an earlier one, until the time is up. At most two brokers are down at once. */
async function simulate(cluster: Cluster, random: () => number): Promise<string[]> {
  const story: string[] = [];
  const untilMs = performance.now() + RUN_MS;
  const undo = new Map<number, () => Promise<void>>();
  while (performance.now() < untilMs) {
    const broker = 1 + Math.floor(random() * 3);
    const repair = undo.get(broker);
    const choice = random();
    if (repair !== undefined) {
      story.push(`repair ${broker}`);
      undo.delete(broker);
      await repair();
    } else if (undo.size < 2) {
      const fault = choice < 0.45 ? 'kill' : choice < 0.65 ? 'stop' : 'pause';
      story.push(`${fault} ${broker}`);
      if (fault === 'kill') await cluster.faults.kill(broker);
      if (fault === 'stop') await cluster.stopBroker(broker);
      if (fault === 'pause') await cluster.faults.pause(broker);
      undo.set(broker, () =>
        fault === 'pause' ? cluster.faults.resume(broker) : cluster.startBroker(broker),
      );
    }
    await sleep(random() < 0.3 ? SESSION_MS * 1.7 : random() * 150);
  }
  for (const repair of undo.values()) await repair();
  return story;
}

async function assertKept(cluster: Cluster, acknowledged: Acknowledged): Promise<number> {
  let total = 0;
  const missing = new Map(acknowledged);
  for (let partition = 0; partition < PARTITIONS; partition++) {
    for (const { offset, value } of await recordsOf(cluster, partition)) {
      const key = `${partition} ${offset}`;
      if (missing.has(key)) assert.is(text(value), missing.get(key), key);
      missing.delete(key);
    }
    total += partitionOf(cluster, partition).hwm;
  }
  assert.is(
    missing.size,
    0,
    `${missing.size} acknowledged records are missing, ${[...missing.keys()].slice(0, 5)}`,
  );
  return total;
}

const MIN_RECORDS = 500;
const MAX_ROUNDS = 5;

for (const durability of ['os', 'memory'] as const) {
  test(`${durability}: no acknowledged record is lost while brokers die, stop, hang and return`, () =>
    withCluster({ durability, partitions: PARTITIONS, sessionMs: SESSION_MS }, async (cluster) => {
      const acknowledged: Acknowledged = new Map();
      const client = await connect(cluster.handle);
      const loads = [
        startLoad(cluster, 'a', acknowledged),
        startLoad(cluster, 'b', acknowledged),
        startLoad(client, 'c', acknowledged),
      ];
      const numbers = seededRandom(SEED);
      const random = (): number => numbers(1_000) / 1_000;
      // With durability memory a broker that ends loses its records, so only one may be down at a time.
      const inject = durability === 'os' ? simulate : injectOneByOne;
      const story = await inject(cluster, random);
      // A busy machine needs more time for as many records.
      for (let round = 1; round < MAX_ROUNDS && acknowledged.size <= MIN_RECORDS; round++)
        story.push(...(await inject(cluster, random)));
      for (const load of loads) await load.stop();
      try {
        await allInSync(cluster);
        assert.ok(acknowledged.size > MIN_RECORDS, `only ${acknowledged.size} records were acknowledged`);
        await assertReplicated(cluster, await assertKept(cluster, acknowledged));
      } catch (error) {
        const { topics, brokers } = cluster.status();
        throw new Error(`${story.join(', ')}: ${JSON.stringify({ topics, brokers })}`, {
          cause: error,
        });
      } finally {
        await client.close();
      }
    }));
}

async function injectOneByOne(cluster: Cluster, random: () => number): Promise<string[]> {
  const story: string[] = [];
  const untilMs = performance.now() + RUN_MS;
  while (performance.now() < untilMs) {
    const broker = 1 + Math.floor(random() * 3);
    const isPause = random() < 0.4;
    story.push(`${isPause ? 'pause' : 'kill'} ${broker}`);
    if (isPause) await cluster.faults.pause(broker);
    else await cluster.faults.kill(broker);
    await sleep(random() < 0.3 ? SESSION_MS * 1.7 : random() * 150);
    if (isPause) await cluster.faults.resume(broker);
    else await cluster.startBroker(broker);
    await allInSync(cluster);
  }
  return story;
}

test.run();
