// Valid batches that recovery cuts from a log are kept in the broker's `corrupt/` directory, in files such as
// `orders-0.<topic id>.244-299.cut`, until the log's start has passed their offsets.
import { Buffer } from 'node:buffer';
import { type Disk, DiskError, type DiskFile } from '../files/disk.ts';
import { parentOf } from '../files/file-names.ts';
import type { OpenFiles } from '../files/open-files.ts';
import type { SegmentPoint } from '../segments/segment-scan.ts';

const DIRECTORY = 'corrupt';
const COPY_BYTES = 1 << 20;
/** Leaves space for two offsets in a name of 255 bytes. The end of a log's name identifies it. */
const MAX_LOG_NAME_LENGTH = 200;

/** Durably copies a part of a segment, and returns the path of the copy. */
export async function saveCut(
  files: OpenFiles,
  segment: string,
  from: SegmentPoint,
  to: SegmentPoint,
): Promise<string> {
  const path = `${DIRECTORY}/${parentOf(segment).slice(-MAX_LOG_NAME_LENGTH)}.${from.offset}-${to.offset - 1}.cut`;
  files.makeDirectory(DIRECTORY);
  // An earlier cut may have had the same offsets, so the bytes are appended.
  const copy = files.open(path, 'create');
  const { size } = copy;
  try {
    copyRange(files.get(segment), from.position, to.position, copy);
    await copy.sync();
  } catch (error) {
    // Otherwise each attempt on a full disk would take the space that was freed for it.
    copy.truncate(size);
    throw error;
  } finally {
    copy.close();
  }
  await Promise.all([DIRECTORY, ''].map((directory) => files.syncDirectory(directory)));
  return path;
}

/** Removes the cuts below the starts of these logs. */
export function removeCuts(
  disk: Disk,
  logs: readonly { readonly directory: string; readonly logStart: number }[],
): void {
  try {
    const names = disk.list(DIRECTORY);
    const starts = new Map(logs.map((log) => [log.directory.slice(-MAX_LOG_NAME_LENGTH), log.logStart]));
    for (const name of names) {
      const [, log, last] = /^(.+)\.\d+-(\d+)\.cut$/.exec(name) ?? [];
      if ((starts.get(log) ?? 0) > Number(last)) disk.remove(`${DIRECTORY}/${name}`);
    }
  } catch (error) {
    // Most brokers have no such directory, and a file that stays does no harm.
    if (!(error instanceof DiskError)) throw error;
  }
}

/** Appends a part of one file to another. */
export function copyRange(from: DiskFile, start: number, end: number, to: DiskFile): void {
  // The bytes are copied, because those of a read are valid only until the next write.
  for (let at = start; at < end; at += COPY_BYTES)
    to.write(to.size, [Buffer.from(from.read(at, Math.min(COPY_BYTES, end - at)))]);
}
