// A cluster of Apache Kafka, for comparisons.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Kafka, logLevel } from 'kafkajs';
import { findReferenceKafka, javaOptions } from '../../test/interop/kafka-tools.ts';
import { runProgram } from '../../test/interop/programs.ts';
import { cpuMsOf, maxRoundBytes, newDirectory, removeDirectory } from '../common/machine.ts';
import type { Server } from '../measure/bench-cluster.ts';
import { assignmentsOf } from '../measure/bench-cluster.ts';
import { check, type Pace, UnavailableError } from '../measure/scenario.ts';
import { RECORD_BYTES } from '../workload/records.ts';
import { workloadOf } from '../workload/settings.ts';

const NODES = [1, 2, 3];
/** Kafka accepts any 16 bytes, encoded as base64url, as a cluster id. */
const CLUSTER_ID = 'dGlkZW1hcmstYmVuY2gtMQ';
const START_LIMIT_MS = 120_000;
/** The JVM options that Kafka's start script uses. */
const JVM_OPTIONS = [
  '-Xms1g',
  '-Xmx1g',
  '-XX:+UseG1GC',
  '-XX:MaxGCPauseMillis=20',
  '-XX:InitiatingHeapOccupancyPercent=35',
  '-XX:MaxInlineLevel=15',
];
/** How many characters to show from the end of a node's output, which says why the node has exited. */
const OUTPUT_SHOWN = 2_000;

/** What other processes need to know of the cluster, as plain data. */
interface KafkaAccess {
  readonly brokers: readonly string[];
  /** The processes of the nodes. */
  readonly pids: readonly number[];
  readonly jars: string;
}

/** Three nodes, each a broker and a controller, with Kafka's defaults: they never force a sync. */
class ApacheKafka implements KafkaAccess {
  readonly brokers: readonly string[];
  readonly jars: string;
  readonly #children: readonly ChildProcess[];
  readonly #directory: string;

  private constructor(
    brokers: readonly string[],
    jars: string,
    children: readonly ChildProcess[],
    directory: string,
  ) {
    this.brokers = brokers;
    this.jars = jars;
    this.#children = children;
    this.#directory = directory;
  }

  /** Starts the cluster, or resolves to the reason why it cannot run here. If `signal` aborts, cleans up and rejects. */
  static async start(print: (line: string) => void, signal: AbortSignal): Promise<ApacheKafka | string> {
    const found = await findReferenceKafka(print, signal);
    if (typeof found === 'string') return found;
    const { jars } = found;
    const ports = await freePorts(2 * NODES.length);
    const directory = newDirectory();
    const children: ChildProcess[] = [];
    const brokers = NODES.map((_, index) => `127.0.0.1:${ports[index]}`);
    const kafka = new ApacheKafka(brokers, jars, children, directory);
    try {
      for (const node of NODES) {
        const properties = join(directory, `${node}.properties`);
        mkdirSync(join(directory, `${node}`));
        writeFileSync(properties, propertiesOf(node, ports, join(directory, `${node}`)));
        const format = [
          ...javaOptions(jars),
          'kafka.tools.StorageTool',
          'format',
          '-t',
          CLUSTER_ID,
          '-c',
          properties,
        ];
        const { code, errors } = await runProgram('java', format, START_LIMIT_MS, undefined, signal);
        if (code !== 0) throw new Error(`Apache Kafka could not format its directory: ${errors}`);
        const command = [...JVM_OPTIONS, ...javaOptions(jars, 'warn'), 'kafka.Kafka', properties];
        const output = openSync(join(directory, `${node}.log`), 'a');
        children.push(spawn('java', command, { stdio: ['ignore', output, output] }));
        closeSync(output);
      }
      const deadlineMs = performance.now() + START_LIMIT_MS;
      for (const port of ports)
        while (!(await isOpen(port))) {
          signal.throwIfAborted();
          const ended = children.findIndex((child) => !isRunning(child));
          if (ended !== -1) {
            const output = readFileSync(join(directory, `${ended + 1}.log`), 'utf8').slice(-OUTPUT_SHOWN);
            throw new Error(`A node of Apache Kafka has ended: ${output}`);
          }
          if (performance.now() > deadlineMs) throw new Error('Apache Kafka has not started in two minutes.');
          await sleep(100);
        }
      return kafka;
    } catch (error) {
      await kafka.close();
      throw error;
    }
  }

  get pids(): readonly number[] {
    return this.#children.map(({ pid = 0 }) => pid);
  }

  async close(): Promise<void> {
    await Promise.all(
      this.#children.map(async (child) => {
        if (!isRunning(child)) return;
        const exited = once(child, 'exit');
        child.kill('SIGKILL');
        await exited;
      }),
    );
    removeDirectory(this.#directory);
  }
}

/** Tells the scenarios' processes about the cluster. Its value is a KafkaAccess as JSON, or why there is none. */
const KAFKA_VARIABLE = 'TIDEMARK_BENCH_KAFKA';

