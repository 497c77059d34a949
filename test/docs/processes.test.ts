// time limit: 400 s
// real threads
// Runs the examples of "Run several processes" with the tools that they are for.
import { type ChildProcess, spawn } from 'node:child_process';
import { appendFileSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect, type DirectoryClient } from '../../src/index.ts';
import { CONTAINER, containerObstacle, testUnless } from '../cluster/processes/process-fixtures.ts';
import { runProgram } from '../interop/programs.ts';
import { freePorts, until } from '../threads/fixtures.ts';
import { examplesOf, readPage } from '../tools/examples.ts';
import { install, installPackage } from '../tools/installing.ts';
import { sampleOf } from '../tools/quick.ts';

const LIMIT_MS = 90_000;
/** Installing a tool takes longer than its test. */
const tools = sampleOf(['pm2', 'vite', 'vitest', 'jest', 'next'], 1);

const page = readPage('operations/processes.md');
/** Each example begins with the name of its file. */
const examples = new Map(
  examplesOf(page).map((example) => [example.program.slice(3, example.program.indexOf('\n')), example]),
);
const root = mkdtempSync(join(tmpdir(), 'tidemark-tools-'));
process.once('exit', () => rmSync(root, { recursive: true, force: true, maxRetries: 5 }));
await installPackage(root);
/** The path of a tool's file, which begins with the tool's name. Each tool is installed in a directory of that name. */
const tool = (path: string): string => join(root, path.split('/')[0], 'node_modules', path);
const obstacles = new Map<string, string | undefined>();
for (const name of tools) obstacles.set(name, await install(name, join(root, name)));

/** Jest gives its tests their own Promise, Date, Error and Object. */
const WORKFLOW_TEST = `test('a workflow runs', async () => {
  const { openQueue } = require('tidemark');
  const queue = await openQueue('workflows', { dataDir: './data', backoff: { baseMs: 0 } });
  queue.process(async (job) => {
    const ship = ({ attempt }) => Promise.reject(new Error('attempt ' + attempt));
    const [message, { winner }] = await Promise.all([
      job.step('ship', ship, { attempts: 2 }).catch(({ message }) => message),
      job.race('race', { go: job.waitFor('go'), late: job.sleepUntil('late', new Date()) }),
    ]);
    return message + ', ' + winner;
  });
  expect(await queue.result(await queue.send(1))).toBe('attempt 2, late');
  await queue.close();
});`;

/** A directory with the examples, and the programs that run in it. */
class Project {
  readonly path: string;
  /** What all programs have printed. */
  output = '';
  readonly #children: ChildProcess[] = [];
  #client: DirectoryClient | undefined;

  constructor(parent: string) {
    this.path = mkdtempSync(join(parent, 'project-'));
    for (const [name, { program }] of examples) this.write(name, program);
  }

  write(name: string, text: string): void {
    mkdirSync(dirname(join(this.path, name)), { recursive: true });
    writeFileSync(join(this.path, name), text);
  }

  start(...[program, ...args]: string[]): ChildProcess {
    const env = { ...process.env, PM2_HOME: join(this.path, 'pm2'), NEXT_TELEMETRY_DISABLED: '1' };
    // A process group of its own, so that its children end with it.
    const child = spawn(program, args, {
      cwd: this.path,
      env,
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (text) => {
        this.output += text;
      });
    this.#children.push(child);
    return child;
  }

  until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
    return until(what, holds, LIMIT_MS).catch((error) =>
      assert.unreachable(`${error.message}: ${this.output}`),
    );
  }

  printed(text: string, times: number): Promise<void> {
    return this.until(`'${text}' is printed ${times} times`, () => this.output.split(text).length > times);
  }

  async client(): Promise<DirectoryClient> {
    const dataDir = join(this.path, 'data');
    await this.until('the directory exists', () => existsSync(dataDir));
    this.#client ??= await connect({ dataDir, hostTimeoutMs: LIMIT_MS });
    return this.#client;
  }

  /** Waits until this many others share the directory, and resolves to their pids, beginning with the host. */
  async pids(count: number): Promise<number[]> {
    const client = await this.client();
    let pids: number[] = [];
    await this.until(`${count} processes share the directory`, async () => {
      const { processes } = await client.health();
      pids = processes ? [processes.host, ...processes.connected].map(({ pid }) => pid) : [];
      return pids.length === count + 1;
    });
    return pids.filter((pid) => pid !== process.pid);
  }

  /** Sends a job, and resolves once a worker has done it. */
  async assertWorks(): Promise<void> {
    const queue = (await this.client()).queue('emails');
    await queue.result(await queue.send({ to: 'the test' }), { signal: AbortSignal.timeout(LIMIT_MS) });
  }

