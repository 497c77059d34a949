// Opens the directory, sends its contents to the parent, and then works until it is killed.
//   node application.js DATA_DIR JOURNAL BROKERS DURABILITY
import { deepStrictEqual } from 'node:assert';
import { openSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, type Durability, type JobInfo, type TopicConfigInput } from '../../../src/index.ts';
import { dice } from '../../tools/seed.ts';
import { recordCrashes } from '../crashes.ts';
import type { Acknowledged, Contents, Effect, StoredRecord, Topic } from './checker.ts';

recordCrashes(process.ppid);

const GROUP = 'readers';
const KEYS = 40;
const FILLER = ' '.repeat(1_000);
const SMALL_SEGMENTS = { 'segment.bytes': 16_384 };
const TOPICS: Readonly<Record<Topic, TopicConfigInput>> = {
  events: {},
  retained: { ...SMALL_SEGMENTS, 'retention.bytes': 131_072 },
  compacted: { ...SMALL_SEGMENTS, 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': 0.01 },
  transactions: SMALL_SEGMENTS,
};

const [dataDir, journal, brokers, durability] = process.argv.slice(2);
const file = openSync(journal, 'w');
const monotonicUs = (): number => Number(process.hrtime.bigint() / 1_000n);
let lastId = monotonicUs();

function note(entry: Acknowledged | Effect | { what: 'failed'; message: string }): void {
  writeSync(file, `${JSON.stringify({ ...entry, atMs: monotonicUs() / 1_000 })}\n`);
}

process.on('disconnect', () => process.exit(1));
process.on('uncaughtException', (error) => note({ what: 'failed', message: `${error.stack}` }));

const cluster = await Cluster.start({
  dataDir,
  brokers: Number(brokers),
  durability: durability as Durability,
});
const existing = await cluster.admin.listTopics();
for (const [topic, config] of Object.entries(TOPICS))
  if (!existing.includes(topic))
    await cluster.admin.createTopic(topic, { partitions: topic === 'transactions' ? 2 : 1, config });
const queue = cluster.queue<string>('jobs', { keep: { completed: { count: 100 } } });
await queue.ready();
await cluster.admin.alterTopicConfig('jobs', { set: SMALL_SEGMENTS });
const producer = cluster.producer();
const transactional = cluster.producer({ transactionalId: 'writer' });

async function transact(id: number, isAborted: boolean): Promise<void> {
  const abort = new Error('aborted');
  try {
    await transactional.transaction(async (transaction) => {
      for (const partition of [0, 1]) await transaction.send('transactions', { partition, value: `${id}` });
      if (!isAborted) return;
      note({ what: 'aborted', id });
      throw abort;
    });
    note({ what: 'transaction', id });
  } catch (error) {
    if (error !== abort) throw error;
  }
}

async function read(topic: Topic, partition = 0, broker?: number): Promise<StoredRecord[]> {
  const all: StoredRecord[] = [];
  for (let from: { timestamp: number } | { offset: number } = { timestamp: 0 }; ; ) {
    const { records, nextOffset, hwm }: Awaited<ReturnType<Cluster['read']>> = await cluster.read(topic, {
      partition,
      broker,
      ...from,
    });
    for (const { offset, key, value } of records) all.push({ offset, key: `${key}`, id: Number(`${value}`) });
    if (nextOffset >= hwm) return all;
    from = { offset: nextOffset };
  }
}

/** The parent prints stderr if the start takes too long. */
async function until(awaited: string, isThere: () => boolean | Promise<boolean>): Promise<void> {
  process.stderr.write(`${process.uptime().toFixed(1)} s: waiting until ${awaited}`);
  while (!(await isThere())) await sleep(100);
  process.stderr.write(': done\n');
}

async function readContents(): Promise<Contents> {
  deepStrictEqual(
    cluster.recovery.filter(({ action }) => action === 'lost' || action === 'reported'),
    [],
  );
  await until('all replicas are in sync', () =>
    cluster
      .status()
      .topics.flatMap(({ partitions }) => partitions)
      .every(({ replicas, isr, leo, hwm }) => replicas.every((id) => isr.includes(id) && leo[id] === hwm)),
  );
  const id = ++lastId;
  await transact(id, false);
  let transactions: StoredRecord[] = [];
  await until('no transaction is open', async () => {
    transactions = [...(await read('transactions', 0)), ...(await read('transactions', 1))];
    return transactions.filter((record) => record.id === id).length === 2;
  });
  const events = await read('events');
  for (const { id: broker } of cluster.status().brokers)
    await until(`broker ${broker} has the leader's records`, async () => {
      return JSON.stringify(await read('events', 0, broker)) === JSON.stringify(events);
    });
  const jobs: JobInfo[] = [];
  for (let page = await queue.list(); page.length > 0; page = await queue.list({ after: page.at(-1) }))
    jobs.push(...page);
  const hasGroup = (await cluster.admin.listGroups()).some(({ group }) => group === GROUP);
  const group = hasGroup ? await cluster.admin.describeGroup(GROUP) : undefined;
  return {
    topics: { events, transactions, retained: await read('retained'), compacted: await read('compacted') },
    committed: group?.partitions[0]?.offset ?? -1,
    jobs: Object.fromEntries(jobs.map(({ id, state }) => [id, state])),
  };
}

async function every(meanMs: number, act: (id: number) => Promise<void>): Promise<never> {
  for (; ; await sleep(dice.fraction() * 2 * meanMs)) await act(++lastId);
}

process.send?.(await readContents());

for (const topic of ['events', 'retained'] as const)
  void every(80, async (id) => {
    const { offset } = await producer.send(topic, { value: topic === 'events' ? `${id}` : id + FILLER });
    note({ what: 'record', topic, offset, id });
  });
void every(80, async (id) => {
  const key = `${dice.below(KEYS)}`;
  await producer.send('compacted', { key, value: id + FILLER });
  note({ what: 'update', key, id });
});
void every(250, (id) => transact(id, dice.percent(30)));
// The delayed jobs stay, so the queue has to copy them as it cleans up after the others.
void every(100, async (id) => {
  const isDelayed = dice.percent(10);
  await queue.send(isDelayed ? '' : FILLER, { id: `${id}`, delayMs: isDelayed ? 86_400_000 : 0 });
  note({ what: 'job', id });
  if (!isDelayed) void queue.result(`${id}`).then(() => note({ what: 'result', id }));
});

// In the meantime, jobs wait, and new records take the offsets of those that were lost.
await sleep(dice.fraction() * 1_500);
queue.process(({ id }) => note({ what: 'ran', id: Number(id) }));
const consumer = cluster.consumer({ group: GROUP, topics: 'events' });
// Until it has read a record, the consumer's position may be an old offset that it is about to give up.
await new Promise<void>((resolve) => {
  void consumer.run(({ value }) => {
    note({ what: 'read', id: Number(`${value}`) });
    resolve();
  });
});
void every(150, async () => {
  const offset = consumer.lag[0]?.offset ?? -1;
  await consumer.commit();
  if (offset >= 0) note({ what: 'commit', offset });
});
