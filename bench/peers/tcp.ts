// The same clients write to Tidemark and to Apache Kafka, or read from them, over TCP.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { type Admin, Kafka, logLevel, Partitioners } from 'kafkajs';
import { statOf } from '../../src/engine/platform/process-identity.ts';
import { connect } from '../../src/index.ts';
import { CALL_RECORDS, callInLoops, sampleRecords } from '../load.ts';
import { type Details, Missing, RECORD_BYTES, type RoundResult, type Scenario } from '../scenario.ts';
import { javaTool, type KafkaAccess } from './apache-kafka.ts';

/** Names the cluster of Apache Kafka that the whole run shares. Its value is a KafkaAccess as JSON, or a reason. */
export const KAFKA_VARIABLE = 'TIDEMARK_BENCH_KAFKA';

interface Server {
  readonly brokers: readonly string[];
  readonly pids: readonly number[];
  close(): Promise<void>;
}

/** Three brokers of Tidemark in a process of their own, as Kafka runs. */
export async function tidemarkServer(args: readonly string[] = []): Promise<Server> {
  const command = fileURLToPath(new URL('../../package/cli.js', import.meta.url));
  const child: ChildProcess = spawn(process.execPath, [
    // With --profile, these flags profile the brokers.
    ...process.execArgv,
    ...[command, 'start', '--port', '0', '--json', ...args],
  ]);
  let errors = '';
  child.stderr?.on('data', (text) => {
    errors += text;
  });
  const exited = once(child, 'exit');
  const failed = exited.then(() => Promise.reject(new Error(`tidemark start: ${errors}`)));
  failed.catch(() => undefined);
  const [line] = await Promise.race([once(child.stdout as NonNullable<typeof child.stdout>, 'data'), failed]);
  return {
    brokers: JSON.parse(String(line)).brokers,
    pids: [child.pid as number],
    close: async () => {
      child.kill();
      await exited;
    },
  };
}

function kafkaAccess(): KafkaAccess {
  const text = process.env[KAFKA_VARIABLE] ?? '';
  if (!text.startsWith('{')) throw new Missing(text);
  return JSON.parse(text);
}

export async function apacheKafka(): Promise<Server> {
  return { ...kafkaAccess(), close: async () => undefined };
}

/** The processor time and the memory of these processes. Both are 0 where the system has no /proc. */
function usageOf(pids: readonly number[]): { readonly cpuMs: number; readonly memoryMiB: number } {
  const usage = { cpuMs: 0, memoryMiB: 0 };
  for (const pid of pids) {
    // Ticks of 10 ms in user and kernel mode, and a number of pages.
    const fields = statOf(pid);
    const [user, system, pages] = [11, 12, 21].map((field) => Number(fields[field] ?? 0));
    usage.cpuMs += 10 * (user + system);
    usage.memoryMiB += pages / 256;
  }
  return usage;
}

interface Client {
  /** Returns how many records were written or read, and how long it took. */
  run(durationMs: number): Promise<RoundResult>;
  readonly isConsumer?: true;
  close(): Promise<void>;
}

export type ClientName = 'tidemark' | 'kafkajs' | 'java' | 'javaBatches' | 'javaConsumer';

const CALLERS = 8;

async function openNodeClient(
  name: 'tidemark' | 'kafkajs',
  brokers: readonly string[],
  topic: string,
): Promise<Client> {
  const records = sampleRecords(CALL_RECORDS);
  const runWith = (send: () => Promise<unknown>) => (durationMs: number) =>
    callInLoops(CALLERS, durationMs, CALL_RECORDS, send);
  if (name === 'tidemark') {
    const connected = await connect({ brokers: [...brokers] });
    const producer = connected.producer({ acks: 'all' });
    return { run: runWith(() => producer.sendBatch(topic, records)), close: () => connected.close() };
  }
  const kafka = kafkaOf(brokers);
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const messages = records.map(({ value }) => ({ value: Buffer.from(value) }));
  return {
    run: runWith(() => producer.send({ topic, acks: -1, messages })),
    close: () => producer.disconnect(),
  };
}

const kafkaOf = (brokers: readonly string[]): Kafka =>
  new Kafka({ clientId: 'tidemark-bench', brokers: [...brokers], logLevel: logLevel.ERROR });

/** A Java program takes a second to start, so each round needs enough records. */
const MIN_JAVA_RECORDS = 200_000;
const MAX_JAVA_RECORDS = 1_500_000;
/** The first records of a producer do not count for its rate. */
const JAVA_WARM_UP_SHARE = 0.2;

/** Kafka's own benchmark programs: a new process for each round. */
class JavaClient implements Client {
  readonly isConsumer?: true;
  readonly #run: (tool: string, args: readonly string[]) => Promise<string>;
  readonly #closing = new AbortController();
  readonly #name: ClientName;
  #rate = 0;

