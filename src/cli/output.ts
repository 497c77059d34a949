import type { Terminal } from './command-line.ts';

/** Output is buffered, because each write to a pipe wakes its reader. */
const MAX_BUFFERED_CHARACTERS = 64 * 1024;

/** The output of a command, as text or as JSON. */
export class Output {
  readonly #terminal: Terminal;
  readonly #isJson: boolean;
  #buffer = '';

  constructor(terminal: Terminal, isJson: boolean) {
    this.#terminal = terminal;
    this.#isJson = isJson;
  }

  /** Prints `text`, or with --json `values`. */
  line(text: string, values: object): void {
    this.#buffer += `${this.#isJson ? JSON.stringify(values) : text}\n`;
    if (this.#buffer.length >= MAX_BUFFERED_CHARACTERS) this.flush();
  }

  /** Prints nothing with --json. */
  text(lines: readonly string[]): void {
    if (!this.#isJson) for (const line of lines) this.line(line, {});
  }

  flush(): void {
    this.#terminal.out(this.#buffer);
    this.#buffer = '';
  }
}
