// A deployment may delete or replace Tidemark's files while a process is the host, or is waiting to take over. Such a
// process must therefore never load code from the disk later. All code that it may need is either imported statically,
// or loaded up front by this file or by Cluster.loadHttpServer(). test/threads/bundled.test.ts checks this rule.
import { cacheFile, loadKernels } from '../engine/platform/file-cache.ts';

const SCRIPTS = [
  './broker-thread.cjs',
  './pool-thread.cjs',
  './piscina.cjs',
  './piscina-thread.cjs',
  './re2js.cjs',
];

/** Reads the scripts of all threads into memory. A script is compiled only when it is used. */
export function keepThreadCode(): void {
  loadKernels();
  for (const name of SCRIPTS) cacheFile(name);
}
