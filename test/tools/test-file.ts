// Runs a test file in a process of its own with a time limit, so that a lost wake-up fails one file instead
// of hanging the whole run.
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, relative, sep } from 'node:path';
import { SEED_VARIABLE } from './seed.ts';

export type TestFile = {
  /** Path of the TypeScript source relative to the root, with forward slashes. */
  readonly source: string;
  /** Path of the JavaScript that tsc made of it. */
  readonly script: string;
  readonly timeLimitMs: number;
  /** Whether the file starts threads or processes, and so needs the cores to itself. */
  readonly hasThreads: boolean;
  /** Whether the file leaves the cores idle most of the time, and so can run beside all others. */
  readonly mostlyWaits: boolean;
  /** Whether `npm test` runs this file. */
  readonly isQuick: boolean;
  /** Whether the file needs servers, which keeps it out of `npm run test:all` too. */
  readonly isInterop: boolean;
};

/** What the process of a test file gets to know, besides the file. */
export type TestFileOptions = {
  readonly root: string;
  /** Long tests do less, unless they are named: see quick.ts. */
  readonly extent: 'quick' | 'all' | 'named';
  /** Runs only the tests whose names contain this text. */
  readonly name: string | undefined;
  readonly seed: number;
  /** The running test processes, which a caller may have to end early. */
  readonly running: Set<ChildProcess>;
};

export type TestFileResult = {
  readonly source: string;
  /** Undefined when every test of the file passed. */
  readonly failure: string | undefined;
  readonly passed: number;
  /** At least 1 whenever there is a failure, even if no test had the time to fail. */
  readonly failed: number;
  readonly skipped: number;
  readonly durationMs: number;
  readonly output: string;
};

/** A young generation that starts large saves a sixth of the CPU time of short tests. */
const NURSERY = '--min-semi-space-size=16';

/**
 * Node.js 20 optimizes functions so early that a short test ends before this pays, which costs a fifth of its CPU time.
 * Later versions do not have the flag.
 */
const LATE_OPTIMIZER = process.versions.node.startsWith('20.') ? ['--interrupt-budget=1000000'] : [];

/** Only so much output of a file is kept: its end says more. */
const MAX_OUTPUT_LENGTH = 1 << 20;

/** Windows has no process groups, but there the children of a Node.js process end with it. */
const HAS_GROUPS = process.platform !== 'win32';

/** How long a child process that left the process group may keep the pipes open. */
const PIPE_GRACE_MS = 500;

/** Finds the test files by their sources, because dist/ may hold files of removed ones. Sorted by path. */
export function findTestFiles(root: string, defaultTimeLimitMs: number): TestFile[] {
  const files: TestFile[] = [];
  for (const entry of readdirSync(join(root, 'test'), { recursive: true, withFileTypes: true })) {
    if (!entry.isFile() || !entry.name.endsWith('.test.ts')) continue;
    const source = relative(root, join(entry.parentPath, entry.name)).split(sep).join('/');
    const text = readFileSync(join(root, source), 'utf8');
    const isInterop = readHeader(text, /^only in interop: (.+)$/) !== undefined;
    const hasThreads =
      isInterop || source.startsWith('test/threads/') || readHeader(text, /^(real threads)$/) !== undefined;
    files.push({
      source,
      script: join(root, 'dist', source.replace(/\.ts$/, '.js')),
      timeLimitMs: Number(readHeader(text, /^time limit: (\d+) s$/) ?? 0) * 1000 || defaultTimeLimitMs,
      isInterop,
      hasThreads,
      mostlyWaits: readHeader(text, /^mostly waits: (.+)$/) !== undefined,
      // Each cluster costs half a second of CPU time, so these files have to opt in.
      isQuick: hasThreads
        ? readHeader(text, /^also in npm test: (.+)$/) !== undefined
        : readHeader(text, /^only in test:all: (.+)$/) === undefined,
    });
  }
  return files.sort((a, b) => (a.source < b.source ? -1 : 1));
}

/** Reads a line such as `// time limit: 120 s` from the comments at the top of a file. */
export function readHeader(sourceText: string, pattern: RegExp): string | undefined {
  for (const line of sourceText.split('\n')) {
    if (line.trim() !== '' && !line.startsWith('//')) return undefined;
    const value = pattern.exec(line.slice(2).trim())?.[1];
    if (value !== undefined) return value;
  }
  return undefined;
}

/** The counts of the last summary that uvu printed, if any. */
export function readSummary(output: string): { total: number; passed: number; skipped: number } | undefined {
  const pattern = /^ {2}Total: +(\d+)\n {2}Passed: +(\d+)\n {2}Skipped: +(\d+)$/gm;
  const last = [...stripColours(output).matchAll(pattern)].at(-1);
  if (last === undefined) return undefined;
  return { total: Number(last[1]), passed: Number(last[2]), skipped: Number(last[3]) };
}

