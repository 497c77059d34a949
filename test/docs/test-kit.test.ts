// time limit: 300 s
// real threads
// Runs the guide's examples. vitest and jest are installed for that, because their many packages are needed nowhere else.
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ProgramEnd, runProgram } from '../interop/programs.ts';
import { examplesOf, readPage, runExample } from '../tools/examples.ts';
import { install, installPackage } from '../tools/installing.ts';
import { testUnless } from '../tools/platform.ts';
import { sampleOf } from '../tools/quick.ts';

const RUN_LIMIT_MS = 60_000;

const root = fileURLToPath(new URL('../../../', import.meta.url));
const examples = examplesOf(readPage('kafka/testing.md'));
const [first, withNodeTest, withJest, vitestImports, waiting, withChild] = examples;
/** The page shows only the lines that replace the first two of the example for Jest. */
const withVitest = vitestImports.program + withJest.program.split('\n').slice(2).join('\n');

/** Jest's tests have classes Date, RegExp and Error of their own. */
const QUEUE_IN_JEST = `
const { Cluster, openQueue } = require('tidemark');

test('a program that uses the package itself can be tested', async () => {
  const tasks = await openQueue('tasks', { durability: 'memory', attempts: 1 });
  tasks.process(() => { throw new Error('no'); }).on('failed', () => {});
  const id = await tasks.send('a');
  await expect(tasks.result(id)).rejects.toMatchObject({ code: 'JOB_FAILED' });
  expect((await tasks.get(id)).errors).toMatchObject([{ name: 'Error', message: 'no' }]);
  await tasks.close();

  const cluster = await Cluster.start({ durability: 'memory' });
  await cluster.producer().send('orders', { value: 'a teapot' });
  const consumer = cluster.consumer({ topics: /^orders/, from: new Date(0) });
  for await (const { value } of consumer) {
    expect(String(value)).toBe('a teapot');
    break;
  }
  await cluster.close();
});`;

/** Starts each kind of Tidemark's threads, and writes files with them. */
const EVERYTHING_IN_VITEST = `
import { mkdtempSync } from 'node:fs';
import { Cluster, openQueue } from 'tidemark';
import { startKafka } from 'tidemark/test';
import { expect, test } from 'vitest';

test('a queue, a cluster and a Kafka work', { timeout: 50_000 }, async () => {
  const tasks = await openQueue('tasks', { dataDir: mkdtempSync('queue-') });
  tasks.process(({ value }) => value + 1);
  expect(await tasks.result(await tasks.send(1))).toBe(2);
  await tasks.close();

  const cluster = await Cluster.start({ brokers: 3, dataDir: mkdtempSync('log-') });
  await cluster.producer().send('orders', { partition: 0, value: 'a teapot' });
  const { records } = await cluster.read('orders', { partition: 0, offset: 0 });
  expect(records.map(({ value }) => String(value))).toEqual(['a teapot']);
  await cluster.close();

  const kafka = await startKafka({ topics: { orders: 3 } });
  expect(await kafka.records('orders')).toEqual([]);
  await kafka.close();
});`;

test('the first example prints what the guide says', async () => {
  assert.is(await runExample(first.program), first.output);
});

test('the example that waits prints what the guide says', async () => {
  assert.is(await runExample(waiting.program), waiting.output);
});

test('the example with a child process prints what the guide says', async () => {
  assert.is(await runExample(withChild.program), withChild.output);
});

test('the example for node:test passes', () =>
  inDirectory(join(root, 'dist'), async (directory) => {
    writeFileSync(join(directory, 'example.mjs'), withNodeTest.program);
    const args = ['--test', '--test-reporter=tap', 'example.mjs'];
    const end = await runProgram(process.execPath, args, RUN_LIMIT_MS, directory);
    assertPassed(end, /^# pass 1$/m);
  }));

for (const { name, files, args } of sampleOf(
  [
    {
      name: 'vitest',
      files: { 'example.test.mjs': withVitest },
      args: ['node_modules/vitest/vitest.mjs', 'run', '--reporter=json'],
    },
    {
      name: 'jest',
      files: { 'example.test.js': withJest.program, 'queue.test.js': QUEUE_IN_JEST },
      args: ['node_modules/jest/bin/jest.js', '--json'],
    },
  ],
  1,
)) {
  const directory = mkdtempSync(join(tmpdir(), `tidemark-${name}-`));
  const obstacle = await install(name, directory);
  const title = `the example for ${name} passes with the package as users get it`;
  if (obstacle !== undefined) console.log(`skipped: ${title}: ${obstacle}`);
  (obstacle === undefined ? test : test.skip)(title, async () => {
    await installPackage(directory);
    const programs = Object.entries(files);
    for (const [file, program] of programs) writeFileSync(join(directory, file), program);
    const end = await runProgram(process.execPath, args, RUN_LIMIT_MS, directory);
    assertPassed(end, new RegExp(`"numPassedTests":${programs.length},`));
  });
  for (const pool of name === 'vitest' ? ['forks', 'threads', 'vmThreads'] : [])
    testUnless(obstacle)(`two files run at the same time in Vitest's pool ${pool}`, async () => {
      if (!existsSync(join(directory, 'node_modules/tidemark'))) await installPackage(directory);
      for (const file of ['one', 'other'])
        writeFileSync(join(directory, `${file}.pool.test.mjs`), EVERYTHING_IN_VITEST);
      const inPool = [...args, `--pool=${pool}`, '--maxWorkers=2', '.pool.test'];
      assertPassed(
        await runProgram(process.execPath, inPool, RUN_LIMIT_MS, directory),
        /"numPassedTests":2,/,
      );
    });
  test.after(() => rmSync(directory, { recursive: true, force: true }));
}

test('the page has no example besides those that run here', () => {
  assert.is(examples.length, 6);
});

test.run();

async function inDirectory(parent: string, use: (directory: string) => Promise<void>): Promise<void> {
  const directory = mkdtempSync(join(parent, 'example-'));
  try {
    await use(directory);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

function assertPassed({ code, output, errors }: ProgramEnd, passed: RegExp): void {
  assert.is(code, 0, `${output}${errors}`);
  assert.match(output, passed);
}
