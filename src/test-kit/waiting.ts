// Reads topics, and waits for records and for groups.
import type { Cluster } from '../cluster/cluster.ts';
import { TidemarkError } from '../engine/common/errors.ts';
import type { PartitionStatus } from '../engine/common/status-types.ts';
import type { ReadRecord } from '../engine/common/types.ts';
import { withTimeout } from '../engine/platform/timers.ts';

const POLL_MS = 10;
/** How long a check may run past the deadline, so that even a check that starts late has a result to report. */
const MIN_CHECK_MS = 500;
const SHOWN_RECORDS = 3;
const SHOWN_BYTES = 60;

export function partitionsOf(cluster: Cluster, topic: string): readonly PartitionStatus[] {
  return cluster.status().topics.find(({ name }) => name === topic)?.partitions ?? [];
}

/**
 * Repeats `check` until it returns undefined. While the condition is not met, `check` returns a description of the
 * current state, and the last description becomes part of the timeout error. If `check` throws a retriable error, the
 * error's message serves as the description. REQUEST_TIMED_OUT keeps the previous description.
 */
export async function waitUntil(
  cluster: Cluster,
  what: string,
  timeoutMs: number,
  check: (timeoutMs: number) => Promise<string | undefined>,
): Promise<void> {
  const { clock } = cluster.coordinator.platform;
  const deadlineMs = clock.nowMs() + timeoutMs;
  let seen: string | undefined = 'The brokers have not responded.';
  const timeoutError = (): Error =>
    new TidemarkError('REQUEST_TIMED_OUT', `Timed out after ${timeoutMs} ms waiting for ${what}. ${seen}`);
  const describe = (error: TidemarkError): string | undefined => {
    if (error.code === 'REQUEST_TIMED_OUT') return seen;
    if (error.retriable) return error.message;
    throw error;
  };
  for (;;) {
    const leftMs = Math.ceil(Math.max(0, deadlineMs - clock.nowMs()));
    // Give the check a shorter timeout than withTimeout() below, because the check's own error is more informative.
    const checked = check(leftMs + MIN_CHECK_MS / 2).catch(describe);
    seen = await withTimeout(clock, checked, leftMs + MIN_CHECK_MS, timeoutError);
    if (seen === undefined) return;
    if (clock.nowMs() >= deadlineMs) throw timeoutError();
    await new Promise<void>((resolve) => clock.scheduleKeepAlive(POLL_MS, resolve));
  }
}

/** Collects the records of a topic. Each read() continues where the previous call ended. */
export class TopicReader {
  readonly #cluster: Cluster;
  readonly #topic: string;
  readonly #partitions: { offset: number; isBlocked: boolean; readonly records: ReadRecord[] }[] = [];
  /** Maps a partition id to the partition's start offset after reset() last emptied it. */
  readonly #resetAt: ReadonlyMap<number, number>;

  constructor(cluster: Cluster, topic: string, resetAt: ReadonlyMap<number, number>) {
    this.#cluster = cluster;
    this.#topic = topic;
    this.#resetAt = resetAt;
  }

