import { statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { show, TidemarkError } from '../common/errors.ts';
import { CLUSTER_ID } from '../core/metadata/records.ts';
import type { Member } from '../core/raft/index.ts';
import { FileDisk, PRIVATE_FILE } from '../platform/file-disk.ts';
import { writeFile } from '../platform/io-threads.ts';
import { rename } from '../platform/rename.ts';

export const CLUSTER_FILE = 'cluster.json';

/** The initial state of a cluster. All later changes are in its metadata log. */
export interface ClusterFile {
  /** Names one history: each restore of a backup draws a new id. */
  readonly clusterId: string;
  /** Set after a restore: the id with which the cluster was created, which the files of brokers and voters keep. */
  readonly originId?: string;
  /** Set in a backup, until a start has given it an id of its own. */
  readonly isBackup?: true;
  /** Sorted by ascending id. */
  readonly initialVoters: readonly Member[];
  /**
   * Whether the creation is incomplete: some initial voters may not have their files yet, and none has voted.
   */
  readonly isBootstrapping: boolean;
}

/** The format version. A newer one is rejected rather than misread. */
const VERSION = 1;

/** Thrown if a process may connect to the host of a directory, but must not write there itself. */
export class NotOwnerError extends TidemarkError {}

/**
 * Only its creator can read a file of the cluster, so a file of any other user would lock the owner out. The
 * owner is that of cluster.json, or else that of the directory. Root cannot be locked out.
 */
export function requireOwner(directory: string): void {
  const user = process.geteuid?.();
  const { uid } = statSync(join(directory, CLUSTER_FILE), { throwIfNoEntry: false }) ?? statSync(directory);
  if (user === undefined || uid === user || uid === 0) return;
  throw new NotOwnerError(
    'DATA_DIRECTORY_INVALID',
    `The data directory ${directory} belongs to the user with uid ${uid}, who could not use files that this process (uid ${user}) creates there. Run this process as its owner, or change the owner with chown -R.`,
  );
}

export function writeClusterFile(path: string, cluster: ClusterFile, isDurable: boolean): Promise<void> {
  return writeFileAtomically(path, encodeClusterFile(cluster), isDurable, 'the cluster was not created');
}

/** Replaces a file atomically: a reader finds either the old content or the new. */
export async function writeFileAtomically(
  path: string,
  text: string,
  isDurable: boolean,
  consequence: string,
): Promise<void> {
  const temporary = `${path}.tmp`;
  try {
    await writeFile(temporary, text, { flags: 'w', mode: PRIVATE_FILE, isDurable });
    await rename(temporary, path);
    if (isDurable) await new FileDisk(dirname(path)).syncDirectory('');
  } catch (cause) {
    throw new TidemarkError(
      'KAFKA_STORAGE_ERROR',
      `The file ${path} could not be written (${(cause as Error).message}), so ${consequence}. Free some disk space, or restore the permission, and try again.`,
      { cause },
    );
  }
}

export function encodeClusterFile(cluster: ClusterFile): string {
  const { clusterId, originId, isBackup, initialVoters, isBootstrapping } = cluster;
  // One line per voter, because people read this file too.
  const voters = initialVoters.map(({ id, directoryId }) => `    ${JSON.stringify({ id, directoryId })}`);
  const fields = { version: VERSION, clusterId, originId, backup: isBackup, bootstrapping: isBootstrapping };
  const lines = Object.entries(fields).map(([name, value]) =>
    value ? `  "${name}": ${JSON.stringify(value)},\n` : '',
  );
  return `{\n${lines.join('')}  "voters": [\n${voters.join(',\n')}\n  ]\n}\n`;
}

/** Decodes the text of the file, which may be corrupt in any way. */
export function decodeClusterFile(text: string, path: string): ClusterFile {
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch (cause) {
    throw corruptFileError(path, `it is not JSON: ${(cause as Error).message}`, cause);
  }
  const file = new Validator(path);
  const root = file.object('the file', parsed);
  const version = file.integer('version', root.version, 1);
  if (version > VERSION)
    throw new TidemarkError(
      'DATA_DIRECTORY_INVALID',
      `The file ${path} has version ${version}, but this version of Tidemark reads only up to ${VERSION}. Use the newer Tidemark that has written it, or another directory.`,
    );
  const initialVoters = file.list('voters', root.voters).map((entry, n): Member => {
    const voter = file.object(`voters[${n}]`, entry);
    return {
      id: file.integer(`voters[${n}].id`, voter.id, 1),
      directoryId: file.text(`voters[${n}].directoryId`, voter.directoryId, /^[\w-]{22}$/),
    };
  });
  const ids = initialVoters.map(({ id }) => id);
  if (ids.length === 0 || ids.some((id, n) => n > 0 && id <= ids[n - 1]))
    file.fail('voters', 'different brokers in ascending order', `[${ids.join(', ')}]`);
  const isBootstrapping = file.flag('bootstrapping', root.bootstrapping);
  const clusterId = file.text('clusterId', root.clusterId, CLUSTER_ID);
  return {
    clusterId,
    ...(root.originId !== undefined && { originId: file.text('originId', root.originId, CLUSTER_ID) }),
    ...(file.flag('backup', root.backup) && { isBackup: true }),
    initialVoters,
    isBootstrapping,
  };
}

function corruptFileError(path: string, what: string, cause?: unknown): TidemarkError {
  return new TidemarkError(
    'DATA_DIRECTORY_INVALID',
    `The file ${path} is corrupt: ${what}. Restore it from a copy. The records next to it are not affected.`,
    { cause },
  );
}

class Validator {
  readonly #path: string;

  constructor(path: string) {
    this.#path = path;
  }

  fail(at: string, expected: string, value: unknown): never {
    throw corruptFileError(this.#path, `${at} must be ${expected}; it is ${show(value)}`);
  }

  object(at: string, value: unknown): Record<string, unknown> {
    if (value === null || typeof value !== 'object' || Array.isArray(value))
      this.fail(at, 'an object', value);
    return value as Record<string, unknown>;
  }

  list(at: string, value: unknown): unknown[] {
    if (!Array.isArray(value)) this.fail(at, 'a list', value);
    return value;
  }

  integer(at: string, value: unknown, min: number): number {
    if (typeof value !== 'number' || !Number.isSafeInteger(value) || value < min)
      this.fail(at, `a whole number of at least ${min}`, value);
    return value;
  }

  flag(at: string, value: unknown = false): boolean {
    if (typeof value !== 'boolean') this.fail(at, 'true, or left out', value);
    return value;
  }

  text(at: string, value: unknown, pattern: RegExp): string {
    if (typeof value !== 'string' || !pattern.test(value))
      this.fail(at, `a string that matches ${pattern}`, value);
    return value;
  }
}
