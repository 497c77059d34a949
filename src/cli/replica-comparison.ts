// Compares the committed records of a partition's replicas. Writes, retention and compaction may continue meanwhile.
import { decompress } from '../engine/log/batch/codecs.ts';
import {
  batchBytes,
  checkBatch,
  isControl,
  isTransactional,
  matchesCrc,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readLeaderEpoch,
  readProducerId,
} from '../engine/log/batch/record-batch.ts';
import { type RecordVisitor, readRecords } from '../engine/log/batch/record-batch-reader.ts';

export interface ReplicaChunk {
  readonly broker: number;
  readonly logStart: number;
  readonly hwm: number;
  /** Whole batches, starting with the batch that has the requested offset. Undefined if the broker found corruption. */
  readonly bytes: Buffer | undefined;
}

/**
 * Reads a chunk at `offset` from each available replica, after waiting until the replica's high watermark has reached
 * `until`. If the leader is available, its chunk comes first in the result.
 */
export type ReadReplicas = (offset: number, until: number) => Promise<readonly ReplicaChunk[]>;

export interface Difference {
  readonly offset: number;
  /** The brokers whose replica is corrupt at `offset`. If none is corrupt, the brokers that differ from the leader. */
  readonly brokers: readonly number[];
}

interface Comparison {
  /** How many offsets were compared. */
  readonly offsets: number;
  readonly difference?: Difference;
}

interface ComparedRecord {
  /** The record in a form for comparing, which stays the same when compaction rewrites the record's batch. */
  readonly content: string;
  readonly key: string | undefined;
  /**
   * Whether compaction may remove this record even if no later record has the same key. True for tombstones,
   * transaction markers, and records of transactions, which may have been aborted.
   */
  readonly mayExpire: boolean;
}

/** One replica's chunk, split into batches. They cover the offsets up to `end` (exclusive). */
interface Replica {
  readonly broker: number;
  readonly batches: readonly Buffer[];
  readonly end: number;
}

/**
 * The records of a compacted topic that only some replicas (`holders`) have, by key. If a later record with the same
 * key is found, compaction explains why the other replicas lack the record, and the entry is removed.
 */
type Unexplained = Map<string, Difference & { readonly holders: readonly number[] }>;

/** Compares the replicas up to the high watermark at the time of the call. `onBytes` reports the progress. */
export async function compareReplicas(
  read: ReadReplicas,
  isCompacted: boolean,
  onBytes: (bytes: number) => void = () => undefined,
): Promise<Comparison> {
  const unexplained: Unexplained = new Map();
  const end = Math.max(0, ...(await read(0, 0)).map(({ hwm }) => hwm));
  /**
   * How far to search for later records with the keys in `unexplained`. This can grow beyond `end`, because a record
   * that is written during the comparison can also make compaction remove an older record.
   */
  let replacedBelow = end;
  let offsets = 0;
  for (let offset = 0; offset < (unexplained.size > 0 ? replacedBelow : end); ) {
    const chunks = await read(offset, offset + 1);
    if (chunks.length === 0) return { offsets };
    // Each replica applies retention independently, so skip the offsets that any replica has already deleted.
    const logStart = Math.max(...chunks.map((chunk) => chunk.logStart));
    if (logStart > offset) {
      offset = logStart;
      continue;
    }
    const replicas = chunks.map((chunk) => replicaOf(chunk, offset));
    const to = Math.min(offset < end ? end : replacedBelow, ...replicas.map((replica) => replica.end));
    if (to <= offset)
      return { offsets, difference: differenceAt(offset, replicas, (each) => each.end <= offset) };
    const range = replicas.map((each) => ({
      ...each,
      batches: each.batches.filter((batch) => readBaseOffset(batch, 0) < to),
    }));
    const difference = compareRange(range, offset, to, isCompacted ? unexplained : undefined, offset < end);
    if (difference !== undefined) return { offsets: offsets + difference.offset - offset, difference };
    if (offset < end) {
      offsets += to - offset;
      replacedBelow = Math.max(replacedBelow, ...chunks.map(({ hwm }) => hwm));
    }
    onBytes(chunks[0].bytes?.length ?? 0);
    offset = to;
  }
  // Before reporting an unexplained record, read it again. The replicas that had it may have removed it by now too.
  for (const { offset, brokers, holders } of [...unexplained.values()].sort(
    (one, other) => one.offset - other.offset,
  )) {
    const chunks = await read(offset, 0);
    const isHeld = (chunk: ReplicaChunk): boolean =>
      holders.includes(chunk.broker) &&
      recordsOf(replicaOf(chunk, offset).batches.slice(0, 1), offset, offset + 1).size > 0;
    if (chunks.every(({ logStart }) => logStart <= offset) && chunks.some(isHeld))
      return { offsets, difference: { offset, brokers } };
  }
  return { offsets };
}

