// Compares with the snapshots in test/vectors/segments, which Kafka's own log code has written.
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { ProducedBatch } from '../../../../src/engine/common/types.ts';
import type { ProducerStates } from '../../../../src/engine/core/replication/producer-states.ts';
import { NO_STAMP } from '../../../../src/engine/log/batch/stamp.ts';
import { SNAPSHOT_SUFFIX, TRANSACTION_INDEX_SUFFIX } from '../../../../src/engine/log/files/file-names.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { OpenFiles } from '../../../../src/engine/log/files/open-files.ts';
import { openLog } from '../../../../src/engine/log/recovery/open-log.ts';
import { decodeAborted, encodeAborted } from '../../../../src/engine/log/segments/aborted-index.ts';
import { decodeProducers, encodeProducers } from '../../../../src/engine/log/segments/producer-snapshot.ts';
import type { Segment } from '../../../../src/engine/log/segments/segment.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { restamped, TEST_SEED } from '../batch/record-batch-fixtures.ts';

type StoredFile = { readonly text?: string; readonly gzip?: string; readonly base64?: string };

const vectors = JSON.parse(
  readFileSync(new URL('../../../../../test/vectors/segments/kafka-3.9.1.json', import.meta.url), 'utf8'),
) as { readonly files: Readonly<Record<string, StoredFile>> };

const files = new Map(
  Object.entries(vectors.files).map(([path, { text, gzip, base64 = '' }]): [string, Buffer] => {
    if (text !== undefined) return [path, Buffer.from(text)];
    return [
      path,
      gzip === undefined ? Buffer.from(base64, 'base64') : gunzipSync(Buffer.from(gzip, 'base64')),
    ];
  }),
);
const snapshots = [...files].filter(([path]) => path.endsWith(SNAPSHOT_SUFFIX));

/** Kafka stores the last batch of each producer only. */
function lastOfEach(
  states: ProducerStates,
): [producerId: number, epoch: number, last: ProducedBatch | undefined][] {
  return [...states.entries()]
    .map(([id, { epoch, batches }]): [number, number, ProducedBatch | undefined] => [
      id,
      epoch,
      batches.at(-1),
    ])
    .sort(([one], [other]) => one - other);
}

/** The partition as Kafka has left it, but stamped, and without the snapshots. */
async function open(name: string): Promise<SegmentLog> {
  const disk = new MemoryDisk();
  disk.makeDirectory(name);
  for (const [path, bytes] of files) {
    if (!path.startsWith(`${name}/`) || path.endsWith(SNAPSHOT_SUFFIX)) continue;
    disk
      .open(path, 'create')
      .write(0, [path.endsWith('.log') ? restamped(bytes, TEST_SEED, NO_STAMP) : bytes]);
  }
  const { log } = await openLog(new OpenFiles(disk, 100), {
    directory: name,
    checkpoint: NO_CHECKPOINT,
    shutdown: 'kill',
    config: topicConfig({ 'segment.bytes': 65_536 }),
  });
  return log as SegmentLog;
}

test('the vectors have snapshots with and without producers', () => {
  const sizes = snapshots.map(([, bytes]) => decodeProducers(bytes)?.states.size);
  assert.equal(new Set(sizes), new Set([0, 1]));
  assert.ok(snapshots.length > 8);
});

test("Kafka's batches give the same producers as Kafka's snapshots", async () => {
  for (const [path, bytes] of snapshots) {
    const [name, file] = path.split('/');
    // Kafka's compacted log has gaps.
    if (name === 'table-0') continue;
    const found = decodeProducers(bytes);
    assert.is(found?.id, undefined);
    const log = await open(name);
    const ours = decodeProducers(log.producers.snapshotAt(Number(file.slice(0, 20))));
    const expected = lastOfEach(found?.states as ProducerStates);
    assert.equal(lastOfEach(ours?.states as ProducerStates), expected, path);
  }
});

test("encoded producers have Kafka's bytes, except for the trailer", () => {
  for (const [path, bytes] of snapshots) {
    const { states } = decodeProducers(bytes) ?? {};
    const ours = encodeProducers(states as ProducerStates, { offset: 0, leaderEpoch: 0 });
    const theirs = Buffer.from(bytes);
    for (let at = 10; at < theirs.length; at += 46) {
      // A control batch has a timestamp of its own, and is not stored here.
      if (theirs.readBigInt64BE(at + 14) < 0n) theirs.fill(0xff, at + 26, at + 34);
    }
    assert.ok(ours.subarray(6, theirs.length).equals(theirs.subarray(6)), path);
    assert.is(ours.readInt16BE(0), theirs.readInt16BE(0));
  }
});

test("Kafka's batches give the same index of aborted transactions as Kafka's own", async () => {
  const [path, bytes] = [...files].find(([name]) => name.endsWith(TRANSACTION_INDEX_SUFFIX)) ?? [];
  const baseOffset = Number(path?.slice(-'00000000000000000000.txnindex'.length).slice(0, 20));
  const log = await open('orders-0');
  const segment = log.segments.find((each) => each.baseOffset === baseOffset);
  const stored = decodeAborted(bytes as Buffer, segment as Segment);
  assert.is(stored?.length, 1);
  assert.equal(encodeAborted(stored ?? []), bytes);
  assert.equal(log.producers.aborted(0, log.leo), stored);
  const { firstOffset, lastOffset } = (stored ?? [])[0];
  assert.equal(log.producers.aborted(lastOffset + 1, log.leo), []);
  assert.equal(log.producers.aborted(0, firstOffset), []);
});

test.run();