  async end(): Promise<void> {
    await this.#client?.close({ timeoutMs: 0 });
    for (const child of this.#children) killGroup(child);
  }
}

function killGroup({ pid }: ChildProcess): void {
  try {
    process.kill(-(pid as number), 'SIGKILL');
  } catch {
    // It has ended already.
  }
}

function inProject(run: (project: Project) => Promise<void>, parent = root): () => Promise<void> {
  return async () => {
    const project = new Project(parent);
    await run(project).finally(() => project.end());
  };
}

function testWithTool(name: string, title: string, run: (project: Project) => Promise<void>): void {
  if (!tools.includes(name)) return;
  testUnless(obstacles.get(name))(title, async () => {
    // Next.js finds no packages above the directory of the lock file.
    await installPackage(join(root, name));
    await inProject(run, join(root, name))();
  });
}

test(
  'the example of a log prints what the page says',
  inProject(async ({ path }) => {
    const { output } = await runProgram(process.execPath, ['log.mjs'], LIMIT_MS, path);
    assert.is(output, examples.get('log.mjs')?.output);
  }),
);

test(
  'under node --watch the next process goes on with the queue',
  inProject(async (project) => {
    project.start(process.execPath, '--watch', 'app.mjs');
    await project.printed('a mail to', 1);
    const [first] = await project.pids(1);
    appendFileSync(join(project.path, 'app.mjs'), '\n');
    await project.printed('a mail to', 2);
    assert.is.not((await project.pids(1))[0], first);
    await project.assertWorks();
  }),
);

test(
  'the workers of a cluster go on when their host is killed',
  inProject(async (project) => {
    project.start(process.execPath, 'cluster.mjs');
    await project.printed('a mail to', 4);
    process.kill((await project.pids(4))[0], 'SIGKILL');
    await project.pids(3);
    await project.assertWorks();
  }),
);

test(
  'worker threads share the directory',
  inProject(async (project) => {
    project.start(process.execPath, 'threads.mjs');
    await project.printed('a mail to', 4);
    assert.is(new Set(await project.pids(4)).size, 1);
  }),
);

testUnless(containerObstacle)(
  'the containers of the compose file go on when one after the other is killed',
  inProject(async (project) => {
    const [, command] = /^ {4}command: node (.*)$/m.exec(page) ?? [];
    const containers = [];
    for (let n = 1; n <= 3; n++) {
      containers.push(project.start(...CONTAINER, process.execPath, command));
      await project.printed('a mail to 1@', n);
    }
    assert.equal(await project.pids(3), [1, 1, 1]);
    for (const left of [2, 1]) {
      killGroup(containers[left - 1]);
      await project.pids(left);
      await project.assertWorks();
    }
  }),
);

testWithTool(
  'pm2',
  'pm2 reloads all processes of its cluster mode, while another one sends',
  async (project) => {
    const [, args] = /^pm2 start (.*?) +#/m.exec(page) ?? [];
    project.start(process.execPath, tool('pm2/bin/pm2'), 'start', ...args.split(' '), '--no-daemon');
    const before = await project.pids(4);
    const reload = project.start(process.execPath, tool('pm2/bin/pm2'), 'reload', 'app');
    await project.until('pm2 has reloaded', () => project.assertWorks().then(() => reload.exitCode !== null));
    assert.is(reload.exitCode, 0, project.output);
    await project.until('the old processes have gone', async () =>
      (await project.pids(4)).every((pid) => !before.includes(pid)),
    );
    await project.assertWorks();
  },
);

/** Changes the handler, and expects that the old one gets no more jobs. `send` makes the server send one. */
async function assertReloads(project: Project, send: () => Promise<boolean>): Promise<void> {
  await project.until('the server sends a job', send);
  await project.printed('a mail to ada', 1);
  project.write('emails.js', examples.get('emails.js')?.program.replace('a mail', 'a letter') as string);
  await project.until(
    'the new handler gets a job',
    async () => (await send()) && project.output.includes('a letter to'),
  );
  for (let n = 0; n < 10; n++) await project.assertWorks();
  await project.printed('a letter to the test', 10);
  assert.not.match(project.output, 'a mail to the test');
}

function post(port: number): () => Promise<boolean> {
  return () =>
    fetch(`http://127.0.0.1:${port}/mail`, { method: 'POST' }).then(
      ({ ok }) => ok,
      () => false,
    );
}

const VITE_SERVER = `
import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'vite';

const vite = await createServer({ server: { middlewareMode: true, ws: false }, appType: 'custom' });
createHttpServer(async (_, response) => {
  const { POST } = await vite.ssrLoadModule('/app/mail/route.js');
  response.end(await (await POST()).text());
}).listen(process.argv[2], '127.0.0.1');`;

testWithTool(
  'vite',
  'when Vite reloads a module, its old handler goes and the queue stays',
  async (project) => {
    const port = await freePorts();
    project.write('server.mjs', VITE_SERVER);
    project.start(process.execPath, 'server.mjs', String(port));
    await assertReloads(project, post(port));
  },
);

testWithTool(
  'next',
  'when Next.js reloads a module, its old handler goes and the queue stays',
  async (project) => {
    const port = await freePorts();
    project.start(
      process.execPath,
      tool('next/dist/bin/next'),
      'dev',
      '--hostname',
      '127.0.0.1',
      '--port',
      String(port),
    );
    await assertReloads(project, post(port));
  },
);

for (const [name, ...args] of [
  [
    'jest',
    tool('jest/bin/jest.js'),
    '--json',
    '--maxWorkers=3',
    '--no-cache',
    '--config={"testTimeout":60000}',
  ],
  [
    'vitest',
    tool('vitest/vitest.mjs'),
    'run',
    '--reporter=json',
    '--globals',
    '--maxWorkers=3',
    '--testTimeout=60000',
  ],
])
  testWithTool(name, `the workers of ${name} share a directory`, async (project) => {
    project.write('package.json', '{}');
    for (const copy of ['second', 'third'])
      project.write(`${copy}.test.js`, examples.get('emails.test.js')?.program as string);
    project.write('workflow.test.js', WORKFLOW_TEST);
    const { code, output, errors } = await runProgram(process.execPath, args, LIMIT_MS, project.path);
    assert.is(code, 0, `${output}${errors}`);
    assert.match(output, '"numPassedTests":4,');
  });

test('the page has exactly the examples that run here', () => {
  assert.equal(
    [...examples.keys()],
    [
      'app.mjs',
      'log.mjs',
      'cluster.mjs',
      'threads.mjs',
      'emails.js',
      'app/mail/route.js',
      'next.config.mjs',
      'emails.test.js',
    ],
  );
});

test.run();
