// Repairs a corrupt partition so that it can be opened, and drops what cannot be read. In the middle of a
// log, an empty batch replaces lost offsets, so that there is no gap and everything after the corruption
// keeps its offsets.
import { Buffer } from 'node:buffer';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BATCH_HEADER_BYTES,
  CRC_FROM,
  writeBaseOffset,
  writeBatchHeader,
  writeCrc,
  writeLastOffsetDelta,
  writeLeaderEpoch,
} from '../batch/record-batch.ts';
import { replaceFile } from '../files/checkpoint-files.ts';
import type { Disk, DiskFile } from '../files/disk.ts';
import {
  EPOCHS_FILE,
  INDEX_SUFFIXES,
  nameOf,
  parentOf,
  segmentPath,
  startPath,
} from '../files/file-names.ts';
import {
  encodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
  type LogCheckpoint,
  type LogsCheckpoint,
  loweredTo,
} from '../files/logs-checkpoint.ts';
import type { CorruptRange } from '../segments/segment-walk.ts';
import { copyRange } from './cut-files.ts';
import {
  brokerFilePath,
  checkpointsIn,
  type FileProblem,
  type InspectedPartition,
  type InspectedSegment,
  missingDirectoryMessage,
} from './inspection.ts';
import { missingEndMessage, missingStartMessage } from './open-log.ts';

export interface RepairStep {
  readonly file: string;
  /**
   * 'cut': truncate the file. 'bridge': replace corrupt bytes with an empty batch. 'renumber': correct the
   * offset or epoch in a batch header. 'rebuild': let the next start rebuild the file. 'remove': remove a
   * useless file. 'begin', 'shorten': move the log's start or end to its first or last record. 'create':
   * create an empty log in place of a missing directory. 'impossible': this tool cannot repair it.
   */
  readonly action:
    | 'cut'
    | 'bridge'
    | 'renumber'
    | 'rebuild'
    | 'remove'
    | 'begin'
    | 'create'
    | 'shorten'
    | 'impossible';
  readonly position: number;
  /** How many bytes are dropped. */
  readonly bytes: number;
  /** The offsets whose records are lost. `toOffset` is exclusive, and -1 if it is unknown. */
  readonly fromOffset: number;
  readonly toOffset: number;
  readonly message: string;
}

const MAX_OFFSETS_PER_BATCH = 0x7fff_ffff;

export function planRepair(partition: InspectedPartition): RepairStep[] {
  const steps: RepairStep[] = [];
  if (partition.isMissing) {
    const { directory: file, endOffset: fromOffset, knownEnd: toOffset } = partition;
    const message = missingDirectoryMessage(toOffset);
    return [{ file, action: 'create', position: 0, bytes: 0, fromOffset, toOffset, message }];
  }
  for (const segment of partition.segments) {
    const isLast = segment === partition.segments.at(-1);
    for (const corruption of segment.corruptions) steps.push(stepOf(segment, corruption, isLast));
    for (const fault of segment.indexFaults) steps.push(losslessStep('rebuild', fault, segment.baseOffset));
  }
  if (partition.areEpochsCorrupt) {
    const path = `${partition.directory}/${EPOCHS_FILE}`;
    steps.push(losslessStep('rebuild', partition.problems.find(({ file }) => file === path) as FileProblem));
  }
  for (const orphan of partition.orphans) steps.push(losslessStep('remove', orphan));
  const { directory: file, startOffset, knownStart, endOffset: fromOffset, knownEnd: toOffset } = partition;
  if (knownStart < startOffset) {
    const lost = { position: 0, bytes: 0, fromOffset: knownStart, toOffset: startOffset };
    steps.push({ file, action: 'begin', ...lost, message: missingStartMessage(startOffset, knownStart) });
  }
  if (fromOffset < toOffset) {
    const message = missingEndMessage(fromOffset, toOffset);
    steps.push({ file, action: 'shorten', position: 0, bytes: 0, fromOffset, toOffset, message });
  }
  return steps;
}

function losslessStep(
  action: RepairStep['action'],
  { file, position = 0, message }: FileProblem,
  offset = 0,
): RepairStep {
  return { file, action, position, bytes: 0, fromOffset: offset, toOffset: offset, message };
}

const actions: Readonly<Record<CorruptRange['kind'], RepairStep['action']>> = {
  lost: 'bridge',
  end: 'bridge',
  offset: 'renumber',
  epoch: 'renumber',
  overlap: 'impossible',
};

function stepOf(segment: InspectedSegment, corruption: CorruptRange, isLast: boolean): RepairStep {
  const { position, bytes, message } = corruption;
  const action = needsTruncation(corruption, isLast) ? 'cut' : actions[corruption.kind];
  const { baseOffset } = segment;
  const { fromOffset, toOffset } =
    action === 'renumber' ? { fromOffset: baseOffset, toOffset: baseOffset } : corruption;
  return { file: segment.file, action, position, bytes, fromOffset, toOffset, message };
}

/** Corruption at the end of a log is truncated, because no offsets follow that would have to be kept. */
function needsTruncation({ kind }: CorruptRange, isLast: boolean): boolean {
  return kind === 'end' && isLast;
}

/**
 * Executes the steps of planRepair(), except for impossible ones. With `keepDropped`, dropped bytes are kept beside
 * their file, as `NAME.dropped-1` and so on. Returns the paths of those copies.
 */
