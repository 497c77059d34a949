import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { importCircles, importDirections, importExtensions } from './imports.ts';
import { treeOf } from './tree.ts';

/** Checks one file in a tree that has the files that it imports. */
function directionsOf(path: string, text: string): readonly string[] {
  return importDirections(treeOf({ 'src/errors.ts': '', 'native-free/some.ts': '', [path]: text }));
}

function isRejected(path: string, target: string): boolean {
  const text = `import type { x } from '${'../'.repeat(path.split('/').length - 1)}${target}';`;
  return importDirections(treeOf({ [target]: '', [path]: text })).length === 1;
}

test('a layer of the engine imports only those below it', () => {
  assert.ok(isRejected('src/engine/core/a.ts', 'src/engine/broker/b.ts'));
  assert.ok(isRejected('src/engine/core/a.ts', 'src/engine/log/b.ts'));
  assert.ok(isRejected('src/engine/common/a.ts', 'src/engine/core/b.ts'));
  assert.not(isRejected('src/engine/core/a.ts', 'src/engine/common/b.ts'));
});

test('a subject imports only those below it', () => {
  assert.ok(isRejected('src/engine/broker/a.ts', 'src/rpc/broker/b.ts'));
  assert.ok(isRejected('src/queue/client/a.ts', 'src/index.ts'));
  assert.ok(isRejected('src/utils/a.ts', 'src/engine/common/b.ts'));
  assert.not(isRejected('src/cli/a.ts', 'src/index.ts'));
});

test('broker, coordinator and client must not import each other', () => {
  const folders = ['broker', 'coordinator', 'client'];
  for (const folder of folders)
    for (const other of folders.filter((each) => each !== folder))
      assert.ok(isRejected(`src/engine/${folder}/a.ts`, `src/engine/${other}/b.ts`));
  assert.ok(isRejected('src/groups/client/a.ts', 'src/rpc/broker/b.ts'));
});

test('src must not import tests or benchmarks, which may import src', () => {
  assert.ok(isRejected('src/cli/a.ts', 'test/b.ts'));
  assert.ok(isRejected('src/engine/broker/a.ts', 'bench/b.ts'));
  assert.not(isRejected('bench/a.ts', 'src/engine/broker/b.ts'));
});

test('native-free must not import src or packages', () => {
  assert.is(directionsOf('native-free/a.ts', "import { x } from '../src/errors.ts';").length, 1);
  assert.is(directionsOf('native-free/a.ts', "import { x } from 'crc-32';").length, 1);
  assert.is(directionsOf('native-free/a.ts', "import { x } from 'node:nothing';").length, 1);
  assert.is(
    directionsOf('native-free/a.ts', "import { x } from 'node:buffer';\nimport './some.ts';").length,
    0,
  );
});

test('an import without the extension .ts or the prefix node: is found', () => {
  const text = "import a from './b';\nimport c from './b.js';\nimport d from 'fs';\nimport e from './b.ts';";
  assert.equal(importExtensions(treeOf({ 'src/a.ts': text })), [
    'src/a.ts:1: the import of ./b lacks the extension .ts',
    'src/a.ts:2: the import of ./b.js lacks the extension .ts',
    'src/a.ts:3: the import of fs lacks the prefix node:',
  ]);
});

test('a circle of imports is found and printed', () => {
  const a = "import { b } from './b.ts';";
  const b = "export { c } from './c.ts';";
  const c = "import { a } from './a.ts';";
  assert.equal(importCircles(treeOf({ 'src/a.ts': a, 'src/b.ts': b, 'src/c.ts': c })), [
    'src/a.ts:1: imports itself: src/a.ts -> src/b.ts -> src/c.ts -> src/a.ts',
  ]);
});

test('neither type imports nor import() make a circle', () => {
  const circlesOf = (text: string): readonly string[] =>
    importCircles(treeOf({ 'src/a.ts': "import './b.ts';", 'src/b.ts': text }));
  assert.is(circlesOf("import { a } from './a.ts';").length, 1);
  assert.equal(circlesOf("import type { a } from './a.ts';"), []);
  assert.equal(circlesOf("const c = () => import('./a.ts');"), []);
});

test.run();
