// Random logs, their replicas' files, and the faults that can hit those.
import { encodeEmptyBatch } from '../../../../src/engine/log/batch/empty-batch.ts';
import { BATCH_HEADER_BYTES, CRC_FROM } from '../../../../src/engine/log/batch/record-batch.ts';
import { NO_STAMP } from '../../../../src/engine/log/batch/stamp.ts';
import { encodeEpochs } from '../../../../src/engine/log/files/checkpoint-files.ts';
import { EpochList } from '../../../../src/engine/log/files/epoch-list.ts';
import {
  EPOCHS_FILE,
  LOG_SUFFIX,
  segmentPath,
  startPath,
} from '../../../../src/engine/log/files/file-names.ts';
import { SECTOR_BYTES } from '../../../../src/engine/log/segments/segment-reader.ts';
import { encodeBatch, restamped, TEST_SEED } from '../batch/record-batch-fixtures.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import { DIRECTORY } from '../log-fixtures.ts';
import { put } from '../partition-fixtures.ts';
import type { Random } from '../seeded-random.ts';

export interface RandomBatch {
  readonly base: number;
  readonly next: number;
  readonly epoch: number;
  readonly bytes: Buffer;
}

/** Among equal batches, one bit of a length leads to another header. */
export const SHAPES = [
  'equal',
  'unaligned',
  'mixed',
  'compressed',
  'compacted',
  'nested',
  'embedded',
] as const;
export type Shape = (typeof SHAPES)[number];
/** Batches of 128 bytes, and of 125 bytes, so that a sector begins within the fifth header. */
const VALUE_BYTES: Partial<Record<Shape, number>> = { equal: 59, unaligned: 57 };

export function oneOf<T>(random: Random, choices: readonly T[]): T {
  return choices[random(choices.length)];
}

function noise(random: Random, length: number): Buffer {
  const bytes = Buffer.alloc(length);
  for (let at = 0; at < length; at++) bytes[at] = random(256);
  return bytes;
}

/** Epochs rise in steps of two, which leaves one in between for a leader whose batches were never committed. */
export function randomBatches(
  random: Random,
  shape: Shape,
  count: number,
  after: Pick<RandomBatch, 'next' | 'epoch'>,
): RandomBatch[] {
  let { next, epoch } = after;
  return Array.from({ length: count }, (_, index) => {
    if (index > 0 && random(8) === 0) epoch += 2;
    const batch = randomBatch(random, shape, next, epoch);
    ({ next } = batch);
    return batch;
  });
}

function randomBatch(random: Random, shape: Shape, base: number, epoch: number): RandomBatch {
  const fixedBytes = VALUE_BYTES[shape];
  const next = base + (fixedBytes ? 1 : 1 + random(4));
  if (shape === 'compacted' && random(3) === 0)
    return { base, next, epoch, bytes: encodeEmptyBatch('filler', base, next, epoch, TEST_SEED) };
  const records = Array.from({ length: next - base }, () => {
    if ((shape !== 'nested' && shape !== 'embedded') || random(3) > 0)
      return { value: noise(random, fixedBytes ?? 4 + random(oneOf(random, [20, 300]))) };
    // These batches, as a client has them, claim offsets close to the real ones. They are a whole value, or embedded in other bytes.
    const inner = randomBatches(random, 'equal', shape === 'nested' ? 1 : 1 + random(2), {
      next: base + random(5),
      epoch,
    });
    const padding = (): Buffer => noise(random, shape === 'nested' ? 0 : 9 * random(2));
    const value = Buffer.concat([
      padding(),
      ...inner.map(({ bytes }) => restamped(bytes, NO_STAMP)),
      padding(),
    ]);
    return random(2) === 0 ? { value } : { value: null, headers: [['batch', value] as const] };
  });
  const options = {
    baseOffset: base,
    leaderEpoch: epoch,
    capacityBytes: 2_000,
    attributes: shape === 'compressed' ? 1 : 0,
  };
  return { base, next, epoch, bytes: Buffer.from(encodeBatch(records, options)) };
}

/** Returns the log of a replica that lags behind, or has followed a leader whose last batches were never committed. */
export function divergedFrom(random: Random, shape: Shape, batches: readonly RandomBatch[]): RandomBatch[] {
  const last = oneOf(random, batches);
  const log = batches.filter(({ epoch }) => epoch <= last.epoch);
  if (log.length === batches.length) return log.filter(({ next }) => next <= last.next);
  const epoch = last.epoch + random(2);
  for (let count = random(8); count > 0; count--)
    log.push(randomBatch(random, shape, log[log.length - 1].next, epoch));
  return log;
}

interface PlacedBatch extends RandomBatch {
  readonly position: number;
}

export class RandomSegment {
  readonly batches: readonly PlacedBatch[];
  readonly unreadable: number[] = [];
  bytes: Buffer;
  isMissing = false;

  constructor(batches: readonly RandomBatch[]) {
    let end = 0;
    this.batches = batches.map((batch) => {
      end += batch.bytes.length;
      return { ...batch, position: end - batch.bytes.length };
    });
    this.bytes = this.bytesAfter(batches.length);
  }

  /** Returns the file as it was after so many writes. */
  bytesAfter(writes: number): Buffer {
    return Buffer.concat(this.batches.slice(0, writes).map(({ bytes }) => bytes));
  }

