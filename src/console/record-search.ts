// Searches a topic from its end backward. The cursors hold all state, so any process can continue a search.

import { argumentError } from '../engine/common/errors.ts';
import type { ReadRecord } from '../engine/common/types.ts';
import { nowMs } from '../engine/platform/clock.ts';
import {
  type FoundRecords,
  MERGED_PARTITIONS,
  type PartitionRow,
  type RecordQuery,
  type RecordRow,
} from './cluster-calls.ts';
import { sum } from './cluster-status.ts';
import { PREVIEW_LENGTH, shown } from './handlers.ts';
import type { RecordReader } from './redaction.ts';

const RECORDS_PER_CALL = 50;
/**
 * A call starts no more reads once it has searched MAX_READ_RECORDS records, or after MAX_SEARCH_MS. The time limit
 * applies only after MERGED_PARTITIONS reads, which is enough to read each merged partition once.
 */
const MAX_READ_RECORDS = 50_000;
const MAX_SEARCH_MS = 1_000;
/** This timeout is short, so that the page reports a missing leader instead of waiting for an election. */
export const READ_TIMEOUT_MS = 5_000;

/**
 * The state of the search in one partition. The offsets from `low` (inclusive) to `high` (exclusive) are still to be
 * read. The range is empty if the partition's offsets are unknown.
 */
interface Range {
  readonly partition: number;
  readonly low: number;
  high: number;
  /**
   * The offset from which the cursor `newer` continues. It starts as `high`, and is lowered if an open transaction
   * makes the last records unreadable.
   */
  end: number;
  /** How many offsets the next read covers. */
  step: number;
  /** Records that were read but not yet merged, oldest first. `row` is false if a record does not match the query. */
  read: { readonly offset: number; readonly timestamp: number; readonly row: RecordRow | false }[];
}

export function recordRow(
  { partition, offset, timestamp, key, value }: ReadRecord,
  length: number,
): RecordRow {
  return {
    partition,
    offset,
    timestamp,
    key: key && shown(key, length),
    value: value && shown(value, length),
  };
}

export async function searchRecords(
  client: RecordReader,
  all: readonly PartitionRow[],
  query: RecordQuery,
): Promise<FoundRecords> {
  const deadlineMs = nowMs() + MAX_SEARCH_MS;
  const chosen = all.filter(({ id }) => id === (query.partition ?? id));
  let { ranges, later } = await rangesOf(client, chosen, query);
  const followed = ranges;
  const [key, text] = [query.key, query.text].map((each) => (each ? Buffer.from(String(each)) : undefined));
  const matches = (record: ReadRecord): boolean =>
    record.timestamp >= (query.since ?? record.timestamp) &&
    record.timestamp < (query.until ?? Number.POSITIVE_INFINITY) &&
    (!key || record.key?.equals(key) === true) &&
    (!text ||
      [record.key, record.value, ...record.headers.map(([, each]) => each)].some((each) =>
        each?.includes(text),
      ));

  /**
   * Reads the last `step` offsets of a range. A log can only be read forward, so with large records the read may end
   * before `high`. In that case, tries again with a smaller step.
   */
  const readBack = async (range: Range): Promise<void> => {
    const { partition, low } = range;
    const offset = Math.max(low, range.high - range.step);
    const result = await client.read(query.topic, { partition, offset, timeoutMs: READ_TIMEOUT_MS });
    // Records after the start of an open transaction cannot be read yet, so end the range there.
    if (result.hwm < range.high) range.end = range.high = Math.max(low, result.hwm);
    if (result.nextOffset < range.high && result.nextOffset > offset) {
      range.step = result.nextOffset - offset;
      return readBack(range);
    }
    range.read = result.records
      .filter((record) => record.offset < range.high)
      .map((record) => ({
        offset: record.offset,
        timestamp: record.timestamp,
        row: matches(record) && recordRow(record, PREVIEW_LENGTH),
      }));
    range.high = Math.min(offset, range.high);
    range.step = Math.min(
      2 * range.step,
      range.read.length > 0 ? MAX_READ_RECORDS / 10 : Number.MAX_SAFE_INTEGER,
    );
  };

  const records: RecordRow[] = [];
  let [searched, reads] = [0, 0];
  const isOverBudget = (): boolean =>
    searched >= MAX_READ_RECORDS || (reads > MERGED_PARTITIONS && nowMs() > deadlineMs);
  while (records.length < RECORDS_PER_CALL) {
    let newest: Range | undefined;
    for (const range of ranges) {
      while (range.read.length === 0 && range.high > range.low) {
        if (reads++ > 0 && isOverBudget()) break;
        await readBack(range);
      }
      if (range.read.length > 0 && (!newest || timeOf(range) > timeOf(newest))) newest = range;
    }
    const next = newest?.read.pop();
    if (next !== undefined) searched++;
    else if (later.length === 0 || isOverBudget()) break;
    else ({ ranges, later } = await rangesOf(client, chosen, { ...query, older: String(later[0].id) }));
    if (next?.row) records.push(next.row);
  }
  const rest = ranges
    .map(({ partition, low, high, read }) => [partition, low, (read.at(-1)?.offset ?? high - 1) + 1])
    .filter(([, low, high]) => high > low);
  return {
    records,
    searched,
    remaining: sum(rest, ([, low, high]) => high - low) + sum(later, ({ logStart, hwm }) => hwm - logStart),
    leaderless: chosen.filter(({ hwm }) => hwm < 0).length,
    older: rest.length + later.length > 0 ? encode([[later[0]?.id ?? all.length], ...rest]) : undefined,
    newer: encode(
      chosen
        .slice(0, MERGED_PARTITIONS)
        .map(({ id, hwm }) => [id, followed.find((each) => each.partition === id)?.end ?? hwm]),
    ),
  };
}

