import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';

/** Runs with an empty directory, which is removed afterwards, also if the test fails. */
export async function withDirectory(run: (path: string) => Promise<void> | void): Promise<void> {
  const path = mkdtempSync(join(tmpdir(), 'tidemark-test-'));
  try {
    await run(path);
  } finally {
    remove(path);
  }
}

function remove(path: string): void {
  try {
    rmSync(path, { recursive: true, force: true });
  } catch (error) {
    // Tests of crashes leave files open. Windows may then keep them, and their directory, until the process ends.
    if (process.platform !== 'win32') throw error;
  }
}

/** Removes a directory in which running brokers may create files meanwhile, such as checkpoints. */
export function removeWhileInUse(path: string): void {
  try {
    rmSync(path, { recursive: true });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOTEMPTY') throw error;
    removeWhileInUse(path);
  }
}

/** Writes the files of a data directory of an earlier version, from test/vectors/data-directory. */
export function restoreVector(name: string, dataDir: string): void {
  const vector = new URL(`../../../../test/vectors/data-directory/${name}`, import.meta.url);
  for (const [path, base64] of Object.entries<string>(JSON.parse(readFileSync(vector, 'utf8')))) {
    mkdirSync(dirname(join(dataDir, path)), { recursive: true });
    writeFileSync(join(dataDir, path), base64, 'base64');
  }
}
