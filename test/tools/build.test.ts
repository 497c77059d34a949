// Runs src/build/build.mjs in a small tree with the tools of this project.
// real threads
// time limit: 120 s
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';

const project = dirname(dirname(dirname(dirname(fileURLToPath(import.meta.url)))));
const root = mkdtempSync(join(tmpdir(), 'tidemark-build-'));
const KERNEL = 'native-free/kernels/assembly/index.ts';
const COPIED = [
  ...['src/build/build.mjs', 'src/build/public-types.mjs', 'src/build/require.cjs'],
  ...['tsconfig.json', 'package.json', 'native-free/kernels/asconfig.json'],
];
/** The modules that the build puts into the package. */
const ENTRIES = Array.from(
  readFileSync(join(project, 'src/build/build.mjs'), 'utf8').matchAll(
    /'((?:src|native-free)\/[\w./-]+\.ts)'/g,
  ),
  ([, path]) => path,
);

function write(path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), text);
}

function built(path: string): string {
  return readFileSync(join(root, 'dist', path), 'utf8');
}

function build(...args: string[]): number | null {
  return spawnSync(process.execPath, ['src/build/build.mjs', ...args], { cwd: root, encoding: 'utf8' })
    .status;
}

/** The time of the last write shows whether a build has touched a file. */
function writtenMs(path: string): number {
  return statSync(join(root, 'dist', path)).mtimeMs;
}

test.before(() => {
  for (const path of COPIED) cpSync(join(project, path), join(root, path));
  symlinkSync(join(project, 'node_modules'), join(root, 'node_modules'));
  for (const path of ENTRIES) write(path, 'export {};\n');
  write('src/number.ts', 'export const number: number = 1;\n');
  write('src/cluster/broker/thread.ts', "import { number } from '../../number.ts';\nconsole.log(number);\n");
  for (const name of ['main.tsx', 'page.css']) write(`src/console/page/${name}`, '');
  write('src/console/page/index.html', '<style></style><script></script>');
  write('test/old.test.ts', 'export {};\n');
  write('bench/main.ts', 'export {};\n');
  write(KERNEL, 'export function one(): i32 { return 1; }\n');
});

test.after(() => rmSync(root, { recursive: true, force: true }));

test('a clean build writes all files, and the next build none', () => {
  assert.is(build('--clean'), 0);
  assert.match(built('package/broker-thread.cjs'), 'log(1)');
  const files = ['package/broker-thread.cjs', 'src/number.js', 'native-free/kernels/kernels.wasm'];
  const before = files.map(writtenMs);
  assert.is(build(), 0);
  assert.equal(files.map(writtenMs), before);
});

test('a changed source is rebuilt, also in the bundle of a thread, and the kernels are not', () => {
  const kernelsMs = writtenMs('native-free/kernels/kernels.wasm');
  write('src/number.ts', 'export const number: number = 2;\n');
  assert.is(build(), 0);
  assert.match(built('src/number.js'), 'number = 2');
  assert.match(built('package/broker-thread.cjs'), 'log(2)');
  assert.is(writtenMs('native-free/kernels/kernels.wasm'), kernelsMs);
});

test('a build of the modules compiles only the changed file, and leaves the package and the types for later', () => {
  const untouched = ['package/broker-thread.cjs', 'src/index.js'];
  const before = untouched.map(writtenMs);
  write('src/number.ts', 'export const number: string = 3;\n');
  assert.is(build('modules'), 0);
  assert.match(built('src/number.js'), 'number = 3');
  assert.equal(untouched.map(writtenMs), before);
  assert.is(build('package'), 0);
  assert.match(built('package/broker-thread.cjs'), 'log(3)');
  assert.is(build(), 1);
  write('src/number.ts', 'export const number: number = 2;\n');
});

test('changed kernels are compiled into the package, from which the modules load them', () => {
  const before = built('package/kernels.wasm');
  write(KERNEL, 'export function one(): i32 { return 11; }\n');
  assert.is(build('modules'), 0);
  assert.is.not(built('package/kernels.wasm'), before);
});

test('changed compiler options apply to files that have not changed', () => {
  const options = readFileSync(join(root, 'tsconfig.json'), 'utf8');
  assert.match(built('src/number.js'), 'sourceMappingURL');
  write('tsconfig.json', options.replace('"sourceMap": true', '"sourceMap": false'));
  assert.is(build(), 0);
  assert.not.match(built('src/number.js'), 'sourceMappingURL');
  write('tsconfig.json', options);
});

test('the built files of a removed source are deleted', () => {
  rmSync(join(root, 'test/old.test.ts'));
  assert.is(build(), 0);
  for (const ending of ['.js', '.js.map'])
    assert.not(existsSync(join(root, `dist/test/old.test${ending}`)), ending);
});

test('a file that is missing in dist/ is rebuilt', () => {
  rmSync(join(root, 'dist/src/number.js'));
  assert.is(build(), 0);
  assert.match(built('src/number.js'), 'number = 2');
});

test('a version of Node.js that the package does not support is rejected, with those that it does', () => {
  const args = ['--no-experimental-require-module', 'src/build/build.mjs'];
  const { status, stderr } = spawnSync(process.execPath, args, { cwd: root, encoding: 'utf8' });
  assert.is(status, 1);
  const { engines } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  assert.match(stderr, engines.node);
});

test('without the compilers, the build names a command that installs them even with NODE_ENV=production', () => {
  renameSync(join(root, 'node_modules'), join(root, 'hidden'));
  const { status, stderr } = spawnSync(process.execPath, ['src/build/build.mjs'], {
    cwd: root,
    encoding: 'utf8',
  });
  renameSync(join(root, 'hidden'), join(root, 'node_modules'));
  assert.is(status, 1);
  assert.match(stderr, 'npm ci --include=dev');
});

test('after a failed build the next one builds again, even if the sources were restored', () => {
  const text = readFileSync(join(root, 'src/number.ts'), 'utf8');
  write('src/number.ts', "export const number: number = 'three';\n");
  assert.is(build(), 1);
  assert.is(build(), 1);
  write('src/number.ts', text);
  assert.is(build(), 0);
  assert.match(built('src/number.js'), 'number = 2');
});

test.run();
