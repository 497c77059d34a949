// What a deployment can take from a running process, so that only a restart helps.
import { readFileSync } from 'node:fs';
import { TidemarkError } from '../common/errors.ts';
import { packageFile } from '../common/package-files.ts';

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
