// Runs other programs with a time limit, and collects their output.
import { type ChildProcess, spawn } from 'node:child_process';

export interface ProgramEnd {
  /** Null if a signal ended the program. */
  readonly code: number | null;
  readonly output: string;
  readonly errors: string;
}

const VERSION_LIMIT_MS = 60_000;
const MAX_OUTPUT_LENGTH = 256 << 20;

/** Rejects if the program cannot be started, prints too much, exceeds its time limit, or is interrupted. */
export function runProgram(
  program: string,
  args: readonly string[],
  limitMs: number,
  directory?: string,
  signal?: AbortSignal,
): Promise<ProgramEnd> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    // A process group of its own, so that its children end with it.
    const child = spawn(program, args, {
      cwd: directory,
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let output = '';
    let errors = '';
    const fail = (reason: string): void => {
      endGroup(child);
      reject(new Error(`${program} ${args.slice(0, 4).join(' ')} ... ${reason}`));
    };
    const interrupted = (): void => fail('was interrupted');
    signal?.addEventListener('abort', interrupted, { once: true });
    const limit = setTimeout(() => fail(`took longer than ${limitMs / 1000} s`), limitMs);
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      output += chunk;
      if (output.length > MAX_OUTPUT_LENGTH) fail('printed too much');
    });
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
      errors = (errors + chunk).slice(-MAX_OUTPUT_LENGTH);
    });
    child.on('error', (error) => {
      clearTimeout(limit);
      reject(error);
    });
    child.on('close', (code) => {
      clearTimeout(limit);
      signal?.removeEventListener('abort', interrupted);
      resolve({ code, output, errors });
    });
  });
}

/** `ask` lets the program print its version. */
export async function isInstalled(program: string, ask: string): Promise<boolean> {
  try {
    return (await runProgram(program, [ask], VERSION_LIMIT_MS)).code === 0;
  } catch {
    return false;
  }
}

function endGroup(child: ChildProcess): void {
  if (child.pid === undefined) return;
  try {
    process.kill(-child.pid, 'SIGKILL');
  } catch {
    // The group has already ended.
  }
}
