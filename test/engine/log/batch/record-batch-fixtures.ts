import { readFileSync } from 'node:fs';
import { basename, dirname } from 'node:path';
import { crc32cByTable } from '../../../../native-free/crc32c/index.ts';
import { canCompress, compress } from '../../../../src/engine/log/batch/codecs.ts';
import {
  BatchAttribute,
  batchBytes,
  CRC_FROM,
  writeBaseOffset,
  writeCrc,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { type BatchReadOptions, readRecords } from '../../../../src/engine/log/batch/record-batch-reader.ts';
import { BatchWriter } from '../../../../src/engine/log/batch/record-batch-writer.ts';
import { NO_STAMP, stamp } from '../../../../src/engine/log/batch/stamp.ts';
import { stampSeedOf } from '../../../../src/engine/log/files/file-names.ts';
import { storedFrame } from '../../../native-free/zstd/fixtures.ts';
import { OLD_DATE_MS } from '../../../tools/date.ts';

/** A record as plain bytes, for comparison. */
export interface PlainRecord {
  readonly timestamp: number;
  readonly key: Uint8Array | null;
  readonly value: Uint8Array | null;
  readonly headers: readonly (readonly [string, Uint8Array | null])[];
}

/** The input of the other implementations. test/vectors/record-batch/README.md explains the fields. */
export interface GoldenCase {
  readonly name: string;
  readonly records: readonly PlainRecord[];
  readonly producer?: readonly [id: number, epoch: number, sequence: number];
  readonly transactional?: boolean;
  readonly codec?: number;
  readonly baseOffset?: number;
  readonly leaderEpoch?: number;
  readonly offsets?: readonly number[];
  readonly logAppendTime?: number;
  readonly control?: string;
  readonly empty?: boolean;
  readonly lastOffset?: number;
}

export interface GoldenBatch {
  readonly source: string;
  readonly golden: GoldenCase;
  readonly bytes: Uint8Array;
}

const vectors = new URL('../../../../../test/vectors/record-batch/', import.meta.url);
const sources = [
  'kafka-clients-3.9.1',
  'kafkajs-2.2.4',
  'platformatic-kafka-1.35.0',
  'kafka-python-3.0.12',
  'aiokafka-0.14.0',
];

function parse(name: string): unknown[] {
  return JSON.parse(readFileSync(new URL(`${name}.json`, vectors), 'utf8'));
}

function bytesOf(base64: string | null): Uint8Array | null {
  return base64 === null ? null : new Uint8Array(Buffer.from(base64, 'base64'));
}

type StoredRecord = {
  timestamp: number;
  key: string | null;
  value: string | null;
  headers: [string, string | null][];
};

function plainRecord({ timestamp, key, value, headers }: StoredRecord): PlainRecord {
  const pairs = headers.map(([name, data]) => [name, bytesOf(data)] as const);
  return { timestamp, key: bytesOf(key), value: bytesOf(value), headers: pairs };
}

/** Every batch that another implementation has written, with its input. */
export function goldenBatches(): GoldenBatch[] {
  const cases = new Map<string, GoldenCase>();
  for (const stored of parse('cases') as (GoldenCase & { records: StoredRecord[] })[]) {
    cases.set(stored.name, { ...stored, records: (stored.records as StoredRecord[]).map(plainRecord) });
  }
  return sources.flatMap((source) =>
    (parse(source) as { name: string; bytes: string }[]).map(({ name, bytes }) => {
      const golden = cases.get(name);
      if (golden === undefined) throw new Error(`no case is called ${name}`);
      return { source, golden, bytes: bytesOf(bytes) as Uint8Array };
    }),
  );
}

export function goldenBatch(source: string, name: string): GoldenBatch {
  const found = goldenBatches().find(
    (batch) => batch.source.startsWith(source) && batch.golden.name === name,
  );
  if (found === undefined) throw new Error(`${source} has no case ${name}`);
  return found;
}

/** The stamp seed of the logs in tests, whose directories have no topic id. */
export const TEST_SEED = stampSeedOf('');

export interface BatchOptions {
  /** Default: TEST_SEED if the batch has a leader epoch, as in a log. Otherwise it is a producer's, and has no stamp. */
  readonly stampSeed?: number;
  readonly producer?: readonly [id: number, epoch: number, sequence: number];
  readonly attributes?: number;
  readonly baseOffset?: number;
  readonly leaderEpoch?: number;
  readonly capacityBytes?: number;
}

/** A whole batch with its CRC. */
export function encodeBatch(
  records: readonly Partial<PlainRecord>[],
  options: BatchOptions = {},
): Uint8Array {
  const writer = new BatchWriter(options.capacityBytes ?? 1 << 20);
  for (const { timestamp = OLD_DATE_MS, key, value, headers } of records) {
    if (!writer.tryAppend(timestamp, key, value, headers)) throw new Error('the batch is full');
  }
  writer.setProducer(...(options.producer ?? ([-1, -1, -1] as const)));
  writer.setAttributes(options.attributes ?? 0);
  writer.finishWithCrc(crc32cByTable);
  const bytes = writer.bytesView().slice();
  writeBaseOffset(bytes, 0, options.baseOffset ?? 0);
  writeLeaderEpoch(bytes, 0, options.leaderEpoch ?? -1);
  return stamp(bytes, 0, options.stampSeed ?? (options.leaderEpoch === undefined ? NO_STAMP : TEST_SEED));
}

/** Returns a copy of whole batches, stamped for another log. */
export function restamped(batches: Uint8Array, seed: number, oldSeed = TEST_SEED): Buffer {
  const copy = Buffer.from(batches);
  for (let at = 0; at < copy.length; at += batchBytes(copy, at)) stamp(stamp(copy, at, oldSeed), at, seed);
  return copy;
}

/** Makes the batches of a segment file valid again after a change. */
export function reseal(bytes: Buffer, path: string): void {
  for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) {
    writeCrc(bytes, at, crc32cByTable(bytes.subarray(at + CRC_FROM, at + batchBytes(bytes, at))));
    stamp(bytes, at, stampSeedOf(basename(dirname(path))));
  }
}

export interface ReadRecord extends PlainRecord {
  readonly offset: number;
}

/** The same memory as a Uint8Array, because assertions tell it from a Buffer. */
function plain(data: Uint8Array | null): Uint8Array | null {
  return data && new Uint8Array(data.buffer, data.byteOffset, data.length);
}

export function readBatch(
  bytes: Uint8Array,
  options?: BatchReadOptions,
  at = 0,
  end = bytes.length,
): ReadRecord[] {
  const records: ReadRecord[] = [];
  readRecords(
    bytes,
    at,
    end,
    (offset, timestamp, key, value, headers) => {
      const plainHeaders = headers.map(([name, data]) => [name, plain(data)] as const);
      records.push({ offset, timestamp, key: plain(key), value: plain(value), headers: plainHeaders });
    },
    options,
  );
  return records;
}

/** The attributes of a case. */
export function attributesOf(golden: GoldenCase): number {
  return (golden.transactional ? BatchAttribute.TRANSACTIONAL : 0) + (golden.codec ?? 0);
}

/** Like compress(), and also with zstd where Node.js cannot compress it. */
export function compressAny(codec: number, section: Uint8Array): Uint8Array {
  return canCompress(codec) ? compress(codec, section) : storedFrame(section);
}
