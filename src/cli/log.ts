import { Command } from 'commander';
import type { CommandContext } from './command-line.ts';
import { logDumpCommand } from './log-dump.ts';
import { logVerifyCommand } from './log-verify.ts';

export function logCommand(context: CommandContext): Command {
  return new Command('log')
    .description('print and check the files of a log')
    .addCommand(logDumpCommand(context))
    .addCommand(logVerifyCommand(context));
}
