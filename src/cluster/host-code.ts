// The installation may be deleted or replaced under a running host, or under a process that waits to take over. So all
// code that they may need is imported statically, or loaded before the start: here, or by Cluster.loadHttpServer().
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
