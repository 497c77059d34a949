// Compares the committed records of a partition's replicas, while they are written, deleted and compacted.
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
  /** Whole batches from the one with the requested offset. Undefined if the broker found them corrupt. */
  readonly bytes: Buffer | undefined;
}

/** Reads all available replicas, the leader first, once they have committed `until` and the offsets before. */
export type ReadReplicas = (offset: number, until: number) => Promise<readonly ReplicaChunk[]>;

export interface Difference {
  readonly offset: number;
  /** The replicas that are corrupt there, or else those that differ from the leader. */
  readonly brokers: readonly number[];
}

interface Comparison {
  /** How many offsets were compared. */
  readonly offsets: number;
  readonly difference?: Difference;
}

interface ComparedRecord {
  /** Equal for equal records, even after compaction has encoded their batches anew. */
  readonly content: string;
  readonly key: string | undefined;
  /** Compaction removes tombstones, markers and aborted records even without a later record of their key. */
  readonly mayExpire: boolean;
}

/** The batches of a chunk, which cover the offsets up to `end`. */
interface Replica {
  readonly broker: number;
  readonly batches: readonly Buffer[];
  readonly end: number;
}

/** Maps a key to the records that only some replicas (`holders`) have. Compaction explains that if the key has a later record. */
type Unexplained = Map<string, Difference & { readonly holders: readonly number[] }>;

/** Compares up to the high watermark at the start. `onBytes` reports the progress. */
export async function compareReplicas(
  read: ReadReplicas,
  isCompacted: boolean,
  onBytes: (bytes: number) => void = () => undefined,
): Promise<Comparison> {
  const unexplained: Unexplained = new Map();
  const end = Math.max(0, ...(await read(0, 0)).map(({ hwm }) => hwm));
  /** The records that replace those in `unexplained` lie below this offset. */
  let replacedBelow = end;
  let offsets = 0;
  for (let offset = 0; offset < (unexplained.size > 0 ? replacedBelow : end); ) {
    const chunks = await read(offset, offset + 1);
    if (chunks.length === 0) return { offsets };
    // Each replica applies retention by itself.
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
  // Read these records again: their holders may have compacted them too in the meantime.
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

/** Splits a chunk into batches. It ends before the first one whose header is corrupt. */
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
 * Finds the first difference from offset `from` up to `to`. `unexplained` is given for a compacted topic, and
 * gets more entries only if `isTracked`.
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

  // Each replica compacts by itself, so the batches of a compacted topic may differ. Its records are compared below.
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
    // A replica that has a key's old record and lacks its tombstone would bring the key back.
    const stale = record.mayExpire ? (earlier?.holders.filter((id) => !holders.includes(id)) ?? []) : [];
    if (earlier !== undefined && stale.length > 0)
      unexplained.set(record.key, { ...earlier, holders: stale });
    else if (isMissing && !record.mayExpire && isTracked)
      unexplained.set(record.key, { ...differenceAt(offset, replicas, differs), holders });
    else unexplained.delete(record.key);
  }
  // The records are equal, so the difference is in the header of the batch.
  return batch && differenceAt(start, replicas, (_, n) => starts[n] === start);
}

/** Maps an offset to its record. A batch that cannot be decoded counts as one record. */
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
