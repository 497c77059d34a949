// Programs that a bundler has put into one file, together with the code of this package.
import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { build, type Format } from 'esbuild';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';

/** A program inside the package finds it by its name, as one that has it in node_modules does. */
const dist = fileURLToPath(new URL('../../', import.meta.url));

/** Needs the threads of brokers and of the pool, which compacts, the WebAssembly, and the console's page and server. */
const PROGRAM = `
  import { Cluster, connect } from 'tidemark';
  import { createConsole } from 'tidemark/console';
  async function run() {
    const maintenance = { intervalMs: 30, compactionBytesPerSecond: 1 << 30 };
    const cluster = await Cluster.start({ maintenance, ref: false, http: { port: 0 } });
    const config = { 'cleanup.policy': 'compact', 'segment.bytes': 16384, 'min.cleanable.dirty.ratio': 0.1 };
    await cluster.admin.createTopic('t', { config });
    const client = await connect(cluster.handle);
    const producer = client.producer();
    const value = 'v'.repeat(1000);
    for (let isFirstThere = true; isFirstThere; ) {
      await producer.sendBatch('t', Array.from({ length: 50 }, () => ({ key: 'k', value })));
      isFirstThere = (await client.read('t', { partition: 0, offset: 0 })).records[0]?.offset === 0;
    }
    const page = await createConsole(client).fetch(new Request('http://localhost/'));
    if (!(await page.text()).startsWith('<!doctype html>')) console.log('no page');
    await client.close();
    await cluster.close();
    console.log('compacted');
  }
  run().catch(({ code, message }) => console.log(code, message));`;

async function bundle(format: Format, define = {}): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents: PROGRAM, resolveDir: dist },
    bundle: true,
    platform: 'node',
    format,
    write: false,
    define,
    logLevel: 'error',
  });
  return outputFiles[0].text;
}

async function runIn(directory: string, format: Format, define = {}): Promise<string> {
  const file = join(directory, format === 'esm' ? 'bundle.mjs' : 'bundle.cjs');
  writeFileSync(file, await bundle(format, define));
  const { stdout } = await promisify(execFile)(process.execPath, [file], { timeout: 30_000 });
  return stdout;
}

for (const format of ['esm', 'cjs'] as const) {
  test(`${format}: a bundle uses the files of the installed package`, async () => {
    const directory = mkdtempSync(join(dist, 'bundle-'));
    try {
      assert.is(await runIn(directory, format), 'compacted\n');
    } finally {
      rmSync(directory, { recursive: true, force: true });
    }
  });

  test(`${format}: a bundle that does not find the package says what to do`, () =>
    withDirectory(async (directory) => {
      assert.match(await runIn(directory, format), /^UNSUPPORTED .*--external:tidemark/);
    }));
}

test('a bundle of webpack, which names the place where it was built, can run elsewhere', async () => {
  const directory = mkdtempSync(join(dist, 'bundle-'));
  try {
    const define = { 'import.meta.url': '"file:///where/it/was/built.js"' };
    assert.is(await runIn(directory, 'esm', define), 'compacted\n');
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
});

const read = (name: string): string => readFileSync(join(dist, 'package', name), 'utf8');

function matchesIn(names: Iterable<string>, pattern: RegExp): Set<string> {
  // Long lines are broken, even within strings.
  const text = Array.from(names, read).join('\n').replaceAll('\\\n', '');
  return new Set(Array.from(text.matchAll(pattern), ([, match]) => match));
}

/** Returns the files that `import 'tidemark'` loads. */
function importedFiles(): Set<string> {
  const files = new Set(['index.js']);
  for (const file of files)
    for (const name of matchesIn([file], /(?:from|import) "\.\/(.+?)"/g)) files.add(name);
  return files;
}

const CODE_FILES = readdirSync(join(dist, 'package')).filter((name) => /\.c?js$/.test(name));
const INSTALLED_READ = /package(?:File|Module)\d*\(\s*"(?:\.\/)?(.+?)"/g;
const KEPT_READ =
  /(?:cacheFile|cachedText|workerArgumentsOf|runCachedScript|processEnvironment)\d*\(\s*"\.\/(.+?)"/g;

test('everything that the package loads by name is listed for tools that trace files', () => {
  const loaded = [...matchesIn(CODE_FILES, INSTALLED_READ), ...matchesIn(CODE_FILES, KEPT_READ)];
  const listed = matchesIn(CODE_FILES, /'(?:\.\/)?([\w./-]+)'\)/g);
  // Tracers always take a package's manifest, and the source map is optional.
  assert.equal(loaded.filter((name) => !listed.has(name)).sort(), [
    'broker-thread.cjs.map',
    'tidemark/package.json',
  ]);
});

test('whatever a host loads after its start is in memory by then', () => {
  const hostCode = ['src/cluster/host-code.js', 'src/console/load-server.js']
    .map((path) => readFileSync(join(dist, path), 'utf8'))
    .join();
  const unlisted = [...matchesIn(CODE_FILES, KEPT_READ)].filter((name) => !hostCode.includes(`'./${name}'`));
  // loadKernels() keeps these.
  assert.equal(unlisted.sort(), ['kernels.wasm', 'zstd.wasm']);
  assert.equal(
    [...matchesIn([...importedFiles(), 'broker-thread.cjs', 'pool-thread.cjs'], INSTALLED_READ)].sort(),
    [
      // This is optional.
      'broker-thread.cjs.map',
      // This tells whether the others may be read.
      'build-id.txt',
      // The threads of a handler need the user's module too.
      'job-thread.cjs',
      // This is read at the start.
      'tidemark/package.json',
    ],
  );
  // The only lazy import is that of loadHttpServer().
  assert.equal([...matchesIn(importedFiles(), /import\("\.\/(.+?)"\)/g)].map(exportsOf).sort(), [
    'HttpServer, startWithHttp',
  ]);
});

function exportsOf(file: string): string {
  return [...matchesIn([file], /^export \{([^}]+)\}/gm)].join().trim().replace(/\s+/g, ' ');
}

test("importing 'tidemark' loads the library as one file", () => {
  assert.is(importedFiles().size, 2);
});

test("importing 'tidemark' loads only the loader of the console", () => {
  const sources: string[] = [...importedFiles()].flatMap((file) => JSON.parse(read(`${file}.map`)).sources);
  const names = sources.flatMap((path) => path.split('src/console/').slice(1));
  assert.equal(names.sort(), ['load-server.ts']);
});

test.run();
