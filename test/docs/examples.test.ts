// time limit: 360 s
// real threads
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topLevelNames } from '../tidy/house.ts';
import {
  compileExample,
  exampleDirectory,
  examplesOf,
  listPages,
  readmeExamples,
  readPage,
  runExample,
} from '../tools/examples.ts';
import { cacheOf, installCached } from '../tools/installing.ts';
import { testUnless } from '../tools/platform.ts';
import { inPairs } from './in-pairs.ts';

/** Pages whose programs need other tools or each other. Their own test files run and count them. */
const RUN_ELSEWHERE = [
  'kafka/testing.md',
  'operations/processes.md',
  'queue/backends.md',
  'queue/development.md',
  'queue/nestjs.md',
  'queue/nextjs.md',
  'queue/web-server.md',
];

/** Asserted so that no example stops running unnoticed, for example when its page moves. */
const EXAMPLE_COUNT = 72;

const IMPORTS_FRAMEWORK = /from 'express'/;
const testWithFrameworks = testUnless(await installCached('frameworks'));

const examples = listPages()
  .filter((path) => !RUN_ELSEWHERE.includes(path))
  .flatMap((path) => {
    const page = readPage(path);
    // A TypeScript block without output is a fragment.
    const typed = examplesOf(page, 'ts').filter(({ output }) => output !== undefined);
    return [...examplesOf(page), ...typed].map((example, n) => ({
      ...example,
      isTyped: typed.includes(example),
      name: `example ${n + 1} of ${path}`,
    }));
  });

test('all examples are found', () => {
  assert.is(examples.length, EXAMPLE_COUNT);
});

test('every page about queues says that delivery is at least once', () => {
  const silent = listPages().filter(
    (path) => path.startsWith('queue/') && !/at\s+least\s+once/.test(readPage(path)),
  );
  assert.equal(silent, []);
});

test('only the pages of security.test.ts, brokers.test.ts and cli.test.ts show the output of commands', () => {
  const pages = listPages().filter((path) =>
    examplesOf(readPage(path), 'sh').some(({ output }) => output !== undefined),
  );
  assert.equal(pages, ['kafka/security.md', 'operations/brokers.md', 'reference/cli.md']);
});

type Example = (typeof examples)[number];

const testOf = ({ program }: Example) => (IMPORTS_FRAMEWORK.test(program) ? testWithFrameworks : test);
const usesFiles = ({ program }: Example): boolean => /dataDir|'node:fs/.test(program);

async function run({ program, isTyped }: Example, cwd?: string): Promise<string> {
  const project = IMPORTS_FRAMEWORK.test(program) ? cacheOf('frameworks') : undefined;
  return runExample(isTyped ? await compileExample(program, project) : program, project, cwd);
}

const withoutFiles = examples.filter((example) => !usesFiles(example));
const outputOf = inPairs(withoutFiles, run);

for (const [index, example] of withoutFiles.entries()) {
  testOf(example)(`${example.name} prints what the page says`, async () => {
    const printed = await outputOf(index);
    // The output of node:test contains durations, so only its exit code is checked.
    if (!example.program.includes("'node:test'")) assert.is(printed, example.output);
  });
}

const withFiles = [
  ...readmeExamples().map((example, n) => ({
    ...example,
    isTyped: false,
    name: `example ${n + 1} of the first page`,
  })),
  ...examples,
].filter(usesFiles);

/** A reader runs all examples in one folder, so each example finds the files that the earlier ones have left. */
let folder: string;
test.before(() => {
  folder = exampleDirectory();
});
test.after(() => rmSync(folder, { recursive: true, force: true }));

for (const example of withFiles) {
  testOf(example)(`${example.name} prints what the page says, after the earlier examples`, async () => {
    assert.is(await run(example, folder), example.output);
  });
}

// The second pass may print other ids and offsets.
for (const example of withFiles) {
  testOf(example)(`${example.name} runs again in the same folder`, async () => {
    assert.ok(await run(example, folder));
  });
}

test('git, the linter and the checks of the tree ignore what the examples leave in a clone', () => {
  const read = (name: string): string => readFileSync(new URL(`../../../${name}`, import.meta.url), 'utf8');
  const programs = read('README.md').match(/(?<=`node )[\w.]+/g) ?? [];
  assert.equal(programs, ['try.mjs']);
  const left = [...programs, ...readdirSync(folder)];
  for (const name of left) {
    assert.ok(read('.gitignore').split('\n').includes(`/${name}`), name);
    assert.ok(read('.biome.jsonc').includes(`"!${name}"`), name);
  }
  assert.equal(topLevelNames(left), []);
});

test('an example that damages, links or backs up files does so in a temporary directory', () => {
  for (const { name, program } of withFiles) {
    if (!/\b(rmSync|writeFileSync|symlinkSync|backup)\(/.test(program)) continue;
    assert.ok(program.includes('mkdtempSync(') && !program.includes("dataDir: '"), name);
  }
});

test.run();
