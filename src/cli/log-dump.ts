import { isUtf8 } from 'node:buffer';
import { basename, dirname, join } from 'node:path';
import { Command, Option } from 'commander';
import { printable } from '../engine/common/errors.ts';
import type { TransactionMarker } from '../engine/common/types.ts';
import { decompress } from '../engine/log/batch/codecs.ts';
import {
  BatchAttribute,
  batchBytes,
  CODEC_NAMES,
  checkBatch,
  codecOf,
  isControl,
  nextOffset,
  readAttributes,
  readBaseOffset,
  readBaseSequence,
  readBaseTimestamp,
  readLeaderEpoch,
  readMaxTimestamp,
  readProducerEpoch,
  readProducerId,
  readRecordCount,
} from '../engine/log/batch/record-batch.ts';
import { readRecords } from '../engine/log/batch/record-batch-reader.ts';
import { readMarker } from '../engine/log/batch/transaction-marker.ts';
import {
  CheckpointError,
  decodeEpochs,
  decodeMetaProperties,
  META_PROPERTIES_FILE,
  readWhole,
} from '../engine/log/files/checkpoint-files.ts';
import type { Disk } from '../engine/log/files/disk.ts';
import {
  baseOffsetOf,
  EPOCHS_FILE,
  INDEX_SUFFIX,
  LOG_SUFFIX,
  SNAPSHOT_SUFFIX,
  segmentFile,
  TRANSACTION_INDEX_SUFFIX,
} from '../engine/log/files/file-names.ts';
import { decodeLogsCheckpoint, LOGS_CHECKPOINT_FILE } from '../engine/log/files/logs-checkpoint.ts';
import { partsOf, readerFor, type SegmentPart, segmentBases } from '../engine/log/recovery/inspection.ts';
import { decodeAborted } from '../engine/log/segments/aborted-index.ts';
import { offsetEntries, timeEntries } from '../engine/log/segments/index-check.ts';
import { decodeProducers } from '../engine/log/segments/producer-snapshot.ts';
import { SegmentReader } from '../engine/log/segments/segment-reader.ts';
import { FileDisk } from '../engine/platform/file-disk.ts';
import { Decoder, readBody } from '../queue/core/codec.ts';
import { EntryReader, FIRST_ENTRY, isQueueBatch } from '../queue/protocol/entries.ts';
import { wholeNumber } from './arguments.ts';
import { type CommandContext, CommandError, ExitCode } from './command-line.ts';
import {
  dumpChecksummed,
  dumpEntry,
  dumpSnapshot,
  isChecksummedFile,
  isSnapshotFile,
} from './log-dump-metadata.ts';
import { classify, type DirectoryPath, type FilePath, isMetadataLog } from './log-paths.ts';
import { Output } from './output.ts';

interface DumpOptions {
  readonly from: number;
  readonly limit: number;
  readonly records?: true;
  readonly json?: true;
}

/** Longer keys and values are truncated in text output. */
const MAX_PRINTED_BYTES = 120;

export function logDumpCommand(context: CommandContext): Command {
  return new Command('dump')
    .description('print the contents of a log: batches, records, index entries, checkpoints')
    .argument('<path>', "a segment file, an index, a checkpoint, or a partition's directory")
    .option('--from <offset>', 'start at the batch that contains this offset', wholeNumber, 0)
    .addOption(
      new Option('--limit <batches>', 'print at most this many batches or index entries')
        .argParser(wholeNumber)
        .default(Number.MAX_SAFE_INTEGER, 'all'),
    )
    .option('--records', "also print the records of each batch, or a queue's entries")
    .option('--json', 'print one JSON object per line')
    .addHelpText('after', '\nChanges nothing. Exits with 1 if it finds corruption.')
    .action((path: string, options: DumpOptions) => {
      const output = new Output(context, options.json === true);
      const isValid = dump(path, options, output);
      context.setExitCode(isValid ? ExitCode.OK : ExitCode.FAILED);
      output.flush();
    });
}

/** Prints the file or partition at `path`. Returns false if it finds corruption. */
function dump(path: string, options: DumpOptions, output: Output): boolean {
  const target = classify(path);
  if (target.kind === 'file') return dumpFile(target, options, output);
  if (target.kind !== 'partition') {
    const { partitions } = target;
    const example = partitions.find((name) => !isMetadataLog(name)) ?? partitions[0] ?? 'orders-0';
    throw new CommandError(`${path} holds several logs. Dump one of them, such as ${join(path, example)}.`);
  }
  return dumpPartition(target, options, output);
}

