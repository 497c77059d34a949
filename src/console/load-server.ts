import { rethrowImportError } from '../engine/platform/deployment.ts';
import { cacheFile } from '../engine/platform/file-cache.ts';

let loaded: typeof import('./http-server.ts') | undefined;

/**
 * Loads the HTTP server and the console, which only the option `http` needs. Both stay in memory after the first call,
 * because a deployment may remove the package's files before this process takes over a data directory.
 */
export async function loadHttpServer(): Promise<typeof import('./http-server.ts')> {
  cacheFile('./page.html');
  loaded ??= await import('./http-server.ts').catch(rethrowImportError);
  return loaded;
}
