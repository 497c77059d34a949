// One round: Kafka's verifiable clients use a new cluster while its brokers fail, and then their histories are checked.
// Each step waits for the clients' progress instead of a time, so that the faults meet traffic on any machine.
import { replicasEqual } from '../../bench/measure/verify.ts';
import { OFFSETS_TOPIC, TRANSACTIONS_TOPIC } from '../../src/engine/core/coordinator-partition.ts';
import { Cluster } from '../../src/index.ts';
import { TOPIC as INPUT } from '../chaos/clients.ts';
import { faultsOf } from '../chaos/faults.ts';
import type { FinalLog } from '../chaos/history.ts';
import { readLogs } from '../chaos/logs.ts';
import { Nemesis } from '../chaos/nemesis.ts';
import { partitionOf, text } from '../cluster/helpers.ts';
import { seededRandom } from '../engine/log/seeded-random.ts';
import { until } from '../threads/fixtures.ts';
import { SESSION_MS, type Tool, Tools } from './verifiable-clients.ts';
import { checkTools, parseValue, type ToolAnomaly } from './verifiable-history.ts';

const COPY = 'copy';
const PARTITIONS = [0, 1];
const FAULTS = ['kill', 'pause', 'isolate'];
const PLAN = { brokers: 3, partitions: PARTITIONS.length, losesAll: false, sessionMs: 2_000, faultyMax: 2 };
/** On a busy machine, the JVMs alone have taken two minutes to start. */
const STEP_LIMIT_MS = 300_000;
const RANDOM_FAULTS_MS = 10_000;

export interface RoundOptions {
  /** The command that starts a JVM with Kafka's tools. */
  readonly java: readonly string[];
  readonly protocol: 'classic' | 'consumer';
  /** The seed of the random faults. Without it, the round is short: only the leader of a partition fails. */
  readonly seed?: number;
}

export interface RoundResult {
  readonly anomalies: readonly ToolAnomaly[];
  readonly replicasEqual: boolean;
  readonly acknowledged: number;
  /** How many records the copiers wrote in transactions that were aborted. */
  readonly aborted: number;
  readonly faults: number;
}

/** Rejects if the clients stop making progress, or the cluster does not recover. */
export async function runRound(options: RoundOptions, print: (line: string) => void): Promise<RoundResult> {
  const cluster = await Cluster.start({
    brokers: PLAN.brokers,
    listen: { port: 0 },
    config: {
      'min.insync.replicas': 2,
      'broker.session.timeout.ms': PLAN.sessionMs,
      'group.consumer.session.timeout.ms': SESSION_MS,
      // With one partition each, their leaders are the coordinators of all groups and of all transactions.
      'offsets.topic.num.partitions': 1,
      'transaction.state.log.num.partitions': 1,
    },
  });
  const tools = new Tools(options.java, cluster.addresses);
  try {
    for (const topic of [INPUT, COPY])
      await cluster.admin.createTopic(topic, { partitions: PARTITIONS.length });
    return await new Round(cluster, tools, options, print).run();
  } catch (error) {
    const logs = tools.all.map(({ name, hasEnded, log }) => `${name}${hasEnded ? ' (ended)' : ''}: ${log}`);
    throw new Error([(error as Error).message, ...logs].join('\n'), { cause: error });
  } finally {
    await tools.close();
    await cluster.close();
  }
}

class Round {
  readonly #cluster: Cluster;
  readonly #tools: Tools;
  readonly #options: RoundOptions;
  readonly #print: (line: string) => void;
  readonly #nemesis: Nemesis;
  readonly #producers: readonly Tool[];
  readonly #consumers: Tool[];
  readonly #copyConsumer: Tool;
  /** The latest copier of each partition. */
  readonly #copiers: Tool[] = [];
  #pace: 'slow' | 'fast' = 'slow';

  constructor(cluster: Cluster, tools: Tools, options: RoundOptions, print: (line: string) => void) {
    this.#cluster = cluster;
    this.#tools = tools;
    this.#options = options;
    this.#print = print;
    this.#nemesis = new Nemesis(cluster, PLAN, seededRandom(options.seed ?? 0));
    this.#producers = [1, 2].map((prefix) => tools.producer(INPUT, prefix));
    this.#consumers = [1, 2].map(() => tools.consumer(INPUT, options.protocol));
    this.#copyConsumer = tools.consumer(COPY, options.protocol);
  }

