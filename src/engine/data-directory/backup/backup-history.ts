// backup-cuts.txt lists the id of each backup point that was taken of a data directory, one per line. A backup may be
// updated only if its backup point is listed. If the data directory is rolled back to a file system snapshot, the list
// is rolled back too, which protects newer backups from being overwritten. Backups do not include this file.
import { join } from 'node:path';
import { TidemarkError } from '../../common/errors.ts';
import { FileDisk, PRIVATE_FILE } from '../../platform/file-disk.ts';
import { writeFile } from '../../platform/io-threads.ts';
import { type DirectoryLayout, readIfExists } from '../directory-layout.ts';

/** The name keeps the term "cut" for a backup point, because existing data directories have this file. */
const HISTORY_FILE = 'backup-cuts.txt';

/**
 * Appends the id of a backup point to the history. The process that holds the lock calls this before the copy begins,
 * so the id is durable before any backup contains it.
 */
export async function recordBackupPoint({ path, root }: DirectoryLayout, id: string): Promise<void> {
  try {
    await writeFile(join(root, HISTORY_FILE), `${id}\n`, { flags: 'a', mode: PRIVATE_FILE, isDurable: true });
    await new FileDisk(root).syncDirectory('');
  } catch (cause) {
    const message = `Nothing was backed up, because ${join(path, HISTORY_FILE)} could not be written (${(cause as Error).message}). Free some disk space, or restore the permission, and try again.`;
    throw new TidemarkError('KAFKA_STORAGE_ERROR', message, { cause });
  }
}

/**
 * Whether the data directory's history lists this backup point. It searches for a substring, because the id may follow
 * a line that a crash left incomplete.
 */
export function hasBackupPoint(dataDir: string, id: string): boolean {
  return readIfExists(join(dataDir, HISTORY_FILE))?.includes(`${id}\n`) === true;
}
