// Clients in the scenario's process, and brokers in another one.
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { connect as connectSocket } from 'node:net';
import { crc32c } from '../native-free/crc32c/index.ts';
import { BatchWriter } from '../src/engine/log/batch/record-batch-writer.ts';
import { type Acks, connect } from '../src/index.ts';
import { FrameSplitter } from '../src/kafka/protocol/frames.ts';
import { produce } from '../src/kafka/protocol/records.ts';
import type { ClusterSetting, Counts } from './bench-cluster.ts';
import { callInLoops, type Load, sampleRecords } from './load.ts';
import { usageOf } from './machine.ts';
import { RECORD_BYTES, type RoundResult, type Scenario } from './scenario.ts';
import { request } from './scenario-process.ts';

/** Where the next round writes to. */
export interface Target {
  /** The address of each partition's leader. */
  readonly leaders: readonly string[];
  readonly topic: string;
  readonly maxRecords: number;
  /** After the last round: whether the logs held what was acknowledged. */
  readonly isValid: boolean;
}

export interface Server {
  readonly pids: readonly number[];
  /** Takes what was written since the last call, and may replace the topic to bound the disk. */
  check(counts: Counts, isLast: boolean): Promise<Target>;
  /** The replication lags of the batches that were committed since the last call, if the server measures them. */
  newLags?(): Promise<number[]>;
  close(): Promise<void>;
}

export interface TcpClient {
  run(target: Target, durationMs: number): Promise<RoundResult>;
  /** For a consumer, which keeps its topic: how many records it has written there to read them. */
  readonly filled?: number;
  close(): Promise<unknown>;
}

export type OpenClient = (target: Target) => Promise<TcpClient>;

const NOTHING: Counts = { records: 0, failed: 0 };

export class TcpScenario implements Scenario {
  readonly #startServer: () => Server;
  readonly #openClient: OpenClient;
  #server!: Server;
  #client!: TcpClient;
  #target!: Target;
  #written = NOTHING;

  constructor(startServer: () => Server, openClient: OpenClient) {
    this.#startServer = startServer;
    this.#openClient = openClient;
  }

  async start(): Promise<void> {
    this.#server = this.#startServer();
    this.#target = await this.#server.check(NOTHING, false);
    this.#client = await this.#openClient(this.#target);
  }

  async round(durationMs: number): Promise<RoundResult> {
    const before = usageOf(this.#server.pids);
    const result = await this.#client.run(this.#target, durationMs);
    const { cpuMs, memoryMiB } = usageOf(this.#server.pids);
    const { records, failed } = this.#written;
    this.#written = { records: records + result.records, failed: failed + result.failed };
    const lagsMs = (await this.#server.newLags?.()) ?? [];
    return { ...result, lagsMs, usage: { cpuMs: cpuMs - before.cpuMs, memoryMiB } };
  }

  async afterRound(): Promise<void> {
    if (this.#client.filled === undefined) this.#target = await this.#server.check(this.#written, false);
    this.#written = NOTHING;
  }

  async verify(): Promise<boolean> {
    return (await this.#server.check({ records: this.#client.filled ?? 0, failed: 0 }, true)).isValid;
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
  | { readonly do: 'newLags' };

/** With no brokers, a bare server answers. */
export function tidemarkServer(setting: ClusterSetting): Server {
  const child = fork(new URL('./server-child.js', import.meta.url), [JSON.stringify(setting)]);
  const exited = once(child, 'exit');
  const ask = <T>(message: ServerRequest): Promise<T> => request(child, 'the brokers', message);
  return {
    pids: [child.pid as number],
    check: (counts, isLast) => ask({ do: 'check', counts, isLast }),
    newLags: () => ask({ do: 'newLags' }),
    close: async () => {
      if (child.connected) child.disconnect();
      await exited;
    },
  };
}

interface Caller {
  send(topic: string): Promise<unknown>;
  close(): unknown;
}

/** Each caller sends one record at a time. */
async function inLoops(opening: readonly Promise<Caller>[]): Promise<TcpClient> {
  const callers = await Promise.all(opening);
  return {
    run: ({ topic, maxRecords }, durationMs) =>
      callInLoops(callers.length, durationMs, 1, (caller) => callers[caller].send(topic), maxRecords, 1),
    close: () => Promise.allSettled(callers.map((caller) => caller.close())),
  };
}

/** After Ctrl-C the brokers may be gone, and records would wait for them. */
const CLOSE_SOON = { timeoutMs: 500 };

/** The load on one of Tidemark's producers, which all its callers share. */
export function oneProducer(load: Load, acks: Acks = 'all'): OpenClient {
  return async ({ leaders }) => {
    const client = await connect({ brokers: [...new Set(leaders)] });
    const producer = client.producer({ acks });
    return {
      run: ({ topic, maxRecords }, durationMs) => load(producer, topic, durationMs, maxRecords),
      close: () => client.close(CLOSE_SOON),
    };
  };
}

/** Tidemark's producers, each with one caller and connections of its own. */
export function producers(count: number): OpenClient {
  return ({ leaders }) =>
    inLoops(
      sampleRecords(count).map(async (record): Promise<Caller> => {
        const client = await connect({ brokers: [...new Set(leaders)] });
        const producer = client.producer();
        return { send: (topic) => producer.send(topic, record), close: () => client.close(CLOSE_SOON) };
      }),
    );
}

/** The least that clients can do: each writes the same prebuilt request, and reads only the error code. */
export function thinClients(count: number): OpenClient {
  return ({ leaders }) =>
    inLoops(
      sampleRecords(count).map(({ value }, index) => thinClient(leaders, index % leaders.length, value)),
    );
}

/** The last version without tagged fields, so that the response has a fixed layout. */
const PRODUCE_VERSION = 8;
/** Besides the topic's name: the correlation id, two counts, the length of the name, and the partition. */
const BYTES_BEFORE_ERROR_CODE = 18;

function produceFrame(topic: string, partition: number, value: Uint8Array): Buffer {
  const batch = new BatchWriter(2 * RECORD_BYTES);
  batch.tryAppend(Date.now(), null, value);
  batch.finishWithCrc(crc32c);
  const topicData = [{ name: topic, partitionData: [{ index: partition, records: batch.bytesView() }] }];
  const body = produce.encodeRequest({ acks: -1, timeoutMs: 30_000, topicData }, PRODUCE_VERSION);
  const frame = Buffer.concat([Buffer.alloc(4), body]);
  frame.writeInt32BE(body.length);
  return frame;
}

async function thinClient(leaders: readonly string[], partition: number, value: Uint8Array): Promise<Caller> {
  let built: { topic: string; frame: Buffer } = { topic: '', frame: Buffer.alloc(0) };
  let settle: (isAcknowledged: boolean) => void = () => undefined;
  const reader = new FrameSplitter(1 << 20, (response) =>
    settle(response.readInt16BE(BYTES_BEFORE_ERROR_CODE + built.topic.length) === 0),
  );
  const [host, port] = leaders[partition].split(':');
  const socket = connectSocket({ host, port: Number(port), noDelay: true });
  await once(socket, 'connect');
  socket.on('data', (bytes) => reader.push(bytes)).on('close', () => settle(false));
  return {
    send: (topic) =>
      new Promise<void>((resolve, reject) => {
        if (built.topic !== topic) built = { topic, frame: produceFrame(topic, partition, value) };
        settle = (isAcknowledged) => (isAcknowledged ? resolve() : reject());
        if (socket.destroyed) reject();
        else socket.write(built.frame);
      }),
    close: () => socket.destroy(),
  };
}
