// time limit: 240 s
// real threads
// Runs the programs of "Background jobs for a web server" and "Job queues in NestJS" as separate processes.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { createConnection } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openQueue } from '../../src/index.ts';
import { freePorts, until } from '../threads/fixtures.ts';
import { compileExample, exampleDirectory, examplesOf, readPage } from '../tools/examples.ts';
import { cacheOf, installCached } from '../tools/installing.ts';
import { testUnless } from '../tools/platform.ts';
import { assertStored, KEEP_ALL, Traffic } from './traffic.ts';

const LIMIT_MS = 30_000;

/** Each example begins with the name of its file. */
const programs = new Map(
  examplesOf(readPage('queue/web-server.md')).map(({ program }) => [
    program.slice(3, program.indexOf('\n')),
    program,
  ]),
);
const obstacle = await installCached('frameworks');
const directory = exampleDirectory(obstacle === undefined ? cacheOf('frameworks') : undefined);
const dataDir = join(directory, 'data');
const port = await freePorts();
const url = `http://127.0.0.1:${port}/reports`;
const kills: (() => Promise<unknown>)[] = [];

/** Returns a function that sends SIGTERM, and asserts that the program then ends cleanly. */
function start(file: string, ending: number | NodeJS.Signals = 0): () => Promise<void> {
  const child = spawn(process.execPath, [file], {
    cwd: directory,
    env: { ...process.env, PORT: String(port) },
    stdio: ['ignore', 'ignore', 'pipe'],
    timeout: LIMIT_MS,
    killSignal: 'SIGKILL',
  });
  let errors = '';
  child.stderr.on('data', (chunk) => {
    errors += chunk;
  });
  const closed = once(child, 'close');
  const stop = (signal: NodeJS.Signals) => {
    child.kill(signal);
    return closed;
  };
  kills.push(() => stop('SIGKILL'));
  return async () => {
    const [code, signal] = await stop('SIGTERM');
    assert.equal({ ending: code ?? signal, errors }, { ending, errors: '' });
  };
}

async function call(path: string, method = 'GET'): Promise<Record<string, unknown>> {
  return (await (await fetch(url + path, { method })).json()) as Record<string, unknown>;
}

function untilListening(): Promise<void> {
  const isListening = () =>
    fetch(`${url}/unknown`).then(
      ({ status }) => status === 404,
      () => false,
    );
  return until('the server listens', isListening, LIMIT_MS);
}

async function isRefused(): Promise<boolean> {
  const socket = createConnection(port, '127.0.0.1');
  const refused = await once(socket, 'connect').then(
    () => false,
    () => true,
  );
  socket.destroy();
  return refused;
}

/** Stops a server that has busy connections and a silent one, and asserts that it has stored what it acknowledged. */
async function stopUnderTraffic(stop: () => Promise<void>, path: string, name: string): Promise<Traffic> {
  await untilListening();
  const silent = createConnection(port, '127.0.0.1').on('error', () => undefined);
  await once(silent, 'connect');
  const traffic = new Traffic(`http://127.0.0.1:${port}${path}`);
  await until('the server has sent jobs', () => traffic.ids.length >= 50, LIMIT_MS);
  await stop().finally(() => silent.destroy());
  await traffic.ended;
  const queue = await openQueue(name, { dataDir });
  await assertStored(queue, traffic.ids).finally(() => queue.close());
  return traffic;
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
  await untilListening();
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

test('the server exits under keep-alive traffic, and keeps the jobs that it has acknowledged', async () => {
  const stop = start('server.mjs');
  await untilListening();
  // All other connections may be idle when the signal arrives. This one is in the middle of a request.
  const slow = createConnection(port, '127.0.0.1');
  await new Promise((written) => slow.write('POST /reports HTTP/1.1\r\nHost: localhost\r\n', written));
  const finishRequest = async (): Promise<void> => {
    await until('the server no longer listens', isRefused, LIMIT_MS);
    slow.write('\r\n');
    assert.match(await text(slow), /^HTTP\/1.1 202 .*^connection: close/ms);
  };
  const stopAndFinish = async (): Promise<void> => void (await Promise.all([stop(), finishRequest()]));
  await stopUnderTraffic(stopAndFinish, '/reports?month=may', 'reports').finally(() => slow.destroy());
});

testUnless(obstacle)('the server of NestJS runs jobs, and exits under keep-alive traffic', async () => {
  const [{ program }] = examplesOf(readPage('queue/nestjs.md'), 'ts');
  // Projects of NestJS 11 are usually CommonJS, which has no top-level await.
  writeFileSync(join(directory, 'main.cjs'), await compileExample(program, cacheOf('frameworks'), 'cts'));
  await (await openQueue('emails', { dataDir, keep: KEEP_ALL })).close();
  // After its hooks, NestJS sends itself the signal again.
  const { ids } = await stopUnderTraffic(start('main.cjs', 'SIGTERM'), '/mail', 'emails');
  const queue = await openQueue('emails', { dataDir });
  assert.is((await queue.get(ids[0]).finally(() => queue.close()))?.state, 'completed');
});

test.run();