  async run(): Promise<RoundResult> {
    await this.#untilProduced();
    const restarts = setInterval(() => this.#restartCopiers(), 100);
    let faults: number;
    let input: FinalLog[];
    try {
      await this.#untilAllProgress();
      faults = await this.#injectFaults();
      for (const producer of this.#producers) void producer.end('SIGTERM');
      await this.#until('the producers have ended', () => this.#producers.every(({ hasEnded }) => hasEnded));
      input = await this.#finalLogs(INPUT);
      await this.#untilCopied(input);
    } finally {
      clearInterval(restarts);
    }
    for (const copier of this.#copiers) await copier.end('SIGKILL');
    const copy = await this.#finalLogs(COPY);
    await this.#untilRead(this.#consumers, input);
    await this.#untilRead([this.#copyConsumer], copy);
    const produced = this.#producers.flatMap(({ events }) => events);
    return {
      anomalies: checkTools({
        produced,
        input: { consumers: this.#consumers.map(({ events }) => events), logs: input },
        copy: { consumers: [this.#copyConsumer.events], logs: copy },
      }),
      replicasEqual:
        (await this.#areReplicasEqual(INPUT, input)) && (await this.#areReplicasEqual(COPY, copy)),
      acknowledged: produced.filter(({ name }) => name === 'producer_send_success').length,
      aborted: copy.flatMap(({ aborted = [] }) => aborted).length,
      faults,
    };
  }

  /** Resolves to the number of faults of brokers. */
  async #injectFaults(): Promise<number> {
    const { seed, protocol } = this.#options;
    await this.#failLeaderOf(INPUT);
    if (seed === undefined) return FAULTS.length;
    this.#print('a consumer and a copier are killed');
    await Promise.all([this.#consumers[0], this.#copiers[0]].map((tool) => tool.end('SIGKILL')));
    this.#consumers.push(this.#tools.consumer(INPUT, protocol));
    await this.#untilAllProgress();
    await this.#failLeaderOf(TRANSACTIONS_TOPIC);
    await this.#failLeaderOf(OFFSETS_TOPIC);
    this.#print(`random faults with seed ${seed}`);
    await this.#nemesis.run(RANDOM_FAULTS_MS);
    await this.#untilRecovered();
    await this.#untilAllProgress();
    return Object.values(this.#nemesis.counts).reduce((sum, count) => sum + count, 3 * FAULTS.length);
  }

  /** Each fault lasts until another broker leads the topic's first partition, and the producers have moved on. */
  async #failLeaderOf(topic: string): Promise<void> {
    const faults = faultsOf(this.#cluster, PLAN, seededRandom(0)).filter(({ name }) => FAULTS.includes(name));
    const leaderOf = (): number => partitionOf(this.#cluster, 0, topic).leader;
    for (const { name, begin } of faults) {
      await this.#until(`${topic}-0 has a leader`, () => leaderOf() !== -1);
      const broker = leaderOf();
      this.#print(`${name} broker ${broker}, the leader of ${topic}-0`);
      const undo = await begin(broker);
      await this.#until(`${topic}-0 has another leader`, () => ![broker, -1].includes(leaderOf()));
      await this.#untilProduced();
      await undo?.();
      await this.#untilRecovered();
      // Otherwise one broker would soon lead everything, and no fault would hit a follower.
      await this.#cluster.admin.electLeaders();
      await this.#untilAllProgress();
    }
  }

  /** A copier ends when it has caught up, when its transaction has timed out, and when it is killed. */
  #restartCopiers(): void {
    for (const n of PARTITIONS)
      if (this.#copiers[n]?.hasEnded !== false)
        this.#copiers[n] = this.#tools.copier(`copier-${n}`, INPUT, n, COPY, this.#pace);
  }

  async #untilCopied(input: readonly FinalLog[]): Promise<void> {
    this.#pace = 'fast';
    for (const copier of this.#copiers) await copier.end('SIGKILL');
    for (const { partition, hwm } of input)
      await this.#until(`partition ${partition} is copied`, async () => {
        const { partitions } = await this.#cluster.admin.describeGroup(`copier-${partition}`);
        return partitions.some(({ offset }) => offset >= hwm);
      });
  }

  /** Reads a topic once no transaction in it is open. Nobody may write to it any more. */
  async #finalLogs(topic: string): Promise<FinalLog[]> {
    await this.#untilRecovered();
    for (const partition of PARTITIONS)
      await this.#until(`all records of ${topic}-${partition} are committed`, async () => {
        const { hwm } = await this.#cluster.read(topic, { partition, offset: 0, maxBytes: 1 });
        return Object.values(partitionOf(this.#cluster, partition, topic).leo).every((end) => end === hwm);
      });
    const options = { topic, decode: (value: Uint8Array | null) => parseValue(`${text(value)}`) };
    const logs = await readLogs(this.#cluster, PARTITIONS.length, options);
    const all = await readLogs(this.#cluster, PARTITIONS.length, {
      ...options,
      isolation: 'read_uncommitted',
    });
    return logs.map((log, n) => {
      const committed = new Set(log.offsets);
      return { ...log, aborted: all[n].offsets.filter((offset) => !committed.has(offset)) };
    });
  }

  #areReplicasEqual(topic: string, logs: readonly FinalLog[]): Promise<boolean> {
    const total = logs.reduce((sum, { hwm }) => sum + hwm, 0);
    return replicasEqual(this.#cluster, topic, total);
  }

  #untilRead(group: readonly Tool[], logs: readonly FinalLog[]): Promise<void> {
    return this.#until('the consumers have read the last records', () =>
      logs.every(({ partition, offsets }) => offsetOf(group, partition) >= (offsets.at(-1) ?? -1)),
    );
  }

  async #untilRecovered(): Promise<void> {
    const trouble = await this.#nemesis.heal();
    if (trouble !== undefined) throw new Error(trouble);
  }

  async #untilProduced(): Promise<void> {
    await Promise.all(this.#producers.map((each) => this.#untilProgress('a producer', [each])));
  }

  async #untilAllProgress(): Promise<void> {
    await Promise.all([
      this.#untilProduced(),
      this.#untilProgress('the group of the input', this.#consumers),
      this.#untilProgress('the consumer of the copy', [this.#copyConsumer]),
    ]);
  }

  #untilProgress(who: string, group: readonly Tool[]): Promise<void> {
    const before = PARTITIONS.map((n) => offsetOf(group, n));
    return this.#until(`${who} makes progress in all partitions`, () =>
      PARTITIONS.every((n) => offsetOf(group, n) > before[n]),
    );
  }

  #until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
    return until(what, holds, STEP_LIMIT_MS);
  }
}

/** The highest offset of a partition that one of the tools has written or read, or -1. */
function offsetOf(tools: readonly Tool[], partition: number): number {
  return Math.max(...tools.map(({ offsets }) => offsets.get(partition) ?? -1));
}
