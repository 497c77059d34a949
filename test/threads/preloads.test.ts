// Modules that an application preloads, such as the agents of OpenTelemetry and Sentry, and Tidemark's threads.
import { execFile } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { preloadEverywhere } from '../tools/hostile-application.ts';

const sourceUrl = (path: string): string => JSON.stringify(new URL(`../../src/${path}`, import.meta.url));

/** Runs a program in `root`, and returns the lines that it has printed. */
async function linesOf(root: string, program: string, variables: NodeJS.ProcessEnv): Promise<string[]> {
  writeFileSync(join(root, 'program.mjs'), `import { Cluster } from ${sourceUrl('index.js')};\n${program}`);
  const options = { cwd: root, env: { ...process.env, ...variables }, timeout: 50_000 };
  const { stdout } = await promisify(execFile)(process.execPath, ['program.mjs'], options);
  return stdout.trim().split('\n');
}

const AGENT = `
  const { workerData } = require('node:worker_threads');
  require('node:fs').writeSync(1, 'agent in ' + (workerData?.cachedScript ?? 'the application') + '\\n');`;

/** Starts a broker and the pool from another working directory, and then a thread of its own. */
const MOVING_PROGRAM = `
  import { Worker } from 'node:worker_threads';
  import { Background } from ${sourceUrl('engine/pool/background.js')};
  const [directory, options] = [process.cwd(), process.env.NODE_OPTIONS];
  process.chdir('..');
  const cluster = await Cluster.start({ durability: 'memory' });
  await cluster.close();
  const pool = new Background();
  await pool.run({ kind: 'check', batch: new Uint8Array(100) });
  await pool.close();
  process.chdir(directory);
  console.log(process.env.NODE_OPTIONS === options ? 'unchanged' : process.env.NODE_OPTIONS);
  new Worker('', { eval: true });`;

for (const NODE_OPTIONS of [
  '--require ./agent.cjs',
  ' -r  ./agent.cjs --no-deprecation --require=./agent.cjs ',
  '"--require" "./a -r b/agent.cjs"',
  '--title "a \\" --require b" --require="./a -r b/agent.cjs"',
  // Node.js rejects flags for the whole process in the option `env` of a Worker.
  '--openssl-legacy-provider --req"uire" ./agent.cjs --max-old-space-size=1000 --title=a=b',
])
  test(`only the application's threads load the module of ${NODE_OPTIONS}`, () =>
    withDirectory(async (root) => {
      mkdirSync(join(root, 'a -r b'));
      for (const path of ['agent.cjs', 'a -r b/agent.cjs']) writeFileSync(join(root, path), AGENT);
      const lines = await linesOf(root, MOVING_PROGRAM, { NODE_OPTIONS });
      assert.equal(lines.sort(), ['agent in the application', 'agent in the application', 'unchanged']);
    }));

test('the other flags of NODE_OPTIONS apply in a broker', () =>
  withDirectory(async (root) => {
    const probe = join(root, 'probe.cjs');
    writeFileSync(
      probe,
      `if (require('node:worker_threads').workerData?.cachedScript)
        require('node:fs').writeSync(1, require('node:tls').DEFAULT_MIN_VERSION);`,
    );
    const variables = preloadEverywhere(probe);
    variables.NODE_OPTIONS += ' --openssl-legacy-provider --tls-min-v1.3';
    const program = `await (await Cluster.start({ durability: 'memory' })).close();`;
    assert.equal(await linesOf(root, program, variables), ['TLSv1.3']);
  }));

/** Listens for all errors, as the agent of an error tracker does, and fails in the broker once the test says so. */
const listeningAgent = (failure: string): string => `
  if (require('node:worker_threads').workerData?.cachedScript) {
    process.on('uncaughtException', () => {}).on('unhandledRejection', () => {});
    const fail = () => { ${failure} };
    const timer = setInterval(() => require('node:fs').existsSync('fail') && (clearInterval(timer), fail()), 10);
    timer.unref();
  }`;

const FAILING_PROGRAM = `
  import { writeFileSync } from 'node:fs';
  import { setTimeout as sleep } from 'node:timers/promises';
  const config = { 'broker.session.timeout.ms': 60_000 };
  const cluster = await Cluster.start({ durability: 'memory', restartBrokers: false, config });
  writeFileSync('fail', '');
  const broker = () => cluster.status().brokers[0];
  for (let n = 0; n < 2_000 && broker().state === 'running'; n++) await sleep(10);
  console.log(broker().state, broker().error?.includes('planted'));
  await cluster.close();`;

for (const [what, failure] of [
  ['an uncaught exception', `throw new Error('planted')`],
  ['an unhandled rejection', `Promise.reject(new Error('planted'))`],
])
  test(`${what} ends a broker's thread, although a module listens for it`, () =>
    withDirectory(async (root) => {
      const agent = join(root, 'agent.cjs');
      writeFileSync(agent, listeningAgent(failure));
      assert.equal(await linesOf(root, FAILING_PROGRAM, preloadEverywhere(agent)), ['failed true']);
    }));

test.run();
