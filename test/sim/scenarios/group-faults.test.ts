// Consumer groups and transactions while brokers and members fail. `npm run chaos` does this at random, on real threads.
// only in test:all: each test takes a busy cluster through six outages
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BROKER_SESSION_MS } from '../../../src/engine/common/limits.ts';
import type { Cluster } from '../../../src/index.ts';
import { checkTransactions, type Outcome, type Part } from '../../chaos/transactions.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { GROUP } from '../../threads/consumer-fixtures.ts';
import { startClientThread } from './client-thread.ts';
import { committedValues } from './committed-values.ts';
import { allInSync, sleep, until, withCluster } from './fixtures.ts';

const PARTITIONS = 3;
const options = {
  durability: 'os',
  partitions: PARTITIONS,
  topicConfig: { 'min.insync.replicas': 2 },
} as const;
/** Longer than a broker's session. */
const OUTAGE_MS = 2 * BROKER_SESSION_MS;

/** Kills, pauses and isolates a leader, and then restarts each broker. Calls `between` after each fault. */
async function injectFaults(cluster: Cluster, between?: (n: number) => Promise<void>): Promise<void> {
  const { faults } = cluster;
  const outages: [(id: number) => Promise<void>, (id: number) => Promise<void>][] = [
    [(id) => faults.kill(id), (id) => faults.restart(id)],
    [(id) => faults.pause(id), (id) => faults.resume(id)],
    [(id) => faults.isolate([id]), () => faults.reconnect()],
  ];
  for (const [n, [begin, end]] of outages.entries()) {
    await sleep(500);
    const { leader } = partitionOf(cluster, n);
    await begin(leader);
    await sleep(OUTAGE_MS);
    await end(leader);
    await allInSync(cluster);
    await between?.(n);
  }
  for (const broker of [1, 2, 3]) {
    await sleep(500);
    await faults.restart(broker);
    await allInSync(cluster);
  }
}

test('every acknowledged record is handled, and commits never go back, while members stall', () =>
  withCluster(options, async (cluster, simulation) => {
    const handled = new Set<string>();
    const startMember = async () => {
      const { client, strand } = await startClientThread(cluster, simulation);
      const consumer = client.consumer({ ...GROUP, sessionTimeoutMs: 1_000, commitEveryMs: 200 });
      void consumer.on('warning', () => undefined).run(({ value }) => void handled.add(String(value)));
      return { client, strand };
    };
    const members = [await startMember(), await startMember()];
    const producer = cluster.producer();
    const committed = new Array<number>(PARTITIONS).fill(-1);
    const checkCommits = async (): Promise<void> => {
      for (const { partition, offset } of (await cluster.admin.describeGroup('g')).partitions) {
        assert.ok(offset >= committed[partition], `${offset} follows ${committed[partition]}`);
        committed[partition] = offset;
      }
    };
    let sent = 0;
    let isOver = false;
    const write = async (): Promise<void> => {
      for (; !isOver; await sleep(100))
        await producer.send('t', { partition: sent % PARTITIONS, value: `${sent++}` });
    };
    const writing = write();
    await injectFaults(cluster, async (n) => {
      await checkCommits();
      members[n + 1].strand.stall(2_000);
      await sleep(2_500);
      members[n].strand.stall(600_000);
      members.push(await startMember());
      await checkCommits();
    });
    isOver = true;
    await writing;
    await until('every record is handled', () => handled.size === sent);
    for (const { strand } of members) strand.resume();
    await sleep(2_000);
    for (const { client } of members) await client.close();
    await checkCommits();
    assert.equal(
      committed,
      committed.map((_, partition) => partitionOf(cluster, partition).hwm),
    );
  }));

test('readers see whole transactions, and consumers copy each record once, whatever fails', () =>
  withCluster(options, async (cluster) => {
    const outcomes = new Map<string, Outcome>();
    const partsIn = async (topic: string): Promise<Part[]> =>
      (await committedValues(cluster, topic)).map((value) => JSON.parse(`${value}`));
    let isOver = false;
    const write = async (name: string, transactionalId?: string): Promise<void> => {
      const producer = cluster.producer({ transactionalId, transactionTimeoutMs: OUTAGE_MS });
      for (let n = 0; !isOver; n++) {
        const transaction = `${name}${n}`;
        const isAborted = n % 4 === 3;
        const ended = producer.transaction(async (tx) => {
          for (let index = 0; index < PARTITIONS; index++) {
            const value = JSON.stringify({ transaction, index, size: PARTITIONS } satisfies Part);
            await tx.send('t', { value, partition: index });
            await sleep(100);
          }
          if (isAborted) throw new Error('aborted on purpose');
        });
        const failed = isAborted ? 'aborted' : 'unknown';
        outcomes.set(
          transaction,
          await ended.then(
            (): Outcome => 'committed',
            () => failed,
          ),
        );
      }
    };
    const writers = [write('a'), write('b', 'writer')];
    for (let n = 0; n < 2; n++) {
      const consumer = cluster.consumer(GROUP).on('warning', () => undefined);
      void consumer.run(({ value }, output) => output.send('copies', { value }), { exactlyOnce: true });
    }
    const seen: Part[] = [];
    await injectFaults(cluster, async () => void seen.push(...(await partsIn('t'))));
    isOver = true;
    await Promise.all(writers);
    // Every open transaction has timed out by then.
    await sleep(15_000);
    const [source, copy] = [await partsIn('t'), await partsIn('copies')];
    assert.equal(checkTransactions({ outcomes, seen, source, copy }), []);
    assert.ok([...outcomes.values()].includes('committed') && seen.length > 0);
  }));

test.run();
