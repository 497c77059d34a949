import { Command } from 'commander';
import type { CommandContext } from './command-line.ts';
import { logDumpCommand } from './log-dump.ts';
import { logRepairCommand } from './log-repair.ts';
import { logVerifyCommand } from './log-verify.ts';

export function logCommand(context: CommandContext): Command {
  return new Command('log')
    .description('print, check and repair the files of a log')
    .addCommand(logDumpCommand(context))
    .addCommand(logVerifyCommand(context))
    .addCommand(logRepairCommand(context));
}
