// A host needs no file of the installation once it has started, nor does a process that waits to take over. So all code that
// they may run is imported statically, or listed here. test/threads/bundled.test.ts checks that.
import { findKernels, keepFile } from '../engine/platform/kept-files.ts';

const SCRIPTS = [
  './broker-thread.cjs',
  './pool-thread.cjs',
  './piscina.cjs',
  './piscina-thread.cjs',
  './re2js.cjs',
];

type HttpModules = [typeof import('../console/http-server.ts'), typeof import('../console/http-login.ts')];
let httpModules: HttpModules | undefined;

/** Keeps the code of all threads in memory. It is compiled only when it is used. */
export function keepThreadCode(): void {
  findKernels();
  for (const name of SCRIPTS) keepFile(name);
}

/** Loads the web console and its server, which only the option `http` needs. */
export async function loadHttp(): Promise<HttpModules> {
  keepFile('./page.html');
  httpModules ??= await Promise.all([
    import('../console/http-server.ts'),
    import('../console/http-login.ts'),
  ]);
  return httpModules;
}
