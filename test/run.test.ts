// real threads
import { spawn, spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { lastFailures, type RunOptions, run } from './run.ts';
import { isWindows, testWithLinux, testWithPosix } from './tools/platform.ts';
import { readHeader, readSummary, SUITES } from './tools/test-file.ts';

const UVU = `import { test } from '${import.meta.resolve('uvu')}';\n`;

const PASSING = `${UVU}test('a', () => {}); test('b', () => {}); test.run();\n`;

type Fixture = { readonly [name: string]: string };

/** A tree with test/ and dist/test/, where plain JavaScript serves as source and as built file. */
async function inFixture<T>(files: Fixture, use: (root: string) => T | Promise<T>): Promise<T> {
  // A copy of the runner starts only by its real path.
  const root = realpathSync(mkdtempSync(join(tmpdir(), 'tidemark-run-')));
  try {
    for (const [name, text] of Object.entries(files)) {
      for (const path of [
        join(root, 'test', `${name}.test.ts`),
        join(root, 'dist/test', `${name}.test.js`),
      ]) {
        mkdirSync(dirname(path), { recursive: true });
        writeFileSync(path, text);
      }
    }
    writeFileSync(join(root, 'package.json'), '{ "type": "module" }');
    return await use(root);
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
}

type Outcome = { readonly exitCode: number; readonly lines: string[]; readonly text: string };

async function runIn(root: string, changes: Partial<RunOptions> = {}): Promise<Outcome> {
  const lines: string[] = [];
  const print = (line: string): void => {
    lines.push(...line.split('\n'));
  };
  const exitCode = await run({
    root,
    only: [],
    suite: 'npm test',
    name: undefined,
    seed: 1,
    jobs: 2,
    threadJobs: 1,
    timeLimitMs: 20_000,
    print,
    running: new Set(),
    ...changes,
  });
  return { exitCode, lines, text: lines.join('\n') };
}

test('if all files pass the exit code is 0, and the last line counts their tests', async () => {
  const { exitCode, lines } = await inFixture({ one: PASSING, 'deep/two': PASSING }, (root) => runIn(root));
  assert.is(exitCode, 0);
  assert.is(lines.at(-1), '4 passed, 0 failed');
  assert.ok(lines.some((line) => /^ok {5}test\/deep\/two\.test\.ts \(2 passed, \d+\.\d s\)$/.test(line)));
});

test('a failing test fails the run, and the output of its file is printed', async () => {
  const failing = `${UVU}test('good', () => {}); test('bad', () => { throw new Error('planted'); }); test.run();\n`;
  const { exitCode, lines, text } = await inFixture({ failing, passing: PASSING }, (root) => runIn(root));
  assert.is(exitCode, 1);
  assert.is(lines.at(-1), '3 passed, 1 failed');
  assert.match(text, /FAILED test\/failing\.test\.ts .*: 1 of 2 tests failed/);
  assert.match(text, /planted/);
});

test('the seed decides the samples and the inputs of fast-check, and a failure prints it', async () => {
  const tool = (name: string): URL => new URL(`./tools/${name}.js`, import.meta.url);
  const choosing = `import * as fc from '${tool('fast-check')}';
import { sampleOf } from '${tool('quick')}';
console.log('sample', sampleOf(Array.from({ length: 1000 }, (_, n) => n), 3).join());
console.log('inputs', fc.sample(fc.integer(), 3).join());
process.exitCode = 1;\n`;
  const [first, again, other] = await inFixture({ choosing }, (root) =>
    Promise.all([7, 7, 8].map((seed) => runIn(root, { suite: 'test:all', seed }))),
  );
  const choices = ({ lines }: Outcome): string[] => lines.filter((line) => /^(sample|inputs) /.test(line));
  assert.equal(choices(again), choices(first));
  assert.equal(
    choices(other).map((line, index) => line === choices(first)[index]),
    [false, false],
  );
  assert.match(first.text, '--seed 7');
});

test('the last lines of a failing file are printed at once', async () => {
  const failing = `for (let n = 1; n <= 40; n++) console.error('line', n); throw new Error('planted');\n`;
  // Files run in the order of their names.
  const files = { 'a-failing': failing, 'b-passing': PASSING };
  const { lines } = await inFixture(files, (root) => runIn(root, { jobs: 1 }));
  const [failed, passed] = [/^FAILED test\/a-failing/, /^ok {5}test\/b-passing/].map((pattern) =>
    lines.findIndex((line) => pattern.test(line)),
  );
  const shown = lines.slice(failed + 1, passed);
  assert.is(shown.length, 20);
  assert.ok(shown.every((line) => line.startsWith('    | ')));
  assert.ok(shown.includes('    | line 40') && !shown.includes('    | line 1'));
  assert.match(shown.join('\n'), /Error: planted/);
});

test('a hanging file is killed at its time limit, with all its child processes', async () => {
  const hanging = `// real threads
import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
const child = spawn(process.execPath, ['-e', 'setInterval(() => {}, 1000)'], { stdio: 'inherit' });
console.log('last words');
writeFileSync(new URL('pid', import.meta.url), String(child.pid));
setInterval(() => {}, 1000);\n`;
  await inFixture({ hanging }, async (root) => {
    const running = runIn(root, { suite: 'test:all', timeLimitMs: 100 });
    // While this thread is blocked, the time limit cannot end a file that is still starting.
    const pidFile = join(root, 'dist/test/pid');
    for (let waits = 0; waits < 2_000 && !hasText(pidFile); waits++)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
    const { exitCode, lines, text } = await running;
    assert.is(exitCode, 1);
    assert.is(lines.at(-1), '0 passed, 1 failed');
    assert.match(text, /TIMED OUT after 0\.1 s: test\/hanging\.test\.ts\nlast words/);
    await assertEnded(Number(readFileSync(pidFile, 'utf8')));
  });
});

test('a test whose promise never settles fails, although the process ends by itself', async () => {
  const lost = `${UVU}test('waits', () => new Promise(() => {})); test.run();\n`;
  const { exitCode, text } = await inFixture({ lost }, (root) => runIn(root));
  assert.is(exitCode, 1);
  assert.match(text, /FAILED test\/lost\.test\.ts .*: ended with exit code 1/);
});

test('a crash after the last test fails the file', async () => {
  const crashing = `${PASSING}process.on('exit', () => process.kill(process.pid, 'SIGKILL'));\n`;
  const { exitCode, lines, text } = await inFixture({ crashing }, (root) => runIn(root));
  assert.is(exitCode, 1);
  assert.match(
    text,
    isWindows
      ? /FAILED test\/crashing\.test\.ts .*: ended with exit code 1/
      : /FAILED test\/crashing\.test\.ts .*: ended by SIGKILL/,
  );
  assert.is(lines.at(-1), '2 passed, 1 failed');
});

test('in a shared process, a leaked timer and a failed hook fail their own file and no other', async () => {
  const leak = `${PASSING}setInterval(() => {}, 1000);\n`;
  const hook = `${UVU}test.before(() => { throw new Error(); }); test('a', () => {}); test.run();\n`;
  const files = { a: PASSING, b: `// time limit: 1 s\n${leak}`, c: PASSING, d: hook, e: PASSING };
  const only = Object.keys(files);
  const { lines } = await inFixture(files, (root) => runIn(root, { only, replay: true }));
  const results = lines.filter((line) => /^(ok|FAILED) /.test(line)).map((line) => line.slice(0, 2));
  assert.equal(results, ['ok', 'FA', 'ok', 'FA', 'ok']);
});

test('a failure that depends on earlier files prints a command that repeats it, and is stored for --failed', async () => {
  const spoils = `// time limit: 30 s\nglobalThis.spoiled = true;\n${PASSING}`;
  const minds = `if (globalThis.spoiled) throw new Error();\n${PASSING}`;
  await inFixture({ alone: `// own process: it minds\n${minds}`, minds, spoils }, async (root) => {
    const { lines } = await runIn(root, { jobs: 1, seed: 5 });
    assert.is(lines.at(-1), '4 passed, 1 failed');
    assert.ok(lines.includes('npm test -- --seed 5 --replay spoils minds'));
    assert.equal(lastFailures(root), { only: ['test/minds.test.ts'], seed: 5 });
    assert.is((await runIn(root, { only: ['spoils', 'minds'], replay: true })).exitCode, 1);
    assert.is((await runIn(root, lastFailures(root))).exitCode, 0);
    assert.throws(() => lastFailures(root));
  });
});

test('a file that removes a listener of warnings fails, because later files would miss background errors', async () => {
  const files = { a: `process.removeAllListeners('warning');\n${PASSING}`, b: PASSING };
  const { lines, text } = await inFixture(files, (root) => runIn(root, { jobs: 1 }));
  assert.is(lines.at(-1), '4 passed, 1 failed');
  assert.match(text, /FAILED test\/a\.test\.ts.*listener of 'warning'/s);
});

testWithPosix('/dev/fd')('a file that leaves many descriptors open fails', async () => {
  const leaking = `import { openSync } from 'node:fs';\nfor (let n = 0; n < 20; n++) openSync('package.json');\n`;
  const files = { a: `${leaking}${PASSING}`, b: PASSING };
  const { lines, text } = await inFixture(files, (root) => runIn(root, { jobs: 1 }));
  assert.is(lines.at(-1), '4 passed, 1 failed');
  assert.match(text, /FAILED test\/a\.test\.ts.*left 2\d files/s);
});

test('a file that runs no test fails', async () => {
  const files = { forgotten: `${UVU}test('never run', () => {});\n`, empty: `${UVU}test.run();\n` };
  const { exitCode, lines, text } = await inFixture(files, (root) => runIn(root));
  assert.is(exitCode, 1);
  assert.is(lines.at(-1), '0 passed, 2 failed');
  assert.match(text, /ran no test: test\/forgotten\.test\.ts/);
  assert.match(text, /ran no test: test\/empty\.test\.ts/);
});

test('output of stderr between the lines of the summary does no harm', async () => {
  const warning = `${PASSING}
const { write } = process.stdout;
process.stdout.write = (text) => {
  write.call(process.stdout, text);
  process.stderr.write('a warning\\n');
  // Time for the runner to read both.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
  return true;
};\n`;
  const { exitCode, lines } = await inFixture({ warning }, (root) => runIn(root));
  assert.is(exitCode, 0);
  assert.is(lines.at(-1), '2 passed, 0 failed');
});

test('skipped tests are counted in the last line, and the reason that a file prints is shown', async () => {
  const skipping = `${UVU}console.log('skipped: b: no network'); test('a', () => {}); test.skip('b', () => {}); test.run();\n`;
  const { exitCode, lines } = await inFixture({ skipping }, (root) => runIn(root));
  assert.is(exitCode, 0);
  assert.is(lines.at(-1), '1 passed, 0 failed, 1 skipped');
  assert.ok(lines.includes('       skipped: b: no network'));
});

test('built files without a source and helpers do not run, and a source that is not built fails', async () => {
  await inFixture({ gone: PASSING, unbuilt: PASSING }, async (root) => {
    rmSync(join(root, 'test/gone.test.ts'));
    rmSync(join(root, 'dist/test/unbuilt.test.js'));
    writeFileSync(join(root, 'test/helper.ts'), '');
    const { exitCode, lines, text } = await runIn(root);
    assert.is(exitCode, 1);
    assert.not.match(text, /gone|helper/);
    assert.match(text, /is not built: test\/unbuilt\.test\.ts/);
    assert.is(lines.at(-1), '0 passed, 1 failed');
  });
});

test('arguments select files by parts of their paths, and must match one', async () => {
  await inFixture({ one: PASSING, two: PASSING }, async (root) => {
    assert.is((await runIn(root, { only: ['two'] })).lines.at(-1), '2 passed, 0 failed');
    assert.is((await runIn(root, { only: ['three'] })).exitCode, 1);
  });
});

test('a run of everything has long files, and so has one that names them; others leave them out', async () => {
  const quick = `${UVU}test(process.env.TIDEMARK_TESTS, () => { throw new Error(); }); test.run();\n`;
  const files = { long: `// only in test:all: it takes an hour\n${PASSING}`, short: quick };
  await inFixture(files, async (root) => {
    const short = await runIn(root);
    assert.is(short.lines.at(-1), '0 passed, 1 failed');
    assert.match(short.text, /FAIL .*"quick"/);
    const all = await runIn(root, { suite: 'test:all' });
    assert.is(all.lines.at(-1), '2 passed, 1 failed');
    assert.match(all.text, /FAIL .*"all"/);
    assert.is((await runIn(root, { only: ['long'] })).lines.at(-1), '2 passed, 0 failed');
    assert.match((await runIn(root, { suite: 'test:all', only: ['short'] })).text, /FAIL .*"full"/);
  });
});

test('files that need servers, and those of the soak, run only when they are asked for', async () => {
  const [redis, timed] = ['interop', 'soak'].map((suite) => `// only in ${suite}: a reason\n${PASSING}`);
  await inFixture({ redis, timed, plain: PASSING }, async (root) => {
    for (const [index, suite] of SUITES.entries())
      assert.is((await runIn(root, { suite })).lines.at(-1), `${[2, 2, 4, 6][index]} passed, 0 failed`);
    assert.match((await runIn(root, { only: ['redis'] })).text, 'test/redis.test.ts');
  });
});

test('a quick run takes only those files of test/threads that opt in', async () => {
  const files = { 'threads/in': `// also in npm test: it is short\n${PASSING}`, 'threads/out': PASSING };
  await inFixture(files, async (root) => {
    const { lines, text } = await runIn(root);
    assert.is(lines.at(-1), '2 passed, 0 failed');
    assert.match(text, 'threads/in');
    assert.is((await runIn(root, { suite: 'test:all' })).lines.at(-1), '4 passed, 0 failed');
  });
});

test('files with real threads run last, and no other file may start a thread or a process', async () => {
  const thread = `import { Worker } from 'node:worker_threads';\nnew Worker('', { eval: true });\n${PASSING}`;
  const child = `import { spawn } from 'node:child_process';\nspawn(process.execPath, ['-v']);\n${PASSING}`;
  const files = { a: `// real threads\n${thread}`, b: thread, c: child };
  const { lines } = await inFixture(files, (root) => runIn(root, { suite: 'test:all', jobs: 1 }));
  const results = lines.filter((line) => /^(ok|FAILED) /.test(line)).map((line) => line.slice(0, 13));
  assert.equal(results, ['FAILED test/b', 'FAILED test/c', 'ok     test/a']);
});

test('a file that mostly waits runs beside the others, and the run waits for it', async () => {
  const meeting = (own: string, other: string): string => `import fs from 'node:fs';
    fs.writeFileSync('${own}', '');
    while (!fs.existsSync('${other}')) await new Promise((resolve) => setTimeout(resolve, 10));\n`;
  const files = {
    first: `${meeting('first', 'waiting')}${PASSING}`,
    last: `// real threads\n${meeting('last', 'waiting')}${PASSING}`,
    waiting: `// real threads\n// mostly waits: for the last file\n${meeting('waiting', 'last')}${PASSING}`,
  };
  const { lines } = await inFixture(files, (root) => runIn(root, { suite: 'test:all', jobs: 1 }));
  assert.is(lines.at(-1), '6 passed, 0 failed');
});

test('tests can be chosen by a part of their name', async () => {
  const files = {
    one: `${UVU}test('A leader leads', () => {}); test('b', () => { throw new Error(); }); test.run();\n`,
    other: PASSING,
    mentions: `${PASSING}// a leader\n`,
    suite: `// more tests in: test/checks\nimport './checks/one.test.js';\n`,
    'checks/one': `// only in soak: it is no test\n${UVU}test('a leader follows', () => {}); test.run();\n`,
  };
  await inFixture(files, async (root) => {
    const { exitCode, lines } = await runIn(root, { name: 'a leader' });
    assert.is(exitCode, 0);
    assert.is(lines.at(-1), '2 passed, 0 failed');
    assert.is((await runIn(root, { name: 'no such name' })).exitCode, 1);
    assert.is((await runIn(root, { name: 'a leader', only: ['other'] })).exitCode, 1);
  });
});

test('a terminal shows how far the run is, and a line for each failure', async () => {
  const progress: string[] = [];
  const { lines } = await inFixture({ broken: 'throw new Error();\n', passing: PASSING }, (root) =>
    runIn(root, { jobs: 1, showProgress: (line) => progress.push(line) }),
  );
  assert.match(progress[0], /^1 of 2 files, 0 tests passed, 1 failed, \d+\.\d s$/);
  assert.match(progress[1], /^2 of 2 files, 2 tests passed, 1 failed/);
  assert.is(progress[2], '');
  assert.match(lines[0], /^FAILED test\/broken\.test\.ts/);
  assert.not.ok(lines.some((line) => line.startsWith('ok')));
});

test('a file can have its own time limit', async () => {
  const slow = `// time limit: 20 s\n${UVU}test('a', () => new Promise((r) => setTimeout(r, 800))); test.run();\n`;
  const { lines } = await inFixture({ slow }, (root) => runIn(root, { timeLimitMs: 300 }));
  assert.is(lines.at(-1), '1 passed, 0 failed');
});

test("the time factor multiplies a file's own limit", async () => {
  const slow = `// time limit: 1 s\n${UVU}test('a', () => new Promise((r) => setTimeout(r, 1100))); test.run();\n`;
  const { lines } = await inFixture({ slow }, (root) => runIn(root, { timeFactor: 20 }));
  assert.is(lines.at(-1), '1 passed, 0 failed');
});

test('files with the longest time limit run first, unless the order is reversed', async () => {
  const limited = (seconds: number): string => `// time limit: ${seconds} s\n${PASSING}`;
  const files = { a: limited(19), b: limited(30), c: PASSING, d: limited(30) };
  const orderOf = async (reverse: boolean): Promise<string[]> => {
    const { lines } = await inFixture(files, (root) => runIn(root, { jobs: 1, reverse }));
    return lines.filter((line) => line.startsWith('ok')).map((line) => line.slice(12, 13));
  };
  assert.equal(await orderOf(false), ['b', 'd', 'c', 'a']);
  assert.equal(await orderOf(true), ['a', 'c', 'd', 'b']);
});

test('a time limit must be in the comments at the top', () => {
  const pattern = /^time limit: (\d+) s$/;
  assert.is(readHeader('// What this is.\n\n// time limit: 120 s\ncode();\n', pattern), '120');
  assert.is(readHeader('code();\n// time limit: 120 s\n', pattern), undefined);
});

test('the last summary of an output counts, with or without colours', () => {
  const plain = '\n  Total:     3\n  Passed:    2\n  Skipped:   1\n';
  assert.equal(readSummary(plain), { total: 3, passed: 2, skipped: 1 });
  assert.equal(readSummary(plain.replace('Passed', '\u001b[31mPassed')), { total: 3, passed: 2, skipped: 1 });
  assert.is(readSummary('Total: 3'), undefined);
});

test('--help prints the options, and so does a wrong command line, with exit code 2', () => {
  const runner = fileURLToPath(new URL('run.js', import.meta.url));
  const start = (...args: string[]) => spawnSync(process.execPath, [runner, ...args], { encoding: 'utf8' });
  const help = start('--help');
  assert.is(help.status, 0);
  assert.match(help.stdout, /--time-limit/);
  for (const args of [['--job', '1'], ['--jobs', 'many'], ['--jobs']]) {
    const { status, stderr } = start(...args);
    assert.is(status, 2, args.join(' '));
    assert.match(stderr, /--time-limit/);
  }
});

/** The runner finds the tests relative to its own path, so a fixture gets a copy of it. Returns the copy's path. */
function copyRunner(root: string): string {
  const here = dirname(fileURLToPath(import.meta.url));
  const tools = ['test-file', 'shared-child', 'no-threads', 'background-errors', 'machine', 'quick', 'seed'];
  for (const name of ['run', ...tools.map((tool) => `tools/${tool}`), 'sim/dice', 'engine/log/seeded-random'])
    cpSync(join(here, `${name}.js`), join(root, 'dist/test', `${name}.js`));
  return join(root, 'dist/test/run.js');
}

testWithLinux('/proc/self/limits')('with few descriptors, only the quick tests and named files start', () =>
  inFixture({ one: PASSING }, (root) => {
    const command = ['-c', 'ulimit -n 1024 && exec "$@"', 'sh', process.execPath, copyRunner(root)];
    const { status, stdout, stderr } = spawnSync('sh', [...command, '--all'], { encoding: 'utf8' });
    assert.equal([status, stdout], [2, '']);
    assert.match(stderr, /^.*ulimit.*\n$/);
    for (const args of [[], ['--full', 'one']]) assert.is(spawnSync('sh', [...command, ...args]).status, 0);
  }),
);

test('tests do not see the settings for colors, locale and proxy', () => {
  const given = { FORCE_COLOR: '1', LC_ALL: 'xx_XX', NODE_USE_ENV_PROXY: '1' };
  const checking = `if (${JSON.stringify(Object.keys(given))}.some((name) => name in process.env)) throw new Error();\n`;
  return inFixture({ one: `${checking}${PASSING}` }, (root) => {
    const env = { ...process.env, ...given };
    assert.is(spawnSync(process.execPath, [copyRunner(root)], { env }).status, 0);
  });
});

test('--linked-tmpdir puts the temporary directory behind a link, also in a replay', () => {
  const minds = `import { lstatSync } from 'node:fs';
import { tmpdir } from 'node:os';
if (lstatSync(tmpdir()).isSymbolicLink()) throw new Error();\n`;
  return inFixture({ minds: `${minds}${PASSING}` }, (root) => {
    const env = { ...process.env, TMPDIR: root, TEMP: root };
    const start = (...args: string[]) =>
      spawnSync(process.execPath, [copyRunner(root), ...args], { env, encoding: 'utf8' });
    assert.is(start().status, 0);
    assert.match(start('--linked-tmpdir').stdout, 'npm test -- --linked-tmpdir --seed 1 --replay minds');
    assert.equal(readdirSync(root).sort(), ['dist', 'package.json', 'test']);
  });
});

testWithPosix('SIGTERM')('a terminated runner kills the test processes', async () => {
  const hanging = `import { writeFileSync } from 'node:fs';
writeFileSync(new URL('pid', import.meta.url), String(process.pid));
setInterval(() => {}, 1000);\n`;
  await inFixture({ hanging }, async (root) => {
    const runner = spawn(process.execPath, [copyRunner(root)], { stdio: 'ignore' });
    const ended = new Promise<number | null>((resolve) => runner.on('exit', resolve));
    const pidFile = join(root, 'dist/test/pid');
    while (!hasText(pidFile)) await sleep(20);
    runner.kill('SIGTERM');
    assert.is(await ended, 143);
    await assertEnded(Number(readFileSync(pidFile, 'utf8')));
  });
});

function hasText(path: string): boolean {
  return existsSync(path) && readFileSync(path, 'utf8') !== '';
}

async function assertEnded(pid: number): Promise<void> {
  for (let attempt = 0; attempt < 1_000; attempt++) {
    if (!isRunning(pid)) return;
    await sleep(20);
  }
  assert.unreachable(`process ${pid} is still running`);
}

/** An ended process may still be listed as a zombie. */
function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0);
    const stat = `/proc/${pid}/stat`;
    return !existsSync(stat) || !/^\d+ \(.*\) Z/.test(readFileSync(stat, 'utf8'));
  } catch {
    return false;
  }
}

test.run();
