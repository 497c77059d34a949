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
  OutputClosed,
  type Terminal,
} from './command-line.ts';
import { addConnectionOptions } from './security-options.ts';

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
  let exitCode: ExitCode = ExitCode.OK;
  const setExitCode = (code: ExitCode): void => {
    exitCode = code;
  };
  const root = await program(args, { ...terminal, setExitCode });
  try {
    await root.parseAsync(args, { from: 'user' });
    await terminal.drained?.();
    return exitCode;
  } catch (error) {
    if (error instanceof OutputClosed) return ExitCode.OK;
    if (error instanceof CommanderError) {
      // Commander has already printed its message. Help is not an error.
      if (error.exitCode === 0) return ExitCode.OK;
      const meant = parentsOf(root, args[0]).map((parent) => `tidemark ${parent.name()} ${args[0]}`);
      if (meant.length > 0) terminal.err(`(did you mean ${meant.join(' or ')}?)\n`);
      return ExitCode.USAGE;
    }
    if (error instanceof CommandError) {
      terminal.err(`tidemark: ${error.message}\n`);
      return error.exitCode;
    }
    if (error instanceof DiskError || error instanceof TidemarkError) {
      terminal.err(`tidemark: ${error.message}\n`);
      return error instanceof TidemarkError ? exitCodeOf(error) : ExitCode.USAGE;
    }
    if (isSystemError(error)) {
      terminal.err(`tidemark: ${error.message}.\n`);
      return ExitCode.USAGE;
    }
    throw error;
  }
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
  // Help and unknown commands need the list of all commands.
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

/**
 * Returns the commands that have this subcommand. Commander only suggests commands of the same level, but users
 * easily omit the `log` of `log verify`.
 */
function parentsOf(root: Command, name: string): Command[] {
  return root.commands.filter(({ commands }) => commands.some((command) => command.name() === name));
}
