// Finds and corrupts batches in the files of a data directory.
import { closeSync, openSync, readdirSync, readFileSync, readSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import {
  batchBytes,
  checkBatch,
  nextOffset,
  readBaseOffset,
} from '../../src/engine/log/batch/record-batch.ts';
import { Cluster, type ClusterOptions } from '../../src/index.ts';
import { logPath } from '../engine/data-directory/directory-fixtures.ts';
import { LONG_SESSION } from './fixtures.ts';

export const FAST_SCRUB = { intervalMs: 30, scrubIntervalMs: 200, scrubBytesPerSecond: 1 << 30 };

interface BatchInFile {
  readonly file: string;
  readonly position: number;
  readonly bytes: number;
  readonly fromOffset: number;
  readonly toOffset: number;
}

/** A broker that crashes stays down, so that a restart cannot hide the crash. */
export function startQuietly(options: ClusterOptions): Promise<Cluster> {
  const logger = { info: () => undefined, warn: () => undefined, error: console.error };
  const config = {
    ...LONG_SESSION,
    'offsets.topic.num.partitions': 1,
    'transaction.state.log.num.partitions': 1,
  };
  return Cluster.start({ brokers: 3, restartBrokers: false, logger, config, ...options });
}

export function batchesIn(directory: string): BatchInFile[] {
  const batches: BatchInFile[] = [];
  for (const name of readdirSync(directory)
    .filter((each) => each.endsWith('.log'))
    .sort()) {
    const file = join(directory, name);
    const log = readFileSync(file);
    for (
      let position = 0;
      checkBatch(log, position, log.length - position) === 0;
      position += batchBytes(log, position)
    ) {
      const offsets = { fromOffset: readBaseOffset(log, position), toOffset: nextOffset(log, position) };
      batches.push({ file, position, bytes: batchBytes(log, position), ...offsets });
    }
  }
  return batches;
}

/** Returns a broker's batches of the topic 't'. */
export function batchesOn(dataDir: string, broker: number): BatchInFile[] {
  return batchesIn(logPath(join(dataDir, `broker-${broker}`)));
}

/** Flips a bit in place. The default is in the last record's value, where only the CRC shows it. */
export function corruptBatch(batch: BatchInFile, bit = 8 * (batch.bytes - 2)): BatchInFile {
  const descriptor = openSync(batch.file, 'r+');
  const byte = Buffer.alloc(1);
  readSync(descriptor, byte, 0, 1, batch.position + (bit >> 3));
  byte[0] ^= 1 << (bit & 7);
  writeSync(descriptor, byte, 0, 1, batch.position + (bit >> 3));
  closeSync(descriptor);
  return batch;
}

/** Returns `cluster.recovery` as sorted rows of broker, action and offsets. */
export function recoveryOf({ recovery }: Cluster): [number, string, number, number][] {
  return recovery
    .map<[number, string, number, number]>(({ broker, action, fromOffset, toOffset }) => [
      broker,
      action,
      fromOffset,
      toOffset,
    ])
    .sort();
}
