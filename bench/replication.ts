import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, type Durability } from '../src/index.ts';
import type { Producer } from '../src/transactions/client/producer.ts';
import { batchLoad, CALL_RECORDS, steadyLoad } from './load.ts';
import { rejectArguments } from './options.ts';
import { RECORD_BYTES } from './scenario.ts';
import { median, percentilesOf } from './statistics.ts';
import { Toucher } from './toucher.ts';
import { replicasEqual } from './verify.ts';

rejectArguments(`npm run bench -- replication

Measures how fast a replica catches up that has missed a gigabyte, and what very many replicas cost. It takes
no arguments.`);

const MISSED_BYTES = 1e9;
const SEGMENT_BYTES = 64 << 20;
const PIECE_BYTES = 4 << 20;
const LOAD_MS = 2_000;
const WARM_UP_MS = 500;
const PIECE_MS = 250;
const PIECES = 4;
const MEMORY_RECORDS_PER_SECOND = 1_000_000;
const FILES_RECORDS_PER_SECOND = 400_000;
/** The median of several passes, because other load on the machine may slow down one of them. */
const READ_PASSES = 3;
const RETURNS = 3;
const RETURN_LIMIT_MS = 60_000;
const CATCHING_UP = 'catch-up';

const mbPerSecond = (bytes: number, elapsedMs: number): string =>
  `${(bytes / 1000 / elapsedMs).toFixed(0)} MB/s`;

function partitionOf(cluster: Cluster, topic: string) {
  const found = cluster.status().topics.find(({ name }) => name === topic)?.partitions[0];
  if (found === undefined) throw new Error(`there is no topic ${topic}`);
  return found;
}

/** How fast the leader's log can be read without other load, in bytes per millisecond. */
async function readSpeed(cluster: Cluster): Promise<number> {
  const passes: number[] = [];
  for (let pass = 0; pass < READ_PASSES; pass++) passes.push(await readOnce(cluster));
  return median(passes);
}

async function readOnce(cluster: Cluster): Promise<number> {
  const { leader: broker, hwm, logStart } = partitionOf(cluster, CATCHING_UP);
  const startedMs = performance.now();
  let bytes = 0;
  for (let offset = logStart; offset < hwm && bytes < MISSED_BYTES; ) {
    const piece = await cluster.inspect(CATCHING_UP, { broker, partition: 0, offset, maxBytes: PIECE_BYTES });
    bytes += piece.bytes.length;
    offset = piece.nextOffset;
  }
  return bytes / (performance.now() - startedMs);
}

/** Sends records as fast as possible, or at the given rate. */
async function load(
  producer: Producer,
  durationMs: number,
  written: { records: number },
  rate?: number,
): Promise<void> {
  const { records, failed } =
    rate === undefined
      ? await batchLoad(producer, CATCHING_UP, durationMs)
      : await steadyLoad(rate, CALL_RECORDS)(producer, CATCHING_UP, durationMs);
  if (failed > 0) throw new Error(`${failed} records failed`);
  written.records += records;
}

/** Measures the producer's rate in records per millisecond. */
async function rateOf(
  producer: Producer,
  written: { records: number },
  isOver: (pieces: number) => boolean,
  paced?: number,
): Promise<number> {
  const first = written.records;
  const startedMs = performance.now();
  for (let pieces = 0; !isOver(pieces); pieces++) await load(producer, PIECE_MS, written, paced);
  return (written.records - first) / (performance.now() - startedMs);
}

/** The speed of a catch-up and of the producers meanwhile, as shares of other rates. */
interface Shares {
  /** Catch-up, compared with reading the leader's log. */
  readonly ofReading: number;
  /** Producers, compared with their rate while all replicas were in sync. */
  readonly ofWhole: number;
  /**
   * Producers, compared with their rate while the broker was down. The other brokers had more processor time
   * then.
   */
  readonly ofLess: number;
}

/**
 * A broker is down while a gigabyte is written, and returns under load: at a given rate, or at full speed.
 * With files the rate is one that the disk can take three times over. At full speed the page cache would fill
 * up, and all writers would wait for the disk.
 */
async function catchUp(durability: Durability, paced?: number): Promise<void> {
  const shares: Shares[] = [];
  while (shares.length < RETURNS) shares.push(await comeBack(durability, paced));
  const percent = (share: (one: Shares) => number): string =>
    `${(100 * median(shares.map(share))).toFixed(0)} %`;
  console.log(
    `${what(durability, paced)}, median of ${RETURNS}: ${percent(({ ofReading }) => ofReading)} of the read speed; the producers kept ` +
      `${percent(({ ofWhole }) => ofWhole)} of their rate with all replicas in sync, and ${percent(({ ofLess }) => ofLess)} of their rate while the broker was down`,
  );
}

function what(durability: Durability, paced: number | undefined): string {
  return `durability ${durability}, ${paced === undefined ? 'full' : 'paced'} load`;
}

