import { join, relative, sep } from 'node:path';
import { Command } from 'commander';
import { TidemarkError } from '../engine/common/errors.ts';
import type { MetadataImage } from '../engine/core/metadata/image.ts';
import { missingFiles } from '../engine/data-directory/backup/backup-files.ts';
import { lockHolder } from '../engine/data-directory/directory-lock.ts';
import { readMetadata } from '../engine/data-directory/metadata-reader.ts';
import { CLUSTER_FILE } from '../engine/log/files/file-names.ts';
import {
  type FileProblem,
  type InspectedPartition,
  inspectBrokerFiles,
  inspectPartition,
} from '../engine/log/recovery/inspection.ts';
import { FileDisk } from '../engine/platform/file-disk.ts';
import { type CommandContext, CommandError, ExitCode, type Terminal } from './command-line.ts';
import { classify, type DirectoryPath, lostPartition, partitionsAt, peersOf } from './log-paths.ts';
import { ProgressLine } from './progress.ts';

interface VerifyOptions {
  readonly compacted?: true;
  readonly json?: true;
}

export function logVerifyCommand(context: CommandContext): Command {
  return new Command('verify')
    .description('check every byte of a log: checksums, offsets, epochs, indexes, checkpoints')
    .argument('<path>', "a data directory, a broker's directory, a partition's, or a segment file")
    .option('--compacted', "allow offset gaps, as in a compacted topic of Apache Kafka's")
    .option('--json', 'print one JSON object per line')
    .addHelpText(
      'after',
      '\nChanges nothing. Exits with 1 if there are problems. A running cluster repairs the gaps that have a copy.',
    )
    .action(async (path: string, options: VerifyOptions) => {
      context.setExitCode((await verify(path, options, context)) === 0 ? ExitCode.OK : ExitCode.FAILED);
    });
}

/** Checks the logs at `path`, prints the results, and resolves to the number of problems. */
async function verify(path: string, options: VerifyOptions, terminal: Terminal): Promise<number> {
  const { target, segment } = logsAt(path);
  await warnIfInUse(target, terminal);
  const disk = new FileDisk(target.root);
  const progress = new ProgressLine(terminal);
  let problems = 0;
  const report = (problem: FileProblem): void => {
    problems += 1;
    terminal.out(
      options.json ? `${JSON.stringify(problemLine(target, problem))}\n` : problemText(target, problem),
    );
  };
  const { image, problem, voterProblems } = await metadataOf(target);
  if (problem !== undefined) report(problem);
  for (const file of target.kind === 'cluster' ? await missingFiles(target.root) : [])
    report({
      file,
      position: undefined,
      message: 'This file of the backup is missing, or has another size.',
    });
  // Also check the files at the top of the data directory (''), unless a problem with the metadata was just reported.
  // Otherwise a corrupt cluster.json could be reported twice.
  const own = target.kind === 'cluster' && problem === undefined ? [''] : [];
  for (const directory of [...own, ...target.brokers])
    for (const found of inspectBrokerFiles(disk, directory)) report(found);
  const all = partitionsAt(target, image);
  for (const directory of all) {
    const inspected = inspectPartition(disk, directory, {
      gapsAllowed: options.compacted,
      peers: peersOf(target, directory),
      onProgress: (bytes) => progress.add(bytes),
      segment,
    });
    progress.clear();
    const line = { partition: directory, ...inspected.totals, problems: inspected.problems.length };
    terminal.out(options.json ? `${JSON.stringify(line)}\n` : `${summaryText(inspected)}\n`);
    for (const found of inspected.problems) report(found);
    // If this is a voter's metadata log, its problems were just reported in detail. Do not report them again below.
    if (inspected.problems.length > 0) voterProblems.delete(directory);
  }
  for (const [file, message] of voterProblems) report({ file, position: undefined, message });
  if (!options.json) {
    const partitions = pluralize(all.length, 'partition');
    terminal.out(`${partitions}: ${problems === 0 ? 'no problems' : pluralize(problems, 'problem')}.\n`);
  }
  return problems;
}

/** Finds the logs at a path. If the path is a single segment file, `segment` is the base offset of that segment. */
function logsAt(path: string): { target: DirectoryPath; segment: number | undefined } {
  const target = lostPartition(path) ?? classify(path);
  if (target.kind !== 'file') return { target, segment: undefined };
  if (target.segment?.suffix !== '.log' || !target.name.endsWith('.log')) {
    throw new CommandError(
      `${path} is not a segment: expected a file such as ${'0'.repeat(20)}.log, or a directory.`,
    );
  }
  const partition = classify(target.directory) as DirectoryPath;
  return { target: partition, segment: target.segment.baseOffset };
}

interface FoundMetadata {
  readonly image?: MetadataImage | undefined;
  /** Why the metadata cannot be read. */
  readonly problem?: FileProblem;
  /** Maps the directory of each metadata voter whose files are unusable to the reason. */
  readonly voterProblems: Map<string, string>;
}

/** Reads the metadata of the cluster that the logs belong to. The cluster may be running. */
async function metadataOf({ root, kind, partitions, dataDirectory }: DirectoryPath): Promise<FoundMetadata> {
  const voterProblems = new Map<string, string>();
  if (dataDirectory === undefined) return { voterProblems };
  const messages: string[] = [];
  try {
    const image = await readMetadata(dataDirectory, (path, message) => {
      messages.push(message);
      const relativePath = relative(root, path).replaceAll(sep, '/');
      const isInside = relativePath !== '..' && !relativePath.startsWith('../');
      const isSelected = kind === 'partition' ? partitions.includes(relativePath) : isInside;
      if (isSelected) voterProblems.set(relativePath, message);
    });
    if (image !== undefined || messages.length === 0) return { image, voterProblems };
    const message = `The cluster's metadata cannot be read. ${messages[0]}`;
    return { problem: { file: relative(root, dataDirectory), position: undefined, message }, voterProblems };
  } catch (error) {
    if (!(error instanceof TidemarkError)) throw error;
    const file = join(relative(root, dataDirectory), CLUSTER_FILE);
    return { problem: { file, position: undefined, message: error.message }, voterProblems };
  }
}

async function warnIfInUse({ dataDirectory }: DirectoryPath, terminal: Terminal): Promise<void> {
  const holder = dataDirectory === undefined ? undefined : await lockHolder(dataDirectory);
  if (holder === undefined) return;
  terminal.err(
    `Process ${holder.pid} is using this directory: a log that it is writing to may look corrupt.\n`,
  );
}

function summaryText(inspected: InspectedPartition): string {
  const { segments, batches, records, bytes, fromOffset, toOffset } = inspected.totals;
  const { length } = inspected.problems;
  const result = length === 0 ? 'ok' : pluralize(length, 'problem');
  const contents = `${pluralize(batches, 'batch')}, ${pluralize(records, 'record')}, ${pluralize(bytes, 'byte')}`;
  return `${inspected.directory}: ${result}; offsets ${fromOffset} to ${toOffset} (exclusive), ${pluralize(segments, 'segment')}, ${contents}`;
}

function problemText({ root }: DirectoryPath, { file, position, message }: FileProblem): string {
  const at = position === undefined ? '' : `, byte ${position}`;
  return `  ${join(root, file)}${at}: ${message}\n`;
}

function problemLine({ root }: DirectoryPath, { file, position, message, gap }: FileProblem): object {
  return { problem: message, file: join(root, file), position: position ?? null, ...gap };
}

function pluralize(count: number, noun: string): string {
  const plural = noun.endsWith('h') ? `${noun}es` : `${noun}s`;
  return `${count} ${count === 1 ? noun : plural}`;
}