  /** Reads the new records, and resolves to all records that were collected so far. */
  async read(timeoutMs?: number): Promise<ReadRecord[]> {
    for (const status of partitionsOf(this.#cluster, this.#topic))
      await this.#readPartition(status, timeoutMs);
    return this.#partitions.flatMap(({ records }) => records);
  }

  describe(): string {
    const { topicNames } = this.#cluster.coordinator;
    if (this.#partitions.length === 0)
      return `The topic does not exist. The topics are: ${topicNames.join(', ') || 'none'}.`;
    const all = this.#partitions.flatMap(({ records }) => records);
    const counts = this.#partitions.map(({ records }) => records.length);
    const newest = all.sort((one, other) => one.timestamp - other.timestamp).slice(-SHOWN_RECORDS);
    return [
      `It has ${all.length} (by partition: ${counts.join(', ')})${all.length === 0 ? '.' : ', most recently:'}`,
      ...newest.map(
        ({ partition, offset, key, value }) =>
          `Partition ${partition}, offset ${offset}: key ${preview(key)}, value ${preview(value)}.`,
      ),
      ...this.#partitions.flatMap(({ isBlocked, offset }, partition) =>
        isBlocked
          ? `An open transaction hides the records of partition ${partition} from offset ${offset}.`
          : [],
      ),
    ].join('\n  ');
  }

  async #readPartition({ id: partition, logStart, hwm }: PartitionStatus, timeoutMs?: number): Promise<void> {
    const topic = this.#topic;
    const info = this.#cluster.coordinator.topics.get(topic);
    if (info === undefined) return;
    const { config, partitions } = info;
    const first = this.#resetAt.get(partitions[partition].id) ?? 0;
    this.#partitions[partition] ??= { offset: first, isBlocked: false, records: [] };
    const state = this.#partitions[partition];
    // Missing records are an error only if retention may have deleted them. Otherwise the test deleted them on purpose.
    const hasRetention = config['retention.bytes'] >= 0 || config['retention.ms'] >= 0;
    if (logStart > state.offset && hasRetention && config['cleanup.policy'].includes('delete')) {
      throw new TidemarkError(
        'OFFSET_OUT_OF_RANGE',
        `Offsets ${state.offset} to ${logStart - 1} of partition ${partition} of '${topic}' were deleted. To keep all records, set retention.bytes and retention.ms to -1. To read the remaining ones, use cluster.read().`,
      );
    }
    state.offset = Math.max(state.offset, logStart);
    for (let end = Number.POSITIVE_INFINITY; state.offset < end; ) {
      const options = { partition, offset: state.offset, ...(timeoutMs !== undefined && { timeoutMs }) };
      const result = await this.#cluster.read(topic, options);
      for (const record of result.records) state.records.push(record);
      if (result.nextOffset === state.offset) break;
      state.offset = result.nextOffset;
      // Stop at the high watermark of the first read, so that a busy producer cannot keep this loop running forever.
      end = Math.min(end, result.hwm);
    }
    state.isBlocked = state.offset < hwm;
  }
}

function preview(bytes: Buffer | null): string {
  if (bytes === null) return 'null';
  return `${JSON.stringify(bytes.toString('utf8', 0, SHOWN_BYTES))}${bytes.length > SHOWN_BYTES ? '...' : ''}`;
}

/** Resolves to a text that explains why a group has not caught up, or to undefined if it has caught up. */
export async function describeLag(
  cluster: Cluster,
  group: string,
  timeoutMs: number,
): Promise<string | undefined> {
  const found = await cluster.admin.describeGroup(group).catch((error: TidemarkError) => {
    if (error.code === 'GROUP_ID_NOT_FOUND') return error.message;
    throw error;
  });
  if (typeof found === 'string') return found;
  const { state, members, partitions } = found;
  const lags: string[] = [];
  for (const topic of new Set(partitions.map((each) => each.topic))) {
    for (const { id: partition, logStart, hwm } of partitionsOf(cluster, topic)) {
      const committed =
        partitions.find((each) => each.topic === topic && each.partition === partition)?.offset ?? -1;
      const offset = Math.max(committed, logStart, 0);
      if (hwm !== -1 && offset >= hwm) continue;
      // Check whether any readable record remains. The remaining offsets may hold only transaction markers and aborted
      // records, and most clients never commit those offsets.
      const { records } = await cluster.read(topic, { partition, offset, maxBytes: 1, timeoutMs });
      if (records.length > 0)
        lags.push(
          `Partition ${partition} of '${topic}': committed ${committed === -1 ? 'nothing' : committed}, end ${hwm}, lag ${hwm - offset}.`,
        );
    }
  }
  if (partitions.length === 0) lags.push('It has neither partitions nor committed offsets.');
  if (lags.length === 0 && state !== 'rebalancing') return undefined;
  return [
    `It is ${state}, with ${members.length} ${members.length === 1 ? 'member' : 'members'}.`,
    ...lags,
  ].join('\n  ');
}
