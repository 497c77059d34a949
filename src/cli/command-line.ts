// Output, exit codes and errors of all commands.
import type { ReadStream } from 'node:tty';
import type { TidemarkError } from '../engine/common/errors.ts';

export interface Terminal {
  out(text: string): void;
  err(text: string): void;
  /** Resolves when the text so far is written. Missing if `out` and `err` write it at once. */
  drained?(): Promise<void>;
  /** Whether stderr is a TTY. */
  readonly showsProgress: boolean;
  readonly hasColors: boolean;
  /** Keyboard input. Undefined unless stdin, stdout and stderr are all TTYs. */
  readonly keys: ReadStream | undefined;
}

export interface CommandContext extends Terminal {
  setExitCode(code: ExitCode): void;
}

export const ExitCode = {
  OK: 0,
  /** The command failed, or found problems in files. The same command line may succeed later. */
  FAILED: 1,
  /** The arguments are invalid, or name something that does not exist. */
  USAGE: 2,
} as const;
export type ExitCode = (typeof ExitCode)[keyof typeof ExitCode];

/** Ends a command with this message on stderr. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly exitCode: ExitCode;

  constructor(message: string, exitCode: ExitCode = ExitCode.USAGE) {
    super(message);
    this.exitCode = exitCode;
  }
}

export function exitCodeOf({ code, retriable }: TidemarkError): ExitCode {
  // Retriable for a client, but for a command an unknown topic is a wrong argument.
  if (code === 'UNKNOWN_TOPIC_OR_PARTITION') return ExitCode.USAGE;
  // The command is valid, but the user lacks a permission, or the group still has members.
  const isForbidden = code.endsWith('AUTHORIZATION_FAILED') || code === 'NON_EMPTY_GROUP';
  return retriable || isForbidden ? ExitCode.FAILED : ExitCode.USAGE;
}

/** Thrown when the reader of the output has closed it, as in `tidemark log dump FILE | head`. */
export class OutputClosed extends Error {
  override readonly name = 'OutputClosed';
}

export function isSystemError(error: unknown): error is NodeJS.ErrnoException {
  return error instanceof Error && 'syscall' in error;
}

/** Arguments for `addHelpText()` that append an "Examples" section. */
export function examples(...lines: readonly string[]): ['after', string] {
  return ['after', `\nExamples:\n${lines.map((line) => `  ${line}\n`).join('')}`];
}
