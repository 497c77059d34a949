// Kafka's index files have no checksums, so each indexed segment has a `.seal` file that holds their checksums. No
// index is used unless it matches the seal. The file is a line of JSON, and a line with its CRC-32C:
//
//   {"bytes":16203,"nextOffset":4711,"maxTimestamp":1800000000000,"crcs":{".index":2412347,".timeindex":912873}}
import { Buffer } from 'node:buffer';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import { encodeChecked, readChecked, readIfReadable } from '../files/checkpoint-files.ts';
import type { Disk } from '../files/disk.ts';
import {
  INDEX_SUFFIX,
  SEAL_SUFFIX,
  TIME_INDEX_SUFFIX,
  TRANSACTION_INDEX_SUFFIX,
} from '../files/file-names.ts';
import type { SegmentIndex } from './segment-index.ts';

export interface Seal {
  /** The size and the end of the segment that the indexes were built from. */
  readonly bytes: number;
  readonly nextOffset: number;
  /** Lets retention and a search by time skip the segment without loading its indexes. Older seals lack it. */
  readonly maxTimestamp?: number;
  /** Maps a suffix to the CRC-32C of that index. An index without entries is left out. */
  readonly crcs: Readonly<Record<string, number | undefined>>;
}

/** Returns a segment's index files by suffix, the seal last. `aborted` is its encoded transaction index. */
export function encodeIndexFiles(
  { baseOffset, bytes, nextOffset }: Readonly<Record<'baseOffset' | 'bytes' | 'nextOffset', number>>,
  index: SegmentIndex,
  aborted: Buffer,
): Map<string, Buffer> {
  index.seal();
  const files = new Map([
    [INDEX_SUFFIX, index.encodeOffsets(baseOffset)],
    [TIME_INDEX_SUFFIX, index.encodeTimes(baseOffset)],
  ]);
  if (aborted.length > 0) files.set(TRANSACTION_INDEX_SUFFIX, aborted);
  const crcs = Object.fromEntries([...files].map(([suffix, contents]) => [suffix, crcOf(contents)]));
  const seal: Seal = { bytes, nextOffset, maxTimestamp: index.maxTimestamp, crcs };
  return files.set(SEAL_SUFFIX, encodeChecked(JSON.stringify(seal)));
}

/** Returns undefined if the seal is missing or corrupt, or was made when the segment had another size. */
export function readSeal(disk: Disk, path: string, segmentBytes: number): Seal | undefined {
  const seal = readSealOfAnySize(disk, path);
  return seal?.bytes === segmentBytes ? seal : undefined;
}

/** Returns undefined if the seal is missing or corrupt. */
export function readSealOfAnySize(disk: Disk, path: string): Seal | undefined {
  return JSON.parse(readChecked(disk, path) ?? 'null') ?? undefined;
}

/** Returns the index at `path`, or undefined if it does not match `crc`, its entry in the seal. */
export function readSealedIndex(disk: Disk, path: string, crc: number | undefined): Buffer | undefined {
  const bytes = crc === undefined ? Buffer.alloc(0) : readIfReadable(disk, path);
  return bytes !== undefined && crcOf(bytes) === crc ? bytes : undefined;
}

function crcOf(index: Buffer): number | undefined {
  return index.length === 0 ? undefined : crc32cByTable(index);
}
