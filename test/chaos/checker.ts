// Finds anomalies in a history, in the manner of Jepsen's Kafka workload. It knows nothing of clusters.
import {
  type FinalLog,
  type GroupHistory,
  type History,
  nameOf,
  type Poll,
  type WriterSetup,
  writerOf,
} from './history.ts';

export type AnomalyKind =
  /** Acknowledged with acks=all or read, but missing from the log, which has later records. */
  | 'lost-write'
  /** Acknowledged with acks=all, but the log ends before its offset. */
  | 'unseen'
  /** One value of an idempotent writer at two offsets. */
  | 'duplicate'
  /** Two values at one offset, according to the responses to readers and writers. */
  | 'inconsistent-offset'
  /** A value that was never sent. */
  | 'phantom'
  /** A reader of committed records got one of an aborted transaction. */
  | 'aborted-read'
  /** A reader got records before those it already had, or before the requested offset. */
  | 'non-monotonic-poll'
  /** A reader passed a record without getting it. */
  | 'skipped'
  /** An idempotent writer's records in another order than it sent them. */
  | 'reordered'
  /** A log with an offset twice, out of order, or at or above the HWM. */
  | 'broken-log'
  /** A record that the group has passed, and that none of its members has handled. */
  | 'unhandled'
  /** A committed offset that was replaced by a lower one. */
  | 'commit-went-back'
  /** A partition that two members of one generation had. */
  | 'shared-partition';

export interface Anomaly {
  readonly kind: AnomalyKind;
  readonly partition: number;
  readonly message: string;
}

/** Everything known about one partition. */
interface Partition {
  readonly id: number;
  /** Maps each offset to the value in the final log. */
  readonly final: Map<number, number>;
  /** Maps each value to its first offset in the final log. */
  readonly places: Map<number, number>;
  /** Maps each offset to the first value that a response reported there, and the source of that response. */
  readonly reported: Map<number, { readonly value: number; readonly by: string }>;
  aborted: ReadonlySet<number>;
  end: number;
}

/** All anomalies of a history. */
export function check(history: History): Anomaly[] {
  const found: Anomaly[] = [];
  const writers = new Map(history.writers.map((writer) => [writer.id, writer]));
  const partitions = new Map<number, Partition>();
  const partitionOf = (id: number): Partition => {
    let partition = partitions.get(id);
    if (partition === undefined) {
      partition = {
        id,
        final: new Map(),
        places: new Map(),
        reported: new Map(),
        aborted: new Set(),
        end: 0,
      };
      partitions.set(id, partition);
    }
    return partition;
  };
  const isOnce = (value: number): boolean => writers.get(writerOf(value))?.isIdempotent !== false;
  for (const log of history.logs) found.push(...readLog(log, partitionOf(log.partition), isOnce));
  found.push(...acrossPartitions(partitions.values(), isOnce));
  for (const partition of partitions.values()) {
    found.push(...phantoms(partition, history.begun));
    found.push(...reordered(partition, writers));
  }
  found.push(...acknowledgements(history, writers, partitionOf));
  for (const poll of history.polls) found.push(...ofPoll(poll, partitionOf(poll.partition), history.begun));
  if (history.group !== undefined) found.push(...ofGroup(history.group, history.logs));
  return found;
}

function ofGroup({ isHandled, commits, generations }: GroupHistory, logs: readonly FinalLog[]): Anomaly[] {
  const found: Anomaly[] = [];
  for (const { partition, offsets } of logs) {
    for (const offset of offsets) {
      if (isHandled(partition, offset)) continue;
      const message = `no member has handled offset ${offset} of partition ${partition}`;
      found.push({ kind: 'unhandled', partition, message });
    }
  }
  const committed = new Map<number, number>();
  for (const { partition, offset } of commits) {
    const before = committed.get(partition) ?? 0;
    const message = `offset ${offset} of partition ${partition} was committed after ${before}`;
    if (offset < before) found.push({ kind: 'commit-went-back', partition, message });
    committed.set(partition, offset);
  }
  for (const { generation, assigned } of generations) {
    const all = assigned.flat();
    for (const partition of new Set(all.filter((each, n) => all.indexOf(each) !== n))) {
      const message = `two members of generation ${generation} had partition ${partition}`;
      found.push({ kind: 'shared-partition', partition, message });
    }
  }
  return found;
}

function readLog(log: FinalLog, partition: Partition, isOnce: (value: number) => boolean): Anomaly[] {
  const found: Anomaly[] = [];
  partition.end = log.hwm;
  partition.aborted = new Set(log.aborted);
  let before = -1;
  for (const [n, offset] of log.offsets.entries()) {
    const value = log.values[n];
    if (offset <= before || offset >= log.hwm)
      found.push({
        kind: 'broken-log',
        partition: partition.id,
        message: `the log of partition ${partition.id} has offset ${offset} after ${before}, and its HWM is ${log.hwm}`,
      });
    before = offset;
    const other = partition.places.get(value);
    if (other === undefined) partition.places.set(value, offset);
    else if (isOnce(value)) found.push(twice(partition.id, value, other, offset));
    partition.final.set(offset, value);
  }
  return found;
}

function twice(partition: number, value: number, one: number, other: number): Anomaly {
  const message = `${nameOf(value)} is at the offsets ${one} and ${other} of partition ${partition}`;
  return { kind: 'duplicate', partition, message };
}

