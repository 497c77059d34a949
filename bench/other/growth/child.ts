// Measures a cluster of one size in a process of its own: node child.js DIMENSION SIZE
import { setTimeout as sleep } from 'node:timers/promises';
import type { Cluster } from '../../../src/index.ts';
import { rateOf } from '../../common/round.ts';
import { percentilesOf } from '../../common/statistics.ts';
import { BULK, loadOf, singleLoad } from '../../workload/load.ts';
import { DIMENSIONS } from './dimensions.ts';

export interface Point {
  readonly size: number;
  /**
   * The time from the start until the first record is acknowledged, and all consumers have their partitions.
   */
  readonly readyMs: number;
  /** The growth of the process's resident memory. */
  readonly megabytes: number;
  /** Processor time without load, in percent of one core. */
  readonly idlePercent: number;
  /** The rate of acknowledged records, from 16 callers with 512 records in each call. */
  readonly writtenPerSecond: number;
  /** The rate of all consumers together, during the same load. */
  readonly consumedPerSecond: number | undefined;
  /** The latency of sending one record at a time. */
  readonly sendMs: { readonly p50: number; readonly p99: number };
  /** The time from the crash of a broker until all partitions that it led accept records again. */
  readonly failoverMs: number | undefined;
  readonly failed: number;
}

/** The wait before measuring, because V8 still compiles code and collects garbage right after the start. */
const SETTLE_MS = 5_000;
const IDLE_MS = 5_000;
const WARM_UP_MS = 2_000;
const LOAD_MS = 2_000;
/** There are fewer callers than in other benchmarks, because a thousand groups read each of these records. */
const CALLERS = 16;
/** Producers do not wait for consumers, so a load ends once it has given all groups this many records to read. */
const MAX_DELIVERIES = 4_000_000;
const batchLoad = loadOf({ ...BULK, callers: CALLERS });

async function failover(cluster: Cluster, topic: string): Promise<number> {
  const partitions = cluster.status().topics.find(({ name }) => name === topic)?.partitions ?? [];
  const [{ leader }] = partitions;
  const led = partitions.flatMap((partition, index) => (partition.leader === leader ? [index] : []));
  const producer = cluster.producer({ acks: 'all' });
  const sendToEach = (): Promise<unknown> =>
    Promise.all(led.map((partition) => producer.send(topic, { value: 'next', partition })));
  // Send once before the kill, because a partition's first record creates files, which is not part of a failover.
  await sendToEach();
  const killedMs = performance.now();
  const killed = cluster.faults.kill(leader);
  await sendToEach();
  const tookMs = performance.now() - killedMs;
  await killed;
  return tookMs;
}

async function measure(name: string, size: number): Promise<Point> {
  const bytesBefore = process.memoryUsage.rss();
  const startedMs = performance.now();
  const { cluster, topic, consumed, groups = 0, catchUp, close } = await DIMENSIONS[name].grow(size);
  const producer = cluster.producer({ acks: 'all' });
  await producer.send(topic, { value: 'first' });
  const readyMs = performance.now() - startedMs;
  const megabytes = (process.memoryUsage.rss() - bytesBefore) / 1e6;

  await sleep(SETTLE_MS);
  const before = process.cpuUsage();
  await sleep(IDLE_MS);
  const { user, system } = process.cpuUsage(before);

  await singleLoad(1)(producer, topic, WARM_UP_MS);
  const single = await singleLoad(1)(producer, topic, LOAD_MS);
  await batchLoad(producer, topic, WARM_UP_MS, MAX_DELIVERIES / groups);
  const alreadyConsumed = consumed?.() ?? 0;
  const load = await batchLoad(producer, topic, LOAD_MS, MAX_DELIVERIES / groups);
  const consumedPerSecond =
    consumed === undefined ? undefined : ((consumed() - alreadyConsumed) / load.elapsedMs) * 1000;
  const { p50, p99 } = percentilesOf(single.latencies);
  const failoverMs = cluster.status().brokers.length < 3 ? undefined : await failover(cluster, topic);
  await catchUp?.();
  await close();
  return {
    size,
    readyMs,
    megabytes,
    idlePercent: ((user + system) / 1000 / IDLE_MS) * 100,
    writtenPerSecond: rateOf(load),
    consumedPerSecond,
    sendMs: { p50, p99 },
    failoverMs,
    failed: single.failed + load.failed,
  };
}

const [name, size] = process.argv.slice(2);
const point = await measure(name, Number(size));
process.send?.(point);
process.disconnect?.();
