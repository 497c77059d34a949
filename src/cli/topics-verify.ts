import { setTimeout as pause } from 'node:timers/promises';
import type { Command } from 'commander';
import { notAuthorizedMessage } from '../engine/client/common-errors.ts';
import type { Session } from '../engine/client/session.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../engine/common/limits.ts';
import type { PartitionInfo } from '../engine/common/types.ts';
import { ANY_EPOCH } from '../engine/core/replication/partition-leader.ts';
import type { FetchResponse } from '../engine/shared/client-requests.ts';
import { type CommandContext, ExitCode } from './command-line.ts';
import { printResults, table } from './output.ts';
import { ProgressLine } from './progress.ts';
import { JSON_LINES, type RemoteCluster, type RemoteOptions, remoteCommand, withCluster } from './remote.ts';
import { compareReplicas, type Difference, type ReplicaChunk } from './replica-comparison.ts';

const FETCH_BYTES = 1 << 20;
/** How long to wait for a replica's high watermark, which a follower learns a little later than its leader. */
const CATCH_UP_TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 20;

interface Verification {
  readonly topic: string;
  readonly partition: number;
  readonly replicas: readonly number[];
  /** The replicas that were out of sync, or could not be read to the end. */
  readonly skipped: readonly number[];
  readonly offsets: number;
  readonly difference?: Difference;
}

export function verifyCommand(context: CommandContext): Command {
  return remoteCommand('verify', 'compare the replicas byte by byte, and name the first offset that differs')
    .argument('[topic...]', 'default: all topics')
    .option(...JSON_LINES)
    .action(async (names: string[], options: RemoteOptions) => {
      const progress = new ProgressLine(context);
      const results = await withCluster(options, async (cluster) => {
        const { topics } = await cluster.describe(names.length === 0 ? undefined : names);
        const verified: Verification[] = [];
        for (const { name, isInternal } of topics)
          if (!isInternal || names.length > 0) verified.push(...(await verifyTopic(cluster, name, progress)));
        return verified;
      }).finally(() => progress.clear());
      const rows = results.map((each) => [
        each.topic,
        each.partition,
        each.replicas.length,
        each.offsets,
        resultText(each),
      ]);
      const header = ['topic', 'partition', 'replicas', 'offsets', 'result'];
      printResults(context, options, results, table([header, ...rows], 'There are no topics yet.'));
      if (results.some(({ difference, skipped }) => difference !== undefined || skipped.length > 0))
        context.setExitCode(ExitCode.FAILED);
    });
}

function resultText({ difference, skipped }: Verification): string {
  if (difference !== undefined)
    return `offset ${difference.offset} differs on broker ${difference.brokers.join(', ')}`;
  if (skipped.length === 0) return 'identical';
  return `broker ${skipped.join(', ')} not compared: down or out of sync; see \`tidemark brokers\``;
}

async function verifyTopic(
  { client }: RemoteCluster,
  topic: string,
  progress: ProgressLine,
): Promise<Verification[]> {
  const { session, admin } = client;
  const isCompacted = (await admin.describeTopicConfig(topic))['cleanup.policy'].value.includes('compact');
  const results: Verification[] = [];
  for (const info of (await session.topic(topic)).partitions) {
    const { partition, leader, replicas, isr } = info;
    const compared = new Set(leader === -1 ? [] : [leader, ...isr]);
    const read = async (offset: number, until: number): Promise<ReplicaChunk[]> => {
      const reads = Array.from(compared, async (broker) => {
        const chunk = await readReplica(session, info, broker, offset, until);
        if (chunk === undefined) compared.delete(broker);
        return chunk ?? [];
      });
      return (await Promise.all(reads)).flat();
    };
    const comparison = await compareReplicas(read, isCompacted, (bytes) => progress.add(bytes));
    results.push({
      topic,
      partition,
      replicas,
      skipped: replicas.filter((id) => !compared.has(id)),
      ...comparison,
    });
  }
  return results;
}

/**
 * Reads a chunk of one replica, starting at `offset`. Resolves to undefined if the replica cannot be read, or if its
 * high watermark does not reach `until` in time.
 */
async function readReplica(
  session: Session,
  { id: partitionId, topic }: PartitionInfo,
  broker: number,
  offset: number,
  until: number,
): Promise<ReplicaChunk | undefined> {
  const request = {
    partitionId,
    offset,
    maxBytes: FETCH_BYTES,
    fromAnyReplica: true,
    epoch: ANY_EPOCH,
    isolation: 'read_uncommitted',
    waitMs: 0,
    timeoutMs: DEFAULT_REQUEST_TIMEOUT_MS,
  } as const;
  for (const deadlineMs = performance.now() + CATCH_UP_TIMEOUT_MS; performance.now() < deadlineMs; ) {
    const response = await new Promise<(FetchResponse & { bytes: Buffer }) | undefined>((resolve) => {
      // Copy the bytes of the response, because they are valid only during the callback.
      const copy = (found: FetchResponse) =>
        resolve({ ...found, bytes: Buffer.from(found.bytes.subarray(found.from, found.to)) });
      if (session.link(broker)?.fetch(request, copy, () => resolve(undefined)) === undefined)
        resolve(undefined);
      session.ref();
    });
    if (response === undefined) return undefined;
    const { error, logStart, hwm, bytes } = response;
    if (error === 'TOPIC_AUTHORIZATION_FAILED')
      throw new TidemarkError(error, notAuthorizedMessage('read', topic));
    if (error === 'CORRUPT_MESSAGE') return { broker, logStart, hwm, bytes: undefined };
    if (error !== 'NONE' && error !== 'OFFSET_OUT_OF_RANGE') return undefined;
    if (hwm >= until || logStart > offset) return { broker, logStart, hwm, bytes };
    await pause(POLL_INTERVAL_MS);
  }
  return undefined;
}