function acrossPartitions(partitions: Iterable<Partition>, isOnce: (value: number) => boolean): Anomaly[] {
  const found: Anomaly[] = [];
  const partitionOfValue = new Map<number, Partition>();
  for (const partition of partitions) {
    for (const [value, offset] of partition.places) {
      const other = partitionOfValue.get(value);
      partitionOfValue.set(value, partition);
      if (other === undefined || !isOnce(value)) continue;
      const where = `at ${other.places.get(value)} of partition ${other.id} and at ${offset} of partition ${partition.id}`;
      found.push({
        kind: 'duplicate',
        partition: partition.id,
        message: `${nameOf(value)} is there twice: ${where}`,
      });
    }
  }
  return found;
}

function isBegun(value: number, begun: History['begun']): boolean {
  return Number.isSafeInteger(value) && value >= 0 && value % 2 ** 32 < (begun.get(writerOf(value)) ?? 0);
}

function phantoms(partition: Partition, begun: History['begun']): Anomaly[] {
  const found: Anomaly[] = [];
  for (const [offset, value] of partition.final) {
    if (isBegun(value, begun)) continue;
    const message = `partition ${partition.id} has ${nameOf(value)} at ${offset}, which was never sent`;
    found.push({ kind: 'phantom', partition: partition.id, message });
  }
  return found;
}

function reordered(partition: Partition, writers: ReadonlyMap<number, WriterSetup>): Anomaly[] {
  const found: Anomaly[] = [];
  const latest = new Map<number, number>();
  for (const [offset, value] of partition.final) {
    const writer = writerOf(value);
    if (writers.get(writer)?.isIdempotent !== true) continue;
    const before = latest.get(writer) ?? -1;
    // An equal value is a duplicate, which is reported elsewhere.
    if (value < before) {
      const message = `partition ${partition.id} has ${nameOf(value)} at ${offset}, after ${nameOf(before)}`;
      found.push({ kind: 'reordered', partition: partition.id, message });
    }
    latest.set(writer, Math.max(before, value));
  }
  return found;
}

function acknowledgements(
  { acknowledged }: History,
  writers: ReadonlyMap<number, WriterSetup>,
  partitionOf: (id: number) => Partition,
): Anomaly[] {
  const found: Anomaly[] = [];
  for (const { value, partition: id, offset } of acknowledged) {
    // With acks=1 a record may be lost, and another one be at its offset.
    if (writers.get(writerOf(value))?.acks !== 'all') continue;
    const partition = partitionOf(id);
    const by = 'its acknowledgement';
    const there = partition.final.get(offset);
    const place = partition.places.get(value);
    found.push(...compareReports(partition, offset, value, by));
    if (there === value) continue;
    const message = `${nameOf(value)} was acknowledged at ${offset} of partition ${id}`;
    if (place !== undefined)
      found.push({
        kind: 'inconsistent-offset',
        partition: id,
        message: `${message}, but is at ${place} in the log`,
      });
    else if (offset >= partition.end)
      found.push({
        kind: 'unseen',
        partition: id,
        message: `${message}, but the log ends at ${partition.end}`,
      });
    else
      found.push({
        kind: 'lost-write',
        partition: id,
        message: `${message}, but the log has ${there === undefined ? 'nothing' : nameOf(there)} there`,
      });
  }
  return found;
}

/** Compares a response that reports a value at an offset with earlier responses about that offset. */
function compareReports(partition: Partition, offset: number, value: number, by: string): Anomaly[] {
  const before = partition.reported.get(offset);
  if (before === undefined) {
    partition.reported.set(offset, { value, by });
    return [];
  }
  if (before.value === value) return [];
  const message = `offset ${offset} of partition ${partition.id} has ${nameOf(before.value)} according to ${before.by}, and ${nameOf(value)} according to ${by}`;
  return [{ kind: 'inconsistent-offset', partition: partition.id, message }];
}

function ofPoll(poll: Poll, partition: Partition, begun: History['begun']): Anomaly[] {
  const { reader, from, next, offsets, values } = poll;
  const found: Anomaly[] = [];
  const add = (kind: AnomalyKind, message: string): void => {
    found.push({
      kind,
      partition: partition.id,
      message: `${reader}, partition ${partition.id}: ${message}`,
    });
  };
  let before = from - 1;
  const seen = new Set<number>();
  for (const [n, offset] of offsets.entries()) {
    const value = values[n];
    if (offset <= before) add('non-monotonic-poll', `asked for ${from} and got ${offset} after ${before}`);
    before = Math.max(before, offset);
    seen.add(offset);
    if (!isBegun(value, begun)) add('phantom', `got ${nameOf(value)} at ${offset}, which was never sent`);
    const there = partition.final.get(offset);
    found.push(...compareReports(partition, offset, value, reader));
    if (partition.aborted.has(offset))
      add('aborted-read', `got ${nameOf(value)} at ${offset}, whose transaction was aborted`);
    else if (there === undefined)
      add('lost-write', `got ${nameOf(value)} at ${offset}, where the log has nothing`);
    else if (there !== value)
      add('inconsistent-offset', `got ${nameOf(value)} at ${offset}, where the log has ${nameOf(there)}`);
  }
  if (next < before + 1 || next < from)
    add('non-monotonic-poll', `asked for ${from}, got up to ${before}, and the next offset is ${next}`);
  for (let offset = from; offset < next; offset++) {
    const value = partition.final.get(offset);
    if (value !== undefined && !seen.has(offset))
      add(
        'skipped',
        `asked for ${from}, the next offset is ${next}, but ${nameOf(value)} at ${offset} was left out`,
      );
  }
  return found;
}
