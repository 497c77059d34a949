import { setTimeout as sleep } from 'node:timers/promises';
import { type Cluster, TidemarkError } from '../src/index.ts';

const PIECE_BYTES = 1 << 20;
const CATCH_UP_MS = 10_000;

/** Prints a difference, because the report shows only NO. */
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

async function replicaEquals(
  cluster: Cluster,
  topic: string,
  partition: number,
  leader: number,
  follower: number,
): Promise<boolean> {
  const ends = await Promise.all(
    [leader, follower].map((broker) => cluster.inspect(topic, { broker, partition, maxBytes: 1 })),
  );
  if (ends[0].leo !== ends[1].leo) {
    const [mine, theirs] = ends.map(({ leo }) => leo);
    return differs(`the logs of partition ${partition} of '${topic}' end at ${mine} and ${theirs}`);
  }
  let offset = Math.max(ends[0].logStart, ends[1].logStart);
  while (offset < ends[0].leo) {
    const [mine, theirs] = await Promise.all(
      [leader, follower].map((broker) =>
        cluster.inspect(topic, { broker, partition, offset, maxBytes: PIECE_BYTES }),
      ),
    );
    // Retention may have dropped records of one replica meanwhile.
    const start = Math.max(mine.logStart, theirs.logStart);
    if (start > offset) {
      offset = start;
      continue;
    }
    // A read ends with its segment, and replicas have different segments: compare the common part.
    const length = Math.min(mine.bytes.length, theirs.bytes.length);
    if (
      length === 0 ||
      Buffer.compare(mine.bytes.subarray(0, length), theirs.bytes.subarray(0, length)) !== 0
    ) {
      const where = `partition ${partition} of '${topic}', from offset ${offset} on`;
      return differs(`brokers ${leader} and ${follower} hold different bytes of ${where}`);
    }
    offset = Math.min(mine.nextOffset, theirs.nextOffset);
  }
  return true;
}

/** A broker with a very slow disk may be fenced for a while. Then the comparison starts again. */
const MAX_TRIES = 5;

/**
 * Whether every follower holds, byte for byte, what its leader holds (as far back as both keep records), and
 * the leaders hold exactly as many records as were acknowledged.
 */
export async function replicasEqual(cluster: Cluster, topic: string, acknowledged: number): Promise<boolean> {
  for (let tries = 1; ; tries++) {
    try {
      return await compareReplicas(cluster, topic, acknowledged);
    } catch (error) {
      if (!(error instanceof TidemarkError && error.retriable) || tries === MAX_TRIES) throw error;
      await sleep(1_000 * tries);
    }
  }
}

async function compareReplicas(cluster: Cluster, topic: string, acknowledged: number): Promise<boolean> {
  if (!(await replicasCaughtUp(cluster, topic, acknowledged)))
    return differs(`replicas lag after ${CATCH_UP_MS} ms`);
  const committed = committedRecords(cluster, topic);
  if (committed !== acknowledged)
    return differs(`${acknowledged} records were acknowledged, but ${committed} are committed`);
  const { partitions } = cluster.status().topics.find(({ name }) => name === topic) ?? { partitions: [] };
  for (const { id, leader, replicas } of partitions) {
    for (const follower of replicas) {
      if (follower !== leader && !(await replicaEquals(cluster, topic, id, leader, follower))) return false;
    }
  }
  return true;
}
