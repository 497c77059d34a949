import { Command } from 'commander';
import type { CommandContext } from './command-line.ts';
import { logDumpCommand } from './log-dump.ts';
import { logRepairCommand } from './log-repair.ts';
import { logVerifyCommand } from './log-verify.ts';

export function logCommand(context: CommandContext): Command {
  const log = new Command('log').description('print, check and repair the files of a log');
  for (const command of [logDumpCommand, logVerifyCommand, logRepairCommand])
    log.addCommand(command(context));
  return log;
}
