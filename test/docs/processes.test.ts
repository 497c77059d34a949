// time limit: 400 s
// real threads
// Runs the examples of "Run several processes", "Job queues in Next.js" and "Develop with TypeScript and watch mode"
// with the tools that they are for.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect, type DirectoryClient, openQueue } from '../../src/index.ts';
import { CONTAINER, containerObstacle, testUnless } from '../cluster/processes/process-fixtures.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { runProgram } from '../interop/programs.ts';
import { freePorts, until } from '../threads/fixtures.ts';
import { compileExample, examplesOf, readPage } from '../tools/examples.ts';
import { cacheOf, install, installCached, installPackage } from '../tools/installing.ts';
import { sampleOf } from '../tools/quick.ts';
import { assertStored, KEEP_ALL, Traffic } from './traffic.ts';

const LIMIT_MS = 90_000;
/** Installing a tool takes longer than its test. */
const tools = sampleOf(['vitest', 'pm2', 'vite', 'jest', 'next'], 1);

const page = readPage('operations/processes.md');
/** Each example begins with the name of its file. */
const byFile = (text: string) =>
  new Map(
    examplesOf(text).map((example) => [example.program.slice(3, example.program.indexOf('\n')), example]),
  );
const examples = byFile(page);
const nextPage = readPage('queue/nextjs.md');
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
  /** More environment variables for the programs that start from now on. */
  env: NodeJS.ProcessEnv = {};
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
    const env = {
      ...process.env,
      PM2_HOME: join(this.path, 'pm2'),
      NEXT_TELEMETRY_DISABLED: '1',
      ...this.env,
    };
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

const developmentPage = readPage('queue/development.md');
const [typedApp, typedHandler, processInThreads] = examplesOf(developmentPage, 'ts').map(
  ({ program }) => program,
);
const watchCommands = examplesOf(developmentPage, 'sh')[0].program.trim().split('\n');
const testWithWatchers = testUnless(await installCached('watchers'));

test('the TypeScript examples of the page on development compile', async () => {
  await compileExample(typedApp + typedHandler + processInThreads);
});

