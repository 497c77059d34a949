// Runs the linters of `npm run lint` on planted violations. Their rules name paths, and a rule whose path is
// out of date would report nothing.
// real threads
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, posix } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const TIMEOUT_MS = 50_000;

/** The lines of each planted file, by its path. */
type Files = Readonly<Record<string, readonly string[]>>;

/** Runs a tool in a temporary project that has our configuration and the planted files. Returns its output. */
function run(files: Files, tool: string, args: readonly string[]): string {
  const project = realpathSync(mkdtempSync(join(tmpdir(), 'tidemark-lint-')));
  try {
    for (const path of ['.biome.jsonc', 'package.json', 'test/tidy'])
      cpSync(join(ROOT, path), join(project, path), {
        recursive: true,
        filter: (from) => !from.endsWith('.ts'),
      });
    symlinkSync(join(ROOT, 'node_modules'), join(project, 'node_modules'));
    for (const [path, lines] of Object.entries(files)) {
      assert.ok(existsSync(join(ROOT, dirname(path))), `${dirname(path)} has moved`);
      mkdirSync(join(project, dirname(path)), { recursive: true });
      writeFileSync(join(project, path), `${lines.join('\n')}\n`);
    }
    const options = { cwd: project, encoding: 'utf8', timeout: TIMEOUT_MS } as const;
    const { status, stdout, stderr } = spawnSync(join(ROOT, 'node_modules/.bin', tool), args, options);
    assert.is(status, 1, stderr);
    assert.is.not(stdout, '', stderr);
    return stdout.replaceAll(`${project}/`, '');
  } finally {
    rmSync(project, { recursive: true, force: true });
  }
}

/** A line of a planted file, and whether the rule has to report it. */
type Case = readonly [path: string, line: string, isReported: boolean];

/** Asserts that the rules whose names match report exactly the lines that they have to. */
function assertBiome(rules: RegExp, cases: readonly Case[]): void {
  const files: Record<string, string[]> = {};
  for (const [path, line] of cases) files[path] = [...(files[path] ?? []), line];
  const output = run(files, 'biome', ['lint', '--reporter=github', '--max-diagnostics=none']);
  const reported = [...output.matchAll(/^::(?:error|warning) title=(.+?),file=(.+?),line=(\d+)/gm)]
    .filter(([, rule, path]) => rules.test(rule) && path in files)
    .map(([, , path, line]) => `${path}: ${files[path][Number(line) - 1]}`);
  const expected = cases.filter(([, , isReported]) => isReported).map(([path, line]) => `${path}: ${line}`);
  assert.equal([...new Set(reported)].sort(), expected.sort());
}

function importOf(path: string, target: string, isReported: boolean): Case {
  return [path, `import type {} from '${posix.relative(dirname(path), target)}';`, isReported];
}

/** Returns the folders that contain TypeScript. */
function foldersIn(path: string): string[] {
  const files = readdirSync(join(ROOT, path), { recursive: true, encoding: 'utf8' });
  return [...new Set(files.flatMap((file) => /^([^/]+)\/.*\.ts$/.exec(file)?.[1] ?? []))].sort();
}

test('a subject imports only the subjects below it', () => {
  const toGroups = ['engine', 'rpc', 'transactions', 'groups'];
  const toCluster = [...toGroups, 'queue', 'kafka', 'monitor', 'cluster'];
  const allowed: Record<string, string[]> = {
    engine: [],
    rpc: ['engine'],
    transactions: ['engine', 'rpc'],
    groups: toGroups,
    queue: toGroups,
    kafka: toGroups,
    monitor: ['engine', 'queue'],
    console: toCluster,
    cluster: toCluster,
    'test-kit': toCluster,
    cli: [...toCluster, 'console'],
  };
  const subjects = Object.keys(allowed).sort();
  assert.equal(foldersIn('src'), subjects);
  const native = 'native-free/lz4/a.ts';
  assertBiome(/noRestrictedImports/, [
    ...subjects.flatMap((subject) => {
      const path = `src/${subject}/a.ts`;
      const others = subjects.filter((other) => other !== subject);
      return [
        ...others.map((other) => importOf(path, `src/${other}/b.ts`, !allowed[subject].includes(other))),
        importOf(path, 'src/index.ts', subject !== 'cli'),
        importOf(path, 'native-free/lz4/index.ts', false),
        importOf(path, 'test/b.ts', true),
        importOf(path, 'bench/b.ts', true),
      ];
    }),
    ['src/engine/broker/api/a.ts', "await import('../../../queue/broker/b.ts');", true],
    importOf('src/engine/broker/api/a.ts', 'src/index.ts', true),
    importOf('bench/a.ts', 'src/cli/b.ts', false),
    ...['common', 'workload', 'report', 'measure', 'peers'].flatMap((folder, index, folders) => [
      importOf(`bench/${folder}/a.ts`, 'bench/b.ts', true),
      ...folders.map((other, at) => importOf(`bench/${folder}/a.ts`, `bench/${other}/b.ts`, at > index)),
    ]),
    importOf(native, 'src/engine/common/b.ts', true),
    importOf(native, 'native-free/kernels/b.ts', false),
    [native, "import 'crc-32';", true],
    [native, "import 'crc-32/crc32c.js';", true],
    [native, "import 'node:util/types';", false],
    [native, "import './b.ts';", false],
  ]);
});

