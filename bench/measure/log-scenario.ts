// Clients in the scenario's process, and brokers in another one.
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { type Acks, connect } from '../../src/index.ts';
import { callInLoops, keyedLoad, type Load, sampleRecords } from '../workload/load.ts';
import { numbered } from '../workload/records.ts';
import type { ClusterSetting, Counts } from './bench-cluster.ts';
import { cpuMinus, cpuMsOf, ownCpuMs } from './machine.ts';
import type { RoundResult, Scenario } from './scenario.ts';
import { request } from './scenario-process.ts';

/** Where the next round writes to. */
export interface Target {
  readonly addresses: readonly string[];
  readonly topic: string;
  readonly maxRecords: number;
}

export interface ServerSample {
  /** The CPU time of the server so far. */
  readonly cpuMs: number | undefined;
  /** The replication lags of the batches that were committed since the last sample, if the server measures them. */
  readonly lagsMs?: readonly number[];
}

export interface Server {
  /** Takes what was written since the last call, and may replace the topic to bound the disk. */
  check(counts: Counts, isLast: boolean): Promise<Target>;
  sample(): Promise<ServerSample>;
  close(): Promise<void>;
}

export interface TcpClient {
  /** The process that does its work, if that is not the scenario's. */
  readonly pid?: number | undefined;
  run(target: Target, durationMs: number, setting?: string): Promise<RoundResult>;
  /** For a consumer, which keeps its topic: how many records it has written there to read them. */
  readonly filled?: number;
  close(): Promise<unknown>;
}

export type OpenClient = (target: Target) => Promise<TcpClient>;

const NOTHING: Counts = { records: 0, failed: 0 };

export class TcpScenario implements Scenario {
  readonly #startServer: () => Server | Promise<Server>;
  readonly #openClient: OpenClient;
  #server!: Server;
  #client!: TcpClient;
  #target!: Target;
  #written = NOTHING;

  constructor(startServer: () => Server | Promise<Server>, openClient: OpenClient) {
    this.#startServer = startServer;
    this.#openClient = openClient;
  }

  async start(): Promise<void> {
    this.#server = await this.#startServer();
    this.#target = await this.#server.check(NOTHING, false);
    this.#client = await this.#openClient(this.#target);
  }

  async round(durationMs: number, _index?: number, setting?: string): Promise<RoundResult> {
    const { pid } = this.#client;
    const clientCpuMs = (): number | undefined => (pid === undefined ? ownCpuMs() : cpuMsOf(pid));
    const before = { brokersMs: (await this.#server.sample()).cpuMs, clientMs: clientCpuMs() };
    const result = await this.#client.run(this.#target, durationMs, setting);
    const clientMs = cpuMinus(clientCpuMs(), before.clientMs);
    const { cpuMs, lagsMs = [] } = await this.#server.sample();
    const { records, failed } = this.#written;
    this.#written = { records: records + result.records, failed: failed + result.failed };
    return { ...result, lagsMs, cpu: { clientMs, brokersMs: cpuMinus(cpuMs, before.brokersMs) } };
  }

  async afterRound(): Promise<void> {
    if (this.#client.filled === undefined) this.#target = await this.#server.check(this.#written, false);
    this.#written = NOTHING;
  }

  async verify(): Promise<void> {
    await this.#server.check({ records: this.#client.filled ?? 0, failed: 0 }, true);
  }

  async close(): Promise<void> {
    try {
      await this.#client?.close();
    } finally {
      await this.#server?.close();
    }
  }
}

export type ServerRequest =
  | { readonly do: 'check'; readonly counts: Counts; readonly isLast: boolean }
  | { readonly do: 'sample' };

export function tidemarkServer(setting: ClusterSetting): Server {
  const child = fork(new URL('./server-child.js', import.meta.url), [JSON.stringify(setting)]);
  const exited = once(child, 'exit');
  const ask = <T>(message: ServerRequest): Promise<T> => request(child, 'the brokers', message);
  return {
    check: (counts, isLast) => ask({ do: 'check', counts, isLast }),
    sample: () => ask({ do: 'sample' }),
    close: async () => {
      if (child.connected) child.disconnect();
      await exited;
    },
  };
}

/** After Ctrl-C the brokers may be gone, and records would wait for them. */
const CLOSE_SOON = { timeoutMs: 500 };

/** One of Tidemark's producers, which all callers of a load share. */
function producerWith(loadOf: (setting?: string) => Load, acks: Acks = 'all'): OpenClient {
  return async ({ addresses }) => {
    const client = await connect({ brokers: addresses });
    const producer = client.producer({ acks });
    return {
      run: ({ topic, maxRecords }, durationMs, setting) =>
        loadOf(setting)(producer, topic, durationMs, maxRecords),
      close: () => client.close(CLOSE_SOON),
    };
  };
}

export const oneProducer = (load: Load, acks?: Acks): OpenClient => producerWith(() => load, acks);

/** The setting of each round is its number of callers. */
export const sweptProducer: OpenClient = producerWith((callers) => keyedLoad(Number(callers)));

/** Tidemark's producers, each with one caller and connections of its own. */
export function producers(count: number): OpenClient {
  return async ({ addresses }) => {
    const records = sampleRecords(count);
    const clients = await Promise.all(records.map(() => connect({ brokers: addresses })));
    const all = clients.map((client) => client.producer());
    return {
      run: ({ topic, maxRecords }, durationMs) => {
        const send = (caller: number) => all[caller].send(topic, numbered(topic, records[caller]));
        return callInLoops(count, durationMs, 1, send, maxRecords, 1);
      },
      close: () => Promise.allSettled(clients.map((client) => client.close(CLOSE_SOON))),
    };
  };
}
