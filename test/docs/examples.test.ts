// time limit: 360 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { compileExample, examplesOf, listPages, readPage, runExample } from '../tools/examples.ts';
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
const EXAMPLE_COUNT = 69;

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

const outputOf = inPairs(examples, async ({ program, isTyped }) => {
  const project = IMPORTS_FRAMEWORK.test(program) ? cacheOf('frameworks') : undefined;
  return runExample(isTyped ? await compileExample(program, project) : program, project);
});

for (const [index, { name, program, output }] of examples.entries()) {
  (IMPORTS_FRAMEWORK.test(program) ? testWithFrameworks : test)(
    `${name} prints what the page says`,
    async () => {
      const printed = await outputOf(index);
      // The output of node:test contains durations, so only its exit code is checked.
      if (!program.includes("'node:test'")) assert.is(printed, output);
    },
  );
}

test.run();
