// The first page promises a program that runs as it stands.
// real threads
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { readmeExamples, runExample } from '../tools/examples.ts';
import { oneIfQuick } from '../tools/quick.ts';

const examples = readmeExamples();

test('the examples of the first page print what their comments say', async () => {
  assert.is(examples.length, 3);
  for (const { program, output } of oneIfQuick(examples)) assert.is(await runExample(program), output);
});

test('with a dataDir, the first example kills the leader of its own topic on the second run too', () =>
  withDirectory(async (directory) => {
    const [{ program, output }] = examples;
    const stored = program.replace('brokers: 3', "brokers: 3, dataDir: './log-data'");
    assert.is(await runExample(stored, undefined, directory), output);
    // Two topics can have the same leader, so print the topic of the partition that the example picks.
    const untilKill = stored.slice(0, stored.indexOf('await cluster.faults.kill'));
    const picking = `${untilKill.replace('{ leader } = cluster.status()', 'picked = status')}
      console.log(status.topics.length, status.topics.find(({ partitions }) => partitions.includes(picked)).name);
      await cluster.close();`.replace('const picked', 'const status = cluster.status();\n$&');
    assert.is(await runExample(picking, undefined, directory), '2 orders\n');
  }));

test('a CommonJS program gets the package with require()', async () => {
  const program = `
    const { openQueue } = require('tidemark');
    openQueue('q', { durability: 'memory' }).then((queue) => queue.close()).then(() => console.log('closed'));`;
  const options = { cwd: fileURLToPath(new URL('../../../', import.meta.url)), timeout: 30_000 };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, ['-e', program], options);
  assert.equal([stdout, stderr], ['closed\n', '']);
});

test.run();
