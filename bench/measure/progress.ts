const BAR_WIDTH = 10;
const REDRAW_MS = 200;

/** A live line in a terminal: how far the run is, what runs, and how long it will still take. */
export class Progress {
  readonly #isLive = process.stderr.isTTY;
  readonly #startedMs = performance.now();
  readonly #timer = setInterval(() => this.#draw(), REDRAW_MS).unref();
  #endMs = 0;
  #what = '';
  #rate = '';

  /** Sets the estimated time until the run ends. */
  expect(leftMs: number): void {
    this.#endMs = performance.now() + leftMs;
  }

  /** Shows that a step begins. Without a terminal, only steps and notes are shown, each in a line of its own. */
  begin(what: string): void {
    const [doneS, leftS] = [performance.now() - this.#startedMs, this.#endMs - performance.now()].map((ms) =>
      Math.max(0, Math.round(ms / 1000)),
    );
    if (!this.#isLive) process.stderr.write(`${doneS} s, about ${leftS} s left: ${what}\n`);
    this.now(what);
  }

  /** Prints a line that stays, with or without a terminal. */
  note(text: string): void {
    this.#clear();
    process.stderr.write(`${Math.round((performance.now() - this.#startedMs) / 1000)} s: ${text}\n`);
  }

  now(what: string, recordsPerSecond?: number): void {
    this.#what = what;
    this.#rate =
      recordsPerSecond === undefined ? '' : `  ${Math.round(recordsPerSecond).toLocaleString('en-US')}/s`;
    this.#draw();
  }

  end(): void {
    clearInterval(this.#timer);
    this.#clear();
  }

  #clear(): void {
    if (this.#isLive) process.stderr.write('\r\x1b[K');
  }

  #draw(): void {
    if (!this.#isLive) return;
    const nowMs = performance.now();
    const leftMs = Math.max(1000, this.#endMs - nowMs);
    const done = (nowMs - this.#startedMs) / (nowMs - this.#startedMs + leftMs);
    const bar = '█'.repeat(Math.round(done * BAR_WIDTH)).padEnd(BAR_WIDTH, '░');
    const line = `${bar}  ${Math.round(leftMs / 1000)} s left  ${this.#what}`;
    const width = (process.stderr.columns ?? 80) - 1;
    const withRate = line + this.#rate;
    process.stderr.write(`\r\x1b[K${withRate.length <= width ? withRate : line.slice(0, width)}`);
  }
}
