// Output, exit codes and errors of all commands.
import type { ReadStream } from 'node:tty';
import type { TidemarkError } from '../engine/common/errors.ts';

/** The output of a command. */
export interface Terminal {
  out(text: string): void;
  err(text: string): void;
  /** Whether stderr is a terminal. Progress is shown to people only. */
  readonly showsProgress: boolean;
  /** Whether the output may have colours. */
  readonly hasColours: boolean;
  /** The keyboard, if input and output belong to a person. */
  readonly keys: ReadStream | undefined;
}

/** The exit codes of the process. */
export const ExitCode = {
  FINE: 0,
  /** The command has failed, or has found problems in files. The same command line may succeed later. */
  FAILED: 1,
  /** The command line is wrong, or names a file that does not exist. */
  USAGE: 2,
} as const;
export type ExitCode = (typeof ExitCode)[keyof typeof ExitCode];

/** Ends a command with this message on stderr. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly exitCode: ExitCode;

  constructor(sentence: string, exitCode: ExitCode = ExitCode.USAGE) {
    super(sentence);
    this.exitCode = exitCode;
  }
}

export function exitCodeOf({ code, retriable }: TidemarkError): ExitCode {
  // A topic that a command names does not appear while the command waits.
  if (code === 'UNKNOWN_TOPIC_OR_PARTITION') return ExitCode.USAGE;
  // The command is valid, but the user lacks a right, or the group still has consumers.
  const isForbidden = code.endsWith('AUTHORIZATION_FAILED') || code === 'NON_EMPTY_GROUP';
  return retriable || isForbidden ? ExitCode.FAILED : ExitCode.USAGE;
}

/** Thrown when the reader of the output has closed it, as in `tidemark log dump FILE | head`. */
export class OutputClosed extends Error {
  override readonly name = 'OutputClosed';
}

/** Whether the error comes from a system call, and has no message of our own. */
export function isSystemError(error: unknown): error is NodeJS.ErrnoException {
  return error instanceof Error && 'syscall' in error;
}

/** Ends a command's help with lines to copy. */
export function examples(...lines: readonly string[]): ['after', string] {
  return ['after', `\nExamples:\n${lines.map((line) => `  ${line}\n`).join('')}`];
}
