// Finds deaths of brokers that no test has injected. The cluster recovers from them, so no other check would fail.
import { errorMonitor } from 'node:events';
import { appendFileSync, existsSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { NO_WORKING_DIRECTORY } from '../../src/engine/platform/deployment.ts';

export interface Crash {
  readonly kind: 'crashed';
  readonly message: string;
}

/** The message of the error that a broker's thread emits when it is killed. */
const TERMINATED = 'the thread was terminated';

/** Crashes are collected in a file, because the process that has seen one may be killed before it can report it. */
const fileOf = (checkerPid: number): string => join(tmpdir(), `tidemark-crashes-${checkerPid}`);

/** From now on, records the crashes in this process. The process `checkerPid` gets them from takeCrashes(). */
export function recordCrashes(checkerPid: number): void {
  const record = (text: string): void => appendFileSync(fileOf(checkerPid), `${JSON.stringify(text)}\n`);
  process.on('worker', (worker) =>
    worker.on(
      errorMonitor,
      (error) => error?.message === TERMINATED || record(String(error?.stack ?? error)),
    ),
  );
  // A broker can also die without an uncaught error, for example if its start fails.
  process.on('warning', ({ message }) => /^Broker \d+ has ended/.test(message) && record(message));
}

/** Returns the crashes that were recorded for this process since the last call. */
export function takeCrashes(): Crash[] {
  const file = fileOf(process.pid);
  if (!existsSync(file)) return [];
  const lines = readFileSync(file, 'utf8').split('\n').slice(0, -1);
  rmSync(file);
  return [...new Set(lines)].map((line) => ({ kind: 'crashed', message: JSON.parse(line) }));
}

export function lacksWorkingDirectory({ message }: Crash): boolean {
  // A thread that failed to start has none of our files in its stack.
  return message.includes('uv_cwd') ? !message.includes('/dist/') : message.includes(NO_WORKING_DIRECTORY);
}
