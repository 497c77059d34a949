// Runs the bundle of the broker thread as a script, because Node.js 20 has no code cache for modules. See code-cache.ts.

// An import would load every lazy part of these modules.
const { existsSync, readFileSync, renameSync, statSync, writeFileSync } = process.getBuiltinModule('node:fs');
const { Script } = process.getBuiltinModule('node:vm');
const { threadId } = process.getBuiltinModule('node:worker_threads');

const bundle = new URL('../../package/broker-thread.js', import.meta.url);
// V8 compares only the length of the source, so each build needs a cache of its own.
const cache = `${process.env.TIDEMARK_CODE_CACHE}/${statSync(bundle).mtimeMs}`;

// The code keeps its lines and columns, so that stack traces and the source map stay right.
let imports = '';
const code = readFileSync(bundle, 'utf8')
  .replace(/\bimport\s*(\{[^}]*\})\s*from\s*("node:[^"]+")/g, (statement, names: string, from: string) => {
    imports += `const ${names.replace(/\sas\s/g, ':').replace(/\s/g, '')} = process.getBuiltinModule(${from});`;
    return statement.replace(/\S/g, ' ');
  })
  .replaceAll('import.meta.url', 'import_meta_url');

const script = new Script(`(async function (import_meta_url) { 'use strict'; ${imports}\n${code}\n})`, {
  filename: bundle.href,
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

await script.runInThisContext()(bundle.href);
