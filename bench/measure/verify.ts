import { setTimeout as sleep } from 'node:timers/promises';
import { batchBytes, checkBatch, matchesCrc } from '../../src/engine/log/batch/record-batch.ts';
import { readRecords } from '../../src/engine/log/batch/record-batch-reader.ts';
import { type Cluster, type InspectOptions, type PartitionStatus, TidemarkError } from '../../src/index.ts';
import { Arrivals } from '../workload/records.ts';

const PIECE_BYTES = 1 << 20;
const CATCH_UP_MS = 10_000;

/** Prints a difference, because callers get only false. */
function differs(what: string): false {
  console.error(`bench: ${what}`);
  return false;
}

export function committedRecords(cluster: Cluster, topic: string): number {
  const { partitions } = cluster.status().topics.find(({ name }) => name === topic) ?? { partitions: [] };
  return partitions.reduce((sum, { hwm }) => sum + hwm, 0);
}

/** Whether the logs of all replicas end at their HWM. */
export function isAllCommitted(cluster: Cluster): boolean {
  const partitions = cluster.status().topics.flatMap((topic) => topic.partitions);
  return partitions.every(({ leo, hwm }) => Object.values(leo).every((end) => end === hwm));
}

/**
 * Waits until the topic has this many records, and every replica those of its leader. With acks 0 the last records may
 * still be on their way.
 */
async function replicasCaughtUp(cluster: Cluster, topic: string, records: number): Promise<boolean> {
  for (let waitedMs = 0; waitedMs < CATCH_UP_MS; waitedMs += 10) {
    if (committedRecords(cluster, topic) >= records && isAllCommitted(cluster)) return true;
    await sleep(10);
  }
  return isAllCommitted(cluster);
}

/** Also adds the records to `arrivals`. */
function isIntact(batches: Uint8Array, arrivals?: Arrivals): boolean {
  for (let at = 0; at < batches.length; at += batchBytes(batches, at)) {
    if (checkBatch(batches, at, batches.length - at) !== 0 || !matchesCrc(batches, at)) return false;
    if (arrivals)
      readRecords(batches, at, batches.length, (_at, _ms, _key, value) => arrivals.add(value as Buffer));
  }
  return batches.length > 0;
}

async function compareLogs(cluster: Cluster, topic: string, status: PartitionStatus, arrivals?: Arrivals) {
  const { id: partition, leader, replicas } = status;
  const brokers = [leader, ...replicas.filter((broker) => broker !== leader)];
  const read = (options: Pick<InspectOptions, 'offset' | 'maxBytes'>) =>
    Promise.all(brokers.map((broker) => cluster.inspect(topic, { broker, partition, ...options })));
  const ends = await read({ maxBytes: 1 });
  if (ends.some(({ leo }) => leo !== ends[0].leo))
    return differs(`the logs of partition ${partition} of '${topic}' end at ${ends.map(({ leo }) => leo)}`);
  let offset = Math.max(...ends.map(({ logStart }) => logStart));
  while (offset < ends[0].leo) {
    const pieces = await read({ offset, maxBytes: PIECE_BYTES });
    // Retention may have dropped records of one replica meanwhile.
    const start = Math.max(...pieces.map(({ logStart }) => logStart));
    if (start > offset) {
      offset = start;
      continue;
    }
    // A read ends with its segment, and replicas have different segments: compare the common part.
    const length = Math.min(...pieces.map(({ bytes }) => bytes.length));
    const common = pieces.map(({ bytes }) => bytes.subarray(0, length));
    const where = `partition ${partition} of '${topic}', from offset ${offset} on`;
    const other = common.findIndex((bytes) => Buffer.compare(bytes, common[0]) !== 0);
    if (other > 0) return differs(`brokers ${leader} and ${brokers[other]} hold different bytes of ${where}`);
    if (!isIntact(common[0], arrivals)) return differs(`broker ${leader} holds damaged batches of ${where}`);
    offset = Math.min(...pieces.map(({ nextOffset }) => nextOffset));
  }
  return true;
}

/** A broker with a very slow disk may be fenced for a while. Then the comparison starts again. */
const MAX_TRIES = 5;

/**
 * Whether every follower holds, byte for byte, what its leader holds (as far back as both keep records), and
 * the leaders hold exactly as many records as were acknowledged, in batches that match their checksums.
 * If the records are numbered from 0 to below `sent`, each may occur only once. Then no duplicate can hide a loss.
 */
export async function replicasEqual(...args: Parameters<typeof compareReplicas>): Promise<boolean> {
  for (let tries = 1; ; tries++) {
    try {
      return await compareReplicas(...args);
    } catch (error) {
      if (!(error instanceof TidemarkError && error.retriable) || tries === MAX_TRIES) throw error;
      await sleep(1_000 * tries);
    }
  }
}

async function compareReplicas(cluster: Cluster, topic: string, acknowledged: number, sent?: number) {
  if (!(await replicasCaughtUp(cluster, topic, acknowledged)))
    return differs(`replicas lag after ${CATCH_UP_MS} ms`);
  const committed = committedRecords(cluster, topic);
  if (committed !== acknowledged)
    return differs(`${acknowledged} records were acknowledged, but ${committed} are committed`);
  const { partitions } = cluster.status().topics.find(({ name }) => name === topic) ?? { partitions: [] };
  const arrivals = sent === undefined ? undefined : new Arrivals(sent);
  for (const partition of partitions)
    if (!(await compareLogs(cluster, topic, partition, arrivals))) return false;
  const missing = acknowledged - (arrivals?.count ?? acknowledged);
  return missing === 0 || differs(`${missing} records of '${topic}' are missing, and as many are duplicates`);
}