/** A JVM compiles for minutes, so the cluster is under load for this many rounds before the first one counts. */
const WARM_UP_ROUNDS = 210;

/** A scenario's minimum warm-up. The scenarios that use Apache Kafka share its brokers, so they divide its warm-up. */
export function kafkaWarmUpMs(name: string, scenarios: readonly string[], { roundMs }: Pace): number {
  const sharing = scenarios.filter((other) => other.endsWith('.kafka'));
  return sharing.includes(name) ? (WARM_UP_ROUNDS * roundMs) / sharing.length : 0;
}

/** Runs `measure` beside a cluster of Apache Kafka, if one of the scenarios needs it. */
export async function withKafka(
  names: readonly string[],
  print: (line: string) => void,
  interrupt: AbortSignal,
  measure: () => Promise<void>,
): Promise<void> {
  if (!names.some((name) => name.endsWith('.kafka') || name.startsWith('java'))) return measure();
  const kafka = await ApacheKafka.start(print, interrupt).catch((error: Error) => {
    if (!interrupt.aborted) throw error;
    return 'interrupted';
  });
  const isThere = typeof kafka !== 'string';
  process.env[KAFKA_VARIABLE] = isThere ? JSON.stringify({ ...kafka, pids: kafka.pids }) : kafka;
  try {
    await measure();
  } finally {
    if (isThere) await kafka.close();
  }
}

export function kafkaAccess(): KafkaAccess {
  const text = process.env[KAFKA_VARIABLE] ?? '';
  if (!text.startsWith('{')) throw new UnavailableError(text);
  return JSON.parse(text);
}

export const kafkajsOf = (brokers: readonly string[]): Kafka =>
  new Kafka({ clientId: 'tidemark-bench', brokers: [...brokers], logLevel: logLevel.NOTHING });

/** A new topic costs Apache Kafka's clients some retries, so it is replaced less often than Tidemark's. */
const MAX_KEPT_RECORDS = 1_000_000;

/**
 * A topic on the first `nodes` of the shared cluster, with a replica on each. Only its records are counted: a client
 * cannot read single replicas.
 */
export function kafkaServer(nodes: number): Server {
  const { brokers, pids } = kafkaAccess();
  const admin = kafkajsOf(brokers).admin();
  const maxRecords = maxRoundBytes() / (nodes * RECORD_BYTES);
  const replicaAssignment = assignmentsOf(workloadOf({ brokers: nodes })).map((replicas, partition) => ({
    partition,
    replicas,
  }));
  let [topic, topics, expected] = ['', 0, 0];
  return {
    cpuMs: async () => cpuMsOf(...pids.slice(0, nodes)),
    check: async ({ records }, isLast) => {
      expected += records;
      if (topic === '') await admin.connect();
      else if (isLast || expected > MAX_KEPT_RECORDS) {
        const ends = await admin.fetchTopicOffsets(topic);
        const committed = ends.reduce((sum, { high }) => sum + Number(high), 0);
        check(
          committed === expected,
          `${expected} records were acknowledged, but ${committed} are committed`,
        );
        await admin.deleteTopics({ topics: [topic], timeout: START_LIMIT_MS });
        [topic, expected] = ['', 0];
      }
      if (topic === '' && !isLast) {
        topic = `bench-${process.pid}-${topics++}`;
        const created = { topic, replicaAssignment };
        await admin.createTopics({ topics: [created], waitForLeaders: false, timeout: START_LIMIT_MS });
        // All leaders are ready once they respond to a request for their offsets.
        const isReady = (): Promise<boolean> => admin.fetchTopicOffsets(topic).then(Boolean, () => false);
        for (let waitedMs = 0; waitedMs < START_LIMIT_MS && !(await isReady()); waitedMs += 100)
          await sleep(100);
      }
      return { addresses: brokers, topic, maxRecords };
    },
    close: () => admin.disconnect(),
  };
}

function propertiesOf(node: number, ports: readonly number[], dataDir: string): string {
  const controllers = NODES.map((id) => `${id}@127.0.0.1:${ports[NODES.length + id - 1]}`).join(',');
  const broker = `127.0.0.1:${ports[node - 1]}`;
  return `process.roles=broker,controller
node.id=${node}
controller.quorum.voters=${controllers}
listeners=PLAINTEXT://${broker},CONTROLLER://127.0.0.1:${ports[NODES.length + node - 1]}
advertised.listeners=PLAINTEXT://${broker}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=${dataDir}
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=3
log.segment.delete.delay.ms=0
log.initial.task.delay.ms=0
auto.create.topics.enable=false
`;
}

export async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as { port: number }).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

const isRunning = ({ exitCode, signalCode }: ChildProcess): boolean =>
  exitCode === null && signalCode === null;

async function isOpen(port: number): Promise<boolean> {
  const socket = connect(port, '127.0.0.1');
  try {
    await once(socket, 'connect');
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}
