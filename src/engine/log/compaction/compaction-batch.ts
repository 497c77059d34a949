import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import { MAX_LARGE_MESSAGE_BYTES } from '../../common/limits.ts';
import type { AbortedTransaction } from '../../common/types.ts';
import { sequenceAfter } from '../../core/replication/producer-states.ts';
import { compress } from '../batch/codecs.ts';
import { isHole } from '../batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  BatchAttribute,
  batchBytes,
  CODECS,
  CorruptBatchError,
  CRC_FROM,
  codecOf,
  copyBytes,
  isControl,
  isTransactional,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseSequence,
  readBaseTimestamp,
  readLeaderEpoch,
  readMaxTimestamp,
  readProducerEpoch,
  readProducerId,
  readRecordCount,
  writeAttributes,
  writeBaseOffset,
  writeBatchHeader,
  writeCrc,
  writeLastOffsetDelta,
  writeLeaderEpoch,
  writeProducer,
} from '../batch/record-batch.ts';
import { isMarkerHeader } from '../batch/transaction-marker.ts';
import { varintBytes, varlongBytes, writeVarint, writeVarlong } from '../batch/varint.ts';
import { firstEndingAt } from '../segments/aborted-index.ts';
import type { KeyOffsets } from './compaction-keys.ts';
import { RecordWalker, sectionOf } from './compaction-records.ts';

/** The maximum size of the fields before a record's key: length, attributes and two deltas. */
const MAX_RECORD_PREFIX_BYTES = 5 + 1 + 10 + 5;
const NO_TIMESTAMP = -1;

/** The part of a compaction task that decides what is kept of a batch. */
export interface CleaningSettings {
  readonly nowMs: number;
  /** How long a tombstone is kept after the records that it deletes are gone. */
  readonly deleteRetentionMs: number;
  /**
   * Whether expired tombstones and transaction markers are kept. This is needed while a replica is out of sync. If that
   * replica never received them, it would keep deleted records and open transactions forever.
   */
  readonly keepsDeletions: boolean;
  /** A batch that has grown beyond this size is split, because readers could not fetch it. */
  readonly maxBatchBytes: number;
  /**
   * Maps a producer id to the offset after the producer's last batch. Even if compaction drops all records of that
   * batch, it keeps the header, which holds the producer's sequence number.
   */
  readonly producerEnds: ReadonlyMap<number, number>;
}

interface CleaningRules extends CleaningSettings {
  /** The last offset of each key in the dirty (not yet compacted) part of the log, up to `cleanedTo`. */
  readonly keys: KeyOffsets;
  /** Batches that end beyond this offset are kept as they are. */
  readonly cleanedTo: number;
  readonly transactions: CompactedTransactions;
  /**
   * Whether a marker may be removed if no record of its transaction was kept. It must be false if the compaction skips
   * segments, because a skipped segment may still have such records.
   */
  readonly dropsMarkers: boolean;
}

/**
 * The part of a batch that compaction keeps: all bytes, nothing, some records, or the header without records.
 */
export type BatchRetention = 'all' | 'none' | 'some' | 'header';

/** Decides which records of a batch compaction keeps, and encodes the batch again if it loses some. */
export class BatchCleaner {
  readonly #rules: CleaningRules;
  /** The decompressed records of the last filtered batch. */
  #section: Uint8Array = Buffer.alloc(0);
  /** These three arrays hold the fields that are encoded again, with one element for each kept record. */
  readonly #attributes: number[] = [];
  readonly #timestampDeltas: number[] = [];
  readonly #offsetDeltas: number[] = [];
  /** The rest of kept record n is copied unchanged. It lies in `#section` between `#restFrom[n]` and `#ends[n]`. */
  readonly #restFrom: number[] = [];
  readonly #ends: number[] = [];
  /** The new base timestamp of the batch. */
  #baseTimestamp = 0;
  #setsHorizon = false;
  #out = Buffer.allocUnsafeSlow(BATCH_HEADER_BYTES);
  recordsDropped = 0;

  constructor(rules: CleaningRules) {
    this.#rules = rules;
  }

