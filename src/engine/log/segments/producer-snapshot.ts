// The state of a partition's idempotent producers at one offset: Kafka's `.snapshot` files, named after that
// offset.
//
//   | version i16 = 1 | CRC-32C u32 of all that follows | count i32 | a producer with its last batch ...
//   | id i64 | epoch i16 | last sequence i32 | last offset i64 | offset delta i32 | timestamp i64 |
//   |   coordinator epoch of its last marker i32 | first offset of the open transaction i64 | -1: none
//
// Kafka stores only the last batch of each producer. So after a restart, it cannot tell a retry of an older batch from
// a gap in the sequence numbers. Tidemark adds a trailer, which Kafka's readers ignore. The trailer identifies the
// snapshot's place in the log, and lists the older batches:
//
//   | mark i32 | offset i64 | leader epoch of the batch before it i32 | count i32 | an older batch ...
//   | id i64 | last sequence i32 | last offset i64 | offset delta i32 | timestamp i64     the oldest first
//
// The rest of the file lists the ended transactions whose markers may still have been above the high watermark:
//
//   | first offset i64 | offset of the marker i64
import { Buffer } from 'node:buffer';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import type { ProducedBatch } from '../../common/types.ts';
import { ProducerStates, sequenceAfter } from '../../core/replication/producer-states.ts';

const VERSION = 1;
const CRC_AT = 2;
const ENTRIES_AT = 6;
const ENTRY_BYTES = 46;
const MARK = 0x54_4d_50_53;
const TRAILER_BYTES = 20;
const OLDER_BYTES = 32;
const ENDED_BYTES = 16;
const NONE = -1;
const SEQUENCES = 2 ** 31;

/** The point in a log that a snapshot belongs to. A log that has diverged has another leader epoch there. */
export interface SnapshotId {
  readonly offset: number;
  /** The leader epoch of the batch before the offset, or -1 if it is unknown. */
  readonly leaderEpoch: number;
}

export interface ProducerSnapshot {
  readonly states: ProducerStates;
  /** Undefined in a file that Kafka has written. */
  readonly id: SnapshotId | undefined;
}

export function encodeProducers(states: ProducerStates, { offset, leaderEpoch }: SnapshotId): Buffer {
  const producers = [...states.entries()];
  const older = producers.flatMap(([, { batches }]) => batches.slice(0, -1));
  const trailerAt = ENTRIES_AT + 4 + producers.length * ENTRY_BYTES;
  const { open, ended } = states.transactions;
  const endedAt = trailerAt + TRAILER_BYTES + older.length * OLDER_BYTES;
  const bytes = Buffer.alloc(endedAt + ended.length * ENDED_BYTES);
  bytes.writeInt16BE(VERSION, 0);
  let at = bytes.writeInt32BE(producers.length, ENTRIES_AT);
  for (const [producerId, { epoch, batches, coordinatorEpoch }] of producers) {
    at = writeInt64(bytes, producerId, at);
    at = bytes.writeInt16BE(epoch, at);
    at = writeBatch(bytes, at, batches.at(-1));
    at = bytes.writeInt32BE(coordinatorEpoch, at);
    at = writeInt64(bytes, open.get(producerId) ?? NONE, at);
  }
  at = bytes.writeInt32BE(MARK, at);
  at = writeInt64(bytes, offset, at);
  at = bytes.writeInt32BE(leaderEpoch, at);
  at = bytes.writeInt32BE(older.length, at);
  for (const batch of older) at = writeBatch(bytes, writeInt64(bytes, batch.producerId, at), batch);
  for (const { firstOffset, markerOffset } of ended)
    at = writeInt64(bytes, markerOffset, writeInt64(bytes, firstOffset, at));
  bytes.writeUInt32BE(crc32cByTable(bytes.subarray(ENTRIES_AT), 0), CRC_AT);
  return bytes;
}

