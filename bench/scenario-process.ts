import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { type Details, type MeasuredRound, Missing } from './scenario.ts';

/** Windows has no signals to stop and continue a process. There the scenarios just go on. */
const HAS_STOP = process.platform !== 'win32';

export type Task =
  | { readonly do: 'start' | 'endWarmUp' | 'finish' | 'close' }
  | {
      readonly do: 'round';
      readonly durationMs: number;
      readonly recordsPerSecond: number;
      /** How long the scenario runs before the round counts. */
      readonly runInMs: number;
    };

export interface Reply {
  readonly error?: string;
  /** What this machine lacks. */
  readonly missing?: string;
  readonly round?: MeasuredRound;
  readonly isVerified?: boolean;
  readonly details?: Details | undefined;
}

/**
 * A scenario in a process of its own, so that the compiled code and the heap of other scenarios do not
 * influence it. The process is stopped between its rounds, because fifteen idle clusters cost as much as a
 * busy one.
 */
export class ScenarioProcess {
  readonly name: string;
  readonly #child: ChildProcess;

  /** The threads write CPU profiles to this directory, if there is one. */
  constructor(name: string, profileDir?: string) {
    this.name = name;
    const script = fileURLToPath(new URL('./scenario-child.js', import.meta.url));
    const flags = profileDir === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${profileDir}`];
    this.#child = fork(script, [name], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      execArgv: [...process.execArgv, ...flags],
    });
    // #request() reports the error.
    this.#child.on('error', () => undefined);
  }

  async start(): Promise<void> {
    await this.#request({ do: 'start' });
  }

  async round(durationMs: number, recordsPerSecond: number, runInMs = 0): Promise<MeasuredRound> {
    const { round } = await this.#request({ do: 'round', durationMs, recordsPerSecond, runInMs });
    this.#pause();
    return round as MeasuredRound;
  }

  async endWarmUp(): Promise<void> {
    await this.#request({ do: 'endWarmUp' });
    this.#pause();
  }

  async finish(): Promise<{ isVerified: boolean; details: Details | undefined }> {
    const { isVerified, details } = await this.#request({ do: 'finish' });
    return { isVerified: isVerified === true, details };
  }

  /** Ends the process in any state. */
  async close(): Promise<void> {
    if (!this.#isAlive) return;
    const exited = once(this.#child, 'exit');
    this.#resume();
    if (this.#child.connected) this.#child.send({ do: 'close' });
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), 10_000);
    await exited;
    clearTimeout(timer);
  }

  get #isAlive(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null && this.#child.pid !== undefined;
  }

  #pause(): void {
    if (HAS_STOP) this.#child.kill('SIGSTOP');
  }

  #resume(): void {
    if (HAS_STOP) this.#child.kill('SIGCONT');
  }

  async #request(task: Task): Promise<Reply> {
    if (!this.#isAlive) throw new Error(`the process of ${this.name} has ended`);
    this.#resume();
    const ended = new AbortController();
    const { signal } = ended;
    const died = once(this.#child, 'exit', { signal }).then(([code, killedBy]) => {
      throw new Error(`the process of ${this.name} ended unexpectedly (${killedBy ?? `exit code ${code}`})`);
    });
    const responded = once(this.#child, 'message', { signal });
    this.#child.send(task);
    try {
      const [reply] = (await Promise.race([responded, died])) as [Reply];
      if (reply.missing !== undefined) throw new Missing(reply.missing);
      if (reply.error !== undefined) throw new Error(`${this.name}: ${reply.error}`);
      return reply;
    } finally {
      ended.abort();
      await Promise.allSettled([responded, died]);
    }
  }
}
