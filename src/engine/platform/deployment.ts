// Detects that a deployment has replaced the installed package, or deleted the working directory, while the process is
// running. Only a restart helps then.
import { readFileSync, realpathSync } from 'node:fs';
import { resolve } from 'node:path';
import { TidemarkError } from '../common/errors.ts';
import { packageFile } from '../common/package-files.ts';
import { isThreadLimitError, THREAD_LIMIT_REACHED } from './process-limits.ts';

/**
 * The id of this build. build.mjs defines it in the bundles, and writes it to build-id.txt. Undefined without bundling.
 */
declare const TIDEMARK_BUILD_ID: string | undefined;

/**
 * Throws if the installed package is no longer the build that is running. Call it before loading a file of the package.
 */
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

/**
 * Rethrows the error of a failed `import()` of a bundle, or throws RESTART_REQUIRED if the package was replaced. A
 * successful import needs no such check, because a bundle's file name contains its hash.
 */
export function rethrowImportError(error: unknown): never {
  requireSameBuild();
  throw error;
}

export const NO_WORKING_DIRECTORY =
  'Node.js starts no thread, because the working directory was deleted. Restart the process.';

export function hasWorkingDirectory(): boolean {
  try {
    // process.cwd() is no help here. It may return a cached path, where a new directory may have been created since.
    realpathSync.native('.');
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ENOENT';
  }
}

/**
 * Throws if the working directory was deleted. No Worker can start then, because in Node.js 20 to 26 every Worker calls
 * process.cwd() before it runs any code.
 */
export function requireWorkingDirectory(): void {
  if (!hasWorkingDirectory()) throw new TidemarkError('RESTART_REQUIRED', NO_WORKING_DIRECTORY);
}

/**
 * Like path.resolve(), with a helpful error if that fails because the working directory was deleted. If Node.js still
 * has that directory cached, the call succeeds on purpose: the path may name a data directory that is already open.
 */
export function absolutePath(path: string): string {
  try {
    return resolve(path);
  } catch (error) {
    requireWorkingDirectory();
    throw error;
  }
}

/** Improves the error message if a thread failed to start because of a deleted working directory or a thread limit. */
export function explainThreadError(error: NodeJS.ErrnoException): void {
  if (error?.syscall === 'uv_cwd') error.message = NO_WORKING_DIRECTORY;
  else if (isThreadLimitError(error)) error.message = THREAD_LIMIT_REACHED;
}
