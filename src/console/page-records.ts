import { isUtf8 } from 'node:buffer';
import type { ReadOptions } from '../engine/client/read.ts';
import type { ReadRecord } from '../engine/common/types.ts';
import type { PageBytes, PageRecord, PageRecords } from './page-data.ts';
import type { ServedCluster } from './served-cluster.ts';

export interface RecordsRequest {
  readonly topic: string;
  /** Default: all partitions. */
  readonly partition: number | undefined;
  /** The first offset or time of the records. Default: the latest records. An offset needs a partition. */
  readonly offset: number | undefined;
  readonly timestamp: number | undefined;
  readonly count: number;
}

/** The timeout is short, because a user would rather see why there is no leader than wait. */
const READ_TIMEOUT_MS = 3_000;
/** How much is read at a time, from all partitions together. */
const READ_BYTES = 4 << 20;
/** How much of a key, a value or a header is shown. */
const MAX_TEXT_BYTES = 16 << 10;
const MAX_BINARY_BYTES = 256;

/** Reads records for the page. Those of several partitions are in the order of their times. */
export async function pageRecords(cluster: ServedCluster, request: RecordsRequest): Promise<PageRecords> {
  const { topic, partition, offset, timestamp, count } = request;
  const all = cluster.status().topics.find(({ name }) => name === topic)?.partitions ?? [];
  const chosen = all.filter(({ id, hwm, logStart }) =>
    partition === undefined ? hwm > logStart : id === partition,
  );
  const maxBytes = Math.ceil(READ_BYTES / Math.max(1, chosen.length));
  const found = chosen.map(({ id, logStart, hwm }) => {
    const from = offset ?? Math.max(logStart, hwm - count);
    const start = timestamp === undefined ? { offset: Math.max(logStart, from) } : { timestamp };
    return readSome(cluster, topic, { partition: id, maxBytes, timeoutMs: READ_TIMEOUT_MS, ...start }, count);
  });
  const records = (await Promise.all(found)).flat();
  if (partition === undefined) records.sort((a, b) => a.timestamp - b.timestamp);
  const isLatest = offset === undefined && timestamp === undefined;
  return {
    records: isLatest ? records.slice(-count) : records.slice(0, count),
    firstOffset: chosen[0]?.logStart ?? 0,
    nextOffset: chosen[0]?.hwm ?? 0,
  };
}

/** Keeps only what the page shows: records may be large, and there may be many partitions. */
async function readSome(
  cluster: ServedCluster,
  topic: string,
  start: ReadOptions,
  count: number,
): Promise<PageRecord[]> {
  const found: PageRecord[] = [];
  for (let options = start; found.length < count; ) {
    const { records, nextOffset, hwm } = await cluster.read(topic, options);
    found.push(...records.slice(0, count - found.length).map(pageRecord));
    if (nextOffset >= hwm) break;
    const { timestamp: _, ...rest } = options;
    options = { ...rest, offset: nextOffset };
  }
  return found;
}

function pageRecord({ partition, offset, timestamp, key, value, headers }: ReadRecord): PageRecord {
  return {
    partition,
    offset,
    timestamp,
    key: pageBytes(key),
    value: pageBytes(value),
    headers: headers.map(([name, bytes]) => [name, pageBytes(bytes)]),
  };
}

function pageBytes(bytes: Buffer | null): PageBytes {
  if (bytes === null) return null;
  const isBinary = !isUtf8(bytes);
  // A character may be cut in two at the end.
  const text = isBinary
    ? bytes.toString('hex', 0, MAX_BINARY_BYTES)
    : bytes.toString('utf8', 0, MAX_TEXT_BYTES).replace(/\ufffd$/, '');
  return { text, size: bytes.length, isBinary };
}
