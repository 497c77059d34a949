import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isAlive, type ProcessIdentity, thisProcess } from '../platform/process-identity.ts';

/**
 * Names the process that owns a temporary directory, so that later processes can remove it if that one was
 * killed.
 */
const OWNER_FILE = '.owner';
const PREFIX = 'tidemark-';
/** The names that mkdtemp creates. */
const NAME = /^tidemark-[a-zA-Z0-9]{6}$/;

/**
 * Creates a directory for this process, which must remove it. If the process is killed first, a later one
 * does.
 */
export function makeTemporaryDirectory(): string {
  const path = mkdtempSync(join(tmpdir(), PREFIX));
  try {
    writeFileSync(join(path, OWNER_FILE), `${JSON.stringify(thisProcess())}\n`, { flag: 'wx' });
    return path;
  } catch (error) {
    rmSync(path, { recursive: true, force: true });
    throw error;
  }
}

/** Removes the directory in the background, because that takes seconds with large logs. */
export async function removeTemporaryDirectory(path: string): Promise<void> {
  for (const each of removalOrder(path)) await rm(each, { recursive: true, force: true });
}

/** Removes the directory at once, for a process that exits. */
export function removeTemporaryDirectoryNow(path: string): void {
  for (const each of removalOrder(path)) rmSync(each, { recursive: true, force: true });
}

/**
 * Lists the files in the order of their removal. The owner's name goes last: if the process ends meanwhile, a
 * later one can go on.
 */
function removalOrder(path: string): string[] {
  if (!existsSync(path)) return [];
  const contents = readdirSync(path).filter((name) => name !== OWNER_FILE);
  return [...contents.map((name) => join(path, name)), path];
}

/**
 * Removes the temporary directories of dead processes in the background. Only those of this user count, from
 * the same process namespace, whose process is certainly gone. Errors do not matter, because the next start
 * tries again.
 */
export async function sweepTemporaryDirectories(): Promise<void> {
  const root = tmpdir();
  const { namespace } = thisProcess();
  for (const name of readdirSync(root).filter((each) => NAME.test(each))) {
    const path = join(root, name);
    try {
      if (statSync(path).uid !== (process.getuid?.() ?? 0)) continue;
      const owner = JSON.parse(readFileSync(join(path, OWNER_FILE), 'utf8')) as ProcessIdentity;
      const isOurs = Number.isInteger(owner.pid) && owner.pid > 0 && owner.namespace === namespace;
      if (!isOurs || isAlive(owner)) continue;
      await removeTemporaryDirectory(path);
    } catch {
      // The directory belongs to somebody else, or another process is removing it.
    }
  }
}