  /** Whether a batch is unchanged. */
  has({ position, bytes }: PlacedBatch): boolean {
    return !this.isMissing && this.bytes.subarray(position, position + bytes.length).equals(bytes);
  }

  hasIntact({ bytes }: RandomBatch): boolean {
    return this.batches.some((batch) => batch.bytes === bytes && this.has(batch));
  }

  overwrite(position: number, bytes: Buffer): void {
    if (position < this.bytes.length) bytes.copy(this.bytes, position);
  }

  flip({ position }: PlacedBatch, bit: number): void {
    this.bytes[position + (bit >> 3)] ^= 1 << (bit & 7);
  }
}

/** Splits a log at random. */
export function randomSegments(random: Random, batches: readonly RandomBatch[]): RandomSegment[] {
  const segments: RandomSegment[] = [];
  for (const left = [...batches]; left.length > 0; )
    segments.push(new RandomSegment(left.splice(0, 1 + random(20))));
  return segments;
}

export function diskWith(segments: readonly RandomSegment[]): FaultyDisk {
  const disk = new FaultyDisk();
  const all = segments.flatMap(({ batches }) => batches);
  const epochs = new EpochList(all.map(({ epoch, base }) => ({ epoch, startOffset: base })));
  disk.makeDirectory(DIRECTORY);
  put(disk, startPath(DIRECTORY, all[0].base), Buffer.alloc(0));
  put(disk, `${DIRECTORY}/${EPOCHS_FILE}`, encodeEpochs(epochs.entries));
  for (const { batches, bytes, unreadable } of segments.filter(({ isMissing }) => !isMissing)) {
    const path = segmentPath(DIRECTORY, batches[0].base, LOG_SUFFIX);
    put(disk, path, bytes);
    for (const sector of unreadable) disk.makeUnreadable(path, sector);
  }
  return disk;
}

/** Half of the bits are in the fields that only the stamp covers, mostly in their low bytes, where a wrong value is plausible. */
function randomBit(random: Random, { bytes }: RandomBatch): number {
  const byte = oneOf(random, [
    oneOf(random, [7, 11, 15]),
    random(CRC_FROM),
    random(BATCH_HEADER_BYTES),
    random(bytes.length),
  ]);
  return 8 * byte + random(8);
}

function randomSector(random: Random, { bytes }: RandomSegment): number {
  return random(1 + Math.floor(bytes.length / SECTOR_BYTES));
}

export const FAULTS: Record<string, (random: Random, segment: RandomSegment) => void> = {
  flips(random, segment) {
    for (const batch of segment.batches) if (random(3) === 0) segment.flip(batch, randomBit(random, batch));
  },
  sameBit(random, segment) {
    const bit = randomBit(random, segment.batches[0]) % (8 * BATCH_HEADER_BYTES);
    for (const batch of segment.batches) if (random(3) === 0) segment.flip(batch, bit);
  },
  batches(random, segment) {
    for (const { position, bytes } of segment.batches)
      if (random(3) === 0)
        segment.overwrite(
          position,
          oneOf(random, [noise(random, bytes.length - 1), Buffer.alloc(bytes.length)]),
        );
  },
  sectors(random, segment) {
    for (let count = random(4); count > 0; count--) {
      const [sector, kind] = [
        randomSector(random, segment),
        oneOf(random, ['zeroed', 'random', 'unreadable']),
      ];
      if (segment.unreadable.includes(sector)) continue;
      segment.overwrite(
        sector * SECTOR_BYTES,
        kind === 'zeroed' ? Buffer.alloc(SECTOR_BYTES) : noise(random, SECTOR_BYTES),
      );
      if (kind === 'unreadable') segment.unreadable.push(sector);
    }
  },
  lostWrite(random, segment) {
    const sector = randomSector(random, segment);
    if (!segment.unreadable.includes(sector)) revertSector(segment, sector, random(segment.batches.length));
  },
  files(random, segment) {
    if (random(3) === 0) segment.bytes = segment.bytes.subarray(0, random(segment.bytes.length + 1));
    segment.isMissing = random(4) === 0;
  },
};

function revertSector(segment: RandomSegment, sector: number, writes: number): void {
  const position = sector * SECTOR_BYTES;
  segment.overwrite(position, Buffer.concat([segment.bytesAfter(writes).subarray(position)], SECTOR_BYTES));
}

/** Each sector, and the file's size, may lack any number of the writes from offset `end` on. */
export function failPower(random: Random, segment: RandomSegment, end: number): void {
  const synced = segment.batches.filter(({ next }) => next <= end).length;
  const someWrites = (): number => synced + random(segment.batches.length - synced + 1);
  for (let count = random(4); count > 0; count--)
    revertSector(segment, randomSector(random, segment), someWrites());
  const minBytes = segment.bytesAfter(someWrites()).length;
  if (random(3) === 0) segment.bytes = segment.bytes.subarray(0, minBytes + random(2) * random(200));
}

/** Interrupts the write of the segment's last batch. */
export function tearLastWrite(random: Random, segment: RandomSegment): void {
  const { position, bytes } = segment.batches[segment.batches.length - 1];
  segment.bytes = segment.bytes.subarray(0, position + random(bytes.length + 1));
}
