// Caches files of the package in shared memory, because `npm ci` or a deployment can remove or replace them while the
// process is running. The threads of brokers and of the pool run their scripts from these copies.
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { type WorkerOptions, workerData } from 'node:worker_threads';
import { useKernels } from '../../../native-free/kernels/index.ts';
import { useZstdCode } from '../../../native-free/zstd/index.ts';
import { packageFile } from '../common/package-files.ts';
import { requireSameBuild } from './deployment.ts';

interface CachedFile {
  /** Where the file was, for stack traces, debuggers and coverage. */
  readonly path: string;
  readonly bytes: Uint8Array;
}

/** The cached files by name, such as './kernels.wasm'. A new thread inherits the files of its parent. */
const cached: Record<string, CachedFile> = workerData?.tidemarkFiles ?? {};
let kernels: WebAssembly.Module | undefined;

/** What a CommonJS script finds in its scope. */
const SCOPE = ['exports', 'require', 'module', '__filename', '__dirname'];

/**
 * The code with which a new thread runs its cached script. If the parent thread uses Node's compile cache, module hooks
 * pass the script to Node's module loader, because only that loader uses the cache. Otherwise the script is compiled
 * directly, as in runCachedScript().
 */
const BOOTSTRAP = `{
  const { tidemarkFiles, cachedScript, compileCache } = require('node:worker_threads').workerData;
  const { path, bytes } = tidemarkFiles[cachedScript];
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
export function cacheFile(name: string): CachedFile {
  if (name in cached) return cached[name];
  requireSameBuild();
  const path = packageFile(name);
  const content = readFileSync(path);
  const bytes = new Uint8Array(new SharedArrayBuffer(content.length));
  bytes.set(content);
  cached[name] = { path, bytes };
  return cached[name];
}

export function cachedText(name: string): string {
  return Buffer.from(cacheFile(name).bytes.buffer).toString();
}

/**
 * Runs a CommonJS script of the package, and returns its exports. The script's require() looks in `modules` first. The
 * script cannot use import(), which would wait for libuv's thread pool.
 */
export function runCachedScript(name: string, modules: Readonly<Record<string, unknown>> = {}): unknown {
  const { path } = cacheFile(name);
  const load = process.getBuiltinModule('node:module').createRequire(path);
  const run = process
    .getBuiltinModule('node:vm')
    .compileFunction(cachedText(name), SCOPE, { filename: path });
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
  cacheFile(name);
  // Use the compile cache only if the application has enabled it, because anyone who can write to the cache can inject
  // code. Node.js 20 has no compile cache.
  const modules = process.getBuiltinModule('node:module') as { getCompileCacheDir?(): string | undefined };
  const compileCache = modules.getCompileCacheDir?.();
  const data = { ...options.workerData, tidemarkFiles: cached, cachedScript: name, compileCache };
  return [BOOTSTRAP, { ...options, eval: true, workerData: data }];
}

/** Loads the WebAssembly kernels. Each thread must call this before it uses them. */
export function loadKernels(): void {
  kernels ??= new WebAssembly.Module(cacheFile('./kernels.wasm').bytes);
  useKernels(kernels);
  loadZstd();
}

/** Loads the WebAssembly code that decompresses zstd. Each thread that needs it must call this or loadKernels(). */
export function loadZstd(): void {
  useZstdCode(cacheFile('./zstd.wasm').bytes);
}
