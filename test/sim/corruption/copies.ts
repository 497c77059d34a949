// Reads what the disks hold. It shares no code with the product's walk, whose results it checks.

import { isHole } from '../../../src/engine/log/batch/empty-batch.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  nextOffset,
  readBaseOffset,
  readFormat,
  readLeaderEpoch,
  readProducerId,
} from '../../../src/engine/log/batch/record-batch.ts';
import { matchesStampedCrc } from '../../../src/engine/log/batch/stamp.ts';
import { isMarkerHeader } from '../../../src/engine/log/batch/transaction-marker.ts';
import { readChecked } from '../../../src/engine/log/files/checkpoint-files.ts';
import { LOG_SUFFIX, parentOf, stampSeedOf } from '../../../src/engine/log/files/file-names.ts';
import { LOGS_CHECKPOINT_FILE } from '../../../src/engine/log/files/logs-checkpoint.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import type { Inode } from '../../engine/log/files/faulty-inode.ts';

/** `to` is exclusive. */
export interface Offsets {
  readonly from: number;
  readonly to: number;
}

/** A batch in a segment of one replica. */
export interface Copy extends Offsets {
  readonly broker: number;
  readonly path: string;
  readonly position: number;
  readonly epoch: number;
  readonly isHole: boolean;
  readonly bytes: Buffer;
}

/** A copy after the faults. 'framed': it is corrupt, but has its header and its length. */
export interface ExaminedCopy extends Copy {
  readonly state: 'intact' | 'framed' | 'destroyed';
  readonly endsFile: boolean;
}

export function covers({ from, to }: Offsets, offset: number): boolean {
  return from <= offset && offset < to;
}

export function offsetsIn({ from, to }: Offsets): number[] {
  return Array.from({ length: to - from }, (_, n) => from + n);
}

/** Whether this is the directory of the topic's only partition. */
function isLogOf(topic: string, directory: string): boolean {
  return directory.replace(/\.[\w-]{22}$/, '') === `${topic}-0`;
}

/** The readable batches with valid CRCs in a replica's segments, in the order of the files. */
export function copiesOn(disk: FaultyDisk, broker: number, topic: string): Copy[] {
  return [...disk.inodes()]
    .filter(([path]) => path.endsWith(LOG_SUFFIX) && isLogOf(topic, parentOf(path)))
    .flatMap(([path, inode]) => copiesIn(inode, broker, path));
}

/** The same for its `.lost` files. */
export function savedCopiesOn(disk: FaultyDisk, broker: number, topic: string): Copy[] {
  return lostFilesOn(disk, topic).flatMap(({ path }) =>
    copiesIn(disk.inodes().get(path) as Inode, broker, path),
  );
}

function copiesIn(inode: Inode, broker: number, path: string): Copy[] {
  const file = Buffer.from(inode.bytes);
  const seed = stampSeedOf(path);
  const copies: Copy[] = [];
  for (let position = 0; position + BATCH_HEADER_BYTES <= file.length; position++) {
    if (!isBatchAt(file, position, seed)) continue;
    const bytes = file.subarray(position, position + batchBytes(file, position));
    const [from, to, epoch] = [readBaseOffset(bytes, 0), nextOffset(bytes, 0), readLeaderEpoch(bytes, 0)];
    if (inode.isReadable(position, position + bytes.length))
      copies.push({ broker, path, position, from, to, epoch, isHole: isHole(bytes, 0), bytes });
    position += bytes.length - 1;
  }
  return copies;
}

function isBatchAt(file: Buffer, at: number, seed: number): boolean {
  if (readFormat(file, at) !== 2) return false;
  const size = batchBytes(file, at);
  return size >= BATCH_HEADER_BYTES && at + size <= file.length && matchesStampedCrc(file, at, seed);
}

/** Compares a copy with what its file holds now. */
export function examine(copy: Copy, inode: Inode | undefined): ExaminedCopy {
  const { position, bytes } = copy;
  const has = (length: number): boolean =>
    inode?.isReadable(position, position + bytes.length) === true &&
    inode.bytes.subarray(position, position + length).equals(bytes.subarray(0, length));
  const rest = (inode?.size ?? 0) - position - bytes.length;
  const corrupt = has(BATCH_HEADER_BYTES) && rest >= 0 ? 'framed' : 'destroyed';
  return { ...copy, state: has(bytes.length) ? 'intact' : corrupt, endsFile: rest === 0 };
}

/** The offsets that have an intact copy. */
export function intactOffsets(copies: readonly ExaminedCopy[], counts: (copy: Copy) => boolean): Set<number> {
  return new Set(copies.filter((copy) => copy.state === 'intact' && counts(copy)).flatMap(offsetsIn));
}

/** The offset at which a replica's batches stop following each other, from the log's start on. */
export function wholeUpTo(copies: readonly Copy[], start: number): number {
  let end = start;
  for (const { from, to } of copies.filter((copy) => copy.to > start)) {
    if (Math.max(from, start) !== end) break;
    end = to;
  }
  return end;
}

/** The log's `start` and `end` in a broker's checkpoint. */
export function checkpointOf(disk: FaultyDisk, topic: string): { start: number; end: number } {
  const rows: [string, number, number][] =
    JSON.parse(readChecked(disk, LOGS_CHECKPOINT_FILE) ?? '{}').logs ?? [];
  const [, start = 0, end = 0] = rows.find(([directory]) => isLogOf(topic, directory)) ?? [];
  return { start, end };
}

/** The log's `end` in a broker's checkpoint. */
export function checkpointedEnd(disk: FaultyDisk, topic: string): number {
  return checkpointOf(disk, topic).end;
}

/** A log's `.lost` files, with the offsets in their names. A whole segment also has offsets that were not lost. */
export function lostFilesOn(
  disk: FaultyDisk,
  topic: string,
): (Offsets & { path: string; isSegment: boolean; isUnreadable: boolean })[] {
  return disk.files().flatMap((path) => {
    const [, directory = '', first, last, number] =
      /^corrupt\/(.+)\.(\d+)-(\d+)(\.\d+)?\.lost$/.exec(path) ?? [];
    if (!isLogOf(topic, directory)) return [];
    const inode = disk.inodes().get(path) as Inode;
    const isUnreadable = !inode.isReadable(0, inode.size);
    return { path, from: Number(first), to: Number(last) + 1, isSegment: !!number, isUnreadable };
  });
}

/** For traces: `|` begins a segment, `e2` an epoch, `!` marks a corrupt batch, `h` a hole, `m` a marker and `p1` a producer. */
export function describeCopies(copies: readonly (Copy & Partial<ExaminedCopy>)[]): string {
  const words = copies.map(({ from, to, path, position, epoch, bytes, state = 'intact' }, n) => [
    path !== copies[n - 1]?.path && '| ',
    epoch !== copies[n - 1]?.epoch && `e${epoch} `,
    to - from > 1 ? `${from}-${to - 1}` : `${from}`,
    isHole(bytes, 0) && 'h',
    isMarkerHeader(bytes, 0) && 'm',
    readProducerId(bytes, 0) >= 0 && `p${readProducerId(bytes, 0)}`,
    state !== 'intact' && `!@${position}`,
  ]);
  return words.map((parts) => parts.filter(Boolean).join('')).join(' ');
}
