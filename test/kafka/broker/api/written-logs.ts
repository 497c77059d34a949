// A broker whose logs a test has written batch by batch.
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { wallTime } from '../../../../src/engine/common/wall-time.ts';
import { encodeEmptyBatch } from '../../../../src/engine/log/batch/empty-batch.ts';
import {
  BatchAttribute,
  nextOffset,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { NO_STAMP, stamp } from '../../../../src/engine/log/batch/stamp.ts';
import { encodeMarker } from '../../../../src/engine/log/batch/transaction-marker.ts';
import { LOG_SUFFIX, segmentFile, stampSeedOf } from '../../../../src/engine/log/files/file-names.ts';
import { Cluster } from '../../../../src/index.ts';
import { encodeBatch } from '../../../engine/log/batch/record-batch-fixtures.ts';
import { LONG_SESSION } from '../../../threads/fixtures.ts';

/** Each letter of a layout is a batch, and a bar begins a segment. */
const BATCHES: Readonly<Record<string, (offset: number) => Uint8Array>> = {
  /** A record, whose value is its offset. */
  r: (offset) => encodeBatch([recordAt(offset)]),
  /** The same in a transaction. */
  t: (offset) =>
    encodeBatch([recordAt(offset)], { attributes: BatchAttribute.TRANSACTIONAL, producer: [7, 0, 0] }),
  /** The markers that abort and commit it. */
  a: () => encodeMarker(7, 0, { isCommit: false, coordinatorEpoch: 0 }, wallTime(Date.now())),
  c: () => encodeMarker(7, 0, { isCommit: true, coordinatorEpoch: 0 }, wallTime(Date.now())),
  d: (offset) => encodeEmptyBatch('data hole', offset, offset + 10, 0, NO_STAMP),
  f: (offset) => encodeEmptyBatch('filler', offset, offset + 10, 0, NO_STAMP),
  h: (offset) => encodeEmptyBatch('hole', offset, offset + 10, 0, NO_STAMP),
};

function recordAt(offset: number) {
  return { timestamp: Date.now(), value: Buffer.from(`${offset}`) };
}

export interface WrittenLogs {
  readonly cluster: Cluster;
  directoryOf(topic: string): string;
  close(): Promise<void>;
}

/** `layouts` maps the name of a topic to the layout of its only partition. */
export async function startWithLogs(layouts: Readonly<Record<string, string>>): Promise<WrittenLogs> {
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-written-logs-'));
  const logDir = join(dataDir, 'broker-1');
  const directoryOf = (topic: string): string =>
    join(logDir, readdirSync(logDir).find((name) => name.startsWith(`${topic}-0.`)) as string);
  const options = { dataDir, brokers: 1, config: LONG_SESSION };
  const first = await Cluster.start(options);
  await Promise.all(Object.keys(layouts).map((topic) => first.admin.createTopic(topic, { partitions: 1 })));
  await first.close();
  // Without this file, the next start scans the logs.
  rmSync(join(logDir, 'closed-logs-checkpoint'));
  for (const [topic, layout] of Object.entries(layouts)) writeLog(directoryOf(topic), layout);
  const cluster = await Cluster.start({ ...options, listen: { port: 0 } });
  const close = (): Promise<void> => cluster.close().finally(() => rmSync(dataDir, { recursive: true }));
  return { cluster, directoryOf, close };
}

function writeLog(directory: string, layout: string): void {
  let offset = 0;
  for (const segment of layout.split('|')) {
    const path = join(directory, segmentFile(offset, LOG_SUFFIX));
    const batches = Array.from(segment, (letter) => {
      const batch = BATCHES[letter](offset);
      writeBaseOffset(batch, 0, offset);
      writeLeaderEpoch(batch, 0, 0);
      stamp(batch, 0, stampSeedOf(basename(directory)));
      offset = nextOffset(batch, 0);
      return batch;
    });
    writeFileSync(path, Buffer.concat(batches));
  }
}
