import { join } from 'node:path';
import { Command } from 'commander';
import { DirectoryLock } from '../engine/data-directory/directory-lock.ts';
import { inspectPartition } from '../engine/log/recovery/inspection.ts';
import { planRepair, type RepairStep, repairPartition } from '../engine/log/recovery/repair.ts';
import { FileDisk } from '../engine/platform/file-disk.ts';
import { CommandError, ExitCode, isSystemError, type Terminal } from './command-line.ts';
import { type GivenDirectory, isCompacted, isMetadataLog, leaderEpochOf, partitionsAt } from './log-paths.ts';
import { COMPACTED_HELP, counted, logsAt, metadataOf } from './log-verify.ts';
import { ProgressLine } from './progress.ts';

/** A voter with a shortened log could break promises that it has made to other voters. */
const METADATA_LOG =
  "The log of the cluster's metadata is damaged here. This command does not repair it. Start the cluster: it restores this log from those of other brokers.";

interface RepairOptions {
  readonly yes?: true;
  readonly discard?: true;
  readonly compacted?: true;
}

export function logRepairCommand(terminal: Terminal, done: (code: ExitCode) => void): Command {
  return new Command('repair')
    .description('drop unreadable bytes from a damaged log, so that it can be opened')
    .argument('<path>', "a data directory, a broker's directory, or a partition's")
    .option('--yes', 'make the repairs; without this option they are only shown')
    .option('--discard', 'do not keep the dropped bytes beside the file as NAME.dropped-1')
    .option('--compacted', COMPACTED_HELP)
    .addHelpText(
      'after',
      '\nA torn end is cut off. In the middle of a log an empty batch replaces the damage, and the batches behind it stay.\n' +
        'Repair a replica only if no other replica has the lost records. Otherwise the next start fetches them from there.',
    )
    .action(async (path: string, options: RepairOptions) => {
      done(await repair(path, options, terminal));
    });
}

async function repair(path: string, options: RepairOptions, terminal: Terminal): Promise<ExitCode> {
  const { target, segment } = logsAt(path);
  if (segment !== undefined) {
    throw new CommandError(
      `${path} is a single segment. Repair its partition: ${join(target.root, target.partitions[0] ?? '')}.`,
    );
  }
  // A log in use may look torn, and must not change while another process writes to it.
  const lock = target.dataDirectory === undefined ? undefined : await lockOf(target.dataDirectory);
  try {
    return await repairAll(target, options, terminal);
  } finally {
    // The lock of a killed process tells the next start whether the machine has lost power since, so it must
    // stay.
    if (lock?.isTakenOver === true) await lock.leave();
    else await lock?.release();
  }
}

async function lockOf(dataDirectory: string): Promise<DirectoryLock> {
  try {
    return await DirectoryLock.acquire(dataDirectory);
  } catch (cause) {
    if (!isSystemError(cause)) throw cause;
    throw new CommandError(
      `Nothing was repaired, because the data directory ${dataDirectory} could not be locked: ${cause.message}. Check that you may write there.`,
    );
  }
}

async function repairAll(
  target: GivenDirectory,
  options: RepairOptions,
  terminal: Terminal,
): Promise<ExitCode> {
  const { image, problem } = await metadataOf(target);
  if (problem !== undefined) throw new CommandError(problem.sentence, ExitCode.FAILED);
  const disk = new FileDisk(target.root);
  const progress = new ProgressLine(terminal);
  let open = 0;
  let done = 0;
  for (const directory of partitionsAt(target, image)) {
    const gapsAllowed = options.compacted === true || isCompacted(image, directory);
    const leaderEpoch = leaderEpochOf(image, directory);
    const inspect = () =>
      inspectPartition(disk, directory, {
        gapsAllowed,
        leaderEpoch,
        progress: (bytes) => progress.add(bytes),
      });
    const partition = inspect();
    progress.clear();
    if (isMetadataLog(directory)) {
      if (partition.problems.length > 0) {
        terminal.out(`${join(target.root, directory)}: ${METADATA_LOG}\n`);
        open += 1;
      }
      continue;
    }
    const steps = planRepair(partition);
    for (const step of steps) terminal.out(`${stepText(target, step)}\n`);
    if (!options.yes || steps.length === 0) {
      open += steps.length;
      continue;
    }
    const kept = await repairPartition(disk, partition, { keepDropped: !options.discard });
    for (const file of kept) terminal.out(`  The dropped bytes are kept in ${join(target.root, file)}.\n`);
    const left = planRepair(inspect());
    for (const step of left) terminal.out(`  Still damaged: ${stepText(target, step)}\n`);
    open += left.length;
    done += Math.max(0, steps.length - left.length);
  }
  terminal.out(closing(open, done, options.yes === true));
  return open === 0 ? ExitCode.FINE : ExitCode.FAILED;
}

function closing(open: number, done: number, isDone: boolean): string {
  if (open === 0 && done === 0) return 'There is nothing to repair.\n';
  if (!isDone) return `${counted(open, 'repair')} to make. Nothing was changed. Add --yes to make them.\n`;
  const rest = open === 0 ? '' : ` ${counted(open, 'problem')} could not be repaired.`;
  return `${counted(done, 'repair')} made.${rest}\n`;
}

function stepText({ root }: GivenDirectory, step: RepairStep): string {
  const { action, position, fromOffset, toOffset } = step;
  const end = toOffset === -1 ? 'and all behind it' : `to ${toOffset - 1}`;
  const lost = toOffset === fromOffset ? 'no records are lost' : `lost: offsets ${fromOffset} ${end}`;
  const at = ['create', 'begin', 'shorten', 'remove'].includes(action) ? '' : `, byte ${position}`;
  return `${join(root, step.file)}${at}: ${step.sentence} Repair: ${repairText(step)}; ${lost}.`;
}

function repairText({ action, bytes, toOffset }: RepairStep): string {
  switch (action) {
    case 'cut':
      return `cut off ${counted(bytes, 'byte')}`;
    case 'bridge':
      return `replace ${counted(bytes, 'byte')} with an empty batch`;
    case 'renumber':
      return "correct the number in the batch's header";
    case 'rebuild':
      return 'rebuild this file from the batches';
    case 'remove':
      return 'remove this file';
    case 'create':
      return 'create an empty log';
    case 'begin':
      return `let the log begin at offset ${toOffset}`;
    case 'shorten':
      return 'let the log end there';
    case 'impossible':
      return 'none is known';
  }
}
