import * as assert from 'uvu/assert';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import { readLog, type StoredBatch, type StoredRecord } from './compaction-fixtures.ts';

/** All appended records, and which of them compaction may have dropped by now. */
export class CompactionModel {
  readonly #records: StoredRecord[] = [];
  /** Maps each offset of a tombstone to when its retention began. */
  readonly #marked = new Map<number, number>();
  #before: StoredBatch[] = [];
  /** The highest offset up to which any run has compacted, complete or not. */
  #attemptedTo = 0;
  #attemptedMs = 0;
  cleanedTo = 0;
  end = 0;

  append(batch: StoredBatch): void {
    this.#records.push(...batch.records);
    this.#before.push(batch);
    this.end = batch.nextOffset;
  }

  /** To be called before a run that compacts up to `cleanedTo`. */
  begin(cleanedTo: number, nowMs: number): void {
    this.#attemptedTo = Math.max(this.#attemptedTo, cleanedTo);
    this.#attemptedMs = nowMs;
    for (const { offset, value } of this.#records) {
      if (offset < cleanedTo && value === null && !this.#marked.has(offset)) this.#marked.set(offset, nowMs);
    }
  }

  /** Checks the log after any run or crash: no record is lost that must be kept. */
  check(disk: Disk, retentionMs: number): void {
    const batches = readLog(disk);
    const records = batches.flatMap((batch) => batch.records);
    const byOffset = new Map(records.map((record) => [record.offset, record]));
    assert.is(batches.at(-1)?.nextOffset, this.end);
    for (const original of this.#records) {
      const found = byOffset.get(original.offset);
      if (found !== undefined) assert.equal(found, original);
      else this.#mayBeMissing(original, retentionMs);
      byOffset.delete(original.offset);
    }
    assert.is(byOffset.size, 0, 'the log holds appended records only');
    assert.equal(latest(records), latest(this.#records));
    this.#checkBytes(batches);
    this.#before = batches;
  }

  /** After a complete run: below the compacted offset each key occurs once. */
  checkCleaned(disk: Disk): void {
    const lastOffsets = new Map<string, number>();
    for (const { offset, key } of this.#records) {
      if (key !== null && offset < this.cleanedTo) lastOffsets.set(key, offset);
    }
    for (const { offset, key } of readLog(disk).flatMap((batch) => batch.records)) {
      const last = key === null ? undefined : lastOffsets.get(key);
      if (last !== undefined) assert.ok(offset >= last, `${key} stands at ${offset} and at ${last}`);
    }
  }

  #mayBeMissing({ offset, key, value }: StoredRecord, retentionMs: number): void {
    assert.ok(key !== null, `the record without a key at ${offset} is missing`);
    const superseded = this.#records.some(
      (later) => later.offset > offset && later.offset < this.#attemptedTo && later.key === key,
    );
    const marked = this.#marked.get(offset);
    const expired = value === null && marked !== undefined && marked + retentionMs <= this.#attemptedMs;
    assert.ok(superseded || expired, `the last record of ${key}, at ${offset}, is missing`);
  }

  /** A batch that has lost no record is unchanged, except for the retention time of its tombstones. */
  #checkBytes(batches: readonly StoredBatch[]): void {
    const before = new Map(this.#before.map((batch) => [batch.baseOffset, batch]));
    for (const batch of batches) {
      const same = before.get(batch.baseOffset);
      if (same === undefined || same.records.length !== batch.records.length) continue;
      if (same.nextOffset === batch.nextOffset && same.attributes === batch.attributes)
        assert.equal(batch.bytes, same.bytes);
    }
  }
}

/** The last value of each key, for a reader of the whole log. */
function latest(records: readonly StoredRecord[]): [string, string][] {
  const values = new Map<string, string>();
  for (const { key, value } of records) {
    if (key === null) continue;
    if (value === null) values.delete(key);
    else values.set(key, value);
  }
  return [...values].sort(([a], [b]) => (a < b ? -1 : 1));
}
