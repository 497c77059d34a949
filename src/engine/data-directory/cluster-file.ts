import { open, rename } from 'node:fs/promises';
import { dirname } from 'node:path';
import { show, TidemarkError } from '../common/errors.ts';
import type { Member } from '../core/raft/index.ts';
import { FileDisk, PRIVATE_FILE } from '../platform/file-disk.ts';

export const CLUSTER_FILE = 'cluster.json';

/** The state in which a cluster began. All later changes are in its metadata log. */
export interface ClusterOrigin {
  readonly clusterId: string;
  /** The first voters of the metadata log, by ascending id. */
  readonly founders: readonly Member[];
  /** Whether the creation is incomplete: some founders may not have their files yet, and nobody has voted. */
  readonly isFounding: boolean;
}

/** The version of this file's format. A newer one is refused rather than misread. */
const VERSION = 2;

export function writeClusterFile(path: string, origin: ClusterOrigin, isDurable: boolean): Promise<void> {
  return writeWhole(path, encodeClusterOrigin(origin), isDurable, 'the cluster was not created');
}

/** Replaces a file as a whole, so that a reader finds the old content or the new one. */
export async function writeWhole(
  path: string,
  text: string,
  isDurable: boolean,
  consequence: string,
): Promise<void> {
  const temporary = `${path}.tmp`;
  try {
    const file = await open(temporary, 'w', PRIVATE_FILE);
    try {
      await file.writeFile(text);
      if (isDurable) await file.datasync();
    } finally {
      await file.close();
    }
    await rename(temporary, path);
    if (isDurable) await new FileDisk(dirname(path)).syncDirectory('');
  } catch (cause) {
    throw new TidemarkError(
      'KAFKA_STORAGE_ERROR',
      `The file ${path} could not be written (${(cause as Error).message}), so ${consequence}. Make room on the disk, or restore the permission, and try again.`,
      { cause },
    );
  }
}

export function encodeClusterOrigin({ clusterId, founders, isFounding }: ClusterOrigin): string {
  // One line per voter, because people read this file too.
  const voters = founders.map(({ id, directoryId }) => `    ${JSON.stringify({ id, directoryId })}`);
  const founding = isFounding ? '  "founding": true,\n' : '';
  return `{\n  "version": ${VERSION},\n  "clusterId": ${JSON.stringify(clusterId)},\n${founding}  "voters": [\n${voters.join(',\n')}\n  ]\n}\n`;
}

/** Decodes the text of the file, which may be damaged in any way. */
export function decodeClusterOrigin(text: string, path: string): ClusterOrigin {
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch (cause) {
    throw damaged(path, `it is not JSON: ${(cause as Error).message}`, cause);
  }
  const file = new Checker(path);
  const root = file.object('the file', parsed);
  refuseOtherVersions(path, file.integer('version', root.version, 1));
  const founders = file.list('voters', root.voters).map((entry, n): Member => {
    const voter = file.object(`voters[${n}]`, entry);
    return {
      id: file.integer(`voters[${n}].id`, voter.id, 1),
      directoryId: file.text(`voters[${n}].directoryId`, voter.directoryId, /^[\w-]{22}$/),
    };
  });
  const ids = founders.map(({ id }) => id);
  if (ids.length === 0 || ids.some((id, n) => n > 0 && id <= ids[n - 1]))
    file.refuse('voters', 'different brokers in ascending order', `[${ids.join(', ')}]`);
  const isFounding = file.flag('founding', root.founding);
  const clusterId = file.text('clusterId', root.clusterId, /^[\w-]{1,64}$/);
  return { clusterId, founders, isFounding };
}

function refuseOtherVersions(path: string, version: number): void {
  if (version === VERSION) return;
  const sentence =
    version > VERSION
      ? `The file ${path} has version ${version}, but this version of Tidemark reads only up to ${VERSION}. Use the newer Tidemark that has written it, or another directory.`
      : `The file ${path} has version ${version}, which only Tidemark versions before the first release can read. Use another directory.`;
  throw new TidemarkError('DATA_DIRECTORY_INVALID', sentence);
}

function damaged(path: string, what: string, cause?: unknown): TidemarkError {
  return new TidemarkError(
    'DATA_DIRECTORY_INVALID',
    `The file ${path} is damaged: ${what}. Restore it from a copy. The records next to it are not affected.`,
    { cause },
  );
}

/** Checks every value before it is used. */
class Checker {
  readonly #path: string;

  constructor(path: string) {
    this.#path = path;
  }

  refuse(at: string, expected: string, value: unknown): never {
    throw damaged(this.#path, `${at} must be ${expected}; it is ${show(value)}`);
  }

  object(at: string, value: unknown): Record<string, unknown> {
    if (value === null || typeof value !== 'object' || Array.isArray(value))
      this.refuse(at, 'an object', value);
    return value as Record<string, unknown>;
  }

  list(at: string, value: unknown): unknown[] {
    if (!Array.isArray(value)) this.refuse(at, 'a list', value);
    return value;
  }

  integer(at: string, value: unknown, min: number): number {
    if (typeof value !== 'number' || !Number.isSafeInteger(value) || value < min)
      this.refuse(at, `a whole number of at least ${min}`, value);
    return value;
  }

  flag(at: string, value: unknown = false): boolean {
    if (typeof value !== 'boolean') this.refuse(at, 'true, or left out', value);
    return value;
  }

  text(at: string, value: unknown, pattern: RegExp): string {
    if (typeof value !== 'string' || !pattern.test(value))
      this.refuse(at, `a string that matches ${pattern}`, value);
    return value;
  }
}