async function comeBack(durability: Durability, paced: number | undefined): Promise<Shares> {
  await toucher.touch();
  const isMemory = durability === 'memory';
  // The missed records must still be there. The log begins in recycled memory, because the first write to a
  // page is slow.
  const retained = isMemory ? MISSED_BYTES + 2 * SEGMENT_BYTES : -1;
  const config = { 'segment.bytes': SEGMENT_BYTES, 'retention.bytes': retained };
  const cluster = await Cluster.start({ brokers: 3, durability, config });
  try {
    await cluster.admin.createTopic(CATCHING_UP, { replicationFactor: 3 });
    const producer = cluster.producer({ acks: 'all' });
    const written = { records: 0 };
    await load(producer, WARM_UP_MS, written);
    while (written.records * RECORD_BYTES < 1.5 * retained) await load(producer, PIECE_MS, written);
    const { leader } = partitionOf(cluster, CATCHING_UP);
    const gone = leader === 2 ? 3 : 2;
    const isEnough = (pieces: number): boolean => pieces === PIECES;
    const whole = await rateOf(producer, written, isEnough, paced);
    await cluster.faults.kill(gone);
    const from = written.records;
    while ((written.records - from) * RECORD_BYTES < MISSED_BYTES) await load(producer, PIECE_MS, written);
    const less = await rateOf(producer, written, isEnough, paced);
    const speed = await readSpeed(cluster);
    // The host takes free memory back within seconds.
    await toucher.touch();
    let isBack = false;
    const overMs = performance.now() + RETURN_LIMIT_MS;
    const loading = rateOf(producer, written, () => isBack || performance.now() > overMs, paced);
    await cluster.faults.restart(gone);
    const openedMs = performance.now();
    const { logStart, hwm } = partitionOf(cluster, CATCHING_UP);
    // With durability memory the restarted broker has an empty log.
    const missed = hwm - (isMemory ? logStart : from);
    while (!partitionOf(cluster, CATCHING_UP).isr.includes(gone)) {
      if (openedMs + RETURN_LIMIT_MS < performance.now())
        throw new Error(`the replica is not in sync after ${RETURN_LIMIT_MS} ms`);
      await sleep(2);
    }
    const elapsedMs = performance.now() - openedMs;
    isBack = true;
    const during = await loading;
    // The records written meanwhile had to be copied too.
    const bytes = (missed + during * elapsedMs) * RECORD_BYTES;
    const share = (part: number, whole: number): string => `${((100 * part) / whole).toFixed(0)} %`;
    const rate = (perMs: number): string => `${Math.round(perMs * 1000).toLocaleString('en-US')} records/s`;
    console.log(
      `${what(durability, paced)}: a replica that missed ${((missed * RECORD_BYTES) / 1e9).toFixed(2)} GB is in sync ${elapsedMs.toFixed(0)} ms after its start: ` +
        `${mbPerSecond(bytes, elapsedMs)}, ${share(bytes / elapsedMs, speed)} of the ${mbPerSecond(speed * 1000, 1000)} at which the leader's log can be read`,
    );
    console.log(
      `producers during that time: ${rate(during)}, ${share(during, whole)} of the ${rate(whole)} with all replicas in sync, ${share(during, less)} of the ${rate(less)} while the broker was down; ` +
        `verified: ${(await replicasEqual(cluster, CATCHING_UP, written.records)) ? 'yes' : 'NO'}`,
    );
    return { ofReading: bytes / elapsedMs / speed, ofWhole: during / whole, ofLess: during / less };
  } finally {
    await cluster.close();
  }
}

const WIDE_BROKERS = 21;
/** With three replicas each, every broker follows 300 partitions. */
const WIDE_PARTITIONS = (300 * WIDE_BROKERS) / 2;

/** One partition with twenty followers, and thousands of partitions with three replicas. */
async function wide(): Promise<void> {
  const config = { 'retention.bytes': 1 << 20, 'segment.bytes': 1 << 19 };
  const cluster = await Cluster.start({ brokers: WIDE_BROKERS, durability: 'memory', config });
  try {
    await cluster.admin.createTopic('wide', { replicationFactor: WIDE_BROKERS });
    await cluster.admin.createTopic('many', { partitions: WIDE_PARTITIONS, replicationFactor: 3 });
    const producer = cluster.producer({ acks: 'all' });
    for (const topic of ['wide', 'many']) {
      await batchLoad(producer, topic, LOAD_MS);
      const already = committed(cluster, topic);
      const result = await batchLoad(producer, topic, LOAD_MS);
      const rate = Math.round((result.records / result.elapsedMs) * 1000).toLocaleString('en-US');
      const verified = await replicasEqual(cluster, topic, already + result.records);
      const what =
        topic === 'wide' ? '1 partition with 20 followers' : `${WIDE_PARTITIONS} partitions with 3 replicas`;
      const { p50, p99 } = percentilesOf(result.latenciesMs);
      console.log(
        `${WIDE_BROKERS} brokers, ${what}: ${rate} records/s with acks=all; calls of 512 records: p50 ${p50.toFixed(1)} ms, p99 ${p99.toFixed(1)} ms; ` +
          `failed: ${result.failed}; verified: ${verified ? 'yes' : 'NO'}`,
      );
    }
  } finally {
    await cluster.close();
  }
}

function committed(cluster: Cluster, topic: string): number {
  const partitions = cluster.status().topics.find(({ name }) => name === topic)?.partitions ?? [];
  return partitions.reduce((sum, { hwm }) => sum + hwm, 0);
}

const toucher = new Toucher();
try {
  await catchUp('memory', MEMORY_RECORDS_PER_SECOND);
  await catchUp('memory');
  await catchUp('os', FILES_RECORDS_PER_SECOND);
} finally {
  toucher.close();
}
await wide();
