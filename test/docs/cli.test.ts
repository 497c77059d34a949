// time limit: 120 s
// real threads
// What the guide to the commands shows is run here, in its order and on one cluster.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { commandsIn, tidemark } from '../cli/fixtures.ts';
import { program, withServer } from '../cli/program-fixtures.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { examplesOf, readPage, tableOf } from '../tools/examples.ts';

const page = readPage('reference/cli.md');

test('the examples print what the guide says', () =>
  withServer([], async ({ bootstrap }) => {
    const examples = examplesOf(page, 'sh');
    assert.is(examples.length, 7);
    for (const { program: script, output: printed } of examples) {
      const npx = `npx() { shift; "${process.execPath}" "${program}" "$@" --bootstrap ${bootstrap}; }`;
      const { stdout, stderr } = await promisify(execFile)('bash', ['-c', `${npx}\n${script}`]);
      assert.is(stderr, '');
      assert.is(stdout, printed);
    }
  }));

async function helpExamplesOf(...command: string[]): Promise<string[]> {
  const { out } = await tidemark(...command, '--help');
  const below: string[] = [];
  for (const name of commandsIn(out)) below.push(...(await helpExamplesOf(...command, name)));
  const own = out.split('Examples:\n')[1]?.split('\n\n')[0] ?? '';
  return [...own.split('\n').filter((line) => line !== ''), ...below];
}

test('the examples in the help work, in its order', () =>
  withServer([], ({ bootstrap }) =>
    withDirectory(async (cwd) => {
      // These go on, or need another server.
      const examples = (await helpExamplesOf()).filter(
        (line) => !/tidemark (start|console|queues move)/.test(line),
      );
      assert.ok(examples.length > 10, examples.join('\n'));
      const script = [
        'set -e',
        `tidemark() { "${process.execPath}" "${program}" "$@"; }`,
        'echo ada:tea > orders.txt',
        ...examples.map((line) =>
          line.includes('groups reset') ? `tidemark consume orders --group billing\n${line}` : line,
        ),
      ].join('\n');
      const env = { ...process.env, TIDEMARK_BOOTSTRAP: bootstrap };
      const { stderr } = await promisify(execFile)('bash', ['-c', script], { cwd, env });
      assert.is(stderr, '');
    }),
  ));

for (const [header, command] of [
  ['option of `start`', 'start'],
  ['option of `console`', 'console'],
  ['option of `consume`', 'consume'],
  ['option of `queues send`', 'queues send'],
  ['option of `groups reset`', 'groups reset'],
]) {
  test(`the table "${header}" has the options of ${command}`, async () => {
    const { out } = await tidemark(...command.split(' '), '--help');
    const options = Array.from(out.matchAll(/^ {2}(--[\w-]+)/gm), ([, name]) => name);
    const named = tableOf(page, header).flatMap(([name]) => name.replaceAll('`', '').split(', '));
    // The guides describe these for all commands together.
    const common = ['--bootstrap', '--data', '--login', '--mechanism', '--tls', '--ca', '--cert', '--key'];
    const own = command === 'start' ? options : options.filter((name) => !common.includes(name));
    assert.equal(named.sort(), own.sort());
  });
}

test('the guide mentions every command', async () => {
  const { out } = await tidemark('--help');
  for (const name of commandsIn(out)) assert.match(page, new RegExp(`\`${name}\\b`), name);
});

test.run();