export async function repairPartition(
  disk: Disk,
  partition: InspectedPartition,
  { keepDropped }: { readonly keepDropped: boolean },
): Promise<string[]> {
  const { directory } = partition;
  const epochsFile = `${directory}/${EPOCHS_FILE}`;
  const kept: string[] = [];
  if (partition.isMissing) disk.makeDirectory(directory);
  let epoch = -1;
  for (const segment of partition.segments) {
    const { corruptions, file } = segment;
    const isLast = segment === partition.segments.at(-1);
    if (keepDropped) {
      for (const corruption of corruptions.filter(({ bytes }) => bytes > 0)) {
        kept.push(await keepCopy(disk, file, corruption));
      }
    }
    const repairs = corruptions.filter(({ kind }) => kind !== 'overlap');
    if (repairs.length > 0 || segment.indexFaults.length > 0)
      for (const suffix of INDEX_SUFFIXES) disk.remove(segmentPath(directory, segment.baseOffset, suffix));
    // The empty batches in place of lost ones may have other epochs than the file lists.
    if (repairs.length > 0) {
      disk.remove(epochsFile);
      await rewrite(disk, segment, repairs, isLast, epoch);
    }
    epoch = Math.max(epoch, segment.lastEpoch);
  }
  if (partition.areEpochsCorrupt) disk.remove(epochsFile);
  for (const { file } of partition.orphans) disk.remove(file);
  if (partition.knownStart < partition.startOffset)
    disk.open(startPath(directory, partition.startOffset), 'create').close();
  if (partition.endOffset < partition.knownEnd) await lowerCheckpoint(disk, partition);
  await disk.syncDirectory(directory);
  if (partition.isMissing) await disk.syncDirectory(parentOf(directory));
  return kept;
}

/** Lowers the checkpoint to the end of the log. Otherwise the next start would report the missing records again. */
async function lowerCheckpoint(disk: Disk, { directory, endOffset }: InspectedPartition): Promise<void> {
  const [broker, name] = [parentOf(directory), nameOf(directory)];
  const checkpoint = checkpointsIn(disk, broker) as LogsCheckpoint;
  checkpoint.logs.set(name, loweredTo(endOffset, checkpoint.logs.get(name) as LogCheckpoint));
  await replaceFile(disk, brokerFilePath(broker, LOGS_CHECKPOINT_FILE), encodeLogsCheckpoint(checkpoint));
}

async function keepCopy(disk: Disk, path: string, { position, bytes }: CorruptRange): Promise<string> {
  const names = new Set(disk.list(parentOf(path)));
  let number = 1;
  while (names.has(`${nameOf(path)}.dropped-${number}`)) number += 1;
  const copy = disk.open(`${path}.dropped-${number}`, 'create');
  const file = disk.open(path);
  try {
    copyRange(file, position, position + bytes, copy);
    await copy.sync();
    return copy.path;
  } finally {
    file.close();
    copy.close();
  }
}

/**
 * Writes the repaired segment beside the old one, and then renames it, so that an interrupted repair changes
 * nothing.
 */
async function rewrite(
  disk: Disk,
  segment: InspectedSegment,
  corruptions: readonly CorruptRange[],
  isLast: boolean,
  epochBefore: number,
): Promise<void> {
  const file = disk.open(segment.file);
  const repaired = disk.open(`${segment.file}.repaired`, 'create');
  try {
    repaired.truncate(0);
    let from = 0;
    for (const corruption of corruptions) {
      // If a batch has two wrong numbers, this corrects the first, and the next repair the other.
      if (corruption.position < from) continue;
      copyRange(file, from, corruption.position, repaired);
      from = corruption.position + corruption.bytes;
      if (corruption.kind === 'offset' || corruption.kind === 'epoch') {
        from = corruption.position + copyHeader(file, corruption, repaired);
      } else if (!needsTruncation(corruption, isLast)) {
        const epoch = Math.max(epochBefore, corruption.epochBefore);
        for (const filler of fillers(corruption, epoch)) repaired.write(repaired.size, [filler]);
      }
    }
    copyRange(file, from, segment.fileBytes - segment.unusedBytes, repaired);
    await repaired.sync();
  } finally {
    file.close();
    repaired.close();
  }
  disk.rename(`${segment.file}.repaired`, segment.file);
}

/** Copies a batch's header with the correct number. */
function copyHeader(file: DiskFile, { kind, position, correctValue }: CorruptRange, to: DiskFile): number {
  const header = Buffer.from(file.read(position, BATCH_HEADER_BYTES));
  if (kind === 'offset') writeBaseOffset(header, 0, correctValue);
  else writeLeaderEpoch(header, 0, correctValue);
  to.write(to.size, [header]);
  return header.length;
}

/** Encodes empty batches that replace lost offsets. Compaction leaves such batches too. */
function fillers({ fromOffset, toOffset }: CorruptRange, epoch: number): Buffer[] {
  const batches: Buffer[] = [];
  for (let from = fromOffset; from < toOffset; ) {
    const to = Math.min(toOffset, from + MAX_OFFSETS_PER_BATCH);
    const batch = Buffer.alloc(BATCH_HEADER_BYTES);
    writeBatchHeader(batch, 0, batch.length, 0, -1, -1);
    writeBaseOffset(batch, 0, from);
    writeLeaderEpoch(batch, 0, epoch);
    writeLastOffsetDelta(batch, 0, to - from - 1);
    writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
    batches.push(batch);
    from = to;
  }
  return batches;
}
