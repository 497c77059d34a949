import { Command } from 'commander';
import type { BackupProgress } from '../engine/common/status-types.ts';
import { CommandError, ExitCode, type Terminal } from './command-line.ts';
import { printResults } from './output.ts';
import { mebibytes, ProgressLine } from './progress.ts';
import { openDirectory } from './remote.ts';
import { StopSignals } from './stop-signals.ts';

export function backupCommand(terminal: Terminal): Command {
  return new Command('backup')
    .description('copy a data directory while it is in use; to restore it, open the copy')
    .argument('<target>', 'a new or empty directory, or an earlier backup, which then gets only what is new')
    .requiredOption('--data <directory>', 'the data directory to copy')
    .option('--json', 'print one JSON object')
    .action(async (target: string, options: { readonly data: string; readonly json?: true }) => {
      const client = await openDirectory(options.data);
      const stopping = new AbortController();
      const signals = new StopSignals(() =>
        stopping.abort(
          new CommandError(`The backup was cancelled, and ${target} is as it was.`, ExitCode.FAILED),
        ),
      );
      const progress = new ProgressLine(terminal);
      const onProgress = ({ copiedBytes, totalBytes }: BackupProgress): void => {
        if (progress.isDue) progress.show(`${mebibytes(copiedBytes)} of ${mebibytes(totalBytes)} copied`);
      };
      try {
        const result = await client
          .backup(target, { onProgress, signal: stopping.signal })
          .finally(() => progress.clear());
        const { path, bytes, copiedBytes } = result;
        const text = `Backed up to ${path}: ${mebibytes(bytes)}, of which ${mebibytes(copiedBytes)} were copied.`;
        printResults(terminal, options, [result], [text]);
      } finally {
        await client.close().finally(() => signals.dispose());
      }
    });
}
