// A client that writes to a log, and its server. Over TCP, the server has a process of its own.
import { type Cluster, connect } from '../../src/index.ts';
import { cpuMsOf, ownCpuMs } from '../common/machine.ts';
import type { Checked, RoundResult } from '../common/round.ts';
import { isStopped, loadOf } from '../workload/load.ts';
import { type Workload, workloadOf } from '../workload/settings.ts';
import { BenchCluster, type Counts, type Server, type Target } from './bench-cluster.ts';
import { Consumers } from './consumers.ts';
import type { Scenario } from './scenario.ts';
import { startChild } from './scenario-process.ts';

export interface LogClient {
  /** The process that does the client's work, if that is not the scenario's process. */
  readonly pid?: number | undefined;
  /** For a client that only reads, and so keeps its topic: how many records it has written there beforehand. */
  readonly filled?: number;
  newConsumers?(topic: string): Consumers;
  run(target: Target, durationMs: number, setting?: string): Promise<RoundResult>;
  close(): Promise<unknown>;
}

/** `cluster` is given if the server runs in this process. */
export type OpenClient = (target: Target, cluster?: Cluster) => Promise<LogClient>;

const NOTHING: Counts = { records: 0, failed: 0 };

export class LogScenario implements Scenario {
  readonly #startServer: () => Server | Promise<Server>;
  readonly #openClient: OpenClient;
  #server!: Server;
  #client!: LogClient;
  #target!: Target;
  #written = NOTHING;

  constructor(startServer: () => Server | Promise<Server>, openClient: OpenClient) {
    this.#startServer = startServer;
    this.#openClient = openClient;
  }

  /** Tidemark's brokers and clients, with this workload. */
  static of(workload: Workload): LogScenario {
    const start = () => (workload.over === 'tcp' ? tidemarkServer(workload) : BenchCluster.start(workload));
    return new LogScenario(start, tidemarkClient(workload));
  }

  async start(): Promise<void> {
    this.#server = await this.#startServer();
    this.#target = await this.#server.check(NOTHING, false);
    this.#client = await this.#openClient(this.#target, this.#server.cluster);
    this.#written = { records: this.#client.filled ?? 0, failed: 0 };
  }

  async prepare(): Promise<void> {
    await this.#server.prepareRound?.();
  }

  async round(durationMs: number, isMeasured = false, setting?: string): Promise<RoundResult> {
    const [server, client] = [this.#server, this.#client];
    const consumers = client.newConsumers?.(this.#target.topic);
    await consumers?.start();
    await server.beginRound?.(durationMs, isMeasured);
    const before = await this.#cpuTimes();
    const result = await client.run(this.#target, durationMs, setting);
    const [threadMs, processMs, serverMs] = (await this.#cpuTimes()).map((ms, at) => ms - before[at]);
    const workMs = processMs - (result.pacingCpuMs ?? 0);
    // Within one process, the main thread counts as the client, and the other threads count as the brokers.
    const cpu = server.cluster
      ? { threadMs, clientMs: threadMs, brokersMs: workMs - threadMs }
      : { threadMs, clientMs: workMs, brokersMs: serverMs };
    const { records, failed } = this.#written;
    if (client.filled === undefined)
      this.#written = { records: records + result.records, failed: failed + result.failed };
    const replication = await server.endRound?.(this.#written, isStopped);
    return { ...result, ...replication, cpu, deliveries: await consumers?.end(replication?.committed ?? 0) };
  }

  async check(isLast: boolean): Promise<Checked | undefined> {
    if (this.#client.filled !== undefined && !isLast) return undefined;
    this.#target = await this.#server.check(this.#written, isLast);
    this.#written = NOTHING;
    return this.#target.checked;
  }

  async close(): Promise<void> {
    try {
      await this.#client?.close();
    } finally {
      await this.#server?.close();
    }
  }

  /** Returns the CPU times so far of this thread, of the client's process and of the server. */
  async #cpuTimes(): Promise<number[]> {
    const { pid } = this.#client;
    return [
      cpuMsOf('thread-self'),
      pid === undefined ? ownCpuMs() : cpuMsOf(pid),
      await this.#server.cpuMs(),
    ];
  }
}

/** A call of a BenchCluster's method in server-child.ts. */
export type ServerCall = readonly [method: Exclude<keyof Server, 'cluster' | 'close'>, ...args: unknown[]];

/** Starts a BenchCluster in another process. */
export function tidemarkServer(settings: Partial<Workload>, isNumbered = true): Server {
  const args = [workloadOf({ ...settings, over: 'tcp' }), isNumbered];
  const { call, close } = startChild<ServerCall>('./server-child.js', 'the brokers', args);
  return {
    cpuMs: () => call('cpuMs'),
    prepareRound: () => call('prepareRound'),
    beginRound: (...args) => call('beginRound', ...args),
    endRound: (...args) => call('endRound', ...args),
    check: (...args) => call('check', ...args),
    close,
  };
}

/** After Ctrl-C the brokers may be gone, and records would wait for them. */
const CLOSE_SOON = { timeoutMs: 500 };

/** Tidemark's producers and consumers, used through the public API. */
export function tidemarkClient(settings: Partial<Workload>): OpenClient {
  return async ({ addresses }, cluster) => {
    const { producers, consumers, acks, compression, linger: lingerMs } = workloadOf(settings);
    const clients = await Promise.all(
      Array.from({ length: producers }, () => cluster ?? connect({ brokers: addresses })),
    );
    const senders = clients.map((client) => client.producer({ acks, compression, lingerMs }));
    const load = loadOf(settings);
    return {
      newConsumers: (topic) => new Consumers(clients[0], topic, consumers),
      run: ({ topic, maxRecords }, durationMs) => load(senders, topic, durationMs, maxRecords),
      close: () => Promise.allSettled(cluster ? [] : clients.map((client) => client.close(CLOSE_SOON))),
    };
  };
}
