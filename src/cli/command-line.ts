// Output, exit codes and errors of all commands.
import type { ReadStream } from 'node:tty';
import { TidemarkError } from '../engine/common/errors.ts';

export interface Terminal {
  /** `out` and `err` throw if they cannot write. Those of a CommandContext never throw. */
  out(data: string | Buffer): void;
  err(text: string): void;
  /** Resolves when the text so far is written, or rejects. Missing if `out` and `err` write it at once. */
  drained?(): Promise<void>;
  /** Whether stderr is a TTY. */
  readonly showsProgress: boolean;
  readonly hasColors: boolean;
  /** Keyboard input. Undefined unless stdin, stdout and stderr are all TTYs. */
  readonly keys: ReadStream | undefined;
}

/**
 * The terminal as a command gets it. A failed write never interrupts the command, so it finishes its changes.
 * runCommandLine() reports the failure afterwards, and sets the exit code.
 */
export interface CommandContext extends Terminal {
  /** Throws if a write to stdout has failed. A command that only prints calls it, to stop early. */
  requireOutput(): void;
  /** Waits until the text so far is written. Rejects if a write to stdout has failed. */
  drained(): Promise<void>;
  setExitCode(code: ExitCode): void;
}

export const ExitCode = {
  OK: 0,
  /** The command failed, or found problems in files. The same command line may succeed later. */
  FAILED: 1,
  /** The arguments are invalid, or name something that does not exist. */
  USAGE: 2,
  /** The reader has closed the output, as `head` does. Shells report this code for a process that SIGPIPE ends. */
  OUTPUT_CLOSED: 141,
} as const;
export type ExitCode = (typeof ExitCode)[keyof typeof ExitCode];

/** Ends a command with this message on stderr, unless it is empty. */
export class CommandError extends Error {
  override readonly name = 'CommandError';
  readonly exitCode: ExitCode;

  constructor(message: string, exitCode: ExitCode = ExitCode.USAGE) {
    super(message);
    this.exitCode = exitCode;
  }
}

/** System errors that no argument has caused: a disk is full or has failed, or a limit is reached. */
const RESOURCE_ERRORS = /^E(NOSPC|DQUOT|FBIG|IO|MFILE|NFILE|NOMEM)$/;

export function exitCodeOf(error: Error): ExitCode {
  if (error instanceof CommandError) return error.exitCode;
  const { code = '', retriable, cause } = error as Partial<TidemarkError>;
  if (RESOURCE_ERRORS.test(code) || RESOURCE_ERRORS.test(Object(cause).code)) return ExitCode.FAILED;
  // A queue has one code for a wrong login and for a missing permission.
  if (code === 'ACCESS_DENIED' && cause instanceof TidemarkError) return exitCodeOf(cause);
  // Retriable for a client, but for a command an unknown topic or queue is a wrong argument.
  if (code === 'UNKNOWN_TOPIC_OR_PARTITION' || code === 'QUEUE_NOT_FOUND') return ExitCode.USAGE;
  // The command is valid, but the user lacks a permission, or the group still has members.
  const isForbidden = /AUTHORIZATION_FAILED|ACCESS_DENIED|NON_EMPTY_GROUP/.test(code);
  return retriable || isForbidden ? ExitCode.FAILED : ExitCode.USAGE;
}

/** Maps the calls and options that the library's messages suggest to the equivalent commands and flags. */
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