  filter(bytes: Uint8Array, at: number): BatchRetention {
    const attributes = readAttributes(bytes, at);
    if (isMarkerHeader(bytes, at)) return this.#filterMarker(bytes, at);
    if (isControl(attributes) || isHole(bytes, at)) return 'all';
    const { transactions } = this.#rules;
    if (nextOffset(bytes, at) > this.#rules.cleanedTo) {
      transactions.onBatchKept(bytes, at);
      return 'all';
    }
    if (transactions.isAborted(bytes, at)) {
      this.recordsDropped += readRecordCount(bytes, at);
      return this.#retentionOfEmpty(bytes, at);
    }
    const base = readBaseOffset(bytes, at);
    const baseTimestamp = readBaseTimestamp(bytes, at);
    const hasHorizon = (attributes & BatchAttribute.DELETE_HORIZON) !== 0;
    const isExpired = hasHorizon && this.#isPastHorizon(baseTimestamp);
    const { keys } = this.#rules;
    this.#clear(sectionOf(bytes, at));
    const records = new RecordWalker(this.#section, bytes, at);
    let count = 0;
    let hasTombstone = false;
    for (; records.next(); count++) {
      const { keyBytes, keyFrom, hasValue } = records;
      // A record without a key, from before the topic was compacted, is never superseded.
      const isKeyed = keyBytes >= 0;
      if (isKeyed && keys.get(records.section, keyFrom, keyBytes) > base + records.offsetDelta) continue;
      const isTombstone = isKeyed && !hasValue;
      if (isTombstone && isExpired) continue;
      hasTombstone ||= isTombstone;
      this.#keep(records);
    }
    const kept = this.#ends.length;
    this.recordsDropped += count - kept;
    if (kept === 0) return this.#retentionOfEmpty(bytes, at);
    transactions.onBatchKept(bytes, at);
    this.#baseTimestamp = baseTimestamp;
    this.#setsHorizon = hasTombstone && !hasHorizon && this.#moveToHorizon(baseTimestamp);
    return kept === count && !this.#setsHorizon ? 'all' : 'some';
  }

  /**
   * Decides whether a transaction marker is kept. After all records of its transaction are gone, a marker stays for
   * `delete.retention.ms`, like a tombstone. Slow consumers and followers may already have read those records, and
   * still need the marker.
   */
  #filterMarker(bytes: Uint8Array, at: number): BatchRetention {
    const { transactions, cleanedTo, dropsMarkers } = this.#rules;
    const hasRecords = transactions.onMarker(bytes, at);
    if (hasRecords || !dropsMarkers || isHole(bytes, at) || nextOffset(bytes, at) > cleanedTo) return 'all';
    const baseTimestamp = readBaseTimestamp(bytes, at);
    if ((readAttributes(bytes, at) & BatchAttribute.DELETE_HORIZON) !== 0)
      return this.#isPastHorizon(baseTimestamp) ? 'none' : 'all';
    this.#clear(sectionOf(bytes, at));
    for (const records = new RecordWalker(this.#section, bytes, at); records.next(); ) this.#keep(records);
    this.#setsHorizon = this.#moveToHorizon(baseTimestamp);
    return this.#setsHorizon ? 'some' : 'all';
  }

  #isPastHorizon(horizonMs: number): boolean {
    const { keepsDeletions, nowMs } = this.#rules;
    return !keepsDeletions && nowMs >= horizonMs;
  }

  #retentionOfEmpty(bytes: Uint8Array, at: number): BatchRetention {
    if (!this.#isLastOfProducer(bytes, at)) return 'none';
    return readRecordCount(bytes, at) === 0 ? 'all' : 'header';
  }

  /**
   * Encodes the kept records of the last filtered batch: as one batch, or as several if it has grown too
   * large.
   */
  encode(bytes: Uint8Array, at: number, onBatch: (bytes: Buffer, length: number) => void): void {
    this.#encode(bytes, at, 0, this.#ends.length, readBaseOffset(bytes, at), nextOffset(bytes, at), onBatch);
  }

  /**
   * Encodes an empty batch with the offsets and the producer of the batch at `at`. The empty batch is not marked as
   * transactional, because it may outlive the transaction's marker.
   */
  encodeEmpty(bytes: Uint8Array, at: number, onBatch: (bytes: Buffer, length: number) => void): void {
    this.#clear(this.#section);
    writeBatchHeader(this.#out, 0, BATCH_HEADER_BYTES, 0, NO_TIMESTAMP, NO_TIMESTAMP);
    this.#writeOffsets(bytes, at, readBaseOffset(bytes, at), nextOffset(bytes, at));
    this.#seal(BATCH_HEADER_BYTES, 0, onBatch);
  }

  #isLastOfProducer(bytes: Uint8Array, at: number): boolean {
    const end = this.#rules.producerEnds.get(readProducerId(bytes, at));
    return end !== undefined && end === nextOffset(bytes, at);
  }

  #clear(section: Uint8Array): void {
    this.#section = section;
    this.#attributes.length = 0;
    this.#timestampDeltas.length = 0;
    this.#offsetDeltas.length = 0;
    this.#restFrom.length = 0;
    this.#ends.length = 0;
  }

