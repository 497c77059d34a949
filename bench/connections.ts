// Small requests over TCP: each producer has its own connections, and sends one record at a time.
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { connect as connectSocket } from 'node:net';
import { crc32c } from '../native-free/crc32c/index.ts';
import { BatchWriter } from '../src/engine/log/batch/record-batch-writer.ts';
import { type Acks, connect } from '../src/index.ts';
import { FrameReader } from '../src/kafka/protocol/frames.ts';
import { produce } from '../src/kafka/protocol/records.ts';
import { TOPIC } from './cluster-scenario.ts';
import { callInLoops, sampleRecords } from './load.ts';
import { RECORD_BYTES, type RoundResult, type Scenario } from './scenario.ts';

export interface ConnectionsSetting {
  /** With 0, a bare server answers. */
  readonly brokers: number;
  readonly client: 'tidemark' | 'thin';
  readonly callers?: number;
  readonly size?: number;
  readonly acks?: Acks;
}

interface Caller {
  send(): Promise<unknown>;
  close(): unknown;
}

/** The last version without tagged fields, so that the response has a fixed layout. */
const PRODUCE_VERSION = 8;
/** After the length, the correlation id, the topic's count and name, and the partition's count and index. */
export const ERROR_CODE_AT = 22 + TOPIC.length;
const CLOSE_MS = 500;

/** The least that a client can do: it writes the same prebuilt request, and reads only the error code. */
async function thinCaller(address: string, partition: number, value: Uint8Array): Promise<Caller> {
  const batch = new BatchWriter(2 * value.length + 1024);
  batch.tryAppend(Date.now(), null, value);
  batch.finishWithCrc(crc32c);
  const topicData = [{ name: TOPIC, partitionData: [{ index: partition, records: batch.bytesView() }] }];
  const body = produce.encodeRequest({ acks: -1, timeoutMs: 30_000, topicData }, PRODUCE_VERSION);
  const request = Buffer.concat([Buffer.alloc(4), body]);
  request.writeInt32BE(body.length);
  let settle: (isAcknowledged: boolean) => void = () => undefined;
  const reader = new FrameReader(1 << 20, (frame) => settle(frame.readInt16BE(ERROR_CODE_AT - 4) === 0));
  const [host, port] = address.split(':');
  const socket = connectSocket({ host, port: Number(port), noDelay: true });
  await once(socket, 'connect');
  socket.on('data', (bytes) => reader.push(bytes)).on('close', () => settle(false));
  return {
    send: () =>
      new Promise<void>((resolve, reject) => {
        settle = (isAcknowledged) => (isAcknowledged ? resolve() : reject());
        socket.write(request);
      }),
    close: () => socket.destroy(),
  };
}

async function tidemarkCaller(brokers: string[], acks: Acks, value: Uint8Array): Promise<Caller> {
  const client = await connect({ brokers });
  const producer = client.producer({ acks });
  // After Ctrl-C the brokers may be gone, and records would wait for them.
  return { send: () => producer.send(TOPIC, { value }), close: () => client.close({ timeoutMs: CLOSE_MS }) };
}

export class ConnectionsScenario implements Scenario {
  readonly #setting: ConnectionsSetting;
  #server: ChildProcess | undefined;
  #callers: readonly Caller[] = [];
  #acknowledged = 0;

  constructor(setting: ConnectionsSetting) {
    this.#setting = setting;
  }

  async start(): Promise<void> {
    const { brokers, client, callers = 128, size = RECORD_BYTES, acks = 'all' } = this.#setting;
    this.#server = fork(new URL('./server-child.js', import.meta.url), [`${brokers}`]);
    const [leaders] = (await once(this.#server, 'message')) as [string[]];
    this.#callers = await Promise.all(
      sampleRecords(callers, size).map(({ value }, caller) =>
        client === 'thin'
          ? thinCaller(leaders[caller % leaders.length], caller % leaders.length, value)
          : tidemarkCaller([...new Set(leaders)], acks, value),
      ),
    );
  }

  async round(durationMs: number): Promise<RoundResult> {
    const callers = this.#callers;
    const result = await callInLoops(callers.length, durationMs, 1, (caller) => callers[caller].send());
    this.#acknowledged += result.records;
    return result;
  }

  async verify(): Promise<boolean> {
    const server = this.#server as ChildProcess;
    server.send(this.#acknowledged);
    return (await once(server, 'message'))[0];
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.#callers.map((caller) => caller.close()));
    if (this.#server?.connected !== true) return;
    this.#server.disconnect();
    await once(this.#server, 'exit');
  }
}