test('a folder imports neither a higher layer nor code of another thread', () => {
  const lower = ['common', 'core', 'log', 'platform', 'shared', 'pool', 'data-directory'];
  const allowed: Record<string, string[]> = {
    ...Object.fromEntries(lower.map((layer, index) => [layer, lower.slice(0, index)])),
    coordinator: lower,
    broker: lower.slice(0, -1),
    client: lower.slice(0, -2),
  };
  const layers = Object.keys(allowed).sort();
  assert.equal(foldersIn('src/engine'), layers);
  assertBiome(/plugin/, [
    ...layers.flatMap((layer) =>
      layers.map((other) =>
        importOf(
          `src/engine/${layer}/a.ts`,
          `src/engine/${other}/b.ts`,
          other !== layer && !allowed[layer].includes(other),
        ),
      ),
    ),
    importOf('src/engine/client/a.ts', 'src/engine/open-session.ts', true),
    ['src/engine/a.ts', "import './broker/b.ts';", true],
    ['src/engine/a.ts', "import './client/b.ts';", false],
    importOf('src/groups/core/a.ts', 'src/groups/broker/b.ts', true),
    importOf('src/kafka/protocol/a.ts', 'src/engine/platform/b.ts', true),
    importOf('src/kafka/main/a.ts', 'src/kafka/client/b.ts', true),
    importOf('src/kafka/main/a.ts', 'src/engine/coordinator/b.ts', false),
    importOf('src/kafka/broker/a.ts', 'src/kafka/main/b.ts', true),
    importOf('src/queue/client/a.ts', 'src/rpc/client/b.ts', false),
    ['src/queue/client/a.ts', "await import('../broker/b.ts');", true],
    ['src/queue/client/a.ts', "type B = typeof import('../broker/b.ts');", true],
  ]);
});

test('time, randomness, I/O and blocking waits are only where they may be', () => {
  const effects = [
    'Date.now();',
    'new Date();',
    'performance.now();',
    'process.hrtime.bigint();',
    'Math.random();',
    'crypto.randomUUID();',
    'globalThis.crypto.getRandomValues(a);',
    'setTimeout(f, 1);',
    'globalThis.setInterval(f, 1);',
    'const timers = { setImmediate };',
    'console.log(1);',
    "import { readFileSync } from 'node:fs';",
    "import { open } from 'node:fs/promises';",
    "import { connect } from 'node:net';",
    "import { Worker } from 'node:worker_threads';",
    "import { randomBytes } from 'node:crypto';",
    "export { request } from 'node:http';",
    "await import('node:tls');",
  ];
  const harmless = [
    "import type { Worker } from 'node:worker_threads';",
    "import { createHash } from 'node:crypto';",
    'const at = new Date(stamp);',
    'Math.floor(1); process.cwd(); host.setTimeout(f); clock.performance.now();',
    'interface Host { setTimeout(f: () => void): void }',
    'Atomics.store(a, 0, 0); Atomics.notify(a, 0);',
    "import { setInterval } from './timers.ts'; setInterval(f, 1);",
  ];
  const waits = ['Atomics.wait(a, 0, 0);', 'Atomics.waitAsync(a, 0, 0);'];
  const each = (folders: string[], lines: string[], isReported: boolean): Case[] =>
    folders.flatMap((folder) => lines.map((line): Case => [`${folder}/a.ts`, line, isReported]));
  const pure = [
    'src/engine/core',
    'src/engine/client',
    'src/groups/core',
    'src/kafka/protocol',
    'native-free/lz4',
  ];
  assertBiome(/plugin|noRestrictedGlobals/, [
    ...each(pure, [...effects, ...waits], true),
    ...each(['src/engine/log'], harmless, false),
    ...each(['src/engine/platform', 'src/cli', 'bench'], effects, false),
    // Tests have their own rule for Math.random.
    ...each(
      ['test'],
      effects.filter((line) => line !== 'Math.random();'),
      false,
    ),
    ...each(['src/engine/platform', 'src/cli'], waits, true),
    ...each(['test', 'bench'], waits, false),
    ['src/queue/core/a.ts', "import * as crypto from 'node:crypto'; crypto.randomInt(1);", true],
    ['native-free/sharedarraybuffer-utils/bell.ts', waits[0], false],
  ]);
});

