// The same clients write to Tidemark and to Apache Kafka, or read from them, over TCP and with acks=all.
import { spawn, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { Partitioners } from 'kafkajs';
import { javaOptions } from '../../test/interop/kafka-tools.ts';
import { newDirectory } from '../common/machine.ts';
import type { RoundResult } from '../common/round.ts';
import { distributionOf } from '../common/statistics.ts';
import type { LogClient, OpenClient } from '../measure/log-scenario.ts';
import { UnavailableError } from '../measure/scenario.ts';
import { CALL_RECORDS, callInLoops } from '../workload/load.ts';
import { RECORD_BYTES, sampleRecords } from '../workload/records.ts';
import { kafkaAccess, kafkajsOf } from './apache-kafka.ts';

const CALLERS = 8;

export const kafkajsClient: OpenClient = async ({ addresses }) => {
  const messages = sampleRecords(CALL_RECORDS).map(({ value }) => ({ value: Buffer.from(value) }));
  let requests = 0;
  const newProducer = () => {
    const producer = kafkajsOf(addresses).producer({ createPartitioner: Partitioners.DefaultPartitioner });
    producer.on(producer.events.REQUEST, ({ payload }) => payload.apiName === 'Produce' && requests++);
    return producer;
  };
  let [producer, knownTopic] = [newProducer(), ''];
  return {
    run: async ({ topic, maxRecords }, durationMs) => {
      // A producer keeps asking for every topic that it has used, and fails once one of them is deleted.
      if (topic !== knownTopic) {
        await producer.disconnect();
        [producer, knownTopic] = [newProducer(), topic];
        await producer.connect();
      }
      const send = (): Promise<unknown> => producer.send({ topic, acks: -1, messages });
      requests = 0;
      return { ...(await callInLoops(CALLERS, durationMs, CALL_RECORDS, send, maxRecords)), requests };
    },
    close: () => producer.disconnect(),
  };
};

const sourceOf = (name: string): string =>
  fileURLToPath(new URL(`../../../bench/peers/${name}`, import.meta.url));

/** A client in another language, which runs one round for each line of its input. */
function startProgram(program: string, args: readonly string[], hint = '') {
  const child = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'] });
  child.stdin.on('error', () => undefined);
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  async function perform(
    action: string,
    topic: string,
    durationMs: number,
    limit: number,
    setting = '',
  ): Promise<RoundResult> {
    child.stdin.write(`${action} ${topic} ${Math.round(durationMs)} ${Math.round(limit)} ${setting}\n`);
    const { done, value } = await lines.next();
    if (done) throw new Error(`The client ${program} has ended.${hint}`);
    const [records, failed, requests, elapsedMs, ...latenciesMs] = value.split(' ').map(Number);
    return { records, failed, requests, elapsedMs, latencies: distributionOf(latenciesMs) };
  }
  const producer: LogClient = {
    pid: child.pid,
    run: ({ topic, maxRecords }, durationMs, setting) =>
      perform('produce', topic, durationMs, maxRecords, setting),
    close: async () => child.kill(),
  };
  return { perform, ...producer };
}

/** 128 callers share one producer, and each awaits its own record. */
export const librdkafkaClient: OpenClient = async ({ addresses }) => {
  const program = join(newDirectory(), 'librdkafka');
  const { status, stderr } = spawnSync('cc', ['-O2', '-o', program, sourceOf('librdkafka.c'), '-lrdkafka']);
  const [reason = 'cc is not on the PATH'] = /error.*/.exec(`${stderr}`) ?? [];
  if (status !== 0) throw new UnavailableError(`it needs a C compiler and librdkafka-dev (${reason})`);
  return startProgram(program, [addresses.join(','), '128', `${RECORD_BYTES}`]);
};

function startJava(brokers: readonly string[]) {
  const options = ['-Xmx512m', ...javaOptions(kafkaAccess().jars)];
  const args = [...options, sourceOf('Client.java'), brokers.join(',')];
  return startProgram('java', args, ' It needs a JDK, version 17 or later.');
}

export const javaProducer: OpenClient = async ({ addresses }) => startJava(addresses);

const CONSUMED_RECORDS = 500_000;
const FILL_LIMIT_MS = 60_000;

/** Reads the same records again and again, from the page cache. */
export const javaConsumer: OpenClient = async ({ addresses, topic }) => {
  const { perform, ...client } = startJava(addresses);
  const { records: filled } = await perform(
    'produce',
    topic,
    FILL_LIMIT_MS,
    CONSUMED_RECORDS,
    'batch.size=131072',
  );
  return {
    ...client,
    filled,
    // Shorten the fetch's wait. Otherwise each pass would wait for the previous pass's last fetch, at the log's end.
    run: (_, durationMs, setting) =>
      perform('consume', topic, durationMs, filled, `fetch.max.wait.ms=1 ${setting}`),
  };
};
