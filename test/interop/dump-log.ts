// Kafka's DumpLogSegments checks our indexes against their logs, after retention and after compaction, and reads a
// snapshot of producers. It calls the batches invalid, because their CRCs are stamped.
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { ProducedBatch } from '../../src/engine/common/types.ts';
import { ProducerStates } from '../../src/engine/core/replication/producer-states.ts';
import { encodeProducers } from '../../src/engine/log/segments/producer-snapshot.ts';
import { FileDisk } from '../../src/engine/platform/file-disk.ts';
import { Cluster, type Producer } from '../../src/index.ts';
import { logPath } from '../engine/data-directory/directory-fixtures.ts';
import {
  batchOf,
  compactNow,
  DIRECTORY,
  writeSegments,
} from '../engine/log/compaction/compaction-fixtures.ts';
import type { Checks } from './checks.ts';
import type { KafkaTools } from './kafka-tools.ts';
import type { ProgramEnd } from './programs.ts';

const SEGMENT_BYTES = 16_384;
const INTERVAL_BYTES = 1024;
const ROUNDS = 24;
const RECORDS_PER_ROUND = 40;
const T0 = 1_700_000_000_000;
const BROKERS = [1, 2];

/** What the tool prints about a producer and its last batch. */
const PRODUCER_LINE =
  /producerId: (?<id>\d+) producerEpoch: (?<epoch>\d+) .*lastTimestamp: (?<time>\d+) firstSequence: (?<first>\d+) lastSequence: (?<last>\d+) lastOffset: (?<offset>\d+)/g;

function logFiles(directory: string, suffix = '.log'): string[] {
  return readdirSync(directory)
    .filter((name) => name.endsWith(suffix))
    .sort()
    .map((name) => join(directory, name));
}

/** Sends records of various sizes, some without a key or value, and some with an earlier timestamp. */
async function sendRound(producer: Producer, topic: string, round: number): Promise<void> {
  const records = Array.from({ length: RECORDS_PER_ROUND }, (_, n) => {
    const id = round * RECORDS_PER_ROUND + n;
    return {
      key: id % 5 === 0 ? null : `key-${id}`,
      value: id % 11 === 0 ? null : `${id}-`.padEnd(8 + ((id * 7) % 120), 'v'),
      timestamp: T0 + id * 10 - (id % 13 === 0 ? 5000 : 0),
      headers: id % 3 === 0 ? [['trace', 'x'] as const] : [],
    };
  });
  await producer.sendBatch(topic, records);
}

function assertNoErrors({ code, errors }: ProgramEnd): void {
  assert.is(errors, '');
  assert.is(code, 0);
}

/** Checks what the tool prints for indexes. Returns the number of entries. */
function checkIndexDump(output: string): number {
  const entries = output.split('\n').filter((line) => !/^$|^Dumping \S+$|is empty\.$/.test(line));
  for (const line of entries) assert.match(line, /^(offset: \d+ position: \d+|timestamp: \d+ offset: \d+)$/);
  return entries.length;
}

/** Checks every index as a starting broker does, and each entry against its log. */
async function checkIndexes(tools: KafkaTools, directory: string): Promise<void> {
  const files = [...logFiles(directory, '.index'), ...logFiles(directory, '.timeindex')];
  const logs = logFiles(directory);
  assert.is(files.length, 2 * logs.length);
  const sanity = await tools.dumpLogSegments(files, '--index-sanity-check');
  assertNoErrors(sanity);
  for (const file of files)
    assert.ok(
      new RegExp(`^${file} (passed sanity check|is empty)\\.$`, 'm').test(sanity.output),
      sanity.output,
    );
  const whole = await tools.dumpLogSegments(files, '--deep-iteration');
  assertNoErrors(whole);
  const entries = checkIndexDump(whole.output);
  assert.ok(entries > 2 * logs.length, `${entries} entries of ${logs.length} segments`);
}

