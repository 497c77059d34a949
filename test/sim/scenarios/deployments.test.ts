// Rolling deployments without faults. The other simulations inject faults, so they have to allow duplicates.
// only in test:all: it simulates many rebalances
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ITERATION_BYTES } from '../../../src/engine/common/limits.ts';
import type { Cluster, ConsumedRecord, Consumer } from '../../../src/index.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { isSampled } from '../../tools/quick.ts';
import { SEED } from '../../tools/seed.ts';
import { Dice } from '../dice.ts';
import { connect, nowMs, type Simulation, simulate, sleep, until } from './fixtures.ts';

const STYLES = ['batches()', 'run()', 'an eager assignor', 'a client each'] as const;
const SEEDS = isSampled ? 3 : 15;
const PARTITIONS = [0, 1, 2, 3];
const MEMBERS = 3;
const DEPLOYMENT_MS = 12_000;

/** Replaces each member of a group again and again, while records arrive. Resolves to what went wrong. */
async function deploy(cluster: Cluster, style: (typeof STYLES)[number], dice: Dice): Promise<string[]> {
  const endMs = nowMs() + DEPLOYMENT_MS;
  const problems: string[] = [];
  const stored = new Set<string>();
  const closing = new Set<Consumer>();
  let sent = 0;

  async function produce(): Promise<void> {
    const producer = cluster.producer();
    while (nowMs() < endMs) {
      await producer.sendBatch(
        't',
        PARTITIONS.map((partition) => ({ partition, value: `${sent++}` })),
      );
      await sleep(300);
    }
  }

  async function store(consumer: Consumer, records: readonly ConsumedRecord<unknown>[]): Promise<void> {
    if (closing.has(consumer)) problems.push('records were delivered after close()');
    await sleep(dice.below(600));
    for (const { value } of records) {
      if (stored.has(`${value}`)) problems.push(`${value} was stored twice`);
      stored.add(`${value}`);
    }
  }

  async function consume(consumer: Consumer): Promise<void> {
    if (style === 'run()') await consumer.run((record) => store(consumer, [record]), { concurrency: 4 });
    else for await (const { records } of consumer.batches()) await store(consumer, records);
  }

  async function runMember(lifetime: () => Promise<void>): Promise<void> {
    await sleep(dice.below(800));
    const client = style === 'a client each' ? await connect(cluster.handle) : undefined;
    const assignors = style === 'an eager assignor' && { assignors: ['range' as const] };
    const consumer = (client ?? cluster).consumer({ group: 'g', topics: 't', ...assignors });
    consumer.on(
      'assigned',
      () => closing.has(consumer) && problems.push('partitions were assigned after close()'),
    );
    const consumed = consume(consumer);
    await lifetime();
    closing.add(consumer);
    await Promise.all([(client ?? consumer).close(), consumed]);
  }

  async function replaceMembers(): Promise<void> {
    while (nowMs() < endMs) await runMember(() => sleep(dice.below(3_000)));
    await runMember(() => until('all records are stored', () => stored.size === sent));
  }

  await Promise.all([produce(), ...Array.from({ length: MEMBERS }, replaceMembers)]);
  return problems;
}

for (const style of STYLES)
  test(`orderly starts and closes of members with ${style} deliver nothing twice`, async () => {
    for (let seed = SEED; seed < SEED + SEEDS; seed++)
      await simulate(
        async (simulation) => {
          const config = { 'offsets.topic.num.partitions': 1 };
          const cluster = await simulation.start({ brokers: 1, durability: 'memory', config });
          await cluster.admin.createTopic('t', { partitions: PARTITIONS.length });
          assert.equal(await deploy(cluster, style, new Dice(seed)), [], `seed ${seed}`);
        },
        { seed },
      );
  });

/** The partitions of a request that takes as many slices. */
const SLICED = [...Array(12).keys()];

/** Restarts the only broker under producers without idempotence. Resolves to how often each record was stored. */
async function restartUnderLoad(simulation: Simulation, dice: Dice): Promise<number[]> {
  const cluster = await simulation.start({ brokers: 1, durability: 'os', listen: true });
  await cluster.admin.createTopic('t', { partitions: SLICED.length });
  const clients = [
    cluster,
    await connect(cluster.handle),
    await simulation.connectOverTcp(cluster.addresses),
  ];
  const copies: number[] = [];
  let isSending = true;
  const senders = clients.flatMap((client) =>
    ([1, 'all'] as const).map(async (acks) => {
      const producer = client.producer({ acks, idempotent: false });
      while (isSending) await producer.send('t', { key: `${copies.push(0) - 1}`, value: 'v' });
    }),
  );
  const compressing = clients[2].producer({ idempotent: false, compression: 'lz4' });
  /** Sends one request, whose batches decompress to so much that the broker serves each in a slice of its own. */
  const sendCompressed = async (): Promise<void> => {
    const value = Buffer.alloc(ITERATION_BYTES);
    const records = SLICED.map((partition) => ({ partition, key: `${copies.push(0) - 1}`, value }));
    await compressing.sendBatch('t', records);
  };
  await sendCompressed();
  // This request reaches the broker at about the same time as the order to close.
  cluster.on('broker', ({ state }) => state === 'closing' && isSending && senders.push(sendCompressed()));
  await until('records flow', () => copies.length > 50);
  for (let restarts = 0; restarts < 3; restarts++) {
    // Requests pile up in front of a busy broker.
    simulation.threadOf(1).strand.stall(dice.below(3));
    await cluster.stopBroker(1);
    await cluster.startBroker(1);
    const sent = copies.length;
    await until('records flow again', () => copies.length > sent + 50);
  }
  isSending = false;
  await Promise.all(senders);
  for (const partition of SLICED)
    for (let offset = 0; offset < partitionOf(cluster, partition).hwm; ) {
      const { records, nextOffset } = await cluster.read('t', { partition, offset });
      for (const { key } of records) copies[Number(key)]++;
      offset = nextOffset;
    }
  return copies;
}

test('an orderly restart of the only broker stores nothing twice, even without idempotence and with compression', async () => {
  for (let seed = SEED; seed < SEED + SEEDS; seed++)
    await simulate(
      async (simulation) => {
        const copies = await restartUnderLoad(simulation, new Dice(seed));
        assert.equal([...new Set(copies)], [1], `seed ${seed}`);
      },
      { seed },
    );
});

test.run();