function dumpPartition({ root, partitions }: DirectoryPath, options: DumpOptions, output: Output): boolean {
  const disk = new FileDisk(root);
  const [directory] = partitions;
  const bases = segmentBases(disk, directory);
  if (bases.length === 0) output.line(`${directory} is empty: it has no segment yet.`, { segments: 0 });
  const first = Math.max(
    0,
    bases.findLastIndex((base) => base <= options.from),
  );
  let remaining = options.limit;
  let isValid = true;
  for (let n = first; n < bases.length && remaining > 0; n++) {
    const path = `${directory}/${segmentFile(bases[n], LOG_SUFFIX)}`;
    output.line(path, { segment: path, baseOffset: bases[n] });
    const shown = dumpSegment(disk, path, bases[n], bases[n + 1], { ...options, limit: remaining }, output);
    remaining -= shown.batches;
    isValid &&= shown.isValid;
    if (n === bases.length - 1) printEnd(shown.nextOffset, options, output);
  }
  return isValid;
}

/** Explains the empty output if `--from` is past the end of the log. */
function printEnd(endOffset: number, { from, limit }: DumpOptions, output: Output): void {
  if (limit === 0 || from < endOffset) return;
  output.line(`There are no records from offset ${from} on: the log ends at ${endOffset} (exclusive).`, {
    endOffset,
  });
}

function dumpFile({ directory, name, segment }: FilePath, options: DumpOptions, output: Output): boolean {
  const disk = new FileDisk(directory);
  if (segment === undefined) return dumpSmallFile(disk, name, output);
  if (segment.suffix === LOG_SUFFIX) {
    const shown = dumpSegment(disk, name, segment.baseOffset, undefined, options, output);
    printEnd(shown.nextOffset, options, output);
    return shown.isValid;
  }
  const bytes = readWhole(disk, name) ?? Buffer.alloc(0);
  const isOffsets = segment.suffix === INDEX_SUFFIX;
  const entries = (isOffsets ? offsetEntries : timeEntries)(bytes, segment.baseOffset);
  for (const entry of entries.filter(({ offset }) => offset >= options.from).slice(0, options.limit)) {
    const text =
      'timestamp' in entry
        ? `timestamp ${entry.timestamp} (${formatTime(entry.timestamp)})  offset ${entry.offset}`
        : `offset ${entry.offset}  position ${entry.position}`;
    output.line(text, entry);
  }
  const trailingBytes = bytes.length % (isOffsets ? 8 : 12);
  if (trailingBytes === 0) return true;
  return output.corrupt(
    `The file ends within an entry, ${trailingBytes} bytes after the last complete one.`,
    { position: bytes.length - trailingBytes },
  );
}

/**
 * Prints the batches of a segment. In the result, `batches` is the number of printed batches. `nextOffset` is the
 * offset after the last batch that was read, which is the end of the segment unless --limit was reached.
 */
function dumpSegment(
  disk: Disk,
  path: string,
  baseOffset: number,
  endOffset: number | undefined,
  options: DumpOptions,
  output: Output,
): { batches: number; isValid: boolean; nextOffset: number } {
  const file = disk.open(path, 'read');
  const isMetadata = isMetadataLog(dirname(disk.locate(path)));
  let batches = 0;
  let isValid = true;
  let next = baseOffset;
  try {
    const checked = readerFor(file, `${basename(dirname(disk.locate(path)))}/${basename(path)}`);
    const reader = checked ?? new SegmentReader(file);
    // A dump accepts offset gaps between valid batches. Finding those is the job of `log verify`.
    const bounds = { baseOffset, endOffset, gapsAllowed: true };
    for (const part of checked ? partsOf(reader, bounds) : uncheckedPartsOf(reader, baseOffset)) {
      if (batches >= options.limit) break;
      if (part.kind !== 'batch') {
        isValid = dumpOtherBytes(reader, part, options, output) && isValid;
        continue;
      }
      next = nextOffset(part.batch, 0);
      if (next <= options.from) continue;
      batches += 1;
      dumpBatch(part.batch, 0, part.position, checked ? 'ok' : 'unchecked', output);
      isValid = dumpContents(part.batch, isMetadata, options, output) && isValid;
    }
    return { batches, isValid, nextOffset: next };
  } finally {
    file.close();
  }
}

