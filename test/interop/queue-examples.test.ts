// Runs the examples of the queue's guide with the one line changed that moves a queue to BullMQ.
// only in interop: it needs Redis
// time limit: 180 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { inPairs } from '../docs/in-pairs.ts';
import { examplesOf, listPages, readPage, runExample, tableOf } from '../tools/examples.ts';
import { sharedServers, testWith } from './servers.ts';

/** The programs of these pages need a framework or a tool, or are on BullMQ already. */
const LEFT_OUT = ['backends.md', 'development.md', 'nestjs.md', 'nextjs.md', 'web-server.md'];
const STORAGE = /dataDir: '.\/data'(, durability: '\w+')?|durability: 'memory'/g;

/** Each example has the link to its section. */
const examples = listPages()
  .flatMap((path) => /^queue\/(.*)/.exec(path)?.[1] ?? [])
  .filter((page) => !LEFT_OUT.includes(page))
  .flatMap((page) =>
    readPage(`queue/${page}`)
      .split(/^(?=## )/m)
      .flatMap((section) => {
        const heading = /^## (.*)/.exec(section)?.[1];
        const anchor = heading
          ?.toLowerCase()
          .replace(/[^\w -]/g, '')
          .replaceAll(' ', '-');
        return examplesOf(section).map((example) => ({
          ...example,
          link: anchor ? `${page}#${anchor}` : page,
        }));
      }),
  );
const listed = tableOf(readPage('queue/backends.md'), 'example').map(([cell]) => /\((.*)\)/.exec(cell)?.[1]);
/** The others start a cluster, whose queues have no option `backend`. */
const opening = examples.filter(({ program }) => program.includes('openQueue('));

const serverOf = sharedServers();
const outputOf = inPairs(opening, async (example) => {
  const options = JSON.stringify({
    connection: (await serverOf('Redis')).url,
    prefix: `example${opening.indexOf(example)}`,
  });
  const program = example.program.replace(STORAGE, `backend: bullmq(${options})`);
  assert.is.not(program, example.program);
  return runExample(`import { bullmq } from 'tidemark/bullmq';\n${program}`);
});

test('backends.md lists only examples that exist, and all that start a cluster', () => {
  const missing = listed.filter((link) => !examples.some((example) => example.link === link));
  const unlisted = examples.filter((example) => !opening.includes(example) && !listed.includes(example.link));
  assert.equal([missing, unlisted], [[], []]);
});

for (const [index, { link, program, output }] of opening.entries())
  if (listed.includes(link))
    testWith('Redis')(`the example of ${link} does not work on Redis, as backends.md says`, async () => {
      const printed = await outputOf(index).catch((error) => assert.match(error.message, 'UNSUPPORTED'));
      assert.is.not(printed, output);
    });
  else
    testWith('Redis')(`the example of ${link} prints on Redis what the page says`, async () => {
      const printed = await outputOf(index);
      // The output of node:test contains durations, so only its exit code is checked.
      if (!program.includes("'node:test'")) assert.is(printed, output);
    });

test.run();
