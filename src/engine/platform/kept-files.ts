// Keeps files of the package in shared memory, because `npm ci` or a deployment can remove or replace them while the
// process is running. The threads of brokers and of the pool run their scripts from these copies.
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { type WorkerOptions, workerData } from 'node:worker_threads';
import { useKernels } from '../../../native-free/kernels/index.ts';
import { useZstdCode } from '../../../native-free/zstd/index.ts';
import { packageFile } from '../common/package-files.ts';
import { requireSameBuild } from './deployment.ts';

interface KeptFile {
  /** Where the file was, for stack traces, debuggers and coverage. */
  readonly path: string;
  readonly bytes: Uint8Array;
}

/** The kept files by name, such as './kernels.wasm'. A new thread inherits the files of its parent. */
const kept: Record<string, KeptFile> = workerData?.tidemarkFiles ?? {};
let kernels: WebAssembly.Module | undefined;

/** What a CommonJS script finds in its scope. */
const SCOPE = ['exports', 'require', 'module', '__filename', '__dirname'];

/**
 * The code with which a new thread runs its kept script. If the parent thread uses Node's compile cache, module hooks
 * pass the script to Node's module loader, because only that loader uses the cache. Otherwise the script is compiled
 * directly, as in runKeptScript().
 */
const BOOTSTRAP = `{
  const { tidemarkFiles, keptScript, compileCache } = require('node:worker_threads').workerData;
  const { path, bytes } = tidemarkFiles[keptScript];
  const source = Buffer.from(bytes.buffer).toString();
  const { createRequire, enableCompileCache, registerHooks } = require('node:module');
  if (compileCache === undefined || registerHooks === undefined) {
    const run = require('node:vm').compileFunction(source, ${JSON.stringify(SCOPE)}, { filename: path });
    run({}, createRequire(path), {}, path, require('node:path').dirname(path));
  } else {
    enableCompileCache(compileCache);
    const url = require('node:url').pathToFileURL(path).href;
    const hooks = registerHooks({
      resolve: () => ({ url, shortCircuit: true }),
      load() {
        hooks.deregister();
        return { format: 'commonjs', source, shortCircuit: true };
      },
    });
    createRequire(path)(path);
  }
}`;

/** Returns a file of the package. Only the first call reads it. */
export function keepFile(name: string): KeptFile {
  if (name in kept) return kept[name];
  requireSameBuild();
  const path = packageFile(name);
  const content = readFileSync(path);
  const bytes = new Uint8Array(new SharedArrayBuffer(content.length));
  bytes.set(content);
  kept[name] = { path, bytes };
  return kept[name];
}

export function keptText(name: string): string {
  return Buffer.from(keepFile(name).bytes.buffer).toString();
}

/**
 * Runs a CommonJS script of the package, and returns its exports. The script's require() looks in `modules` first. The
 * script cannot use import(), which would wait for libuv's thread pool.
 */
export function runKeptScript(name: string, modules: Readonly<Record<string, unknown>> = {}): unknown {
  const { path } = keepFile(name);
  const load = process.getBuiltinModule('node:module').createRequire(path);
  const run = process.getBuiltinModule('node:vm').compileFunction(keptText(name), SCOPE, { filename: path });
  const script = { exports: {} };
  run(
    script.exports,
    (specifier: string) => modules[specifier] ?? load(specifier),
    script,
    path,
    dirname(path),
  );
  return script.exports;
}

/** Returns the arguments of `new Worker()` for a thread that runs a CommonJS script of the package. */
export function workerArgumentsOf(
  name: string,
  options: WorkerOptions,
): [code: string, options: WorkerOptions] {
  keepFile(name);
  // Use the compile cache only if the application has enabled it, because anyone who can write to the cache can inject
  // code. Node.js 20 has no compile cache.
  const modules = process.getBuiltinModule('node:module') as { getCompileCacheDir?(): string | undefined };
  const compileCache = modules.getCompileCacheDir?.();
  const data = { ...options.workerData, tidemarkFiles: kept, keptScript: name, compileCache };
  return [BOOTSTRAP, { ...options, eval: true, workerData: data }];
}

/** Loads the WebAssembly kernels. Each thread must call this before it uses them. */
export function loadKernels(): void {
  kernels ??= new WebAssembly.Module(keepFile('./kernels.wasm').bytes);
  useKernels(kernels);
  loadZstd();
}

/** Loads the WebAssembly code that decompresses zstd. Each thread that needs it must call this or loadKernels(). */
export function loadZstd(): void {
  useZstdCode(keepFile('./zstd.wasm').bytes);
}
