// A cluster of real threads for one test, and what most of these tests ask of it.

import { randomInt } from 'node:crypto';
import type { Worker } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import { replicasEqual } from '../../bench/verify.ts';
import { listenOnTcp } from '../../src/engine/platform/tcp-server.ts';
import { Heartbeat } from '../../src/engine/shared/heartbeat.ts';
import type {
  ClusterOptions,
  PartitionStatus,
  ReadRecord,
  RecordInput,
  TopicConfigInput,
} from '../../src/index.ts';
import { Cluster } from '../../src/index.ts';

/** Why `until` gives up: longer than anything takes on a busy machine. */
const TIMEOUT_MS = 20_000;

/** For a cluster that a test starts itself: a busy machine must not fence a broker. */
export const LONG_SESSION = { 'broker.session.timeout.ms': 60_000 } as const;

let ignoresStalls = false;
const { lastBeatMs } = Heartbeat.prototype;
Heartbeat.prototype.lastBeatMs = function (nowMs) {
  return ignoresStalls && !this.isPaused ? nowMs : lastBeatMs.call(this, nowMs);
};

export interface FixtureOptions extends ClusterOptions {
  /** Of the topic 't', which exists when the test begins. */
  readonly partitions?: number;
  readonly replicationFactor?: number;
  readonly topicConfig?: TopicConfigInput;
  /**
   * After how long a paused or isolated broker is fenced. Default: a minute. Other brokers never miss a heartbeat then,
   * however busy the machine is. To test their heartbeats, set the session in `config` instead.
   */
  readonly sessionMs?: number;
}

export interface Fixture {
  readonly cluster: Cluster;
  /** The brokers' threads, broker 1 first. Tests terminate them or keep them busy. */
  readonly threads: readonly Worker[];
}

/**
 * Runs a test with a cluster, and closes it afterwards, even if the test fails. A broker that crashes stays
 * down, so that a restart cannot hide the crash from the test.
 */
export async function withCluster(
  options: FixtureOptions,
  run: (cluster: Cluster, fixture: Fixture) => Promise<void>,
): Promise<void> {
  const { partitions = 1, replicationFactor, topicConfig, brokers = 3, sessionMs, ...rest } = options;
  const config = { 'broker.session.timeout.ms': sessionMs ?? 60_000, ...rest.config };
  ignoresStalls = sessionMs !== undefined;
  const threads: Worker[] = [];
  const collect = (thread: Worker): unknown => threads.push(thread);
  process.on('worker', collect);
  const cluster = await Cluster.start({
    brokers,
    durability: 'memory',
    restartBrokers: false,
    ...rest,
    config,
  });
  process.off('worker', collect);
  try {
    await cluster.admin.createTopic('t', { partitions, replicationFactor, config: topicConfig });
    await run(cluster, { cluster, threads });
  } finally {
    ignoresStalls = false;
    await cluster.close();
  }
}

export function partitionOf(cluster: Cluster, partition = 0, topic = 't'): PartitionStatus {
  const found = cluster.status().topics.find(({ name }) => name === topic)?.partitions[partition];
  if (found === undefined) throw new Error(`no partition ${partition} of ${topic}`);
  return found;
}

export function stateOf(cluster: Cluster, broker: number): string | undefined {
  return cluster.status().brokers.find(({ id }) => id === broker)?.state;
}

/** Waits until a condition holds. `what` names it in the error. */
export async function until(
  what: string,
  holds: () => boolean | Promise<boolean>,
  timeoutMs = TIMEOUT_MS,
): Promise<void> {
  const endMs = performance.now() + timeoutMs;
  while (performance.now() < endMs) {
    if (await holds()) return;
    await sleep(5);
  }
  throw new Error(`timed out after ${timeoutMs} ms waiting until ${what}`);
}

/** Waits until every replica of a topic is in the ISR of its partition. */
export async function allInSync(cluster: Cluster, topic = 't'): Promise<void> {
  await until('all replicas are in sync', () => {
    const { partitions = [] } = cluster.status().topics.find(({ name }) => name === topic) ?? {};
    return partitions.every(({ isr, replicas }) => isr.length === replicas.length);
  });
}

/** Copies or deletes files while no broker creates, renames or removes any. */
export async function whilePaused(cluster: Cluster, action: () => void): Promise<void> {
  const { brokers } = cluster.status();
  await Promise.all(brokers.map(({ id }) => cluster.faults.pause(id)));
  try {
    action();
  } finally {
    await Promise.all(brokers.map(({ id }) => cluster.faults.resume(id)));
  }
}

/** All committed records of a partition, in as many reads as that takes. */
export async function recordsOf(cluster: Cluster, partition = 0, topic = 't'): Promise<ReadRecord[]> {
  const found: ReadRecord[] = [];
  const { logStart, hwm } = partitionOf(cluster, partition, topic);
  for (let offset = logStart; offset < hwm; ) {
    const { records, nextOffset } = await cluster.read(topic, { partition, offset });
    found.push(...records);
    offset = nextOffset;
  }
  return found;
}

export async function valuesOf(cluster: Cluster, partition = 0, topic = 't'): Promise<(string | null)[]> {
  return (await recordsOf(cluster, partition, topic)).map(({ value }) => text(value));
}

/** All replicas must hold the same bytes, with so many records. */
export async function assertReplicated(cluster: Cluster, records: number, topic = 't'): Promise<void> {
  assert.is(await replicasEqual(cluster, topic, records), true, 'the replicas differ');
}

/** Records with the values "0", "1" and so on, from `from`, padded with dots to `size` bytes. */
export function numbered(count: number, size = 0, from = 0): RecordInput[] {
  return Array.from({ length: count }, (_, n) => ({ value: `${from + n}`.padEnd(size, '.') }));
}

export function text(bytes: Uint8Array | null): string | null {
  return bytes === null ? null : Buffer.from(bytes).toString();
}

export function sleep(milliseconds: number): Promise<void> {
  return new Promise((resolve) => {
    setTimeout(resolve, milliseconds);
  });
}

/**
 * The first of `count` ports that are free, at least a moment ago. They are below those that systems give to connections of
 * clients.
 */
export async function freePorts(count = 3): Promise<number> {
  // Not from the seed: runs on one machine would compete for the same ports.
  const first = randomInt(10_000, 30_000);
  const probes = await Promise.allSettled(
    Array.from({ length: count }, (_, n) => listenOnTcp('127.0.0.1', first + n, () => undefined)),
  );
  for (const probe of probes) if (probe.status === 'fulfilled') probe.value.server.close();
  return probes.every(({ status }) => status === 'fulfilled') ? first : freePorts(count);
}
