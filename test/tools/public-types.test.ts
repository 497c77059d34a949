// needs the package: it reads the published types
// Compares the types that users see with those that are stored, so that a review shows each change, and with
// the documentation's tables of options and events.
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { listPages, namesIn, readPage } from './examples.ts';

const root = fileURLToPath(new URL('../../../', import.meta.url));
const STORED = join(root, 'src/build/public-types.txt');
const DIFFERENCES_SHOWN = 10;

function typesOf(entry: string, name: string): string {
  const text = readFileSync(join(root, 'dist/package', `${name}.d.cts`), 'utf8');
  return `// What programs import from '${entry}'.\n\n${text}`;
}

const types = [
  typesOf('tidemark', 'index'),
  typesOf('tidemark/test', 'test'),
  typesOf('tidemark/console', 'console'),
].join('\n');
const pages = listPages().map(readPage).join('\n');

/** The lines of `text` that `other` does not have. */
function linesOnlyIn(text: string, other: string, mark: string): string[] {
  const known = new Set(other.split('\n'));
  const lines = text.split('\n').filter((line) => !known.has(line));
  return lines.slice(0, DIFFERENCES_SHOWN).map((line) => `${mark} ${line}`);
}

test('the public types are those in src/build/public-types.txt', () => {
  if (process.env.STORE !== undefined) writeFileSync(STORED, types);
  const stored = readFileSync(STORED, 'utf8');
  const differences = [...linesOnlyIn(stored, types, '-'), ...linesOnlyIn(types, stored, '+')].join('\n');
  const hint = 'If the public types are to change, store them with: STORE=1 npm test -- public-types';
  assert.ok(types === stored, `${hint}\n${differences}`);
});

/** The names of the members of a public interface or class, without those that it inherits. */
function membersOf(type: string): string[] {
  const [, body] =
    new RegExp(`(?:interface|class) ${type}\\b[^\\n]*\\{\\n(.*?)\\n\\}`, 's').exec(types) ?? [];
  return Array.from(body.matchAll(/^ {4}(?:readonly |get )?(\w+)\??[:(]/gm), ([, name]) => name);
}

for (const [header, type] of [
  ['option of `Cluster.start`', 'ClusterOptions'],
  ['option of `connect({ dataDir })`', 'DirectoryOptions'],
  ['option of `http`', 'HttpOptions'],
  ['option of `createConsole`', 'ConsoleOptions'],
  ['option of `producer`', 'ProducerOptions'],
  ['option of `read`', 'ReadOptions'],
  ['option of `consumer`', 'ConsumerOptions'],
  ['option of `run`', 'RunOptions'],
  ['option of `openQueue`', 'OpenQueueOptions'],
  ['option of `send`', 'SendOptions'],
  ['option of `process`', 'ProcessOptions'],
  ['option of `startKafka`', 'KafkaOptions'],
  ['member of the result', 'TestKafka'],
  ['cluster event', 'ClusterEvents'],
  ['consumer event', 'ConsumerEvents'],
  ['queue event', 'QueueEvents'],
  ['worker event', 'WorkerEvents'],
]) {
  test(`the table "${header}" has every member of ${type}`, () => {
    assert.equal(namesIn(pages, header).sort(), membersOf(type).sort());
  });
}

/**
 * The collected types of a package that exports src/index.ts and src/kit.ts, built with these declaration
 * files.
 */
async function collect(files: Readonly<Record<string, string>>): Promise<Map<string, string>> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-types-'));
  try {
    mkdirSync(join(directory, 'src'));
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, 'src', name), text);
    const { publicTypes } = await import(
      new URL('../../../src/build/public-types.mjs', import.meta.url).href
    );
    return new Map(publicTypes(directory, { index: 'src/index.ts', kit: 'src/kit.ts' }));
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

const KIT = "import { Log } from './log.ts';\nexport declare function open(): Log;\n";

test('what the types refer to is collected, and what one entry exports, the next imports', async () => {
  const types = await collect({
    'index.d.ts': "export { Log } from './log.ts';\n",
    'log.d.ts': [
      "import type { Size } from './size.ts';",
      '/** Its text names Unused. */',
      'export declare class Log {\n    size: Size;\n    [brand]: true;\n}',
      'declare const brand: unique symbol;',
      'export type Unused = 1;\n',
    ].join('\n'),
    'size.d.ts':
      'declare const sizes: {\n    small: 1;\n};\nexport type Size = keyof typeof sizes;\nexport {};\n',
    'kit.d.ts': KIT,
  });
  const index = types.get('index') ?? '';
  assert.match(index, /\/\*\* Its text names Unused\. \*\/\nexport declare class Log/);
  assert.match(index, /^type Size = keyof typeof sizes;$/m);
  assert.match(index, /^declare const sizes: \{$/m);
  assert.match(index, /^declare const brand: unique symbol;$/m);
  assert.not.match(index, 'type Unused');
  assert.match(types.get('kit') ?? '', "import { Log } from './index.cjs';");
});

test('a class that an entry exports as a type is not exported as a value', async () => {
  const types = await collect({
    'index.d.ts': "export type { Log } from './log.ts';\nexport { type Reader, Writer } from './log.ts';\n",
    'log.d.ts': ['Log', 'Reader', 'Writer'].map((name) => `export declare class ${name} {\n}\n`).join(''),
    'kit.d.ts': KIT,
  });
  assert.equal(types.get('index')?.match(/^export .*/gm), [
    'export type { Log };',
    'export type { Reader };',
    'export declare class Writer {',
    'export {};',
  ]);
});

test('two declarations of one name are rejected', async () => {
  const files = {
    'index.d.ts': "export { Log } from './log.ts';\nexport { size } from './size.ts';\n",
    'log.d.ts': 'type Size = 1;\nexport declare class Log {\n    size: Size;\n}\n',
    'size.d.ts': 'type Size = 2;\nexport declare const size: Size;\n',
    'kit.d.ts': KIT,
  };
  const rejection = await collect(files).then(
    () => undefined,
    (error: Error) => error.message,
  );
  assert.match(rejection ?? '', /Size.*log\.ts.*size\.ts/);
});

test('a comment between the members of a union stays with its statement', async () => {
  const size = "export type Size = 'small'\n/** The other. */\n | 'large';\n";
  const types = await collect({
    'index.d.ts': "export { Name } from './size.ts';\n",
    'size.d.ts': `${size}export type Name = string;\n`,
    'kit.d.ts': "export { Size } from './size.ts';\n",
  });
  assert.not.match(types.get('index') ?? '', 'large');
  assert.match(types.get('kit') ?? '', size);
});

test.run();
