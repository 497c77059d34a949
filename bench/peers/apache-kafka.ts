// A cluster of Apache Kafka, and its own clients, for comparisons.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { findKafka, javaOptions } from '../../test/interop/kafka-tools.ts';
import { runProgram } from '../../test/interop/programs.ts';

const KAFKA_VERSION = '4.4.0';
const NODES = [1, 2, 3];
/** Any 16 bytes, as base64url. */
const CLUSTER_ID = 'dGlkZW1hcmstYmVuY2gtMQ';
const START_LIMIT_MS = 120_000;
const TOOL_LIMIT_MS = 180_000;
const STOP_LIMIT_MS = 10_000;
/** The end of a node's output says why it has ended. */
const OUTPUT_SHOWN = 2_000;

/** What other processes need to know of the cluster, as plain data. */
export interface KafkaAccess {
  readonly brokers: readonly string[];
  /** The processes of the nodes. */
  readonly pids: readonly number[];
  readonly jars: string;
}

/** Three nodes, each a broker and a controller, with Kafka's defaults wherever they matter for speed. */
export class ApacheKafka implements KafkaAccess {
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

  /** Returns the reason if this machine cannot run it. Rejects after `signal`, and leaves nothing behind. */
  static async start(print: (line: string) => void, signal: AbortSignal): Promise<ApacheKafka | string> {
    const found = await findKafka(KAFKA_VERSION, ['kafka-tools'], print, signal);
    if (typeof found === 'string') return found;
    const { jars } = found;
    const ports = await freePorts(2 * NODES.length);
    const directory = mkdtempSync(join(tmpdir(), 'tidemark-bench-kafka-'));
    const children: ChildProcess[] = [];
    const brokers = NODES.map((_, index) => `127.0.0.1:${ports[index]}`);
    const kafka = new ApacheKafka(brokers, jars, children, directory);
    try {
      for (const node of NODES) {
        const properties = join(directory, `${node}.properties`);
        mkdirSync(join(directory, `${node}`));
        writeFileSync(properties, propertiesOf(node, ports, join(directory, `${node}`)));
        const format = ['format', '-t', CLUSTER_ID, '-c', properties];
        await javaTool(jars, 'kafka.tools.StorageTool', format, signal);
        const options = ['-Xms256m', '-Xmx768m', '-XX:+UseG1GC', '-XX:MaxGCPauseMillis=20'];
        const command = [...options, ...javaOptions(jars), 'kafka.Kafka', properties];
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
        child.kill();
        const timer = setTimeout(() => child.kill('SIGKILL'), STOP_LIMIT_MS);
        await exited;
        clearTimeout(timer);
      }),
    );
    rmSync(this.#directory, { recursive: true, force: true });
  }
}

/** Runs a Java program of Apache Kafka, and returns what it printed. */
export async function javaTool(
  jars: string,
  name: string,
  args: readonly string[],
  signal?: AbortSignal,
): Promise<string> {
  const command = ['-Xmx512m', ...javaOptions(jars), name, ...args];
  const { code, output, errors } = await runProgram('java', command, TOOL_LIMIT_MS, undefined, signal);
  if (code !== 0) throw new Error(`${name} ended with exit code ${code}: ${errors || output}`);
  return output;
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
