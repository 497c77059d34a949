// Output, exit codes and errors of all commands.
import type { ReadStream } from 'node:tty';
import { TidemarkError } from '../engine/common/errors.ts';

export interface Terminal {
  /** `out` writes to stdout, and `err` to stderr. Both may throw if a write fails, except in a CommandContext. */
  out(data: string | Buffer): void;
  err(text: string): void;
  /**
   * Resolves when all queued output is written, and rejects if a write to stdout failed. A terminal that writes
   * synchronously does not have this method.
   */
  drained?(): Promise<void>;
  /** Whether stderr is a TTY. */
  readonly showsProgress: boolean;
  readonly hasColors: boolean;
  /** Keyboard input. Undefined unless stdin, stdout and stderr are all TTYs. */
  readonly keys: ReadStream | undefined;
}

/**
 * The terminal that is passed to a command. Its `out` and `err` never throw, so a failed write cannot interrupt a
 * command in the middle of a change. runCommandLine() reports the failure afterwards, and sets the exit code.
 */
export interface CommandContext extends Terminal {
  /** Throws if a write to stdout failed. A command that changes nothing can call this to stop early. */
  requireOutput(): void;
  /** Waits until all queued output is written. Rejects if a write to stdout failed. */
  drained(): Promise<void>;
  setExitCode(code: ExitCode): void;
}

export const ExitCode = {
  OK: 0,
  /** The command failed, or found problems in files. The same command line may succeed later. */
  FAILED: 1,
  /** The arguments are invalid, or name something that does not exist. */
  USAGE: 2,
  /** The reader closed the pipe, as `head` does. Shells report the same code for a process killed by SIGPIPE. */
  OUTPUT_CLOSED: 141,
} as const;
export type ExitCode = (typeof ExitCode)[keyof typeof ExitCode];

/** An error that ends a command with an exit code. If the message is not empty, it is printed to stderr. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly exitCode: ExitCode;

  constructor(message: string, exitCode: ExitCode = ExitCode.USAGE) {
    super(message);
    this.exitCode = exitCode;
  }
}

/** Codes of system errors that are not the fault of an argument: a full or failed disk, or a resource limit. */
const RESOURCE_ERRORS = /^E(NOSPC|DQUOT|FBIG|IO|MFILE|NFILE|NOMEM)$/;

export function exitCodeOf(error: Error): ExitCode {
  if (error instanceof CommandError) return error.exitCode;
  const { code = '', retriable, cause } = error as Partial<TidemarkError>;
  if (RESOURCE_ERRORS.test(code) || RESOURCE_ERRORS.test(Object(cause).code)) return ExitCode.FAILED;
  // A queue reports ACCESS_DENIED both for a wrong login and for a missing permission. The cause tells them apart.
  if (code === 'ACCESS_DENIED' && cause instanceof TidemarkError) return exitCodeOf(cause);
  // A client may retry until a topic or queue exists. On the command line, an unknown name is a usage error.
  if (code === 'UNKNOWN_TOPIC_OR_PARTITION' || code === 'QUEUE_NOT_FOUND') return ExitCode.USAGE;
  // The command is valid, but the user lacks a permission, or the group still has members.
  const isForbidden = /AUTHORIZATION_FAILED|ACCESS_DENIED|NON_EMPTY_GROUP/.test(code);
  return retriable || isForbidden ? ExitCode.FAILED : ExitCode.USAGE;
}

/**
 * Replacements for error messages. Where the library suggests an API call or an option, the CLI suggests the equivalent
 * command or flag.
 */
const COMMAND_LINE_TERMS: readonly (readonly [RegExp, string])[] = [
  [/\bcluster\.(start|remove)Broker\(([^,)]+)[^)]*\)/g, '`tidemark brokers $1 $2`'],
  [/\bcluster\.admin\.createTopic\('?([^')]+)'?\)/g, '`tidemark topics create $1`'],
  [/\bcluster\.admin\.electLeaders\(\{ type: 'unclean' \}\)/g, '`tidemark elect --unclean`'],
  [
    /\badmin\.alterTopicConfig\('(.+?)', \{ set: \{ '(.+?)': '(.+?)' \} \}\)/g,
    '`tidemark topics alter $1 --config $2=$3`',
  ],
  [/\badmin\.listReassignments\(\)/g, '`tidemark reassign`'],
  [/\badmin\.cancelReassignments\(\)/g, '`tidemark reassign --cancel`'],
  [/\bstatus\(\)\.quorum\.voters/g, '`tidemark brokers --json`'],
  [/\bstatus\(\)(?= gives the reason)/g, "the cluster's log"],
  [/\bstatus\(\)/g, '`tidemark brokers`'],
  [/\bcall(?= `tidemark)/g, 'run'],
  [/, or (call faults\.reconnect|use cluster\.admin|give the consumer)\b[^,.]*/g, ''],
  [/, and the 'reset' event reports each/g, ''],
  [/\bthrottleBytesPerSecond\b/g, '--throttle'],
  [/\b(delay|timeout|every|expiresIn|uniqueFor)Ms must be/g, '$1, in milliseconds, must be'],
  [/\bwithout sasl\b/g, 'without --login'],
  [/\blisten\.(?=port|host|advertise|users)/g, '--'],
];

export function inCommandLineTerms(message: string): string {
  return COMMAND_LINE_TERMS.reduce((text, [term, replacement]) => text.replace(term, replacement), message);
}

export function printError(terminal: Terminal, message: string): void {
  terminal.err(`tidemark: ${inCommandLineTerms(message)}\n`);
}

export function isSystemError(error: unknown): error is NodeJS.ErrnoException {
  return error instanceof Error && 'syscall' in error;
}

/** Arguments for `addHelpText()` that append an "Examples" section. */
export function examples(...lines: readonly string[]): ['after', string] {
  return ['after', `\nExamples:\n${lines.map((line) => `  ${line}\n`).join('')}`];
}