/**
 * Yields the batches of a segment whose CRCs cannot be checked, using the length in each header to find the next batch.
 * Everything from the first invalid header on is yielded as one gap.
 */
function* uncheckedPartsOf(reader: SegmentReader, baseOffset: number): Generator<SegmentPart, void> {
  let [position, from] = [0, baseOffset];
  while (checkBatch(reader.headerAt(position), 0, reader.size - position) === 0) {
    const batch = reader.read(position, batchBytes(reader.headerAt(position), 0));
    from = nextOffset(batch, 0);
    yield { kind: 'batch', position, batch };
    position += batch.length;
  }
  if (position < reader.size)
    yield { kind: 'gap', position, end: reader.size, from, to: from, before: undefined, after: undefined };
}

function dumpContents(
  batch: Buffer,
  isMetadata: boolean,
  { records, from }: DumpOptions,
  output: Output,
): boolean {
  if ((isMetadata && dumpEntry(batch, 0, records === true, output)) || !records) return true;
  if (isQueueBatch(batch, 0)) return dumpQueueEntries(batch, 0, output);
  dumpRecords(batch, 0, from, output);
  return true;
}

function dumpBatch(
  bytes: Uint8Array,
  at: number,
  position: number,
  crc: 'ok' | 'unchecked',
  output: Output,
): void {
  const attributes = readAttributes(bytes, at);
  const values = {
    position,
    baseOffset: readBaseOffset(bytes, at),
    lastOffset: nextOffset(bytes, at) - 1,
    records: readRecordCount(bytes, at),
    epoch: readLeaderEpoch(bytes, at),
    baseTimestamp: readBaseTimestamp(bytes, at),
    maxTimestamp: readMaxTimestamp(bytes, at),
    timestampType: (attributes & BatchAttribute.LOG_APPEND_TIME) === 0 ? 'CreateTime' : 'LogAppendTime',
    codec: CODEC_NAMES[codecOf(attributes)],
    bytes: batchBytes(bytes, at),
    producerId: readProducerId(bytes, at),
    producerEpoch: readProducerEpoch(bytes, at),
    baseSequence: readBaseSequence(bytes, at),
    isTransactional: (attributes & BatchAttribute.TRANSACTIONAL) !== 0,
    isControl: isControl(attributes),
    crc,
  };
  const marker = readMarker(bytes, at);
  const producer =
    values.producerId < 0
      ? ''
      : `  producer ${values.producerId}/${values.producerEpoch} from sequence ${values.baseSequence}`;
  const kind = `${values.isTransactional ? '  transactional' : ''}${values.isControl ? '  control' : ''}`;
  const flags = marker === undefined ? kind : `${kind}  ${describeMarker(marker)}`;
  const span =
    values.baseTimestamp === values.maxTimestamp
      ? formatTime(values.maxTimestamp)
      : `${formatTime(values.baseTimestamp)} to ${formatTime(values.maxTimestamp)}`;
  output.line(
    `position ${position}  offsets ${values.baseOffset} to ${values.lastOffset}  records ${values.records}  epoch ${values.epoch}  ` +
      `${values.timestampType} ${span}  codec ${values.codec}  ${values.bytes} bytes${producer}${flags}  crc ${crc}`,
    marker === undefined ? values : { ...values, marker },
  );
}

function dumpRecords(bytes: Uint8Array, at: number, from: number, output: Output): void {
  const end = at + batchBytes(bytes, at);
  // Skip a transaction marker, because dumpBatch() has already printed it.
  if (readMarker(bytes, at) !== undefined) return;
  try {
    readRecords(
      bytes,
      at,
      end,
      (offset, timestamp, key, value, headers) => {
        const headerText = headers.map(([name, data]) => `  header ${name}=${formatBytes(data)}`).join('');
        output.line(
          `  offset ${offset}  ${formatTime(timestamp)}  key ${formatBytes(key)}  value ${formatBytes(value)}${headerText}`,
          {
            offset,
            timestamp,
            ...jsonField('key', key),
            ...jsonField('value', value),
            headers: headers.map(([name, data]) => ({ name, ...jsonField('value', data) })),
          },
        );
      },
      { decompress, includeControl: true, fromOffset: from },
    );
  } catch (error) {
    // This does not count as corruption. If the batch's CRC matches, the producer wrote invalid records.
    const { message } = error as Error;
    output.line(`  (records not decoded: ${message})`, { notDecoded: message });
  }
}