const timeOf = ({ read }: Range): number => read[read.length - 1].timestamp;

/**
 * Encodes a cursor, which is a list of rows of numbers:
 * - `newer` has a row [partition, offset] for each of the first MERGED_PARTITIONS partitions.
 * - `older` starts with a row that holds the first partition whose search has not begun. Then it has a row
 *   [partition, low, high] for each unfinished range.
 */
const encode = (rows: readonly number[][]): string => rows.map((row) => row.join('.')).join('_');

function decode(cursor: string): number[][] {
  const rows = String(cursor)
    .split('_')
    .map((row) => row.split('.').map(Number));
  if (rows.length <= MERGED_PARTITIONS + 1 && rows.flat().every(Number.isSafeInteger)) return rows;
  throw argumentError('A cursor must come from an earlier search', cursor);
}

/** Returns the ranges to search now, and the partitions that are left for later because of MERGED_PARTITIONS. */
async function rangesOf(
  client: RecordReader,
  chosen: readonly PartitionRow[],
  { topic, since, until, older, newer }: RecordQuery,
): Promise<{ ranges: Range[]; later: readonly PartitionRow[] }> {
  // Retention may have moved the start of a log since the cursor was made.
  const rangeOf = ([partition, from, to]: readonly number[]): Range => {
    const { logStart = -1, hwm = -1 } = chosen.find(({ id }) => id === partition) ?? {};
    const low = Math.max(from, logStart);
    const high = Math.max(low, Math.min(to ?? hwm, hwm));
    return { partition, low, high, end: high, step: 16, read: [] };
  };
  if (newer !== undefined) return { ranges: decode(newer).map(rangeOf), later: [] };
  const [[first], ...unfinished] = decode(older ?? '0');
  const later = chosen.filter(({ id, logStart, hwm }) => id >= first && hwm > logStart);
  if (unfinished.length > 0) return { ranges: unfinished.map(rangeOf), later };
  const offsetAt = async (partition: number, timestamp: number): Promise<number> => {
    const result = await client.read(topic, {
      partition,
      timestamp,
      maxBytes: 1,
      timeoutMs: READ_TIMEOUT_MS,
    });
    return result.records[0]?.offset ?? result.nextOffset;
  };
  const ranges: Range[] = [];
  for (const { id, hwm } of later.splice(0, MERGED_PARTITIONS)) {
    const low = since === undefined ? 0 : await offsetAt(id, since);
    ranges.push(rangeOf([id, low, until === undefined ? hwm : await offsetAt(id, until)]));
  }
  return { ranges, later };
}
