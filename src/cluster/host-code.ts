// A host needs no file of the installation once it has started, nor does a process that waits to take over. So all code that
// they may run is imported statically, listed here, or loaded by Cluster.loadHttpServer() before the start.
// test/threads/bundled.test.ts checks that.
import { findKernels, keepFile } from '../engine/platform/kept-files.ts';

const SCRIPTS = [
  './broker-thread.cjs',
  './pool-thread.cjs',
  './piscina.cjs',
  './piscina-thread.cjs',
  './re2js.cjs',
];

/** Keeps the code of all threads in memory. It is compiled only when it is used. */
export function keepThreadCode(): void {
  findKernels();
  for (const name of SCRIPTS) keepFile(name);
}
