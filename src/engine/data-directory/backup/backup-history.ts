// backup-cuts.txt: the id of each backup point that was taken of a data directory, one per line. The file goes back in
// time with the directory, so a snapshot lacks the backup points that were taken after it. A backup does not include
// the file.
import { join } from 'node:path';
import { TidemarkError } from '../../common/errors.ts';
import { FileDisk, PRIVATE_FILE } from '../../platform/file-disk.ts';
import { writeFile } from '../../platform/io-threads.ts';
import { type DirectoryLayout, readIfExists } from '../directory-layout.ts';

/** The name keeps the term "cut" for a backup point, because existing data directories have this file. */
const HISTORY_FILE = 'backup-cuts.txt';

/** Only the host calls this, after the backup point and before a target can have it. */
export async function recordBackupPoint({ path, root }: DirectoryLayout, id: string): Promise<void> {
  try {
    await writeFile(join(root, HISTORY_FILE), `${id}\n`, { flags: 'a', mode: PRIVATE_FILE, isDurable: true });
    await new FileDisk(root).syncDirectory('');
  } catch (cause) {
    const message = `Nothing was backed up, because ${join(path, HISTORY_FILE)} could not be written (${(cause as Error).message}). Free some disk space, or restore the permission, and try again.`;
    throw new TidemarkError('KAFKA_STORAGE_ERROR', message, { cause });
  }
}

/** Whether a backup point is in the past of a data directory. A torn line before it does not matter. */
export function hasBackupPoint(dataDir: string, id: string): boolean {
  return readIfExists(join(dataDir, HISTORY_FILE))?.includes(`${id}\n`) === true;
}
