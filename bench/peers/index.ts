// The same work done by other systems, for `--peers`. They are no dependencies: what is not installed is skipped.
import { ClusterScenario } from '../cluster-scenario.ts';
import { singleLoad } from '../load.ts';
import type { Group, ScenarioEntry } from '../scenario.ts';
import { type OpenClient, type Server, TcpScenario, tidemarkServer } from '../tcp-scenario.ts';
import { KAFKA_VERSION, kafkaAccess, kafkaServer } from './apache-kafka.ts';
import {
  javaConsumer,
  javaProducer,
  kafkajsClient,
  LARGE_BATCHES,
  librdkafkaClient,
  tidemarkClient,
} from './clients.ts';
import { JOB_PEERS } from './jobs.ts';
import { RedisStreams } from './redis.ts';

/** The systems, by the last part of the scenarios' names. The first part names the workload. */
export const SYSTEMS: Readonly<Record<string, string>> = {
  tidemark: 'Tidemark',
  cold: 'the first 20,000 jobs of a process',
  floor: 'the floor',
  onRedis: 'tidemark/bullmq on Redis',
  onPostgres: 'tidemark/bullmq on PostgreSQL',
  redis: 'Redis Streams',
  bullmq: 'BullMQ on Redis',
  postgres: 'BullMQ on PostgreSQL',
  plainjob: 'plainjob on SQLite',
  kafka: `Apache Kafka ${KAFKA_VERSION}`,
};

/** The systems that each of ours is compared with. */
export const RIVALS: Readonly<Record<string, readonly string[]>> = {
  tidemark: ['redis', 'bullmq', 'plainjob', 'floor', 'kafka'],
  cold: ['tidemark'],
  onRedis: ['bullmq'],
  onPostgres: ['postgres'],
};

/** The clients need a long warm-up too, most of all those in a JVM. */
function besideKafka(name: string, what: string, open: OpenClient, brokers = 3): Group {
  const entry = (server: () => Server): ScenarioEntry => ({
    what,
    // With linger.ms=0, librdkafka sends Apache Kafka one record per request, which is no fair comparison.
    only: open === librdkafkaClient ? 'name' : 'peers',
    make: () => new TcpScenario(server, open),
    pace: ({ roundMs }) => ({
      warmUpRoundMs: roundMs,
      warmUpMinMs: 25 * roundMs,
      warmUpMaxMs: 90 * roundMs,
    }),
  });
  const ours = (): Server => {
    if (name.startsWith('java')) kafkaAccess();
    return tidemarkServer({ brokers });
  };
  return { [`${name}.tidemark`]: entry(ours), [`${name}.kafka`]: entry(() => kafkaServer(brokers)) };
}

const streams = { what: '128 callers each write a record, one broker', only: 'peers' } as const;

export const PEERS: readonly Group[] = [
  {
    'streams.tidemark': {
      ...streams,
      make: () => new ClusterScenario({ brokers: 1, load: singleLoad(128) }),
    },
    'streams.redis': { ...streams, make: () => new RedisStreams() },
  },
  ...JOB_PEERS,
  {
    ...besideKafka('bulk', "Tidemark's client, 8 callers with 512 records each", tidemarkClient),
    ...besideKafka('kafkajs', 'kafkajs, 8 callers with 512 records each', kafkajsClient),
    ...besideKafka('javaBatches', 'Java producer, batches of 128 KiB', javaProducer(LARGE_BATCHES)),
    ...besideKafka('java', 'Java producer with its defaults', javaProducer([])),
    ...besideKafka('javaConsumer', 'Java consumer', javaConsumer),
    ...besideKafka('librdkafka1', 'librdkafka, 128 callers on one producer, one broker', librdkafkaClient, 1),
    ...besideKafka('librdkafka3', 'librdkafka, 128 callers on one producer, three brokers', librdkafkaClient),
  },
];