/** Returns undefined if the file is corrupt or has another version. */
export function decodeProducers(bytes: Buffer): ProducerSnapshot | undefined {
  if (bytes.length < ENTRIES_AT + 4 || bytes.readInt16BE(0) !== VERSION) return undefined;
  if (bytes.readUInt32BE(CRC_AT) !== crc32cByTable(bytes.subarray(ENTRIES_AT), 0)) return undefined;
  const count = bytes.readInt32BE(ENTRIES_AT);
  const trailerAt = ENTRIES_AT + 4 + count * ENTRY_BYTES;
  if (count < 0 || trailerAt > bytes.length) return undefined;
  const isOurs = bytes.length >= trailerAt + TRAILER_BYTES && bytes.readInt32BE(trailerAt) === MARK;
  const older = isOurs ? readOlder(bytes, trailerAt + TRAILER_BYTES - 4) : new Map<number, OlderBatch[]>();
  if (older === undefined) return undefined;
  const states = new ProducerStates();
  for (let at = ENTRIES_AT + 4; at < trailerAt; at += ENTRY_BYTES) {
    const producerId = readInt64(bytes, at);
    const epoch = bytes.readInt16BE(at + 8);
    const of = { producerId, producerEpoch: epoch };
    const last = readBatch(bytes, at + 10);
    const batches = (older.get(producerId) ?? []).map((batch) => ({ ...of, ...batch }));
    states.restore(producerId, {
      epoch,
      batches: last === undefined ? [] : [...batches, { ...of, ...last }],
      coordinatorEpoch: bytes.readInt32BE(at + 34),
    });
    const transactionStart = readInt64(bytes, at + 38);
    if (transactionStart >= 0) states.transactions.addBatch(producerId, transactionStart);
  }
  if (!isOurs) return { states, id: undefined };
  const endedAt = trailerAt + TRAILER_BYTES + bytes.readInt32BE(trailerAt + TRAILER_BYTES - 4) * OLDER_BYTES;
  for (let at = endedAt; at < bytes.length; at += ENDED_BYTES)
    states.transactions.restoreEnded({
      firstOffset: readInt64(bytes, at),
      markerOffset: readInt64(bytes, at + 8),
    });
  return {
    states,
    id: { offset: readInt64(bytes, trailerAt + 4), leaderEpoch: bytes.readInt32BE(trailerAt + 12) },
  };
}

type OlderBatch = Omit<ProducedBatch, 'producerId' | 'producerEpoch'>;

/** Returns the older batches by producer id. `at` is the position of their count. */
function readOlder(bytes: Buffer, at: number): Map<number, OlderBatch[]> | undefined {
  const count = bytes.readInt32BE(at);
  const endedBytes = bytes.length - (at + 4 + count * OLDER_BYTES);
  if (count < 0 || endedBytes < 0 || endedBytes % ENDED_BYTES !== 0) return undefined;
  const found = new Map<number, OlderBatch[]>();
  for (let n = 0, from = at + 4; n < count; n++, from += OLDER_BYTES) {
    const producerId = readInt64(bytes, from);
    const batch = readBatch(bytes, from + 8);
    if (batch === undefined) return undefined;
    const known = found.get(producerId);
    if (known === undefined) found.set(producerId, [batch]);
    else known.push(batch);
  }
  return found;
}

function writeBatch(bytes: Buffer, from: number, batch: ProducedBatch | undefined): number {
  const records = batch === undefined ? 0 : batch.nextOffset - batch.baseOffset;
  const lastSequence = batch === undefined ? NONE : sequenceAfter(batch.firstSequence, records - 1);
  let at = bytes.writeInt32BE(lastSequence, from);
  at = writeInt64(bytes, batch === undefined ? NONE : batch.nextOffset - 1, at);
  at = bytes.writeInt32BE(Math.max(records - 1, 0), at);
  return writeInt64(bytes, batch?.timestamp ?? NONE, at);
}

/** Returns undefined if the producer has no batch, but only an epoch. */
function readBatch(bytes: Buffer, at: number): OlderBatch | undefined {
  const lastSequence = bytes.readInt32BE(at);
  const lastOffset = readInt64(bytes, at + 4);
  const delta = bytes.readInt32BE(at + 12);
  if (lastOffset < 0 || lastSequence < 0 || delta < 0 || delta > lastOffset) return undefined;
  return {
    firstSequence: (lastSequence - delta + SEQUENCES) % SEQUENCES,
    baseOffset: lastOffset - delta,
    nextOffset: lastOffset + 1,
    timestamp: readInt64(bytes, at + 16),
  };
}

/** Wraps the value to 64 bits. A number beyond 2^53 was rounded when it was read, and may no longer fit an int64. */
function writeInt64(bytes: Buffer, value: number, at: number): number {
  return bytes.writeBigInt64BE(BigInt.asIntN(64, BigInt(value)), at);
}

function readInt64(bytes: Buffer, at: number): number {
  return Number(bytes.readBigInt64BE(at));
}
