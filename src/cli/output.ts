import { stringifyExact } from '../console/exact-json.ts';
import { printable } from '../engine/common/errors.ts';
import type { CommandContext, Terminal } from './command-line.ts';

/** Output is written in pieces of this size, because each write to a pipe wakes its reader. */
const MAX_BUFFERED_CHARACTERS = 64 * 1024;

/** Buffers long output, as text or as JSON. It ends the command once a write has failed. */
export class Output {
  readonly #context: CommandContext;
  readonly #isJson: boolean;
  #buffer = '';

  constructor(context: CommandContext, isJson: boolean) {
    this.#context = context;
    this.#isJson = isJson;
  }

  /** Prints `text`, or with --json `values`. */
  line(text: string, values: object): void {
    this.#buffer += `${this.#isJson ? JSON.stringify(values) : text}\n`;
    if (this.#buffer.length >= MAX_BUFFERED_CHARACTERS) this.flush();
  }

  /** Reports a corrupt file. Returns false, the result of dumping such a file. */
  corrupt(message: string, details?: object): false {
    this.line(message, { damage: message, ...details });
    return false;
  }

  /** Prints nothing with --json. */
  text(lines: readonly string[]): void {
    if (!this.#isJson) for (const line of lines) this.line(line, {});
  }

  flush(): void {
    this.#context.out(this.#buffer);
    this.#buffer = '';
    this.#context.requireOutput();
  }
}

/** Prints the lines of `text`, or with --json a line for each result. */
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
 * Aligns columns, numeric ones to the right. The first row holds the headers. If there is no other
 * row, `ifEmpty` replaces the table.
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
