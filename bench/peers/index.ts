// The same work done by other systems, for `--peers`. They are no dependencies: what is not installed is skipped.
import { ClusterScenario } from '../cluster-scenario.ts';
import { singleLoad } from '../load.ts';
import { ratioOf, resultOf } from '../report.ts';
import type { Group, Result } from '../scenario.ts';
import { median } from '../statistics.ts';
import { aligned } from '../text.ts';
import { ApacheKafka } from './apache-kafka.ts';
import { JOB_PEERS } from './jobs.ts';
import { RedisStreams } from './redis.ts';
import { apacheKafka, type ClientName, KAFKA_VARIABLE, TcpScenario, tidemarkServer } from './tcp.ts';

/** What the clients over TCP do, by the first part of the scenarios' names. */
const CLIENTS = {
  java: 'Java producer with its defaults',
  javaBatches: 'Java producer, linger.ms=5, batches of 128 KiB',
  javaConsumer: 'Java consumer',
  tcp: "Tidemark's client, 8 callers with 512 records each",
  kafkajs: 'kafkajs, 8 callers with 512 records each',
} as const;

/** A Java virtual machine compiles for a long time: its first rates are a fifth of the later ones. */
const WARM_UP_RECORDS = 600_000;

function besideKafka([name, what]: [string, string]): Group {
  const client = (name === 'tcp' ? 'tidemark' : name) as ClientName;
  const entry = { only: 'peers', warmUpRecords: WARM_UP_RECORDS } as const;
  return {
    [`${name}.tidemark`]: {
      ...entry,
      what: `${what}: Tidemark, three brokers, in files`,
      make: () => new TcpScenario(tidemarkServer, client),
    },
    [`${name}.kafka`]: {
      ...entry,
      what: `${what}: Apache Kafka`,
      make: () => new TcpScenario(apacheKafka, client),
    },
  };
}

/** Runs `measure` beside a cluster of Apache Kafka, if one of the scenarios needs it. */
export async function withPeers<T>(
  names: readonly string[],
  print: (line: string) => void,
  interrupt: AbortSignal,
  measure: () => Promise<T>,
): Promise<T> {
  const isNeeded = names.some((name) => name.endsWith('.kafka') || name.startsWith('java'));
  if (!isNeeded) return await measure();
  const kafka = await ApacheKafka.start(print, interrupt).catch((error: Error) => {
    if (!interrupt.aborted) throw error;
    return 'interrupted';
  });
  const isThere = typeof kafka !== 'string';
  process.env[KAFKA_VARIABLE] = isThere
    ? JSON.stringify({ brokers: kafka.brokers, pids: kafka.pids, jars: kafka.jars })
    : kafka;
  try {
    return await measure();
  } finally {
    if (isThere) await kafka.close();
  }
}

/** A row for each client, with Tidemark's rate first. */
export function comparedWithKafka(results: readonly Result[]): string[] {
  const rows = Object.entries(CLIENTS).flatMap(([name, what]) => {
    const [mine, theirs] = ['tidemark', 'kafka'].map((system) => resultOf(results, `${name}.${system}`));
    const ratio = ratioOf(results, `${name}.tidemark`, `${name}.kafka`);
    if (mine === undefined || theirs === undefined || ratio === undefined) return [];
    const pair = (text: (result: Result) => string): string => `${text(mine)} / ${text(theirs)}`;
    return [
      [
        what,
        pair(({ recordsPerSecond }) =>
          recordsPerSecond.toLocaleString('en-US', { maximumSignificantDigits: 3 }),
        ),
        `${ratio.median.toFixed(2)} (${ratio.low.toFixed(2)} to ${ratio.high.toFixed(2)})`,
        // Nanoseconds for a record are milliseconds for a million.
        pair(({ cpuNsPerRecord }) => (median(cpuNsPerRecord) / 1000).toFixed(1)),
        pair(({ serverMemoryMiB = 0 }) => `${Math.round(serverMemoryMiB)} MiB`),
      ],
    ];
  });
  if (rows.length === 0) return [];
  const head = ['Tidemark / Apache Kafka', 'records/s', 'ratio', 'CPU seconds per million', 'memory'];
  return [...aligned([head, ...rows]), ''];
}

export const PEERS: readonly Group[] = [
  {
    'streams.tidemark': {
      what: '128 callers write one record each: Tidemark, one broker, in files',
      make: () =>
        new ClusterScenario({
          brokers: 1,
          acks: 'all',
          durability: 'os',
          partitions: 1,
          load: singleLoad(128),
        }),
      only: 'peers',
    },
    'streams.redis': {
      what: '128 callers write one record each: Redis Streams, append-only file',
      make: () => new RedisStreams(),
      only: 'peers',
    },
  },
  ...JOB_PEERS,
  ...Object.entries(CLIENTS).map(besideKafka),
];
