// Runs the bundle of the broker thread with a code cache, which Node.js 20 does not have for modules. See code-cache.ts.

// An import would load every lazy part of these modules.
const { existsSync, readFileSync, renameSync, statSync, writeFileSync } = process.getBuiltinModule('node:fs');
const { Script } = process.getBuiltinModule('node:vm');
const { threadId, workerData } = process.getBuiltinModule('node:worker_threads');

const { path, bytes } = workerData.tidemarkFiles[workerData.cachedScript];
// V8 compares only the length of the source, so each build needs a cache of its own.
const cache = `${process.env.TIDEMARK_CODE_CACHE}/${statSync(path).mtimeMs}`;

// The code keeps its lines and columns, so that stack traces and the source map stay right.
const script = new Script(`(function (require, __filename) {\n${Buffer.from(bytes.buffer)}\n})`, {
  filename: path,
  lineOffset: -1,
  cachedData: existsSync(cache) ? readFileSync(cache) : undefined,
});

// The cache is made at the end, when it includes the functions that a broker calls.
if (script.cachedDataRejected !== false)
  process.once('exit', () => {
    const written = `${cache}-${process.pid}-${threadId}`;
    writeFileSync(written, script.createCachedData());
    renameSync(written, cache);
  });

script.runInThisContext()(process.getBuiltinModule, path);