test('import cycles, incomplete imports, skipped tests and syntax that cannot be erased are reported', () => {
  const rules =
    /plugin|no(ImportCycles|Debugger|Enum|Namespace|DefaultExport|ParameterProperties)|use(ImportExtensions|NodejsImportProtocol)/;
  assertBiome(rules, [
    ['src/cli/a.ts', "import { b } from './b.ts'; export const a = b;", true],
    ['src/cli/b.ts', "import { a } from './a.ts'; export const b = a;", true],
    ['src/cli/c.ts', "import type { D } from './d.ts'; export type C = D[];", true],
    ['src/cli/d.ts', "import type { C } from './c.ts'; export type D = C[];", true],
    ['src/cli/e.ts', "import { a } from './a.ts';", false],
    ['src/cli/e.ts', "import { b } from './b';", true],
    ['src/cli/e.ts', "import { join } from 'path';", true],
    ['src/cli/e.ts', 'enum A { B }', true],
    ['src/cli/e.ts', 'namespace N { export const b = 1; }', true],
    ['src/cli/e.ts', 'export default function f() {}', true],
    ['src/cli/e.ts', 'class C { constructor(private readonly b: number) {} }', true],
    ['test/a.ts', 'debugger;', true],
    ['test/a.ts', "test.only('a', f);", true],
    ['test/a.ts', "mine.only('a', f);", true],
    ['test/a.ts', "test.skip('b', f);", true],
    ['test/a.ts', "suite.skip('b', f);", true],
    ['test/a.ts', 'const chosen = found ? test : test.skip; bytes.skip(3);', false],
  ]);
});

test('dropped promises are reported, except on the threads of brokers', () => {
  assertBiome(/plugin/, [
    ['src/queue/client/a.ts', 'void f();', true],
    ['src/queue/client/a.ts', 'on(() => void a?.f());', true],
    ['src/queue/client/a.ts', 'f().then(g);', true],
    ['src/queue/client/a.ts', 'f().then(g, h); f().then(g).catch(h); await f().then(g);', false],
    ['src/queue/broker/a.ts', 'void f();', false],
  ]);
});

test('random choices of tests that do not derive from the seed are reported', () => {
  assertBiome(/plugin/, [
    ['test/a.ts', 'Math.random();', true],
    ['test/a.ts', "import * as fc from 'fast-check';", true],
    ['test/a.ts', "import * as seeded from './tools/fast-check.ts';", false],
    ['test/tools/fast-check.ts', "import { configureGlobal } from 'fast-check';", false],
  ]);
});

test('files and exports that nothing uses, or only tests, are reported', () => {
  const files = {
    'src/index.ts': ["export { used } from './cli/a.ts';"],
    'src/cli/a.ts': [
      'export const forTest = 1;',
      'export const local = 2;',
      'export type Named = number;',
      'export const used: Named = forTest + local;',
      'export const onlyTested = 3;',
      'export type Unused = string;',
    ],
    'src/cli/tested.ts': [],
    'src/cli/orphan.ts': [],
    'native-free/lz4/orphan.ts': [],
    'bench/orphan.ts': [],
    'test/orphan.ts': [],
    'test/a.test.ts': [
      "import { forTest, onlyTested } from '../src/cli/a.ts';",
      "import '../src/cli/tested.ts';",
      'console.log(forTest, onlyTested);',
    ],
  };
  const unused = (...args: string[]): string[] => {
    const output = run(files, 'knip', ['-c', 'test/tidy/knip.mjs', '--reporter', 'json', ...args]);
    const issues: Record<string, { name: string }[]>[] = JSON.parse(output).issues;
    return issues
      .flatMap(({ files, exports, types }) => [...files, ...exports, ...types].map(({ name }) => name))
      .sort();
  };
  const orphans = Object.keys(files).filter((path) => path.endsWith('orphan.ts'));
  assert.equal(unused(), [...orphans, 'local', 'Unused'].sort());
  assert.equal(unused('--production'), ['Unused', 'onlyTested', 'src/cli/orphan.ts', 'src/cli/tested.ts']);
});

test.run();
