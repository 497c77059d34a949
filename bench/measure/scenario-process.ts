import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { DIRECTORY_VARIABLE, newDirectory, removeDirectory } from '../common/machine.ts';
import { CheckFailedError, type ScenarioEntry, UnavailableError } from './scenario.ts';

export type Task =
  | { readonly do: 'start' }
  | { readonly do: 'check'; readonly isLast: boolean }
  | {
      readonly do: 'round';
      readonly durationMs: number;
      readonly runInMs: number;
      /** Counts the measured rounds, and is undefined in the warm-up. */
      readonly index: number | undefined;
      readonly setting: string | undefined;
    };

/** A result or an error, on its way to the parent process. */
interface Reply {
  readonly value?: unknown;
  readonly unavailable?: string;
  readonly failedCheck?: string;
  readonly error?: string;
}

export async function replyOf(work: () => Promise<unknown>): Promise<Reply> {
  try {
    return { value: await work() };
  } catch (error) {
    if (error instanceof UnavailableError) return { unavailable: error.message };
    if (error instanceof CheckFailedError) return { failedCheck: error.message };
    return { error: (error as Error).stack ?? String(error) };
  }
}

export function unwrap<T>({ value, unavailable, failedCheck, error }: Reply, name: string): T {
  if (unavailable !== undefined) throw new UnavailableError(unavailable);
  if (failedCheck !== undefined) throw new CheckFailedError(failedCheck);
  if (error !== undefined) throw new Error(`${name}: ${error}`);
  return value as T;
}

/** The message that ends a round early. It has no reply of its own. */
export const STOP = 'stop';
/** After an interruption, a round that is longer than this gets this much time to report what it has measured. */
const STOP_LIMIT_MS = 3_000;

/** Responds to the parent's calls of request(). When the parent disconnects, calls `close` and ends this process. */
export function serve<Message>(
  respond: (message: Message) => Promise<unknown>,
  close: () => Promise<unknown>,
): void {
  process.on('message', async (message: Message) => {
    if (message === STOP) return;
    const reply = await replyOf(() => respond(message));
    if (process.connected) process.send?.(reply, undefined, undefined, () => undefined);
  });
  // Ctrl-C ends the parent, whose disconnect ends this process in order.
  process.on('SIGINT', () => undefined);
  const exit = (): unknown => close().finally(() => process.exit());
  // The parent may have disconnected while this process was loading its modules.
  if (process.connected) process.once('disconnect', exit);
  else exit();
}

const isRunning = ({ exitCode, signalCode }: ChildProcess): boolean =>
  exitCode === null && signalCode === null;

/** Sends a message to a child process, and resolves to its result. */
async function request<T>(
  child: ChildProcess,
  name: string,
  message: object,
  abort?: AbortSignal,
): Promise<T> {
  abort?.throwIfAborted();
  if (!child.connected) throw new Error(`the process of ${name} has ended`);
  const ended = new AbortController();
  const signal = abort === undefined ? ended.signal : AbortSignal.any([ended.signal, abort]);
  const died = once(child, 'exit', { signal }).then(([code, killedBy]) => {
    throw new Error(`the process of ${name} ended unexpectedly (${killedBy ?? `exit code ${code}`})`);
  });
  child.send(message, () => undefined);
  const [reply] = await Promise.race([once(child, 'message', { signal }), died]).finally(() => ended.abort());
  return unwrap(reply, name);
}

/** Starts a module of this folder that calls serve(). It gets `argument` as JSON. */
export function startChild<Call extends readonly unknown[]>(module: string, name: string, argument: unknown) {
  const child = fork(new URL(module, import.meta.url), [JSON.stringify(argument)], {
    serialization: 'advanced',
  });
  const exited = once(child, 'exit');
  return {
    call: <T>(...message: Call): Promise<T> => request(child, name, message),
    close: async (): Promise<void> => {
      if (child.connected) child.disconnect();
      await exited;
    },
  };
}

/** How long a process may take to end by itself. */
const CLOSE_LIMIT_MS = { usual: 10_000, urgent: 3_000 };

/** A scenario in a process of its own, so that the compiled code and the heap of other scenarios do not influence it. */
export class ScenarioProcess {
  readonly #name: string;
  readonly #child: ChildProcess;
  readonly #directory = newDirectory();

  /** With `profileDir`, the threads write CPU profiles to that directory. */
  constructor(name: string, { env, workload }: ScenarioEntry, profileDir?: string) {
    this.#name = name;
    const flags = profileDir === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${profileDir}`];
    this.#child = fork(
      new URL('../scenario-child.js', import.meta.url),
      [JSON.stringify({ name, workload })],
      {
        // JSON would turn an unknown CPU time, which is NaN, into null.
        serialization: 'advanced',
        stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
        execArgv: [...process.execArgv, ...flags],
        env: { ...process.env, ...env, [DIRECTORY_VARIABLE]: this.#directory },
      },
    );
  }

  perform<T>(task: Task, signal: AbortSignal): Promise<T> {
    if (signal.aborted || task.do !== 'round' || task.durationMs <= STOP_LIMIT_MS)
      return request(this.#child, this.#name, task, signal);
    const late = new AbortController();
    const stop = (): void => {
      this.#child.send(STOP, () => undefined);
      setTimeout(() => late.abort(), STOP_LIMIT_MS).unref();
    };
    signal.addEventListener('abort', stop);
    return request<T>(this.#child, this.#name, task, late.signal).finally(() =>
      signal.removeEventListener('abort', stop),
    );
  }

  /** Ends the process in any state, and removes its files. */
  async close(isUrgent = false): Promise<void> {
    if (isRunning(this.#child)) {
      const exited = once(this.#child, 'exit');
      if (this.#child.connected) this.#child.disconnect();
      const timer = setTimeout(
        () => this.#child.kill('SIGKILL'),
        CLOSE_LIMIT_MS[isUrgent ? 'urgent' : 'usual'],
      );
      await exited;
      clearTimeout(timer);
    }
    removeDirectory(this.#directory);
  }
}
