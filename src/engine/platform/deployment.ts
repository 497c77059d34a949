// What a deployment can take from a running process, so that only a restart helps.
import { readFileSync, realpathSync } from 'node:fs';
import { resolve } from 'node:path';
import { TidemarkError } from '../common/errors.ts';
import { packageFile } from '../common/package-files.ts';
import { isThreadLimitError, THREAD_LIMIT_REACHED } from './process-limits.ts';

/** build.mjs defines this in the bundles, and writes it to build-id.txt. Modules that are not bundled have none. */
declare const TIDEMARK_BUILD_ID: string | undefined;

/** Call this before loading a file of the package. Throws unless the installation has the build that is running. */
export function requireSameBuild(): void {
  if (typeof TIDEMARK_BUILD_ID === 'undefined') return;
  try {
    if (readFileSync(packageFile('./build-id.txt'), 'utf8') === TIDEMARK_BUILD_ID) return;
  } catch (error) {
    if (!['ENOENT', 'MODULE_NOT_FOUND'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error;
  }
  throw new TidemarkError(
    'RESTART_REQUIRED',
    'The installation of Tidemark was replaced or removed after this process had imported it. Restart the process.',
  );
}

/** Handles a failed `import()` of a bundle. One that succeeds is of this build, because its name has its hash. */
export function rethrowImportError(error: unknown): never {
  requireSameBuild();
  throw error;
}

export const NO_WORKING_DIRECTORY =
  'Node.js starts no thread, because the working directory was deleted. Restart the process.';

export function hasWorkingDirectory(): boolean {
  try {
    // process.cwd() may return a cached path, at which there may be a new directory.
    realpathSync.native('.');
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ENOENT';
  }
}

/** Every kind of Worker calls process.cwd() before its first line of code, in Node.js 20 to 26. */
export function requireWorkingDirectory(): void {
  if (!hasWorkingDirectory()) throw new TidemarkError('RESTART_REQUIRED', NO_WORKING_DIRECTORY);
}

/** A cached working directory is good enough here: the path may be that of a directory which is open already. */
export function absolutePath(path: string): string {
  try {
    return resolve(path);
  } catch (error) {
    requireWorkingDirectory();
    throw error;
  }
}

/** Rewrites the error of a thread that could not start, for lack of a working directory or because of a limit on threads. */
export function explainThreadError(error: NodeJS.ErrnoException): void {
  if (error?.syscall === 'uv_cwd') error.message = NO_WORKING_DIRECTORY;
  else if (isThreadLimitError(error)) error.message = THREAD_LIMIT_REACHED;
}
