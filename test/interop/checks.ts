const MAX_DETAILS_LENGTH = 2000;

/** Runs checks, prints their results at once, and counts them. */
export class Checks {
  #passed = 0;
  #failed = 0;
  #skipped = 0;
  readonly #print: (line: string) => void;

  constructor(print: (line: string) => void) {
    this.#print = print;
  }

  async check(name: string, act: () => void | Promise<void>): Promise<void> {
    try {
      await act();
      this.#passed += 1;
      this.#print(`ok      ${name}`);
    } catch (error) {
      this.#failed += 1;
      this.#print(`FAILED  ${name}\n${indented(described(error))}`);
    }
  }

  /** For checks that need a program which this machine lacks. */
  skip(name: string, reason: string): void {
    this.#skipped += 1;
    this.#print(`skipped: ${name}: ${reason}`);
  }

  /** Prints the last line. Returns whether no check has failed. */
  end(): boolean {
    const skipped = this.#skipped > 0 ? `, ${this.#skipped} skipped` : '';
    this.#print(`\n${this.#passed} passed, ${this.#failed} failed${skipped}`);
    return this.#failed === 0;
  }
}

/** The message of an error, with the differences that an assertion found. */
function described(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const { details } = error as { details?: unknown };
  const shown = typeof details === 'string' ? `\n${details.slice(0, MAX_DETAILS_LENGTH)}` : '';
  return `${error.message}${shown}`;
}

function indented(text: string): string {
  return text
    .split('\n')
    .map((line) => `        ${line}`)
    .join('\n');
}