function dumpOtherBytes(
  reader: SegmentReader,
  { kind, position, end, from: fromOffset, to: toOffset }: Exclude<SegmentPart, { kind: 'batch' }>,
  options: DumpOptions,
  output: Output,
): boolean {
  const bytes = end - position;
  if (kind === 'unused') {
    output.line(`(${bytes} unused bytes after the last batch)`, { unusedBytes: bytes });
    return true;
  }
  const damage = reader.faultAt(position, fromOffset);
  const missing = fromOffset < toOffset ? `, offsets ${fromOffset} to ${toOffset - 1} are missing` : '';
  output.line(`position ${position}  CORRUPT: ${bytes} bytes${missing}. ${damage}`, {
    position,
    damage,
    bytes,
    fromOffset,
    toOffset,
  });
  if (options.records) dumpCorruptQueueBatch(reader, position, bytes, output);
  return false;
}

type Decode = (path: string, bytes: Uint8Array) => unknown;

const SMALL_FILES = new Map<string, Decode>([
  [EPOCHS_FILE, decodeEpochs],
  [
    LOGS_CHECKPOINT_FILE,
    (path, bytes) => [...decodeLogsCheckpoint(path, bytes).logs].map(([log, entry]) => ({ log, ...entry })),
  ],
  [META_PROPERTIES_FILE, decodeMetaProperties],
]);

function dumpSmallFile(disk: Disk, name: string, output: Output): boolean {
  const bytes = readWhole(disk, name) ?? Buffer.alloc(0);
  if (isSnapshotFile(name)) return dumpSnapshot(name, bytes, output);
  if (baseOffsetOf(name, SNAPSHOT_SUFFIX) !== undefined)
    return dumpProducers(disk.locate(name), bytes, output);
  if (baseOffsetOf(name, TRANSACTION_INDEX_SUFFIX) !== undefined)
    return dumpAborted(disk.locate(name), bytes, output);
  if (isChecksummedFile(name)) return dumpChecksummed(disk.locate(name), bytes, output);
  const decode = SMALL_FILES.get(name);
  if (decode === undefined) {
    throw new CommandError(
      `${disk.locate(name)} is not a file of a log: expected one such as ${'0'.repeat(20)}${LOG_SUFFIX}, .index, .timeindex, .txnindex or .snapshot, or one of ${[...SMALL_FILES.keys()].join(', ')}.`,
    );
  }
  try {
    const content = decode(disk.locate(name), bytes);
    for (const entry of [content].flat() as object[]) {
      output.line(
        Object.entries(entry)
          .map(([key, value]) => `${spaced(key)} ${value}`)
          .join('  '),
        entry,
      );
    }
    return true;
  } catch (error) {
    if (!(error instanceof CheckpointError)) throw error;
    return output.corrupt(error.message);
  }
}

/** Converts `startOffset` to "start offset". */
function spaced(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
}

function formatTime(timestamp: number): string {
  const isDate = timestamp >= 0 && timestamp <= 8.64e15;
  return isDate ? new Date(timestamp).toISOString() : String(timestamp);
}

/** Formats valid UTF-8 as a quoted string, and other bytes as hex. */
function formatBytes(data: Uint8Array | null): string {
  if (data === null) return 'null';
  const bytes = data.subarray(0, MAX_PRINTED_BYTES);
  const rest = data.length > bytes.length ? `... (${data.length} bytes)` : '';
  if (isUtf8(data))
    return `${JSON.stringify(Buffer.from(data).toString('utf8').slice(0, MAX_PRINTED_BYTES))}${rest}`;
  return `0x${Buffer.from(bytes).toString('hex')}${rest}`;
}

/** Returns `{ <name>: text }` if the bytes are valid UTF-8, and `{ <name>Base64: base64 }` otherwise. */
function jsonField(name: string, data: Uint8Array | null): object {
  if (data === null) return { [name]: null };
  if (isUtf8(data)) return { [name]: Buffer.from(data).toString('utf8') };
  return { [`${name}Base64`]: Buffer.from(data).toString('base64') };
}

