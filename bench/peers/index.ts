// The same work done by other systems, for `--peers`. They are not dependencies, so a missing system is skipped.

import type { Server } from '../measure/bench-cluster.ts';
import { LogScenario, type OpenClient, tidemarkClient, tidemarkServer } from '../measure/log-scenario.ts';
import type { Group, Pace, Requirement, ScenarioEntry } from '../measure/scenario.ts';
import { kafkaServer } from './apache-kafka.ts';
import { javaConsumer, javaProducer, kafkajsClient, librdkafkaClient } from './clients.ts';
import { JOB_PEERS } from './jobs.ts';
import { C_CLIENTS, NODE_CLIENTS, nodeClients, redisBenchmark, streamServer } from './redis.ts';
import { NEEDS } from './requirements.ts';

type Side = readonly [
  server: () => Server | Promise<Server>,
  client: OpenClient,
  settings?: readonly string[] | undefined,
];

/** The warm-up is long, because a client in a JVM needs that too. */
const paceOverTcp = ({ roundMs }: Pace): Partial<Pace> => ({
  roundMs: 2 * roundMs,
  warmUpRoundMs: roundMs,
  warmUpMinMs: 25 * roundMs,
  warmUpMaxMs: 90 * roundMs,
});

/** A client and a server over TCP. */
function overTcp(
  what: string,
  needs: readonly Requirement[],
  ...[server, client, settings]: Side
): ScenarioEntry {
  return {
    what,
    needs,
    only: 'peers',
    section: 'logs',
    settings,
    make: () => new LogScenario(server, client),
    pace: paceOverTcp,
  };
}

const CLIENT_NEEDS = new Map<OpenClient, readonly Requirement[]>([
  [javaProducer, [NEEDS.jdk, NEEDS.kafka]],
  [javaConsumer, [NEEDS.jdk, NEEDS.kafka]],
  [librdkafkaClient, [NEEDS.librdkafka]],
]);

/** One client against Tidemark and against Apache Kafka. Each server gets the client setting that suits it best. */
function besideKafka(
  name: string,
  what: string,
  client: OpenClient,
  settings?: readonly string[],
  brokers = 3,
): Group {
  const ours = (): Server => tidemarkServer({ brokers }, false);
  const needs = CLIENT_NEEDS.get(client) ?? [];
  return {
    [`${name}.tidemark`]: overTcp(what, needs, ours, client, settings),
    [`${name}.kafka`]: overTcp(what, [...needs, NEEDS.kafka], () => kafkaServer(brokers), client, settings),
  };
}

/**
 * Lengthens the warm-up of both servers. A broker gets few fetches per second, so V8 optimizes that path only after about
 * a hundred passes over the topic. Until then the rate rises too slowly for the warm-up to notice it among the noise.
 */
function warmedLonger(group: Group): Group {
  const pace = (usual: Pace): Partial<Pace> => ({
    ...paceOverTcp(usual),
    warmUpMinMs: 80 * usual.roundMs,
    warmUpMaxMs: 150 * usual.roundMs,
  });
  return Object.fromEntries(Object.entries(group).map(([name, entry]) => [name, { ...entry, pace }]));
}

const LIBRDKAFKA = [
  'linger.ms=0',
  'linger.ms=0 max.in.flight=1',
  'linger.ms=1',
  'linger.ms=1 max.in.flight=1',
];
const JAVA_PRODUCER = ['batch.size=131072', 'batch.size=524288', 'batch.size=524288 send.buffer.bytes=-1'];
const JAVA_CONSUMER = ['max.poll.records=500', 'max.poll.records=10000 receive.buffer.bytes=-1'];
const STREAMS = 'Node.js, 128 callers, one broker';

export const PEERS: readonly Group[] = [
  ...JOB_PEERS,
  {
    'streams.tidemark': overTcp(
      STREAMS,
      [],
      () => tidemarkServer({ brokers: 1 }),
      tidemarkClient({ keys: 'none' }),
    ),
    'streams.redis': overTcp(
      STREAMS,
      [NEEDS.redis, NEEDS.nodeRedis],
      streamServer,
      nodeClients,
      NODE_CLIENTS,
    ),
  },
  {
    ...besideKafka('kafkajs', 'kafkajs, 8 callers × 512 records', kafkajsClient),
    ...besideKafka('javaBatches', 'Java producer', javaProducer, JAVA_PRODUCER),
    ...besideKafka('java', 'Java producer, untuned', javaProducer),
    ...warmedLonger(besideKafka('javaConsumer', 'Java consumer', javaConsumer, JAVA_CONSUMER)),
    // librdkafka comes last, because its small requests need the warmest JVMs, even to choose its best setting.
    ...besideKafka('librdkafka1', 'librdkafka, 128 callers, one broker', librdkafkaClient, LIBRDKAFKA, 1),
    'librdkafka1.redis': overTcp(
      'redis-benchmark, 128 commands in flight',
      [NEEDS.redis, NEEDS.redisBenchmark],
      streamServer,
      redisBenchmark,
      C_CLIENTS,
    ),
    ...besideKafka('librdkafka3', 'librdkafka, 128 callers', librdkafkaClient, LIBRDKAFKA),
  },
];