for (const command of sampleOf(watchCommands, 1))
  testWithWatchers(
    `after an edit, '${command}' lets the queue close, and runs the new TypeScript handler in a thread`,
    inProject(async (project) => {
      symlinkSync(join(cacheOf('watchers'), 'node_modules'), join(project.path, 'node_modules'));
      project.write('package.json', '{ "type": "module" }');
      project.write('app.ts', typedApp);
      project.write('resize.ts', typedHandler);
      for (const [name, { program }] of byFile(developmentPage)) project.write(name, program);
      // The tools are found through PATH, as with npx, which itself is slow to start.
      project.env = { PATH: `${join(project.path, 'node_modules/.bin')}:${process.env.PATH}` };
      project.start(...command.replace(/^npx /, '').split(' '));
      await project.printed('resized teapot.png\n', 1);

      project.write('app.ts', typedApp.replace(/^images\.process.*/m, processInThreads));
      await project.printed('closed\n', 1);
      await project.printed('resized teapot.png in a thread\n', 1);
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

/** Loads the module three times, as reloads do, and prints the loads whose listeners hear of a job. */
const RELOADS = `
let heard = [];
let emails;
for (const load of [1, 2, 3]) {
  ({ emails } = await import('./emails.js?' + load));
  emails.on('completed', () => heard.push(load));
}
// The earlier queues hear of jobs until they have closed. Of ten jobs in a row, an open queue hears at least one.
for (const endMs = Date.now() + 10_000; Date.now() < endMs && heard.join() !== '3'; heard = [...new Set(heard)]) {
  heard = [];
  for (let n = 0; n < 10; n++) await emails.result(await emails.send({ to: 'ada' }));
}
console.log('heard by', heard.join());
process.exit();`;

test(
  'the recipe for Vite leaves no listener of an earlier load',
  inProject(async (project) => {
    project.write('package.json', '{ "type": "module" }');
    project.write('reloads.js', RELOADS);
    const { output, errors } = await runProgram(process.execPath, ['reloads.js'], LIMIT_MS, project.path);
    assert.is(output.trimEnd().split('\n').at(-1), 'heard by 3', errors);
  }),
);

const VITE_SERVER = `
import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'vite';

const vite = await createServer({ server: { middlewareMode: true, ws: false }, appType: 'custom' });
createHttpServer(async (_, response) => {
  const { emails } = await vite.ssrLoadModule('/emails.js');
  response.end(await emails.send({ to: 'ada@example.org' }));
}).listen(process.argv[2], '127.0.0.1');`;

testWithTool(
  'vite',
  'when Vite reloads a module, its old handler goes and the new one takes the jobs',
  async (project) => {
    const port = await freePorts();
    project.write('server.mjs', VITE_SERVER);
    project.start(process.execPath, 'server.mjs', String(port));
    await assertReloads(project, post(port));
  },
);

/** A route that starts a worker when it is imported, as the recipe must not. */
const EAGER_ROUTE = `
import { openQueue } from 'tidemark';

const queue = await openQueue('eager', { durability: 'memory' });
try {
  queue.process(() => {});
} catch ({ code }) {
  console.log('the eager worker gets', code);
}
await queue.close();
export const POST = () => new Response();`;

/** Tailwind reads each file of the project that Git does not ignore. This project does not ignore its data directory. */
const TAILWIND_FILES = {
  'postcss.config.mjs': "export default { plugins: { '@tailwindcss/postcss': {} } };",
  'app/style.css': "@import 'tailwindcss';",
  'app/layout.js': `import './style.css';
    export default ({ children }) => <html><body>{children}</body></html>;`,
  'app/page.js': 'export default () => <p className="underline">teapots</p>;',
};

async function assertStyled(project: Project, origin: string): Promise<void> {
  const get = async (path: string): Promise<string> => {
    const response = await fetch(origin + path, { signal: AbortSignal.timeout(LIMIT_MS) });
    assert.is(response.status, 200, project.output);
    return response.text();
  };
  const [, stylesheet] = /href="([^"]+\.css[^"]*)"/.exec(await get('/')) ?? [];
  assert.match(await get(stylesheet), '.underline');
}

/** A handler with one job that runs until after the signal to shut down. */
const SLOW_HANDLER = `emails.process(async ({ value }) => {
  if (value.to !== 'slow') return;
  console.log('the slow job runs');
  await new Promise((resolve) => process.once('SIGTERM', () => setTimeout(resolve, 300)));
  return 'finished';
}, { concurrency: 2 });`;

/** Uses the files and dependencies that the recipe does not need. */
const OTHER_FEATURES = `
import { Cluster } from 'tidemark';

const cluster = await Cluster.start({ maintenance: { intervalMs: 30, compactionBytesPerSecond: 1 << 30 } });
const queue = cluster.queue('q');
await queue.schedule('nightly', { cron: '0 3 * * *' }, null);
queue.process(new URL('data:text/javascript,export default () => 1'));
await queue.result(await queue.send(null));
const config = { 'cleanup.policy': 'compact', 'segment.bytes': 16384, 'min.cleanable.dirty.ratio': 0.1 };
await cluster.admin.createTopic('t', { config });
const producers = ['none', 'lz4', 'snappy'].map((compression) => cluster.producer({ compression }));
do for (const producer of producers) await producer.send('t', { key: 'k', value: 'v'.repeat(9000) });
while ((await cluster.read('t', { partition: 0, offset: 0 })).records[0]?.offset === 0);
await cluster.close();`;

async function assertSucceeds(project: Project, ...args: string[]): Promise<void> {
  await assertExits(project, project.start(process.execPath, ...args));
}

async function assertExits(project: Project, child: ChildProcess): Promise<void> {
  await project.until('the program exits', () => child.exitCode !== null || child.signalCode !== null);
  assert.is(child.exitCode, 0, project.output);
}

/** Builds while jobs are waiting, which must stay untouched. Resolves to their ids. */
async function buildNext(project: Project, dataDir: string, bundler: string): Promise<string[]> {
  const queue = await openQueue('emails', { dataDir, keep: KEEP_ALL });
  try {
    const ids = await queue.sendBatch([{ value: { to: 'slow' } }, { value: { to: bundler } }]);
    const { waiting } = await queue.stats();
    project.output = '';
    await assertSucceeds(project, tool('next/dist/bin/next'), 'build', `--${bundler}`);
    await project.printed('the eager worker gets UNSUPPORTED', 1);
    assert.not.match(project.output, /warning/i);
    assert.is((await queue.stats()).waiting, waiting);
    return ids;
  } finally {
    await queue.close();
  }
}

/** Runs the output where it finds no other packages, and stops it under traffic. Resolves to the ids of the new jobs. */
async function deployNext(project: Project, release: string, port: number): Promise<string[]> {
  cpSync(join(project.path, '.next/standalone'), release, { recursive: true, verbatimSymlinks: true });
  const app = join(release, basename(project.path));
  assert.not.ok(existsSync(join(app, 'data')), 'the output contains the data directory');
  const server = project.start(process.execPath, join(app, 'server.js'));
  await project.until('the server sends a job', post(port));
  assert.match(await (await fetch(`http://127.0.0.1:${port}/admin/queues`)).text(), /^<!doctype html>/);
  const traffic = new Traffic(`http://127.0.0.1:${port}/mail`);
  await project.until('the server has sent jobs', () => traffic.ids.length >= 50);
  await project.printed('the slow job runs', 1);
  server.kill('SIGTERM');
  await assertExits(project, server);
  await traffic.ended;
  writeFileSync(join(app, 'other-features.mjs'), OTHER_FEATURES);
  await assertSucceeds(project, join(app, 'other-features.mjs'));
  return traffic.ids;
}

testWithTool(
  'next',
  'Next.js with Tailwind is developed, built, deployed, stopped and built again with its jobs',
  async (project) => {
    const port = await freePorts();
    const files = byFile(nextPage);
    for (const [name, { program }] of files) project.write(name, program);
    for (const [name, text] of Object.entries(TAILWIND_FILES)) project.write(name, text);
    project.env = { PORT: String(port), HOSTNAME: '127.0.0.1' };
    const dev = project.start(process.execPath, tool('next/dist/bin/next'), 'dev', '--hostname', '127.0.0.1');
    await project.until('the server sends a job', post(port));
    await project.printed('a mail to ada', 1);
    await assertStyled(project, `http://127.0.0.1:${port}`);
    killGroup(dev);
    await once(dev, 'close');

    project.write('app/eager/route.js', EAGER_ROUTE);
    project.write(
      'worker.js',
      files.get('worker.js')?.program.replace(/^emails\.process.*/m, SLOW_HANDLER) as string,
    );
    const dataDir = join(project.path, 'data');
    const [, name, value] = /^DATA_DIR=\S+ (\w+)=(\w+) node/m.exec(nextPage) ?? [];
    project.env = { ...project.env, DATA_DIR: dataDir, [name]: value };
    const ids: string[] = [];
    for (const bundler of ['turbopack', 'webpack']) {
      const [slow, quick] = await buildNext(project, dataDir, bundler);
      await withDirectory(async (release) => {
        ids.push(...(await deployNext(project, release, port)));
      });
      const queue = await openQueue('emails', { dataDir });
      try {
        await assertStored(queue, ids);
        assert.is((await queue.get(quick))?.state, 'completed');
        assert.is((await queue.get(slow))?.result, 'finished');
      } finally {
        await queue.close();
      }
    }

    project.env.DATA_DIR = './data';
    project.start(process.execPath, join('.next/standalone', basename(project.path), 'server.js'));
    await project.printed('INVALID_ARGUMENT', 1);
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

test('the pages have exactly the examples that run here', () => {
  assert.equal([...byFile(developmentPage).keys()], ['resize-thread.mjs']);
  assert.is(examplesOf(developmentPage, 'ts').length, 3);
  assert.equal(
    [...examples.keys()],
    ['app.mjs', 'log.mjs', 'cluster.mjs', 'threads.mjs', 'emails.js', 'emails.test.js'],
  );
});

test.run();
