// The faults that a file can have.
import { BATCH_HEADER_BYTES, batchBytes, CRC_FROM } from '../../../src/engine/log/batch/record-batch.ts';
import { LOG_SUFFIX } from '../../../src/engine/log/files/file-names.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { SECTOR_BYTES } from '../../engine/log/files/faulty-inode.ts';
import type { Dice } from '../dice.ts';

const FLIPS_PER_FILE = 4;
/** A segment gets this many flips in the headers of its batches, and as many anywhere. */
const HEADER_FLIPS_PER_SEGMENT = 8;

export interface Fault {
  readonly kind:
    | 'none'
    | 'flip'
    | 'zeroed'
    | 'random'
    | 'unreadable'
    | 'short'
    | 'empty'
    | 'missing'
    | 'older'
    | 'dead';
  /** Tells the faults of one kind apart: a bit, a sector, a size or a version. */
  readonly variant?: number;
  /** The bytes of the file that are affected. Default: all. */
  readonly range?: Range;
  inject(disk: FaultyDisk, path: string): void;
}

interface Range {
  readonly from: number;
  readonly to: number;
}

export const NO_FAULT: Fault = { kind: 'none', inject: () => undefined };
export const MISSING: Fault = { kind: 'missing', inject: (disk, path) => disk.remove(path) };
export const DEAD_DISK: Fault = { kind: 'dead', inject: (disk) => disk.die() };
export const EMPTY_DISK: Fault = {
  kind: 'empty',
  inject: (disk) => {
    for (const name of disk.list('')) disk.remove(name.replace(/\/$/, ''));
  },
};

/** The batches of an intact segment. */
export function batchesOf(bytes: Buffer): Range[] {
  const batches: Range[] = [];
  for (let from = 0; from + BATCH_HEADER_BYTES <= bytes.length; from += batchBytes(bytes, from)) {
    batches.push({ from, to: from + batchBytes(bytes, from) });
  }
  return batches;
}

/** Flipped bits, bad sectors and truncations of a file with these bytes. */
export function corruptionsOf(path: string, bytes: Buffer, dice: Dice): Fault[] {
  const { length } = bytes;
  if (length === 0) return [];
  const anyBit = (): number => dice.below(8 * length);
  const bits: number[] = [];
  const positions = [dice.below(length)];
  // The entries of the indexes have 8, 12 and 34 bytes. A file that ends between two of them looks valid.
  const entrySizes = [8, 12, 34].filter(
    (size) => path.endsWith('index') && length % size === 0 && size < length,
  );
  const sizes = [0, dice.below(length), length - 1, ...entrySizes];
  const batches = path.endsWith(LOG_SUFFIX) ? batchesOf(bytes) : [];
  const last = batches.at(-1);
  if (last === undefined) bits.push(...Array.from({ length: FLIPS_PER_FILE }, anyBit));
  else {
    for (let n = 0; n < HEADER_FLIPS_PER_SEGMENT; n++) {
      // No checksum covers the start of a batch, and the first and last batches lack a neighbour to compare with.
      const { from } = [batches[0], last][n] ?? dice.pick(batches);
      bits.push(8 * from + dice.below(8 * CRC_FROM), anyBit());
    }
    positions.push(dice.pick(batches).from, last.to - 1);
    sizes.push(dice.pick(batches).from, last.from);
  }
  const sectors = positions.map((position) => Math.floor(position / SECTOR_BYTES));
  return [
    ...[...new Set(bits)].map(flipped),
    ...[...new Set(sectors)].flatMap((sector) => badSector(sector, length, dice)),
    ...[...new Set(sizes)].map((size) => truncated(size, length)),
  ];
}

export function flipped(bit: number): Fault {
  const range = { from: bit >>> 3, to: (bit >>> 3) + 1 };
  return { kind: 'flip', variant: bit, range, inject: (disk, path) => disk.flipBit(path, bit) };
}

export function badSector(sector: number, fileBytes: number, dice: Dice): Fault[] {
  const from = sector * SECTOR_BYTES;
  const to = Math.min(from + SECTOR_BYTES, fileBytes);
  const zeros = new Uint8Array(to - from);
  const noise = zeros.map(() => dice.below(256));
  const place = { variant: sector, range: { from, to } };
  return [
    { kind: 'zeroed', ...place, inject: (disk, path) => disk.open(path).write(from, [zeros]) },
    { kind: 'random', ...place, inject: (disk, path) => disk.open(path).write(from, [noise]) },
    { kind: 'unreadable', ...place, inject: (disk, path) => disk.makeUnreadable(path, sector) },
  ];
}

export function truncated(size: number, fileBytes: number): Fault {
  const inject: Fault['inject'] = (disk, path) => disk.open(path).truncate(size);
  if (size === 0) return { kind: 'empty', inject };
  return { kind: 'short', variant: size, range: { from: size, to: fileBytes }, inject };
}

/** Replaces a file with these bytes by each of its earlier versions. `history` has the earlier files of its disk. */
export function olderVersionsOf(
  path: string,
  bytes: Buffer,
  history: readonly ReadonlyMap<string, Buffer>[],
): Fault[] {
  // The versions of a log's start file differ in their names.
  const identityOf = (name: string): string => name.replace(/\/start-\d+$/, '/start');
  const seen = [{ path, bytes }];
  for (const files of history.toReversed()) {
    const oldPath =
      identityOf(path) === path
        ? path
        : [...files.keys()].find((name) => identityOf(name) === identityOf(path));
    const oldBytes = files.get(oldPath ?? '');
    if (oldPath === undefined || oldBytes === undefined) continue;
    if (!seen.some((version) => version.path === oldPath && version.bytes.equals(oldBytes)))
      seen.push({ path: oldPath, bytes: oldBytes });
  }
  return seen.slice(1).map((old, n) => ({
    kind: 'older',
    variant: n + 1,
    range: { from: bytes.findIndex((byte, at) => byte !== old.bytes[at]), to: bytes.length },
    inject: (disk) => {
      disk.rename(path, old.path);
      const file = disk.open(old.path);
      file.truncate(0);
      file.write(0, [old.bytes]);
    },
  }));
}
