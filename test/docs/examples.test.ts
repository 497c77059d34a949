// time limit: 180 s
// only in test:all: it runs all examples of the documentation
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { examplesOf, listPages, readPage, runExample } from '../tools/examples.ts';

/** Pages whose programs need other tools. test-kit.test.ts and processes.test.ts run and count them. */
const RUN_ELSEWHERE = ['kafka/testing.md', 'operations/processes.md'];

/** Asserted so that no example stops running unnoticed, for example when its page moves. */
const EXAMPLE_COUNT = 38;

const examples = listPages()
  .filter((path) => !RUN_ELSEWHERE.includes(path))
  .flatMap((path) =>
    examplesOf(readPage(path)).map((example, n) => ({ ...example, name: `example ${n + 1} of ${path}` })),
  );

test('all examples are found', () => {
  assert.is(examples.length, EXAMPLE_COUNT);
});

test('only the pages of security.test.ts and cli.test.ts show the output of commands', () => {
  const pages = listPages().filter((path) =>
    examplesOf(readPage(path), 'sh').some(({ output }) => output !== undefined),
  );
  assert.equal(pages, ['kafka/security.md', 'reference/cli.md']);
});

for (const { name, program, output } of examples) {
  test(`${name} prints what the page says`, async () => {
    const printed = await runExample(program);
    // The output of node:test contains durations, so only its exit code is checked.
    if (!program.includes("'node:test'")) assert.is(printed, output);
  });
}

test.run();
