// real threads
// also in npm test: it is short, and checks what a broker loads
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';
import { test } from 'uvu';
import * as assert from 'uvu/assert';

const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));

/** Modules that are loaded when they are first needed. */
const LAZY_MODULES = [
  'src/cluster/broker/message-server.ts',
  'src/kafka/broker/listener.ts',
  'src/engine/log/compaction/compaction.ts',
  'src/engine/log/compaction/compaction-batch.ts',
  'src/engine/log/recovery/open-log.ts',
  'src/engine/log/segments/segment-walk.ts',
];
/** Node.js has loaded these before the thread begins. */
const BUILT_IN = new Set([
  'node:buffer',
  'node:fs',
  'node:module',
  'node:path',
  'node:util',
  'node:util/types',
  'node:worker_threads',
]);

function loadedWith(entry: string): string[] {
  const { inputs } = buildSync({
    absWorkingDir: ROOT,
    entryPoints: [entry],
    bundle: true,
    platform: 'node',
    format: 'esm',
    write: false,
    metafile: true,
  }).metafile;
  const loaded = new Set<string>();
  const follow = (path: string): void => {
    if (loaded.has(path)) return;
    loaded.add(path);
    for (const imported of inputs[path]?.imports ?? [])
      if (imported.kind === 'import-statement') follow(imported.path);
  };
  follow(entry);
  return [...loaded];
}

const THREAD = join(ROOT, 'dist/package/broker-thread.cjs');

test('the thread of a broker loads only the modules that its start needs', () => {
  const loaded = loadedWith('src/cluster/broker/thread.ts');
  assert.ok(loaded.includes('src/engine/log/segments/segment-log.ts'));
  for (const path of LAZY_MODULES) {
    assert.ok(existsSync(join(ROOT, path)), `${path} has moved`);
    assert.not(loaded.includes(path), `${path} is loaded at the start`);
  }
  assert.equal(
    loaded.filter((path) => path.startsWith('node:') && !BUILT_IN.has(path)),
    [],
  );
});

test('the thread is bundled into one file', () => {
  // Long lines are broken, even within strings.
  const text = readFileSync(THREAD, 'utf8').replaceAll('\\\n', '');
  const imported = Array.from(text.matchAll(/\brequire\("([^"]+)"\)/g), ([, specifier]) => specifier);
  assert.ok(imported.length > 0);
  assert.equal(
    imported.filter((specifier) => !BUILT_IN.has(specifier)),
    [],
  );
});

test.run();
