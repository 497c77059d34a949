import { stringifyExact } from '../console/exact-json.ts';
import { printable } from '../engine/common/errors.ts';
import type { CommandContext, Terminal } from './command-line.ts';

/** Output is buffered until it reaches this size, because each write to a pipe wakes its reader. */
const MAX_BUFFERED_CHARACTERS = 64 * 1024;

/** Buffers long output, as text or as JSON. Once a write to stdout fails, flush() throws, which ends the command. */
export class Output {
  readonly #context: CommandContext;
  readonly #isJson: boolean;
  #buffer = '';

  constructor(context: CommandContext, isJson: boolean) {
    this.#context = context;
    this.#isJson = isJson;
  }

  /** Prints `text` as one line. With --json, prints `values` as JSON instead. */
  line(text: string, values: object): void {
    this.#buffer += `${this.#isJson ? JSON.stringify(values) : text}\n`;
    if (this.#buffer.length >= MAX_BUFFERED_CHARACTERS) this.flush();
  }

  /** Reports corruption. Always returns false, so that a dump function can end with `return output.corrupt(...)`. */
  corrupt(message: string, details?: object): false {
    this.line(message, { damage: message, ...details });
    return false;
  }

  /** Prints lines that belong only in the text output. With --json, it prints nothing. */
  text(lines: readonly string[]): void {
    if (!this.#isJson) for (const line of lines) this.line(line, {});
  }

  flush(): void {
    this.#context.out(this.#buffer);
    this.#buffer = '';
    this.#context.requireOutput();
  }
}

/** Prints the lines of `text`. With --json, prints one line of JSON for each of the `results` instead. */
export function printResults(
  terminal: Terminal,
  { json }: { readonly json?: true },
  results: readonly object[],
  text: readonly string[],
): void {
  const lines = json ? results.map((result) => stringifyExact(result)) : text;
  terminal.out(lines.map((line) => `${line}\n`).join(''));
}

/**
 * Formats rows as the lines of a table, with numeric columns aligned to the right. The first row holds the headers. If
 * there is no other row and `ifEmpty` is given, that text is returned instead of the table.
 */
export function table(given: readonly (readonly (string | number)[])[], ifEmpty?: string): string[] {
  if (given.length === 1 && ifEmpty !== undefined) return [ifEmpty];
  const rows = given.map((row) => row.map((cell) => (typeof cell === 'string' ? printable(cell) : cell)));
  const pads = rows[0].map((_, column) => {
    const cells = rows.map((row) => row[column]);
    const width = cells.reduce<number>((most, cell) => Math.max(most, String(cell).length), 0);
    const isNumeric = cells.length > 1 && cells.slice(1).every((cell) => typeof cell === 'number');
    return (text: string): string => (isNumeric ? text.padStart(width) : text.padEnd(width));
  });
  return rows.map((row) =>
    row
      .map((cell, column) => pads[column](String(cell)))
      .join('  ')
      .trimEnd(),
  );
}
