// The same clients write to Tidemark and to Apache Kafka, or read from them, over TCP and with acks=all.
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { Partitioners } from 'kafkajs';
import { connect } from '../../src/index.ts';
import { javaOptions } from '../../test/interop/kafka-tools.ts';
import { CALL_RECORDS, callInLoops, sampleRecords } from '../load.ts';
import type { RoundResult } from '../scenario.ts';
import { CLOSE_SOON, type OpenClient, type TcpClient } from '../tcp-scenario.ts';
import { kafkaAccess, kafkajsOf } from './apache-kafka.ts';

const CALLERS = 8;

function inBulk(send: (topic: string) => Promise<unknown>, close: TcpClient['close']): TcpClient {
  return {
    run: ({ topic, maxRecords }, durationMs) =>
      callInLoops(CALLERS, durationMs, CALL_RECORDS, () => send(topic), maxRecords),
    close,
  };
}

export const tidemarkClient: OpenClient = async ({ leaders }) => {
  const records = sampleRecords(CALL_RECORDS);
  const client = await connect({ brokers: [...leaders] });
  const producer = client.producer();
  return inBulk(
    (topic) => producer.sendBatch(topic, records),
    () => client.close(CLOSE_SOON),
  );
};

export const kafkajsClient: OpenClient = async ({ leaders }) => {
  const messages = sampleRecords(CALL_RECORDS).map(({ value }) => ({ value: Buffer.from(value) }));
  const newProducer = () =>
    kafkajsOf(leaders).producer({ createPartitioner: Partitioners.DefaultPartitioner });
  let [producer, knownTopic] = [newProducer(), ''];
  const { run, close } = inBulk(
    (topic) => producer.send({ topic, acks: -1, messages }),
    () => producer.disconnect(),
  );
  return {
    run: async (target, durationMs) => {
      // A producer keeps asking for every topic that it has used, and fails once one of them is deleted.
      if (target.topic !== knownTopic) {
        await producer.disconnect();
        [producer, knownTopic] = [newProducer(), target.topic];
        await producer.connect();
      }
      return run(target, durationMs);
    },
    close,
  };
};

export const LARGE_BATCHES = ['linger.ms=5', 'batch.size=131072'];

function startJava(brokers: readonly string[], properties: readonly string[]) {
  const source = fileURLToPath(new URL('../../../bench/peers/Client.java', import.meta.url));
  const args = ['-Xmx512m', ...javaOptions(kafkaAccess().jars), source, brokers.join(','), ...properties];
  const child = spawn('java', args, { stdio: ['pipe', 'pipe', 'inherit'] });
  child.stdin.on('error', () => undefined);
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return {
    async perform(action: string, topic: string, durationMs: number, limit: number): Promise<RoundResult> {
      child.stdin.write(`${action} ${topic} ${Math.round(durationMs)} ${Math.round(limit)}\n`);
      const { done, value } = await lines.next();
      if (done) throw new Error('The Java client has ended. It needs a JDK, version 17 or later.');
      const [records, failed, elapsedMs] = value.split(' ').map(Number);
      return { records, failed, elapsedMs, latenciesMs: [] };
    },
    close: async () => child.kill(),
  };
}

export function javaProducer(properties: readonly string[]): OpenClient {
  return async ({ leaders }) => {
    const { perform, close } = startJava(leaders, properties);
    return {
      run: ({ topic, maxRecords }, durationMs) => perform('produce', topic, durationMs, maxRecords),
      close,
    };
  };
}

const CONSUMED_RECORDS = 500_000;
const FILL_LIMIT_MS = 60_000;

/** Reads the same records again and again, from the page cache. */
export const javaConsumer: OpenClient = async ({ leaders, topic }) => {
  // Each pass would otherwise wait for a fetch that the previous one has left at the log end.
  const { perform, close } = startJava(leaders, [...LARGE_BATCHES, 'fetch.max.wait.ms=1']);
  const { records: filled } = await perform('produce', topic, FILL_LIMIT_MS, CONSUMED_RECORDS);
  return { run: (_, durationMs) => perform('consume', topic, durationMs, filled), filled, close };
};