  constructor(name: ClientName, jars: string, brokers: readonly string[], topic: string) {
    this.#name = name;
    if (name === 'javaConsumer') this.isConsumer = true;
    const to = ['--bootstrap-server', brokers.join(','), '--topic', topic];
    this.#run = (tool, args) =>
      javaTool(jars, `org.apache.kafka.tools.${tool}`, [...to, ...args], this.#closing.signal);
  }

  async run(durationMs: number): Promise<RoundResult> {
    const wanted = Math.round((this.#rate * durationMs) / 1000);
    const count = Math.min(MAX_JAVA_RECORDS, Math.max(MIN_JAVA_RECORDS, wanted));
    const { records, rate } = await (this.isConsumer ? this.#consume(count) : this.#produce(count));
    this.#rate = rate;
    return { records, failed: 0, elapsedMs: (records / rate) * 1000, latenciesMs: [] };
  }

  /** Ends the program that is running. */
  async close(): Promise<void> {
    this.#closing.abort();
  }

  /** Writes records for a consumer. */
  async fill(count: number): Promise<void> {
    await this.#produce(count);
  }

  async #produce(count: number): Promise<{ records: number; rate: number }> {
    const properties = this.#name === 'java' ? [] : ['linger.ms=5', 'batch.size=131072'];
    const warmUp = Math.round(count * JAVA_WARM_UP_SHARE);
    const output = await this.#run('ProducerPerformance', [
      ...['--num-records', `${count}`, '--warmup-records', `${warmUp}`, '--record-size', `${RECORD_BYTES}`],
      ...['--throughput', '-1', '--command-property', 'acks=all', ...properties],
    ]);
    const rates = [...output.matchAll(/([\d.]+) records\/sec/g)];
    if (rates.length === 0) throw new Error(`ProducerPerformance has printed no rate: ${output}`);
    return { records: count, rate: Number(rates.at(-1)?.[1]) };
  }

  async #consume(count: number): Promise<{ records: number; rate: number }> {
    const limit = ['--timeout', '30000', '--hide-header'];
    const output = await this.#run('ConsumerPerformance', ['--num-records', `${count}`, ...limit]);
    const fields = (output.trim().split('\n').at(-1) ?? '').split(', ').map(Number);
    // The number of records, and the rate without the time in which the consumer joined its group.
    const [records, rate] = [fields[4], fields[9]];
    if (!(records >= count)) throw new Error(`ConsumerPerformance did not get its records: ${output}`);
    return { records, rate };
  }
}

/** How many records were ever written to a topic. */
async function recordsIn(brokers: readonly string[], topic: string): Promise<number> {
  const admin = kafkaOf(brokers).admin();
  await admin.connect();
  try {
    const ends = await admin.fetchTopicOffsets(topic);
    return ends.reduce((sum, { high }) => sum + Number(high), 0);
  } finally {
    await admin.disconnect();
  }
}

/** Producer scenarios recycle their files. The consumer scenario keeps all records. */
const PRODUCED = { 'retention.bytes': 64 << 20, 'segment.bytes': 16 << 20 };

/** Three partitions with three replicas each, and acks=all. */
export class TcpScenario implements Scenario {
  readonly #start: () => Promise<Server>;
  readonly #clientName: ClientName;
  readonly #topic = `tidemark-bench-${process.pid}`;
  #server: Server | undefined;
  #admin: Admin | undefined;
  #client: Client | undefined;
  #acknowledged = 0;
  #memoryMiB = 0;

  constructor(start: () => Promise<Server>, client: ClientName) {
    this.#start = start;
    this.#clientName = client;
  }

  async start(): Promise<void> {
    const name = this.#clientName;
    const jars = name.startsWith('java') ? kafkaAccess().jars : '';
    this.#server = await this.#start();
    const { brokers } = this.#server;
    this.#admin = kafkaOf(brokers).admin();
    await this.#admin.connect();
    const config = { 'min.insync.replicas': 2, ...(name !== 'javaConsumer' && PRODUCED) };
    const configEntries = Object.entries(config).map(([name, value]) => ({ name, value: String(value) }));
    const topic = { topic: this.#topic, numPartitions: 3, replicationFactor: 3, configEntries };
    await this.#admin.createTopics({ topics: [topic], waitForLeaders: true });
    if (name === 'tidemark' || name === 'kafkajs')
      this.#client = await openNodeClient(name, brokers, this.#topic);
    else {
      const client = new JavaClient(name, jars, brokers, this.#topic);
      this.#client = client;
      if (client.isConsumer) await client.fill(MAX_JAVA_RECORDS);
    }
  }

  async round(durationMs: number): Promise<RoundResult> {
    const { pids } = this.#server as Server;
    const before = usageOf(pids);
    const result = await (this.#client as Client).run(durationMs);
    const after = usageOf(pids);
    this.#acknowledged += result.records;
    this.#memoryMiB = after.memoryMiB;
    return { ...result, serverCpuMs: after.cpuMs - before.cpuMs };
  }

  get details(): Details {
    return { serverMemoryMiB: this.#memoryMiB };
  }

  /** Only the count: a client cannot read single replicas. */
  async verify(): Promise<boolean> {
    const written = await recordsIn(this.#server?.brokers ?? [], this.#topic);
    return written === (this.#client?.isConsumer ? MAX_JAVA_RECORDS : this.#acknowledged);
  }

  async close(): Promise<void> {
    try {
      await this.#client?.close();
      await this.#admin?.deleteTopics({ topics: [this.#topic] }).catch(() => undefined);
      await this.#admin?.disconnect();
    } finally {
      await this.#server?.close();
    }
  }
}
