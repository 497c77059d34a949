import { rethrowImportError } from '../engine/platform/deployment.ts';
import { keepFile } from '../engine/platform/kept-files.ts';

let loaded: typeof import('./http-server.ts') | undefined;

/**
 * Loads the HTTP server and the console, which only the option `http` needs. Later calls need no file of the
 * installation, which may be gone when a process takes over a directory.
 */
export async function loadHttpServer(): Promise<typeof import('./http-server.ts')> {
  keepFile('./page.html');
  loaded ??= await import('./http-server.ts').catch(rethrowImportError);
  return loaded;
}
