// What the page about security shows is run here: the commands in one directory, and in their order.
// time limit: 120 s
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { program } from '../cli/program-fixtures.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { examplesOf, runExample } from '../tools/examples.ts';

const page = readFileSync(new URL('../../../src/docs/kafka/security.md', import.meta.url), 'utf8');
const BETWEEN = '--- the next block ---\n';

/** Lets a script call this build, with further arguments. */
function bash(cwd: string, extra: string, script: string) {
  const npx = `npx() { shift; "${process.execPath}" "${program}" "$@" ${extra}; }`;
  // The shell ends at once on a signal, and not only after the command that runs.
  const last = script
    .trimEnd()
    .replace(/^npx tidemark (.*)$/m, `exec "${process.execPath}" "${program}" $1 ${extra}`);
  return spawn('bash', ['-ec', `${npx}\n${extra.includes('--json') ? last : script}`], { cwd });
}

test('the commands take a reader to TLS and SCRAM', () =>
  withDirectory(async (cwd) => {
    const blocks = [
      ...page.matchAll(/^```sh\n((?:(?!```).*\n)+)```\n(?:\n```text\n((?:(?!```).*\n)+)```$)?/gm),
    ];
    const [[, start], ...others] = blocks;
    const server = bash(cwd, '--port 0 --json', start);
    try {
      const [line] = await once(server.stdout, 'data');
      const { bootstrap } = JSON.parse(line);
      const script = others.map(([, lines]) => lines).join(`printf -- '${BETWEEN.replace('\n', '\\n')}'\n`);
      const commands = bash(cwd, `--bootstrap ${bootstrap}`, script);
      const [out, err] = await Promise.all([text(commands.stdout), text(commands.stderr)]);
      assert.is(err, '');
      assert.is(out, others.map(([, , printed = '']) => printed).join(BETWEEN));
    } finally {
      server.kill('SIGINT');
      await once(server, 'exit');
    }
  }));

test('the program prints what the page says', async () => {
  for (const { program: example, output } of examplesOf(page)) assert.is(await runExample(example), output);
});

test.run();