/** Checks the indexes of a topic that has all its records, and of one whose first segments were deleted. */
async function checkCluster(dataDir: string, tools: KafkaTools, checks: Checks): Promise<void> {
  const config = {
    'segment.bytes': SEGMENT_BYTES,
    'index.interval.bytes': INTERVAL_BYTES,
    // The records are years old: time must neither delete them nor close their segments.
    'retention.ms': -1,
    'segment.ms': Number.MAX_SAFE_INTEGER,
  };
  const topics = { kept: -1, trimmed: 2 * SEGMENT_BYTES };
  const cluster = await Cluster.start({ brokers: BROKERS.length, dataDir, config });
  try {
    const producer = cluster.producer({ acks: 'all', batchBytes: 1500 });
    for (const [topic, bytes] of Object.entries(topics)) {
      await cluster.admin.createTopic(topic, {
        replicationFactor: BROKERS.length,
        config: { 'retention.bytes': bytes },
      });
      for (let round = 0; round < ROUNDS; round++) await sendRound(producer, topic, round);
    }
  } finally {
    await cluster.close();
  }
  for (const broker of BROKERS)
    for (const topic of Object.keys(topics))
      await checks.check(`all indexes of ${topic} at broker ${broker}`, () =>
        checkIndexes(tools, logPath(join(dataDir, `broker-${broker}`), `${topic}-0`)),
      );
}

/** Checks the indexes of a compacted log with compressed and uncompressed batches. */
async function checkCompacted(directory: string, tools: KafkaTools): Promise<void> {
  mkdirSync(directory);
  const disk = new FileDisk(directory);
  let base = 0;
  const segments = Array.from({ length: 6 }, (_segment, s) =>
    Array.from({ length: 30 }, (_batch, n) => {
      const puts = Array.from({ length: 4 }, (_put, i) => ({
        key: `k${(base + i * 7) % 90}`,
        value: n % 9 === 0 ? null : `value-${s}-${n}-${i}`.padEnd(60, '.'),
      }));
      base += 4;
      return batchOf(base - 4, puts, { codec: n % 4 });
    }),
  );
  writeSegments(disk, segments);
  const { recordsDropped } = await compactNow(disk, {
    indexIntervalBytes: 1024,
    segmentBytes: SEGMENT_BYTES,
  });
  assert.ok(recordsDropped > base / 2);
  await checkIndexes(tools, join(directory, DIRECTORY));
}

/**
 * Checks a snapshot of idempotent producers. Kafka reads the last batch of each, and ignores our additions.
 */
async function checkProducers(directory: string, tools: KafkaTools): Promise<void> {
  const states = new ProducerStates();
  const producers = [3, 4_000, Number.MAX_SAFE_INTEGER];
  let offset = 0;
  for (let n = 0; n < 20; n++) {
    const baseOffset = offset;
    offset += 2;
    const producerId = producers[n % 3];
    const of = { producerId, producerEpoch: n % 3, timestamp: T0 + n };
    states.apply({ ...of, firstSequence: 2 * Math.floor(n / 3), baseOffset, nextOffset: offset });
  }
  mkdirSync(directory);
  const file = join(directory, `${String(offset).padStart(20, '0')}.snapshot`);
  writeFileSync(file, encodeProducers(states, { offset, leaderEpoch: 7 }));
  const end = await tools.dumpLogSegments([file]);
  assertNoErrors(end);
  const dumped = [...end.output.matchAll(PRODUCER_LINE)].map(({ groups }) =>
    Object.values(groups as Record<string, string>).map(Number),
  );
  const expected = [...states.entries()].map(([id, { epoch, batches }]) => {
    const { firstSequence, nextOffset, timestamp } = batches.at(-1) as ProducedBatch;
    return [id, epoch, timestamp, firstSequence, firstSequence + 1, nextOffset - 1];
  });
  const byId = ([one]: number[], [other]: number[]): number => one - other;
  assert.equal(dumped.sort(byId), expected.sort(byId));
}

/** Runs Kafka's dump tool on the files that it can check. */
export async function dumpLogChecks(tools: KafkaTools, checks: Checks): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-dump-log-'));
  try {
    await checkCluster(join(directory, 'cluster'), tools, checks);
    await checks.check('a snapshot of producers', () => checkProducers(join(directory, 'producers'), tools));
    await checks.check('a compacted log', () => checkCompacted(join(directory, 'compacted'), tools));
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
