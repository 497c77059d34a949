// The first page promises a program that runs as it stands.
// real threads
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { readmeExamples, runExample } from '../tools/examples.ts';
import { oneIfQuick } from '../tools/quick.ts';

const examples = readmeExamples();

test('the examples of the first page print what their comments say', async () => {
  assert.is(examples.length, 3);
  for (const { program, output } of oneIfQuick(examples)) assert.is(await runExample(program), output);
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
