import { ExitCode } from './command-line.ts';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

/** The first signal asks a long-running command to stop, and the second exits the process immediately. */
export class StopSignals {
  readonly requested: Promise<void>;
  readonly #onStop: () => void;
  #resolve = (): void => undefined;
  #isRequested = false;

  constructor(onStop: () => void = () => undefined) {
    this.#onStop = onStop;
    this.requested = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    for (const signal of SIGNALS) process.on(signal, this.stop);
  }

  get isRequested(): boolean {
    return this.#isRequested;
  }

  readonly stop = (): void => {
    // This exits on the second signal. The 'exit' listeners still remove temporary files and release the data
    // directory.
    if (this.#isRequested) process.exit(ExitCode.FAILED);
    this.#isRequested = true;
    this.#onStop();
    this.#resolve();
  };

  dispose(): void {
    for (const signal of SIGNALS) process.off(signal, this.stop);
  }
}