/** Splits a chunk into batches, and stops at the first batch whose header is corrupt. */
function replicaOf({ broker, bytes, hwm }: ReplicaChunk, offset: number): Replica {
  const batches: Buffer[] = [];
  let end = bytes?.length === 0 ? hwm : offset;
  for (let at = 0; bytes !== undefined && at < bytes.length; at += batchBytes(bytes, at)) {
    if (checkBatch(bytes, at, bytes.length - at, bytes.length) !== 0 || nextOffset(bytes, at) <= end) break;
    batches.push(bytes.subarray(at, at + batchBytes(bytes, at)));
    end = nextOffset(bytes, at);
  }
  return { broker, batches, end };
}

function differenceAt(
  offset: number,
  replicas: readonly Replica[],
  differs: (replica: Replica, n: number) => boolean,
): Difference {
  return { offset, brokers: replicas.filter(differs).map(({ broker }) => broker) };
}

/**
 * Finds the first difference between the offsets `from` and `to` (exclusive). For a compacted topic, it also updates
 * `unexplained`. If `isTracked` is false, it only resolves existing entries there, and adds no new ones.
 */
function compareRange(
  replicas: readonly Replica[],
  from: number,
  to: number,
  unexplained: Unexplained | undefined,
  isTracked: boolean,
): Difference | undefined {
  const isIntact = replicas.map(({ batches }) => batches.every((batch) => matchesCrc(batch, 0)));
  const reference = Math.max(0, isIntact.indexOf(true));
  const expected = replicas[reference].batches;
  const isSame = ({ batches }: Replica): boolean =>
    batches.length === expected.length && batches.every((batch, n) => batch.equals(expected[n]));
  if (isIntact[reference] && replicas.every(isSame) && !unexplained?.size) return undefined;

  // Find each replica's first batch that is corrupt or differs from the reference. In a compacted topic, only
  // corruption counts here, because each replica compacts independently. The records themselves are compared below.
  const wrong = replicas.map(({ batches }) =>
    batches.find(
      (batch, n) =>
        !matchesCrc(batch, 0) || (unexplained === undefined && expected[n]?.equals(batch) === false),
    ),
  );
  const starts = wrong.map((batch) => (batch === undefined ? to : Math.max(from, readBaseOffset(batch, 0))));
  const start = Math.min(...starts);
  const batch = wrong[starts.indexOf(start)];
  const records = replicas.map(({ batches }) =>
    recordsOf(batches, from, batch === undefined ? to : Math.min(to, nextOffset(batch, 0))),
  );
  for (const offset of [...new Set(records.flatMap((each) => [...each.keys()]))].sort(
    (one, other) => one - other,
  )) {
    const found = records.map((each) => each.get(offset));
    const record = (found[reference] ?? found.find((each) => each !== undefined)) as ComparedRecord;
    const differs = (_: Replica, n: number): boolean => found[n]?.content !== found[reference]?.content;
    const isMissing = found.includes(undefined);
    const isRemovable = unexplained !== undefined && (record.mayExpire || record.key !== undefined);
    if (
      found.some((each) => each !== undefined && each.content !== record.content) ||
      (isMissing && !isRemovable)
    )
      return differenceAt(offset, replicas, differs);
    if (unexplained === undefined || record.key === undefined) continue;
    const holders = replicas.filter((_, n) => found[n] !== undefined).map(({ broker }) => broker);
    const earlier = unexplained.get(record.key);
    // If a replica has a key's old record but lacks the later tombstone, the deleted key still exists on that replica.
    // So the old record stays unexplained.
    const stale = record.mayExpire ? (earlier?.holders.filter((id) => !holders.includes(id)) ?? []) : [];
    if (earlier !== undefined && stale.length > 0)
      unexplained.set(record.key, { ...earlier, holders: stale });
    else if (isMissing && !record.mayExpire && isTracked)
      unexplained.set(record.key, { ...differenceAt(offset, replicas, differs), holders });
    else unexplained.delete(record.key);
  }
  // No record differs. If a wrong batch was found above, the difference must be in its header.
  return batch && differenceAt(start, replicas, (_, n) => starts[n] === start);
}

/** Decodes the records from `from` up to `to`, by offset. A batch that cannot be decoded counts as one record. */
function recordsOf(batches: readonly Buffer[], from: number, to: number): Map<number, ComparedRecord> {
  const records = new Map<number, ComparedRecord>();
  const text = (bytes: Buffer | null): string | undefined => bytes?.toString('base64');
  for (const batch of batches) {
    const attributes = readAttributes(batch, 0);
    const origin = [readLeaderEpoch(batch, 0), readProducerId(batch, 0)];
    const visit: RecordVisitor = (offset, timestamp, key, value, headers) => {
      if (offset >= to) return;
      const headerTexts = headers.map(([name, bytes]) => [name, text(bytes)]);
      records.set(offset, {
        content: JSON.stringify([origin, timestamp, text(key), text(value), headerTexts]),
        key: isControl(attributes) ? undefined : text(key),
        mayExpire: value === null || isTransactional(attributes),
      });
    };
    try {
      readRecords(batch, 0, batch.length, visit, {
        fromOffset: from,
        decompress,
        includeControl: true,
      });
    } catch {
      const offset = Math.max(from, readBaseOffset(batch, 0));
      if (offset < to)
        records.set(offset, { content: batch.toString('base64'), key: undefined, mayExpire: false });
    }
  }
  return records;
}
