// backup-cuts.txt: the id of each cut that a backup has taken of a data directory, one per line. It goes back in time
// with the directory, so a snapshot lacks the cuts that were taken after it. A backup does not include it.
import { join } from 'node:path';
import { TidemarkError } from '../../common/errors.ts';
import { FileDisk, PRIVATE_FILE } from '../../platform/file-disk.ts';
import { writeFile } from '../../platform/io-threads.ts';
import { type DirectoryLayout, readIfExists } from '../directory-layout.ts';

const CUTS_FILE = 'backup-cuts.txt';

/** Only the host calls this, after the cut and before a target can have it. */
export async function recordCut({ path, root }: DirectoryLayout, id: string): Promise<void> {
  try {
    await writeFile(join(root, CUTS_FILE), `${id}\n`, { flags: 'a', mode: PRIVATE_FILE, isDurable: true });
    await new FileDisk(root).syncDirectory('');
  } catch (cause) {
    const message = `Nothing was backed up, because ${join(path, CUTS_FILE)} could not be written (${(cause as Error).message}). Free some disk space, or restore the permission, and try again.`;
    throw new TidemarkError('KAFKA_STORAGE_ERROR', message, { cause });
  }
}

/** Whether a cut is in the past of a data directory. A torn line before it does not matter. */
export function hasCut(dataDir: string, id: string): boolean {
  return readIfExists(join(dataDir, CUTS_FILE))?.includes(`${id}\n`) === true;
}