/**
 * If the corrupt bytes start with a batch of a queue, prints the entries of that batch. They matter because a queue
 * still uses the intact entries of a batch whose checksum does not match.
 */
function dumpCorruptQueueBatch(file: SegmentReader, position: number, bytes: number, output: Output): void {
  const start = file.read(position, Math.min(bytes, FIRST_ENTRY));
  if (start.length < FIRST_ENTRY || !isQueueBatch(start, 0)) return;
  const size = batchBytes(start, 0);
  if (size > FIRST_ENTRY && size <= bytes) dumpQueueEntries(file.read(position, size), 0, output);
}

/** Prints the entries of a batch that a queue's leader wrote. Returns false if an entry is corrupt. */
function dumpQueueEntries(bytes: Uint8Array, at: number, output: Output): boolean {
  let isValid = true;
  for (const reader = new EntryReader(bytes, at); reader.next(); ) {
    const { offset, kind, position, event } = reader;
    if (kind === 'corrupt') {
      const message = `  The ${reader.bytes} bytes at position ${position} of the batch are not a valid entry.`;
      isValid = output.corrupt(message, { offset, position, bytes: reader.bytes });
      continue;
    }
    const name = reader.name();
    const job = kind === 'add' || kind === 'update' ? reader.job() : undefined;
    const { state, failures, stalls, worker, key, options, part } = job ?? {};
    const fields = { state, event, failures, stalls, worker, key, options, part };
    const details = Object.entries(fields).flatMap(([field, value]) => (value ? [`${field} ${value}`] : []));
    const text = printable([`  ${kind} ${JSON.stringify(name)}`, ...details].join('  '));
    const values = { offset, entry: kind, name, ...fields };
    const content = reader.content();
    if (content === undefined) isValid = output.corrupt(`${text}  (its content is corrupt)`, values);
    else if (content.length === 0) output.line(text, values);
    else {
      const value = kind === 'add' ? readBody(new Decoder(content)).value : content;
      output.line(`${text}  value ${printable(formatBytes(value))}`, {
        ...values,
        ...jsonField('value', value),
      });
    }
  }
  return isValid;
}

/** Prints a producer snapshot: a line for each producer, with the batches that are remembered to detect duplicates. */
function dumpProducers(path: string, bytes: Buffer, output: Output): boolean {
  const found = decodeProducers(bytes);
  if (found === undefined) {
    return output.corrupt(
      `${path} is corrupt, or not a producer snapshot: its checksum or its fields are invalid.`,
    );
  }
  for (const [producerId, { epoch, batches }] of found.states.entries()) {
    const shown = batches.map(({ firstSequence, baseOffset, nextOffset }) => ({
      firstSequence,
      baseOffset,
      lastOffset: nextOffset - 1,
    }));
    const text = shown.map(
      ({ firstSequence, baseOffset, lastOffset }) =>
        `  offsets ${baseOffset} to ${lastOffset} from sequence ${firstSequence}`,
    );
    const transactionStart = found.states.transactions.open.get(producerId);
    const open = transactionStart === undefined ? '' : `  transaction since offset ${transactionStart}`;
    output.line(`producer ${producerId}/${epoch}${text.join('')}${open}`, {
      producerId,
      producerEpoch: epoch,
      batches: shown,
      transactionStart,
    });
  }
  return true;
}

function describeMarker({ isCommit, coordinatorEpoch }: TransactionMarker): string {
  return `${isCommit ? 'commits' : 'aborts'} the transaction, coordinator epoch ${coordinatorEpoch}`;
}

/** Prints a line for each aborted transaction whose marker is in the segment. */
function dumpAborted(path: string, bytes: Buffer, output: Output): boolean {
  const found = decodeAborted(bytes, { baseOffset: 0, nextOffset: Number.POSITIVE_INFINITY });
  if (found === undefined) {
    return output.corrupt(`${path} is corrupt, or not a transaction index: its fields are invalid.`);
  }
  for (const aborted of found) {
    const { producerId, firstOffset, lastOffset, lastStableOffset } = aborted;
    output.line(
      `producer ${producerId}  offsets ${firstOffset} to ${lastOffset}  last stable offset ${lastStableOffset}`,
      aborted,
    );
  }
  return true;
}
