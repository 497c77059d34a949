// A cluster of real threads for one test, and what most of these tests ask of it.

import { randomInt } from 'node:crypto';
import type { Worker } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import { replicasEqual } from '../../bench/measure/verify.ts';
import { listenOnTcp } from '../../src/engine/platform/tcp-server.ts';
import { Cluster, type ClusterOptions } from '../../src/index.ts';
import { isInSync, type TopicOptions } from '../cluster/helpers.ts';

/** Why `until` gives up: longer than anything takes on a busy machine. */
const TIMEOUT_MS = 20_000;

/** A busy machine must not fence a broker. */
export const LONG_SESSION = { 'broker.session.timeout.ms': 60_000 } as const;

export type FixtureOptions = ClusterOptions & TopicOptions;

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
  const { partitions = 1, replicationFactor, topicConfig, brokers = 3, ...rest } = options;
  const config = { ...LONG_SESSION, ...rest.config };
  const threads: Worker[] = [];
  const collect = (thread: Worker): unknown => isBrokerThread(thread) && threads.push(thread);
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
    await cluster.close();
  }
}

/** Tells a broker's thread from the I/O threads that a start also creates, which are plain Workers. */
export function isBrokerThread(thread: Worker): boolean {
  return thread.constructor.name !== 'Worker';
}

/** Waits until a condition holds. `what` names it in the error. */
export async function until(
  what: string,
  holds: () => boolean | Promise<boolean>,
  timeoutMs = TIMEOUT_MS,
): Promise<void> {
  const endMs = performance.now() + timeoutMs;
  for (; ; await sleep(5)) {
    const isLast = performance.now() >= endMs;
    if (await holds()) return;
    if (isLast) throw new Error(`timed out after ${timeoutMs} ms waiting until ${what}`);
  }
}

export function allInSync(cluster: Cluster, topic = 't'): Promise<void> {
  return until('all replicas are in sync', () => isInSync(cluster, topic));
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

/** All replicas must hold the same bytes, with so many records. */
export async function assertReplicated(cluster: Cluster, records: number, topic = 't'): Promise<void> {
  assert.is(await replicasEqual(cluster, topic, records), true, 'the replicas differ');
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
