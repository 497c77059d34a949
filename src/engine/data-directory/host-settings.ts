// settings.json: the options with which the directory was last hosted. A process that hosts without options of
// its own uses them. With the defaults instead, a command could delete records that the application retains.
import { join } from 'node:path';
import { isPlainObject } from '../common/errors.ts';
import { writeWhole } from './cluster-file.ts';
import { readIfThere } from './data-directory.ts';
import { guarded, invalid } from './place.ts';

const SETTINGS_FILE = 'settings.json';

/** These options of a cluster. Defaults are left out. */
export interface HostSettings {
  readonly durability?: 'fsync';
  readonly controllers?: number;
  readonly config?: object;
}

export function readSettings(directory: string): HostSettings {
  const path = join(directory, SETTINGS_FILE);
  const text = guarded('read', path, () => readIfThere(path));
  let settings: unknown;
  try {
    settings = JSON.parse(text ?? '{}');
  } catch {
    // The check below refuses it.
  }
  if (isPlainObject(settings)) return settings;
  throw invalid(
    `The file ${path} is damaged. Start the cluster once with Cluster.start and its options, which writes the file again. If you have never set config or durability, delete the file.`,
  );
}

/** Call it with the lock of the directory. A directory that has only known the defaults gets no file. */
export async function storeSettings(directory: string, settings: HostSettings): Promise<void> {
  const path = join(directory, SETTINGS_FILE);
  const text = `${JSON.stringify(settings, undefined, 2)}\n`;
  const before = guarded('read', path, () => readIfThere(path)) ?? '{}\n';
  if (text !== before) await writeWhole(path, text, true, 'the cluster was not started');
}