function stripColours(text: string): string {
  // A control character written into the regular expression would be invisible.
  return text.replace(new RegExp(`${String.fromCharCode(27)}\\[[0-9;]*m`, 'g'), '');
}

export function runTestFile(file: TestFile, options: TestFileOptions): Promise<TestFileResult> {
  const { root, extent, name, seed, running } = options;
  const startedMs = Date.now();
  if (!existsSync(file.script)) {
    return Promise.resolve(
      resultOf(file, { output: '', printed: '', timedOut: false, status: 'is not built' }, options, 0),
    );
  }
  return new Promise((resolve) => {
    const preloaded = file.hasThreads ? ['code-cache.js'] : [];
    // The hook that chooses tests by name runs in a thread.
    if (name !== undefined) preloaded.push('by-name.js');
    else if (!file.hasThreads) preloaded.push('no-threads.js');
    const imports = preloaded.map((module) => `--import=${new URL(module, import.meta.url)}`);
    const flags = file.hasThreads ? [] : [NURSERY, ...LATE_OPTIMIZER];
    // A detached process leads its own process group, which can be killed as a whole.
    const child = spawn(process.execPath, [...process.execArgv, ...flags, ...imports, file.script], {
      cwd: root,
      detached: HAS_GROUPS,
      stdio: ['ignore', 'pipe', 'pipe'],
      env: {
        ...process.env,
        TIDEMARK_TESTS: extent,
        TIDEMARK_TEST_NAME: name,
        [SEED_VARIABLE]: `${seed}`,
        // With extra certificates, every process loads all root certificates when it starts, which doubles
        // the start-up time of Node.js. Only installing.ts needs them.
        NODE_EXTRA_CA_CERTS: undefined,
        TIDEMARK_EXTRA_CA_CERTS: process.env.NODE_EXTRA_CA_CERTS,
      },
    });
    running.add(child);
    let output = '';
    let printed = '';
    let timedOut = false;
    let status = '';
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      output = appended(output, chunk);
      printed = appended(printed, chunk);
    });
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
      output = appended(output, chunk);
    });
    const limit = setTimeout(() => {
      timedOut = true;
      killGroup(child);
    }, file.timeLimitMs);
    child.on('error', (error) => {
      status = `could not be started: ${error.message}`;
    });
    child.on('exit', (code, signal) => {
      if (code !== 0) status = signal === null ? `ended with exit code ${code}` : `ended by ${signal}`;
      killGroup(child);
      setTimeout(() => {
        child.stdout.destroy();
        child.stderr.destroy();
      }, PIPE_GRACE_MS).unref();
    });
    child.on('close', () => {
      clearTimeout(limit);
      running.delete(child);
      resolve(resultOf(file, { output, printed, timedOut, status }, options, Date.now() - startedMs));
    });
  });
}

/** Kills a test process and its child processes. They may have ended already. */
export function killGroup(child: ChildProcess): void {
  if (child.pid === undefined) return;
  try {
    if (HAS_GROUPS) process.kill(-child.pid, 'SIGKILL');
    else child.kill();
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'ESRCH' && code !== 'EPERM') throw error;
  }
}

function appended(output: string, chunk: string): string {
  const all = output + chunk;
  return all.length > 2 * MAX_OUTPUT_LENGTH ? all.slice(-MAX_OUTPUT_LENGTH) : all;
}

type Ending = {
  /** The whole output, to be printed after a failure. */
  readonly output: string;
  /** The standard output alone: a warning on stderr may fall between the lines of uvu's summary. */
  readonly printed: string;
  readonly timedOut: boolean;
  /** Empty when the process ended by itself with exit code 0. */
  readonly status: string;
};

function resultOf(
  file: TestFile,
  ending: Ending,
  { name }: TestFileOptions,
  durationMs: number,
): TestFileResult {
  const summary = ending.timedOut ? undefined : readSummary(ending.printed);
  const { total, passed, skipped } = summary ?? { total: 0, passed: 0, skipped: 0 };
  let failure: string | undefined;
  if (ending.timedOut) failure = `TIMED OUT after ${file.timeLimitMs / 1000} s`;
  else if (passed < total) failure = `${total - passed} of ${total} tests failed`;
  else if (ending.status !== '') failure = ending.status;
  else if (total + skipped === 0 && name === undefined) failure = 'ran no test';
  const failed = failure === undefined ? 0 : Math.max(1, total - passed);
  return { source: file.source, failure, passed, failed, skipped, durationMs, output: ending.output };
}
