import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import {
  batchBytes,
  isTransactional,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readLeaderEpoch,
  readProducerId,
} from '../../../src/engine/log/batch/record-batch.ts';
import { readRecords } from '../../../src/engine/log/batch/record-batch-reader.ts';
import { readMarker } from '../../../src/engine/log/batch/transaction-marker.ts';

interface CanonBatch {
  readonly baseOffset: number;
  readonly nextOffset: number;
  readonly bytes: Buffer;
}

const READ_BYTES = 1 << 20;

/**
 * The committed batches, as the first leader that committed them had them. Every replica must have the same.
 */
export class Canon {
  /** Maps each partition to the batches in the order of their offsets, without gaps. */
  readonly #batches = new Map<number, CanonBatch[]>();
  readonly #ids = new Map<number, string[]>();
  /** Maps each partition and producer id to the offsets in the transaction that has not ended. */
  readonly #open = new Map<string, number[]>();
  /** By partition and offset. All others are committed. */
  readonly #outcomes = new Map<string, 'undecided' | 'aborted'>();

  /** The first offset that is not committed. */
  endOf(partition: number): number {
    return this.#batches.get(partition)?.at(-1)?.nextOffset ?? 0;
  }

  get partitions(): number[] {
    return [...this.#batches.keys()];
  }

  /** What has become of the transaction of a record. Without one it is committed too. */
  outcomeOf(partition: number, offset: number): 'undecided' | 'aborted' | 'committed' {
    return this.#outcomes.get(`${partition} ${offset}`) ?? 'committed';
  }

  /** The ids of all committed records, by offset. Markers have none. */
  ids(partition: number): readonly string[] {
    return this.#ids.get(partition) ?? [];
  }

  /** The leader epoch in which the batch at an offset was written. */
  epochAt(partition: number, offset: number): number | undefined {
    const batches = this.#batches.get(partition) ?? [];
    const batch = batches.findLast((each) => each.baseOffset <= offset);
    return batch && readLeaderEpoch(batch.bytes, 0);
  }

  /** Adds the batches that this leader has newly committed. */
  adopt(replica: Replica): void {
    const end = this.endOf(replica.id);
    if (replica.hwm <= end) return;
    const batches = this.#batches.get(replica.id) ?? [];
    const ids = this.#ids.get(replica.id) ?? [];
    this.#batches.set(replica.id, batches);
    this.#ids.set(replica.id, ids);
    forEachBatch(replica, end, replica.hwm, (bytes) => {
      batches.push({ baseOffset: readBaseOffset(bytes, 0), nextOffset: nextOffset(bytes, 0), bytes });
      const records = recordsIn(bytes);
      for (const { offset, id } of records) ids[offset] = id;
      if (isTransactional(readAttributes(bytes, 0))) this.#follow(replica.id, bytes, records);
    });
  }

  #follow(partition: number, bytes: Buffer, records: readonly IdentifiedRecord[]): void {
    const key = `${partition} ${readProducerId(bytes, 0)}`;
    const offsets = [...(this.#open.get(key) ?? []), ...records.map(({ offset }) => offset)];
    const marker = readMarker(bytes, 0);
    if (marker === undefined) this.#open.set(key, offsets);
    else this.#open.delete(key);
    for (const offset of offsets) {
      if (marker?.isCommit === true) this.#outcomes.delete(`${partition} ${offset}`);
      else this.#outcomes.set(`${partition} ${offset}`, marker === undefined ? 'undecided' : 'aborted');
    }
  }

  /**
   * Compares a replica with the committed batches in a range, except for deleted ones. Undefined if they are
   * equal.
   */
  difference(replica: Replica, first: number, end: number): string | undefined {
    const from = Math.max(first, replica.log.logStart);
    let found: string | undefined;
    const batches = this.#batches.get(replica.id) ?? [];
    let at = batches.findIndex((batch) => batch.nextOffset > from);
    let reached = from;
    forEachBatch(replica, from, end, (bytes) => {
      const expected = batches[at++];
      reached = nextOffset(bytes, 0);
      if (found !== undefined || expected === undefined || expected.bytes.equals(bytes)) return;
      found = `broker ${replica.brokerId} has at ${readBaseOffset(bytes, 0)} ${textOf(bytes)}, but ${textOf(expected.bytes)} is committed at ${expected.baseOffset}`;
    });
    // A log can begin within a batch. Its HWM is there at first, so that batch cannot be read yet.
    const endsWithinBatch = batches[at] !== undefined && batches[at].nextOffset > end;
    if (found === undefined && reached < end && !endsWithinBatch)
      found = `broker ${replica.brokerId} has the range only up to ${reached}, not ${end}`;
    return found;
  }
}

/** Visits copies of the batches in a range of a replica's log. Stops at invalid data. */
export function forEachBatch(
  replica: Replica,
  from: number,
  end: number,
  visit: (bytes: Buffer) => void,
): void {
  for (let offset = Math.max(from, replica.log.logStart); offset < end; ) {
    const extent = replica.log.read(offset, READ_BYTES, end);
    if (extent === undefined) return;
    const bytes = Buffer.from(extent.bytes.subarray(extent.from, extent.to));
    for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) {
      const next = nextOffset(bytes, at);
      visit(bytes.subarray(at, at + batchBytes(bytes, at)));
      // Not a valid batch, so there is no way to find the next one.
      if (next <= offset) return;
      offset = next;
    }
  }
}

export interface IdentifiedRecord {
  readonly offset: number;
  readonly id: string;
}

/** Each value begins with the id of its record and a colon. */
export function recordsIn(bytes: Uint8Array, at = 0, end = bytes.length): IdentifiedRecord[] {
  const records: IdentifiedRecord[] = [];
  readRecords(bytes, at, end, (offset, _timestamp, _key, value) => {
    records.push({ offset, id: idOf(value) });
  });
  return records;
}

export function idOf(value: Uint8Array | null): string {
  const text = Buffer.from(value ?? []).toString('latin1');
  return text.slice(0, text.indexOf(':'));
}

function textOf(bytes: Uint8Array): string {
  const ids = recordsIn(bytes).map(({ id }) => id);
  return `[${ids.join(' ')}]`;
}
