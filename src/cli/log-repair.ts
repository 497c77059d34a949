import { join } from 'node:path';
import { Command } from 'commander';
import { DirectoryLock } from '../engine/data-directory/directory-lock.ts';
import { diskErrorHint } from '../engine/log/files/disk.ts';
import { inspectPartition } from '../engine/log/recovery/inspection.ts';
import { planRepair, type RepairStep, repairPartition } from '../engine/log/recovery/repair.ts';
import { FileDisk } from '../engine/platform/file-disk.ts';
import {
  type CommandContext,
  CommandError,
  ExitCode,
  exitCodeOf,
  isSystemError,
  type Terminal,
} from './command-line.ts';
import {
  type DirectoryPath,
  isCompacted,
  isMetadataLog,
  leaderEpochOf,
  opensWithCorruptBatches,
  partitionsAt,
} from './log-paths.ts';
import { COMPACTED_HELP, logsAt, metadataOf, pluralize } from './log-verify.ts';
import { ProgressLine } from './progress.ts';

/**
 * The metadata log is never repaired: a voter with a truncated log could lose entries that it has
 * acknowledged.
 */
const METADATA_LOG_MESSAGE =
  'This copy of the metadata log is corrupt. This command does not repair it. Start the cluster, which restores it from the other brokers.';

interface RepairOptions {
  readonly yes?: true;
  readonly discard?: true;
  readonly compacted?: true;
}

export function logRepairCommand(context: CommandContext): Command {
  return new Command('repair')
    .description('drop unreadable bytes from a corrupt log, so that it can be opened')
    .argument('<path>', "a data directory, a broker's directory, or a partition's")
    .option('--yes', 'apply the repairs instead of only listing them')
    .option('--discard', 'do not keep the dropped bytes beside the file as NAME.dropped-1')
    .option('--compacted', COMPACTED_HELP)
    .addHelpText(
      'after',
      '\nA torn tail is truncated. Corrupt bytes in the middle of a log are replaced with an empty batch, and later batches are kept.\n' +
        'Repair a replica only if no other replica has the lost records. Otherwise the next start fetches them from there.',
    )
    .action(async (path: string, options: RepairOptions) => {
      context.setExitCode(await repair(path, options, context));
    });
}

async function repair(path: string, options: RepairOptions, terminal: Terminal): Promise<ExitCode> {
  const { target, segment } = logsAt(path);
  if (segment !== undefined) {
    throw new CommandError(
      `${path} is a single segment. Repair its partition: ${join(target.root, target.partitions[0] ?? '')}.`,
    );
  }
  // A log in use may look torn, and must not be changed while another process writes to it.
  const lock = target.dataDirectory === undefined ? undefined : await lockDirectory(target.dataDirectory);
  try {
    return await repairAll(target, options, terminal);
  } finally {
    await lock?.release();
  }
}

async function lockDirectory(dataDirectory: string): Promise<DirectoryLock> {
  try {
    return await DirectoryLock.acquire(dataDirectory);
  } catch (cause) {
    if (!isSystemError(cause)) throw cause;
    throw new CommandError(
      `Nothing was repaired, because the data directory ${dataDirectory} could not be locked: ${cause.message}. ${diskErrorHint({ code: `${cause.code}` })}.`,
      exitCodeOf(cause),
    );
  }
}

async function repairAll(
  target: DirectoryPath,
  options: RepairOptions,
  terminal: Terminal,
): Promise<ExitCode> {
  const { image, defaults, problem } = await metadataOf(target);
  if (problem !== undefined) throw new CommandError(problem.message, ExitCode.FAILED);
  const disk = new FileDisk(target.root);
  const progress = new ProgressLine(terminal);
  let unrepaired = 0;
  let repaired = 0;
  for (const directory of partitionsAt(target, image)) {
    const gapsAllowed = options.compacted === true || isCompacted(image, defaults, directory);
    const leaderEpoch = leaderEpochOf(image, directory);
    const keepsCorruptBatches = opensWithCorruptBatches(image, join(target.root, directory));
    const inspect = () =>
      inspectPartition(disk, directory, {
        gapsAllowed,
        keepsCorruptBatches,
        leaderEpoch,
        onProgress: (bytes) => progress.add(bytes),
      });
    const partition = inspect();
    progress.clear();
    if (isMetadataLog(directory)) {
      if (partition.problems.length > 0) {
        terminal.out(`${join(target.root, directory)}: ${METADATA_LOG_MESSAGE}\n`);
        unrepaired += 1;
      }
      continue;
    }
    const steps = planRepair(partition);
    for (const step of steps) terminal.out(`${stepText(target, step)}\n`);
    if (!options.yes || steps.length === 0) {
      unrepaired += steps.length;
      continue;
    }
    const kept = await repairPartition(disk, partition, { keepDropped: !options.discard });
    for (const file of kept) terminal.out(`  The dropped bytes are kept in ${join(target.root, file)}.\n`);
    const remaining = planRepair(inspect());
    for (const step of remaining) terminal.out(`  Still corrupt: ${stepText(target, step)}\n`);
    unrepaired += remaining.length;
    repaired += Math.max(0, steps.length - remaining.length);
  }
  terminal.out(summaryText(unrepaired, repaired, options.yes === true));
  return unrepaired === 0 ? ExitCode.OK : ExitCode.FAILED;
}

function summaryText(unrepaired: number, repaired: number, isApplied: boolean): string {
  if (unrepaired === 0 && repaired === 0) return 'There is nothing to repair.\n';
  if (!isApplied)
    return `${pluralize(unrepaired, 'repair')} to make. Nothing was changed. Add --yes to make them.\n`;
  const rest = unrepaired === 0 ? '' : ` ${pluralize(unrepaired, 'problem')} could not be repaired.`;
  return `${pluralize(repaired, 'repair')} made.${rest}\n`;
}

function stepText({ root }: DirectoryPath, step: RepairStep): string {
  const { action, position, fromOffset, toOffset } = step;
  const end = toOffset === -1 ? 'and later' : `to ${toOffset - 1}`;
  const lost = toOffset === fromOffset ? 'no records are lost' : `lost: offsets ${fromOffset} ${end}`;
  const at = ['create', 'begin', 'shorten', 'remove'].includes(action) ? '' : `, byte ${position}`;
  return `${join(root, step.file)}${at}: ${step.message} Repair: ${repairText(step)}; ${lost}.`;
}

function repairText({ action, bytes, toOffset }: RepairStep): string {
  switch (action) {
    case 'cut':
      return `truncate ${pluralize(bytes, 'byte')}`;
    case 'bridge':
      return `replace ${pluralize(bytes, 'byte')} with an empty batch`;
    case 'renumber':
      return "correct the number in the batch's header";
    case 'rebuild':
      return 'remove this file, which the next start rebuilds';
    case 'remove':
      return 'remove this file';
    case 'create':
      return 'create an empty log, whose new records get these offsets';
    case 'begin':
      return `start the log at offset ${toOffset}`;
    case 'shorten':
      return 'end the log there, so that new records get these offsets';
    case 'impossible':
      return 'none is known';
  }
}
