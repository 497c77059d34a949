// real threads
// Runs the programs of "Background jobs for a web server" as separate processes.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { freePorts, until } from '../threads/fixtures.ts';
import { exampleDirectory, examplesOf, readPage } from '../tools/examples.ts';

const LIMIT_MS = 30_000;

/** Each example begins with the name of its file. */
const programs = new Map(
  examplesOf(readPage('queue/web-server.md')).map(({ program }) => [
    program.slice(3, program.indexOf('\n')),
    program,
  ]),
);
const directory = exampleDirectory();
const port = await freePorts();
const url = `http://127.0.0.1:${port}/reports`;
const kills: (() => Promise<unknown>)[] = [];

/** Returns a function that sends SIGTERM, and asserts that the program then ends cleanly. */
function start(file: string): () => Promise<void> {
  const child = spawn(process.execPath, [file], {
    cwd: directory,
    env: { ...process.env, PORT: String(port) },
    stdio: ['ignore', 'ignore', 'pipe'],
    timeout: LIMIT_MS,
    killSignal: 'SIGKILL',
  });
  let errors = '';
  child.stderr.on('data', (text) => {
    errors += text;
  });
  const closed = once(child, 'close');
  const stop = (signal: NodeJS.Signals) => {
    child.kill(signal);
    return closed;
  };
  kills.push(() => stop('SIGKILL'));
  return async () => {
    const [code] = await stop('SIGTERM');
    assert.equal({ code, errors }, { code: 0, errors: '' });
  };
}

async function call(path: string, method = 'GET'): Promise<Record<string, unknown>> {
  return (await (await fetch(url + path, { method })).json()) as Record<string, unknown>;
}

test.before(() => {
  for (const [file, program] of programs) writeFileSync(join(directory, file), program);
});

test.after(async () => {
  await Promise.all(kills.map((kill) => kill()));
  rmSync(directory, { recursive: true, force: true });
});

test('the page has exactly the examples that run here', () => {
  assert.equal([...programs.keys()], ['queue.mjs', 'server.mjs', 'worker.mjs']);
});

test("a worker that gets SIGTERM finishes the server's job, and both exit cleanly", async () => {
  const stopServer = start('server.mjs');
  const isListening = () =>
    fetch(`${url}/unknown`).then(
      ({ status }) => status === 404,
      () => false,
    );
  await until('the server listens', isListening, LIMIT_MS);
  const { id } = await call('?month=may', 'POST');
  assert.equal(await call(`/${id}`), { state: 'waiting' });

  const stopWorker = start('worker.mjs');
  await until('the job has started', async () => 'progress' in (await call(`/${id}`)), LIMIT_MS);
  await stopWorker();
  assert.equal(await call(`/${id}`), {
    state: 'completed',
    progress: 'rendering',
    result: { file: 'may.pdf' },
  });
  await stopServer();
});

test.run();