  #keep(records: RecordWalker): void {
    this.#attributes.push(records.attributes);
    this.#timestampDeltas.push(records.timestampDelta);
    this.#offsetDeltas.push(records.offsetDelta);
    this.#restFrom.push(records.restFrom);
    this.#ends.push(records.end);
  }

  /**
   * Sets the batch's *delete horizon*, the time from which its tombstones or its marker may be removed. The horizon is
   * stored as the base timestamp, so the timestamp deltas of the records are adjusted. Returns false if a delta would
   * not be a safe integer. The batch then gets no horizon, and its tombstones never expire.
   */
  #moveToHorizon(baseTimestamp: number): boolean {
    const { nowMs, deleteRetentionMs } = this.#rules;
    const horizonMs = Math.min(nowMs + deleteRetentionMs, Number.MAX_SAFE_INTEGER);
    const shiftMs = baseTimestamp - horizonMs;
    const deltas = this.#timestampDeltas;
    if (!deltas.every((delta) => Number.isSafeInteger(delta) && Number.isSafeInteger(delta + shiftMs)))
      return false;
    for (let index = 0; index < deltas.length; index++) deltas[index] += shiftMs;
    this.#baseTimestamp = horizonMs;
    return true;
  }

  #encode(
    bytes: Uint8Array,
    at: number,
    from: number,
    to: number,
    base: number,
    next: number,
    onBatch: (bytes: Buffer, length: number) => void,
  ): void {
    const original = codecOf(readAttributes(bytes, at));
    // Recompress zstd batches with gzip, whose compression ratio is the closest. Not every version of Node.js can write
    // zstd, and Node's zstd output may exceed the limit that zstdDecompress() puts on sequences.
    const codec = original === CODECS.zstd ? CODECS.gzip : original;
    const attributes = readAttributes(bytes, at) - original + codec;
    const batchBase = readBaseOffset(bytes, at);
    let size = this.#writeRecords(from, to, base - batchBase);
    if (codec !== 0) {
      const compressed = compress(codec, this.#out.subarray(BATCH_HEADER_BYTES, size));
      size = BATCH_HEADER_BYTES + compressed.length;
      this.#reserve(size);
      this.#out.set(compressed, BATCH_HEADER_BYTES);
    }
    if (size > Math.max(this.#rules.maxBatchBytes, batchBytes(bytes, at)) && to - from > 1) {
      const middle = (from + to) >>> 1;
      const middleOffset = batchBase + this.#offsetDeltas[middle];
      this.#encode(bytes, at, from, middle, base, middleOffset, onBatch);
      this.#encode(bytes, at, middle, to, middleOffset, next, onBatch);
      return;
    }
    // A huge record that fitted with zstd may not fit with gzip, which has a much smaller window.
    if (size > MAX_LARGE_MESSAGE_BYTES)
      throw new CorruptBatchError(
        `Compressed again, a record takes ${size} bytes, more than a batch may have.`,
      );
    writeBatchHeader(
      this.#out,
      0,
      size,
      to - from,
      this.#baseTimestamp,
      this.#maxTimestamp(bytes, at, from, to),
    );
    this.#writeOffsets(bytes, at, base, next);
    this.#seal(size, this.#setsHorizon ? attributes | BatchAttribute.DELETE_HORIZON : attributes, onBatch);
  }

  /** Writes the records after the space for the header, and returns where they end. */
  #writeRecords(from: number, to: number, firstDelta: number): number {
    const section = this.#section;
    let maxSize = BATCH_HEADER_BYTES;
    for (let index = from; index < to; index++)
      maxSize += MAX_RECORD_PREFIX_BYTES + this.#ends[index] - this.#restFrom[index];
    this.#reserve(maxSize);
    const out = this.#out;
    let position = BATCH_HEADER_BYTES;
    for (let index = from; index < to; index++) {
      const timestampDelta = this.#timestampDeltas[index];
      const offsetDelta = this.#offsetDeltas[index] - firstDelta;
      const rest = section.subarray(this.#restFrom[index], this.#ends[index]);
      const length = 1 + varlongBytes(timestampDelta) + varintBytes(offsetDelta) + rest.length;
      position = writeVarint(out, position, length);
      out[position++] = this.#attributes[index];
      position = writeVarlong(out, position, timestampDelta);
      position = writeVarint(out, position, offsetDelta);
      copyBytes(out, position, rest);
      position += rest.length;
    }
    return position;
  }

  #maxTimestamp(bytes: Uint8Array, at: number, from: number, to: number): number {
    const before = readMaxTimestamp(bytes, at);
    if ((readAttributes(bytes, at) & BatchAttribute.LOG_APPEND_TIME) !== 0) return before;
    let max = Number.NEGATIVE_INFINITY;
    for (let index = from; index < to; index++)
      max = Math.max(max, this.#baseTimestamp + this.#timestampDeltas[index]);
    return Number.isSafeInteger(max) ? max : before;
  }

  #reserve(size: number): void {
    if (size <= this.#out.length) return;
    const larger = Buffer.allocUnsafeSlow(Math.max(size, 2 * this.#out.length));
    this.#out.copy(larger);
    this.#out = larger;
  }

  /**
   * Writes the new batch's offsets. Its leader epoch, producer and sequence number are derived from the original batch.
   */
  #writeOffsets(bytes: Uint8Array, at: number, base: number, next: number): void {
    writeBaseOffset(this.#out, 0, base);
    writeLeaderEpoch(this.#out, 0, readLeaderEpoch(bytes, at));
    writeLastOffsetDelta(this.#out, 0, next - 1 - base);
    const sequence = readBaseSequence(bytes, at);
    const first = sequence < 0 ? sequence : sequenceAfter(sequence, base - readBaseOffset(bytes, at));
    writeProducer(this.#out, 0, readProducerId(bytes, at), readProducerEpoch(bytes, at), first);
  }

  #seal(size: number, attributes: number, onBatch: (bytes: Buffer, length: number) => void): void {
    writeAttributes(this.#out, 0, attributes);
    writeCrc(this.#out, 0, crc32c(this.#out.subarray(CRC_FROM, size)));
    onBatch(this.#out, size);
  }
}

/**
 * The transactions in a log under compaction. All of them have ended, because compaction stays below the last
 * stable offset. Committed records are compacted like any others, and aborted ones are removed. A marker
 * stays as long as its transaction has records, and for a while after that.
 */
export class CompactedTransactions {
  /** Maps a producer id to its aborted transactions, in offset order. */
  readonly #aborted = new Map<number, AbortedTransaction[]>();
  /** The producers for which compaction has kept transactional records since the producer's last marker. */
  #ongoing = new Set<number>();

  constructor(aborted: readonly AbortedTransaction[]) {
    for (const each of aborted) {
      const known = this.#aborted.get(each.producerId);
      if (known === undefined) this.#aborted.set(each.producerId, [each]);
      else known.push(each);
    }
  }

  isAborted(bytes: Uint8Array, at: number): boolean {
    if (this.#aborted.size === 0 || !isTransactional(readAttributes(bytes, at))) return false;
    const list = this.#aborted.get(readProducerId(bytes, at)) ?? [];
    const offset = readBaseOffset(bytes, at);
    const next = list.at(firstEndingAt(list, offset));
    return next !== undefined && next.firstOffset <= offset;
  }

  /** Call it if some records of this batch are kept. */
  onBatchKept(bytes: Uint8Array, at: number): void {
    if (isTransactional(readAttributes(bytes, at))) this.#ongoing.add(readProducerId(bytes, at));
  }

  /** Returns whether records of the marker's transaction are kept. */
  onMarker(bytes: Uint8Array, at: number): boolean {
    return this.#ongoing.delete(readProducerId(bytes, at));
  }

  /** A copy of the current state. Pass it to resume() to process the same batches again. */
  get ongoing(): ReadonlySet<number> {
    return new Set(this.#ongoing);
  }

  resume(ongoing: ReadonlySet<number>): void {
    this.#ongoing = new Set(ongoing);
  }
}
