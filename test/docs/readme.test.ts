// The first page promises a program that runs as it stands.
// real threads
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topLevelNames } from '../tidy/house.ts';
import { examplesOf, runExample } from '../tools/examples.ts';
import { oneIfQuick } from '../tools/quick.ts';

const page = readFileSync(new URL('../../../README.md', import.meta.url), 'utf8');

const examples = examplesOf(page).map(({ program }) => {
  const [, printed] = /console\.log\(.*\); \/\/ (.+)\n/.exec(program) ?? [];
  return { program, output: `${printed}\n` };
});

test('the examples of the first page print what their comments say', async () => {
  assert.is(examples.length, 3);
  for (const { program, output } of oneIfQuick(examples)) assert.is(await runExample(program), output);
});

test('git and the checks of the tree ignore the files that the examples leave in a clone', () => {
  const left = page.match(/(?<=dataDir: '\.\/|`node )[\w.]+/g) ?? [];
  assert.equal(left, ['try.mjs', 'data']);
  const ignored = readFileSync(new URL('../../../.gitignore', import.meta.url), 'utf8').split('\n');
  for (const name of left) assert.ok(ignored.includes(`/${name}`), name);
  assert.equal(topLevelNames(left), []);
});

test('a CommonJS program gets the package with require()', async () => {
  const program = `
    const { openQueue } = require('tidemark');
    openQueue('q', { durability: 'memory' }).then((queue) => queue.close()).then(() => console.log('closed'));`;
  const options = { cwd: fileURLToPath(new URL('../../../', import.meta.url)), timeout: 30_000 };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, ['-e', program], options);
  assert.equal([stdout, stderr], ['closed\n', '']);
});

test.run();
