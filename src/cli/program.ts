import { Command, CommanderError } from 'commander';
import { TidemarkError } from '../engine/common/errors.ts';
import { packageVersion } from '../engine/common/package-files.ts';
import { DiskError } from '../engine/log/files/disk.ts';
import {
  type CommandContext,
  CommandError,
  ExitCode,
  exitCodeOf,
  isSystemError,
  printError,
  type Terminal,
} from './command-line.ts';
import { addConnectionOptions } from './security-options.ts';
import { usageHint } from './usage-hints.ts';

type CommandFactory = (context: CommandContext) => Command;

/** Commands are imported lazily, so that each loads only its own modules. */
const COMMANDS: Readonly<Record<string, () => Promise<CommandFactory>>> = {
  start: async () => (await import('./start.ts')).startCommand,
  console: async () => (await import('./console.ts')).consoleCommand,
  brokers: async () => (await import('./brokers.ts')).brokersCommand,
  topics: async () => (await import('./topics.ts')).topicsCommand,
  configs: async () => (await import('./configs.ts')).configsCommand,
  reassign: async () => (await import('./reassign.ts')).reassignCommand,
  rebalance: async () => (await import('./rebalance.ts')).rebalanceCommand,
  elect: async () => (await import('./elect.ts')).electCommand,
  produce: async () => (await import('./produce.ts')).produceCommand,
  consume: async () => (await import('./consume.ts')).consumeCommand,
  groups: async () => (await import('./groups.ts')).groupsCommand,
  queues: async () => (await import('./queues.ts')).queuesCommand,
  acls: async () => (await import('./acls.ts')).aclsCommand,
  users: async () => (await import('./users.ts')).usersCommand,
  status: async () => (await import('./status.ts')).statusCommand,
  backup: async () => (await import('./backup.ts')).backupCommand,
  log: async () => (await import('./log.ts')).logCommand,
  'topic-properties': async () => (await import('./topic-properties.ts')).topicPropertiesCommand,
};

export async function runCommandLine(args: readonly string[], terminal: Terminal): Promise<ExitCode> {
  let exitCode = ExitCode.OK as ExitCode;
  const context = contextOf(terminal, (code) => {
    exitCode = code;
  });
  const root = await program(args, context);
  let failure: unknown;
  const fail = (error: unknown): void => {
    if (error === failure) return;
    failure = error;
    const code = report(error, context);
    // Only a usage error replaces an exit code that the command has set. For example, if a command found corruption and
    // its output was then closed, the exit code still reports the corruption.
    if (exitCode === ExitCode.OK || code === ExitCode.USAGE) exitCode = code;
  };
  await root.parseAsync(args, { from: 'user' }).catch(fail);
  // Look for a hint only after a usage error, because `tidemark queues delete` is valid if a queue is named 'delete'.
  if (exitCode === ExitCode.USAGE) {
    const hint = usageHint(root, args);
    if (hint !== undefined) context.err(`(${hint})\n`);
  }
  await context.drained().catch(fail);
  return exitCode;
}

function contextOf(terminal: Terminal, setExitCode: CommandContext['setExitCode']): CommandContext {
  let outputError: CommandError | undefined;
  const onError = ({ code, message }: NodeJS.ErrnoException): void => {
    const text = `The output is incomplete (${message}). What the command has changed stays changed.`;
    outputError ??=
      code === 'EPIPE'
        ? new CommandError('', ExitCode.OUTPUT_CLOSED)
        : new CommandError(text, ExitCode.FAILED);
  };
  const requireOutput = (): void => {
    if (outputError !== undefined) throw outputError;
  };
  return {
    ...terminal,
    setExitCode,
    requireOutput,
    drained: async () => {
      await terminal.drained?.().catch(onError);
      requireOutput();
    },
    out: (data) => {
      try {
        if (outputError === undefined && data.length > 0) terminal.out(data);
      } catch (error) {
        onError(error as Error);
      }
    },
    err: (text) => {
      try {
        terminal.err(text);
      } catch {
        // A failed write to stderr cannot be reported anywhere.
      }
    },
  };
}

/** Prints the error that ended a command, and returns the exit code. An unexpected error is a bug, and is rethrown. */
function report(error: unknown, terminal: Terminal): ExitCode {
  // Commander has already printed its message. Help is not an error.
  if (error instanceof CommanderError) return error.exitCode === 0 ? ExitCode.OK : ExitCode.USAGE;
  const isOurs =
    error instanceof CommandError || error instanceof TidemarkError || error instanceof DiskError;
  if (!isOurs && !isSystemError(error)) throw error;
  if (error.message !== '') printError(terminal, isOurs ? error.message : `${error.message}.`);
  return exitCodeOf(error);
}

async function program(args: readonly string[], context: CommandContext): Promise<Command> {
  const root = new Command('tidemark')
    .description('A job queue, a replicated log and a Kafka for tests, inside Node.js.')
    .version(packageVersion(), '-V, --version', 'print the version')
    .exitOverride()
    .showHelpAfterError('(run it with --help to see its arguments)')
    .configureOutput({
      writeOut: (text) => context.out(text),
      writeErr: (text) => context.err(text),
    });
  // Load only the requested command. For --help or an unknown name, load all commands, so that they can be listed.
  const names = Object.hasOwn(COMMANDS, args[0] ?? '') ? [args[0]] : Object.keys(COMMANDS);
  for (const name of names) {
    const createCommand = await COMMANDS[name]();
    root.addCommand(inheritSettings(createCommand(context), root));
  }
  return root;
}

function inheritSettings(command: Command, root: Command): Command {
  for (const each of command.commands) inheritSettings(each, root);
  addConnectionOptions(command);
  return command.copyInheritedSettings(root);
}
