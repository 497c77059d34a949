// Runs the `tidemark` program as a process of its own.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { type CommandResult, tidemark } from './fixtures.ts';

const COMMAND_LIMIT_MS = 60_000;
/** A server runs for as long as its test file. */
const NO_LIMIT = 0;
/** So that a busy machine fences no broker. */
const LONG_SESSION = ['--config', 'broker.session.timeout.ms=60000'];

export const program = fileURLToPath(new URL('../../package/cli.js', import.meta.url));

export interface RunningProgram {
  readonly child: ChildProcess;
  /** Resolves when the program has ended. The exit code is -1 if a signal has ended it. */
  readonly ended: Promise<CommandResult>;
}

/** `environment` has further variables. */
export function launch(
  args: readonly string[],
  input = '',
  limitMs = COMMAND_LIMIT_MS,
  environment: Readonly<Record<string, string>> = {},
): RunningProgram {
  const env = { ...process.env, ...environment };
  const options = { timeout: limitMs, killSignal: 'SIGKILL', env } as const;
  const child = spawn(process.execPath, [program, ...args], options);
  child.stdin.on('error', () => undefined).end(input);
  const end = async (): Promise<CommandResult> => {
    const [out, err, [exitCode]] = await Promise.all([
      text(child.stdout),
      text(child.stderr),
      once(child, 'exit'),
    ]);
    return { exitCode: exitCode ?? -1, out, err };
  };
  return { child, ended: end() };
}

export interface Server extends RunningProgram {
  readonly bootstrap: string;
  readonly brokers: string[];
  /** With --http. */
  readonly http?: string;
}

/** Resolves when the server has printed its addresses. */
export async function startServer(...args: string[]): Promise<Server> {
  const started = launch(['start', '--port', '0', '--json', ...LONG_SESSION, ...args], '', NO_LIMIT);
  const line = await Promise.race([
    once(started.child.stdout as NodeJS.ReadableStream, 'data').then(([chunk]) => String(chunk)),
    started.ended.then(({ err }) => Promise.reject(new Error(`the server has ended: ${err}`))),
  ]);
  return { ...started, ...JSON.parse(line) };
}

/** Runs a command that has to succeed, and returns what it prints. Only one with input gets its own process. */
export async function runOn(
  { bootstrap }: Pick<Server, 'bootstrap'>,
  args: readonly string[],
  input?: string,
): Promise<string> {
  const line = [...args, '--bootstrap', bootstrap];
  const { exitCode, out, err } = await (input === undefined ? tidemark(...line) : launch(line, input).ended);
  assert.is(exitCode, 0, `${args.join(' ')}: ${err}`);
  assert.is(err, '');
  return out;
}

export async function withServer(
  args: readonly string[],
  use: (server: Server) => Promise<void>,
): Promise<void> {
  const server = await startServer(...args);
  try {
    await use(server);
  } finally {
    server.child.kill('SIGINT');
    await server.ended;
  }
}
