// One caller that waits for each write before the next.
// A consistent backup holds its writes up to some point, and no others.
import type { Cluster, JobInfo, Queue, TopicConfigInput } from '../../../src/index.ts';
import { recordsOf, text } from '../../cluster/helpers.ts';
import { until } from '../../threads/fixtures.ts';
import type { Anomaly } from '../processes/journal.ts';

const CHAIN_PARTITIONS = 6;
const KEYS = 20;
const FILLER_BYTES = 2_000;
const SMALL_SEGMENTS = { 'segment.bytes': 16_384 };
const RETAINED_BYTES = 65_536;
const TOPICS: Readonly<Record<string, TopicConfigInput>> = {
  chain: {},
  retained: { ...SMALL_SEGMENTS, 'retention.bytes': RETAINED_BYTES },
  compacted: {
    ...SMALL_SEGMENTS,
    'cleanup.policy': 'compact',
    'min.cleanable.dirty.ratio': 0.01,
    'delete.retention.ms': 100,
  },
};
/** Each round of the sequence writes to the three topics, and then sends a workflow. */
const WRITES_PER_ROUND = 4;

const isTombstone = (round: number): boolean => round % 7 === 3;
const numberOf = (value: Uint8Array | null): number => Number(text(value));

export class Sequence {
  /** How many writes were acknowledged. */
  acknowledged = 0;
  readonly #running: Promise<void>;
  #isOver = false;

  private constructor(cluster: Cluster, parents: Queue<number>) {
    this.#running = this.#run(cluster, parents);
    this.#running.catch(() => undefined);
  }

  static async start(cluster: Cluster): Promise<Sequence> {
    for (const [topic, config] of Object.entries(TOPICS))
      await cluster.admin.createTopic(topic, {
        partitions: topic === 'chain' ? CHAIN_PARTITIONS : 1,
        config,
      });
    const queues = queuesOf(cluster);
    for (const queue of Object.values(queues)) {
      await queue.ready();
      await cluster.admin.alterTopicConfig(queue.name, { set: SMALL_SEGMENTS });
    }
    processWorkflows(queues);
    return new Sequence(cluster, queues.parents);
  }

  stop(): Promise<void> {
    this.#isOver = true;
    return this.#running;
  }

  async #run(cluster: Cluster, parents: Queue<number>): Promise<void> {
    const producer = cluster.producer();
    for (let round = 0; !this.#isOver; round++) {
      const value = `${round}`.padEnd(FILLER_BYTES);
      const writes = [
        () => producer.send('chain', { partition: round % CHAIN_PARTITIONS, value }),
        () => producer.send('retained', { value }),
        () =>
          producer.send('compacted', { key: `${round % KEYS}`, value: isTombstone(round) ? null : value }),
        () => parents.send(round, { id: `${round}` }),
      ];
      for (const write of writes) {
        await write();
        this.acknowledged++;
      }
    }
  }
}

interface Queues {
  readonly parents: Queue<number>;
  readonly children: Queue<number>;
}

function queuesOf(cluster: Cluster): Queues {
  const options = { keep: { completed: { count: null } } };
  return { parents: cluster.queue('parents', options), children: cluster.queue('children', options) };
}

function processWorkflows({ parents, children }: Queues): void {
  for (const queue of [parents, children]) queue.on('warning', () => undefined);
  children.process(({ value }) => 2 * value, { concurrency: 4 });
  parents.process(
    async (job) => {
      // The progress is replaced each time, which leaves the queue something to clean.
      for (let n = 0; n < 3; n++) await job.progress(' '.repeat(FILLER_BYTES * (2 - n)));
      return job.call('double', children, await job.step('value', () => job.value));
    },
    { concurrency: 4 },
  );
}

async function jobsOf(queue: Queue<number>): Promise<JobInfo<number>[]> {
  const jobs: JobInfo<number>[] = [];
  for (let page = await queue.list(); page.length > 0; page = await queue.list({ after: page.at(-1) }))
    jobs.push(...page);
  return jobs;
}

/** Checks a restored cluster, in which this many writes of the sequence must be, and finishes its workflows. */
export async function checkSequence(cluster: Cluster, acknowledged: number): Promise<Anomaly[]> {
  const found: Anomaly[] = [];
  const expect = (kind: string, what: string, actual: unknown, expected: unknown): void => {
    const [one, other] = [JSON.stringify(actual), JSON.stringify(expected)];
    if (one !== other)
      found.push({ kind, message: `${what}: ${one.slice(-200)} instead of ${other.slice(-200)}` });
  };
  const sorted = (numbers: readonly number[]): number[] => numbers.toSorted((one, other) => one - other);
  const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, n) => from + n);

  const chain: number[] = [];
  for (let partition = 0; partition < CHAIN_PARTITIONS; partition++)
    for (const { value } of await recordsOf(cluster, partition, 'chain')) chain.push(numberOf(value));
  const retained = (await recordsOf(cluster, 0, 'retained')).map(({ value }) => numberOf(value));
  const compacted = await recordsOf(cluster, 0, 'compacted');
  const queues = queuesOf(cluster);
  const parents = sorted((await jobsOf(queues.parents)).map(({ value }) => value));
  const counts = [
    chain.length,
    (retained.at(-1) ?? -1) + 1,
    (compacted.at(-1)?.offset ?? -1) + 1,
    parents.length,
  ];
  const writes = counts.reduce((sum, count) => sum + count);
  if (writes < acknowledged)
    found.push({ kind: 'lost', message: `${writes} of ${acknowledged} writes are there` });
  const rounds = counts.map((_, n) => Math.ceil((writes - n) / WRITES_PER_ROUND) || 0);
  expect('inconsistent-backup', 'the rounds in each topic', counts, rounds);
  expect('inconsistent-backup', 'the chain', sorted(chain), range(0, chain.length));
  const kept = Math.max(retained.length, Math.floor(RETAINED_BYTES / FILLER_BYTES / 2));
  expect('lost', 'the retained records', retained, range(Math.max(0, counts[1] - kept), counts[1]));
  const latest = new Map(compacted.map(({ key, value }) => [text(key), value]));
  const live = [...latest.values()].filter((value) => value !== null).map(numberOf);
  const expected = range(Math.max(0, counts[2] - KEYS), counts[2]).filter((round) => !isTombstone(round));
  expect('lost', 'the values after compaction', sorted(live), expected);
  expect('lost', 'the parents', parents, range(0, parents.length));
  const orphans = (await jobsOf(queues.children)).filter(({ value }) => value >= parents.length);
  expect('inconsistent-backup', 'children without a parent', orphans, []);

  processWorkflows(queues);
  const isDone = async (): Promise<boolean> => (await queues.parents.stats()).completed === parents.length;
  await until('all workflows have completed', isDone).catch(({ message }) =>
    found.push({ kind: 'stuck', message }),
  );
  const results = sorted((await jobsOf(queues.parents)).map(({ result }) => Number(result) / 2));
  expect('lost', 'the results', results, parents);
  expect(
    'doubled',
    'the children',
    sorted((await jobsOf(queues.children)).map(({ value }) => value)),
    parents,
  );
  return found;
}
