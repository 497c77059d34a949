// settings.json: the options with which the directory was last hosted. A host that omits an option gets the
// stored one. Otherwise a command that runs with the defaults could delete records that the application retains.
import { join } from 'node:path';
import { isPlainObject } from '../common/errors.ts';
import { writeFileAtomically } from './cluster-file.ts';
import { guarded, invalidDirectoryError, readIfExists } from './directory-layout.ts';

export const SETTINGS_FILE = 'settings.json';

/** Options that have their default value are left out. */
export interface HostSettings {
  readonly durability?: 'fsync';
  readonly controllers?: number;
  readonly config?: object;
}

export function readSettings(directory: string): HostSettings {
  const path = join(directory, SETTINGS_FILE);
  const text = guarded('read', path, () => readIfExists(path));
  let settings: unknown;
  try {
    settings = JSON.parse(text ?? '{}');
  } catch {
    // The check below rejects it.
  }
  if (isPlainObject(settings)) return settings;
  throw invalidDirectoryError(
    `The file ${path} is corrupt. Restore it from a copy. Or delete it, and start with the durability and config that the cluster should have.`,
  );
}

/** The caller must hold the directory's lock. No file is written while only the defaults were ever used. */
export async function storeSettings(directory: string, settings: HostSettings): Promise<void> {
  const path = join(directory, SETTINGS_FILE);
  const text = `${JSON.stringify(settings, undefined, 2)}\n`;
  const before = guarded('read', path, () => readIfExists(path)) ?? '{}\n';
  if (text !== before) await writeFileAtomically(path, text, true, 'the cluster was not started');
}
