// The runner loads this module before a test file. A run starts thousands of broker threads, and each would spend a
// third of its start on compiling the same bundle. So they start in code-cache-worker.ts, which shares V8's code cache.
// Child processes, such as the CLI and the examples of the documentation, load the bundle as users do.
import { syncBuiltinESMExports } from 'node:module';
import threads, { type WorkerOptions } from 'node:worker_threads';

const CACHED = new URL('./code-cache-worker.js', import.meta.url);

// Unlike a subclass, a proxy keeps `instanceof Worker` true for the threads that Node.js starts.
if (process.env.TIDEMARK_CODE_CACHE !== undefined) {
  threads.Worker = new Proxy(threads.Worker, {
    construct: (target, [script, options]: [string | URL, WorkerOptions?], subclass) =>
      Reflect.construct(
        target,
        options?.workerData?.cachedScript === './broker-thread.cjs' && process.env.TIDEMARK_CODE_CACHE
          ? [CACHED, { ...options, eval: false }]
          : [script, options],
        subclass,
      ),
  });
  syncBuiltinESMExports();
}
