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

/** Needs the threads of brokers and of the pool, which compacts, the WebAssembly and the console's page. */
const PROGRAM = `
  import { Cluster, connect } from 'tidemark';
  import { createConsole } from 'tidemark/console';
  async function run() {
    const maintenance = { intervalMs: 30, compactionBytesPerSecond: 1 << 30 };
    const cluster = await Cluster.start({ maintenance, ref: false });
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

test('everything that the package loads by name is listed for tools that trace files', () => {
  const read = (ending: string): string =>
    readdirSync(join(dist, 'package'))
      .filter((name) => name.endsWith(ending))
      .map((name) => readFileSync(join(dist, 'package', name), 'utf8'))
      .join('\n');
  const calls = read('.js').matchAll(/package(?:File|Module)\d*\(\s*"(?:\.\/)?(.+?)"/g);
  const loaded = new Set(Array.from(calls, ([, name]) => name));
  const listed = new Set(Array.from(read('.cjs').matchAll(/'(?:\.\/)?([\w./-]+)'\)/g), ([, name]) => name));
  // Tracers always take a package's manifest, and the source map is optional.
  assert.equal([...loaded].filter((name) => !listed.has(name)).sort(), [
    'broker-thread.js.map',
    'tidemark/package.json',
  ]);
});

test("importing 'tidemark' loads only the options of the console", () => {
  const files = new Set(['index.js']);
  const sources: string[] = [];
  const read = (name: string): string => readFileSync(join(dist, 'package', name), 'utf8');
  for (const file of files) {
    for (const [, name] of read(file).matchAll(/(?:from|import) "\.\/(.+?)"/g)) files.add(name);
    sources.push(...JSON.parse(read(`${file}.map`)).sources);
  }
  const names = sources.flatMap((path) => path.split('src/console/').slice(1));
  assert.equal(names.sort(), ['calls.ts', 'http-options.ts']);
});

test.run();
