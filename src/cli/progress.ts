import { setTimeout as pause } from 'node:timers/promises';
import { CommandError, ExitCode, type Terminal } from './command-line.ts';
import { StopSignals } from './stop-signals.ts';

const UPDATE_INTERVAL_MS = 500;
export const POLL_INTERVAL_MS = 250;
const MIB = 1024 * 1024;

export function mebibytes(bytes: number): string {
  return `${(bytes / MIB).toFixed(1)} MiB`;
}

/** A progress line on stderr, shown only if that is a TTY. */
export class ProgressLine {
  readonly #terminal: Terminal;
  #bytes = 0;
  #shownMs = Date.now();
  #shownLength = 0;

  constructor(terminal: Terminal) {
    this.#terminal = terminal;
  }

  get isDue(): boolean {
    return this.#terminal.showsProgress && Date.now() - this.#shownMs >= UPDATE_INTERVAL_MS;
  }

  add(bytes: number): void {
    this.#bytes += bytes;
    if (this.isDue) this.show(`${Math.floor(this.#bytes / MIB)} MiB checked`);
  }

  show(text: string): void {
    this.#shownMs = Date.now();
    this.#terminal.err(`\r${text.padEnd(this.#shownLength)}`);
    this.#shownLength = text.length;
  }

  /**
   * Polls until some work in the cluster is done. Ctrl-C ends the polling with an error, but does not stop the work.
   * `ifInterrupted` is added to the error's message, and must tell the user what continues.
   */
  async pollUntil(isDone: () => Promise<boolean>, ifInterrupted: string): Promise<void> {
    const signals = new StopSignals();
    try {
      while (!(await isDone())) {
        await pause(POLL_INTERVAL_MS);
        if (signals.isRequested) throw new CommandError(`Interrupted. ${ifInterrupted}`, ExitCode.FAILED);
      }
    } finally {
      signals.dispose();
      this.clear();
    }
  }

  clear(): void {
    if (this.#shownLength > 0) this.#terminal.err(`\r${' '.repeat(this.#shownLength)}\r`);
    this.#shownLength = 0;
  }
}
