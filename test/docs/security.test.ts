// What the page about security shows is run here: the commands in one directory, and in their order.
// time limit: 120 s
// real threads
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { program } from '../cli/program-fixtures.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { examplesOf, readPage } from '../tools/examples.ts';

const page = readPage('kafka/security.md');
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
    const blocks = examplesOf(page, 'sh');
    assert.is(blocks.length, 4);
    const [{ program: start }, ...others] = blocks;
    const server = bash(cwd, '--port 0 --json', start);
    try {
      const [line] = await once(server.stdout, 'data');
      const { bootstrap } = JSON.parse(line);
      const script = others
        .map(({ program: lines }) => lines)
        .join(`printf -- '${BETWEEN.replace('\n', '\\n')}'\n`);
      const commands = bash(cwd, `--bootstrap ${bootstrap}`, script);
      const [out, err] = await Promise.all([text(commands.stdout), text(commands.stderr)]);
      assert.is(err, '');
      assert.is(out, others.map(({ output = '' }) => output).join(BETWEEN));
    } finally {
      server.kill('SIGINT');
      await once(server, 'exit');
    }
  }));

test.run();
