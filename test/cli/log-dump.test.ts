// real threads

import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../native-free/crc32c/index.ts';
import { lz4CompressFrame } from '../../native-free/lz4/index.ts';
import { snappyCompress } from '../../native-free/snappy/index.ts';
import { ProducerStates } from '../../src/engine/core/replication/producer-states.ts';
import { openVoterFiles } from '../../src/engine/data-directory/voter-files.ts';
import {
  BATCH_HEADER_BYTES,
  CRC_FROM,
  readBaseOffset,
  writeAttributes,
  writeCrc,
} from '../../src/engine/log/batch/record-batch.ts';
import { NO_STAMP } from '../../src/engine/log/batch/stamp.ts';
import { encodeChecked } from '../../src/engine/log/files/checkpoint-files.ts';
import { LOG_SUFFIX, segmentPath, stampSeedOf } from '../../src/engine/log/files/file-names.ts';
import { NO_CHECKPOINT } from '../../src/engine/log/files/logs-checkpoint.ts';
import { encodeProducers } from '../../src/engine/log/segments/producer-snapshot.ts';
import { FileDisk } from '../../src/engine/platform/file-disk.ts';
import { encodeBody } from '../../src/queue/core/codec.ts';
import { IndexedJob } from '../../src/queue/core/job.ts';
import { parseJobOptions } from '../../src/queue/core/job-options.ts';
import { EntryWriter } from '../../src/queue/protocol/entries.ts';
import {
  clusterRecords,
  configEntry,
  dataEntry,
  persistOf,
} from '../engine/data-directory/voter-fixtures.ts';
import { encodeBatch, goldenBatches, restamped } from '../engine/log/batch/record-batch-fixtures.ts';
import { flip, put, putCheckpoint } from '../engine/log/partition-fixtures.ts';
import { storedFrame } from '../native-free/zstd/fixtures.ts';
import { TEST_DATE_MS } from '../tools/date.ts';
import {
  CLUSTER_ID,
  LOG_NAME,
  linesOf,
  METADATA_LOG,
  TOPIC_LOG,
  tidemark,
  VOTER_ID,
  withDataDirectory,
} from './fixtures.ts';

/** Stamps a producer's batch for the log of the fixture's topic. */
const stored = (batch: Uint8Array): Buffer => restamped(batch, stampSeedOf(LOG_NAME), NO_STAMP);

test('dump prints the batches of a partition in order, with the fields of their headers', async () => {
  await withDataDirectory({ batches: 2, segments: 2 }, async ({ at, segments }) => {
    const { exitCode, out } = await tidemark('log', 'dump', at(TOPIC_LOG));
    assert.is(exitCode, 0);
    assert.equal(out.split('\n').slice(0, 2), [
      `${LOG_NAME}/00000000000000000000.log`,
      `position 0  offsets 0 to 2  records 3  epoch 0  CreateTime 2027-01-15T08:00:00.000Z to 2027-01-15T08:00:00.002Z  codec none  ${segments[0].positions[1]} bytes  crc ok`,
    ]);
    const lines = linesOf((await tidemark('log', 'dump', at(TOPIC_LOG), '--json')).out);
    assert.equal(
      lines.map(({ segment, baseOffset, position }) => [segment, baseOffset, position]),
      segments.flatMap(({ path, baseOffset, offsets, positions }) => [
        [path.replace('broker-1/', ''), baseOffset, undefined],
        [undefined, offsets[0], positions[0]],
        [undefined, offsets[1], positions[1]],
      ]),
    );
  });
});

test('--from and --limit choose the batches', async () => {
  await withDataDirectory({}, async ({ at, segments }) => {
    const dump = async (path: string, ...args: string[]): Promise<unknown[]> => {
      const { exitCode, out } = await tidemark('log', 'dump', at(path), '--json', ...args);
      assert.is(exitCode, 0);
      return linesOf(out).map(({ baseOffset }) => baseOffset);
    };
    assert.equal(await dump(TOPIC_LOG, '--from', '25', '--limit', '5'), [18, 24, 27, 30, 33, 36, 36]);
    assert.equal(await dump(segments[1].path, '--limit', '2'), [18, 21]);
    assert.equal(await dump(TOPIC_LOG, '--from', '53'), [36, 51]);
    for (const path of [TOPIC_LOG, segments.at(-1)?.path ?? '']) {
      const { out } = await tidemark('log', 'dump', at(path), '--from', '54');
      assert.match(out, /the log ends at 54 \(exclusive\)\.\n$/);
      assert.not.match((await tidemark('log', 'dump', at(path), '--from', '53')).out, /the log ends/);
    }
  });
});

test('records are printed as text if they are valid UTF-8, and as bytes otherwise', async () => {
  await withDataDirectory({ segments: 1 }, async ({ at, disk, segments }) => {
    const records = [
      {
        key: Buffer.from('k'),
        value: Buffer.from('line\n"two"'),
        headers: [['h', Buffer.from('1')] as const],
      },
      { key: null, value: Buffer.from([0xff, 0x00]), headers: [['none', null] as const] },
      { key: Buffer.from(''), value: null },
    ];
    put(
      disk,
      segments[0].path,
      stored(encodeBatch(records.map((record) => ({ ...record, timestamp: TEST_DATE_MS })))),
    );
    const path = at(segments[0].path);
    const { out } = await tidemark('log', 'dump', path, '--records');
    assert.equal(out.split('\n').slice(1, 4), [
      '  offset 0  2027-01-15T08:00:00.000Z  key "k"  value "line\\n\\"two\\""  header h="1"',
      '  offset 1  2027-01-15T08:00:00.000Z  key null  value 0xff00  header none=null',
      '  offset 2  2027-01-15T08:00:00.000Z  key ""  value null',
    ]);
    const [, ...lines] = linesOf(
      (await tidemark('log', 'dump', path, '--records', '--json', '--from', '1')).out,
    );
    assert.equal(lines, [
      {
        offset: 1,
        timestamp: TEST_DATE_MS,
        key: null,
        valueBase64: '/wA=',
        headers: [{ name: 'none', value: null }],
      },
      { offset: 2, timestamp: TEST_DATE_MS, key: '', value: null, headers: [] },
    ]);
  });
});

test('compressed records are decoded, whatever their codec', async () => {
  const plain = encodeBatch([{ value: Buffer.from('within') }]);
  const section = plain.subarray(BATCH_HEADER_BYTES);
  const encoders = [gzipSync, snappyCompress, lz4CompressFrame, storedFrame];
  await withDataDirectory({ segments: 1 }, async ({ at, disk, segments }) => {
    for (const [n, encode] of encoders.entries()) {
      const batch = Buffer.concat([plain.subarray(0, BATCH_HEADER_BYTES), encode(section)]);
      batch.writeInt32BE(batch.length - 12, 8);
      writeAttributes(batch, 0, n + 1);
      writeCrc(batch, 0, crc32c(batch.subarray(CRC_FROM)));
      put(disk, segments[0].path, stored(batch));
      const { exitCode, out } = await tidemark('log', 'dump', at(segments[0].path), '--records');
      assert.is(exitCode, 0);
      assert.match(out, /codec (gzip|snappy|lz4|zstd) .*\n {2}offset 0 .* value "within"/);
    }
  });
});

test('a segment without its topic id is printed unchecked, and a saved file has the id in its name', async () => {
  await withDataDirectory({ segments: 1, batches: 2 }, async ({ at, disk, segments: [{ bytes }] }) => {
    const [copy, saved] = [segmentPath('copy', 0, LOG_SUFFIX), `copy/${LOG_NAME}.0-5.1.lost`];
    disk.makeDirectory('copy');
    for (const [path, crc] of [
      [copy, 'unchecked'],
      [saved, 'ok'],
    ]) {
      put(disk, path, bytes);
      const { exitCode, out } = await tidemark('log', 'dump', at(path), '--json');
      assert.equal([exitCode, ...linesOf(out).map((line) => line.crc)], [0, crc, crc]);
    }
    put(disk, copy, bytes.subarray(0, -1));
    for (const command of ['dump', 'verify'])
      assert.is((await tidemark('log', command, at(copy))).exitCode, 1);
  });
});

test('the log commands reject a data directory in an older format', async () => {
  await withDataDirectory({ segments: 1 }, async ({ at, disk, segments: [{ path }] }) => {
    put(disk, 'cluster.json', encodeChecked('{"version":2}'));
    for (const command of ['dump', 'verify'])
      for (const target of [path, TOPIC_LOG]) {
        const { exitCode, out } = await tidemark('log', command, at(target));
        assert.equal([exitCode, out], [2, '']);
      }
  });
});

test("other implementations' batches are printed", async () => {
  await withDataDirectory({ segments: 1 }, async ({ at, disk }) => {
    disk.makeDirectory('kafka-0');
    for (const { bytes, golden, source } of goldenBatches()) {
      const path = segmentPath('kafka-0', readBaseOffset(bytes, 0), LOG_SUFFIX);
      put(disk, path, bytes);
      const { exitCode, out } = await tidemark('log', 'dump', at(path), '--records');
      assert.is(exitCode, 0, `${source} ${golden.name}\n${out}`);
      assert.ok(out.includes('crc ok'));
    }
  });
});

test('dump shows corruption in its place and goes on behind it, and the exit code is 1', async () => {
  await withDataDirectory({ segments: 1 }, async ({ at, disk, segments }) => {
    const [{ path, positions }] = segments;
    flip(disk, path, positions[2] + 100);
    const { exitCode, out } = await tidemark('log', 'dump', at(path));
    assert.is(exitCode, 1);
    const lines = out.trimEnd().split('\n');
    assert.is(lines.length, 6);
    const bytes = positions[3] - positions[2];
    assert.is(
      lines[2],
      `position ${positions[2]}  CORRUPT: ${bytes} bytes, offsets 6 to 8 are missing. The batch at offset 6 does not match its CRC.`,
    );
    assert.match(lines[3], new RegExp(`^position ${positions[3]}  offsets 9 to 11 `));
    // The corruption lies behind the limit.
    assert.is((await tidemark('log', 'dump', at(path), '--limit', '1')).exitCode, 0);
  });
});

/** A snapshot with one producer and its last two batches. */
function producersAt(offset: number): Buffer {
  const states = new ProducerStates();
  const of = { producerId: 4_000, producerEpoch: 3, timestamp: 1 };
  states.apply({ ...of, firstSequence: 7, baseOffset: 10, nextOffset: 13 });
  states.apply({ ...of, firstSequence: 10, baseOffset: 20, nextOffset: 21 });
  return encodeProducers(states, { offset, leaderEpoch: 2 });
}

test('snapshots of producers are printed, and corrupt ones are reported', async () => {
  await withDataDirectory({}, async ({ at, path, disk }) => {
    const file = `${TOPIC_LOG}/00000000000000000054.snapshot`;
    put(disk, file, producersAt(54));
    const { exitCode, out } = await tidemark('log', 'dump', at(file));
    assert.is(exitCode, 0);
    assert.is(out, 'producer 4000/3  offsets 10 to 12 from sequence 7  offsets 20 to 20 from sequence 10\n');
    const [line] = linesOf((await tidemark('log', 'dump', at(file), '--json')).out);
    assert.equal(line, {
      producerId: 4_000,
      producerEpoch: 3,
      batches: [
        { firstSequence: 7, baseOffset: 10, lastOffset: 12 },
        { firstSequence: 10, baseOffset: 20, lastOffset: 20 },
      ],
    });
    assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
    for (const bad of [producersAt(53), producersAt(54).subarray(0, 30)]) {
      put(disk, file, bad);
      const verified = await tidemark('log', 'verify', path);
      assert.is(verified.exitCode, 1);
      assert.match(verified.out, /00054\.snapshot: The snapshot of idempotent producers is corrupt/);
    }
    const corrupted = await tidemark('log', 'dump', at(file));
    assert.is(corrupted.exitCode, 1);
    assert.match(corrupted.out, /00054\.snapshot is corrupt/);
  });
});

test('indexes and checkpoints are printed entry by entry', async () => {
  await withDataDirectory({}, async ({ at, disk, segments }) => {
    const [{ path, positions }] = segments;
    const index = await tidemark('log', 'dump', at(path.replace('.log', '.index')));
    assert.is(index.out.split('\n')[0], `offset 5  position ${positions[1]}`);
    const times = await tidemark(
      'log',
      'dump',
      at(path.replace('.log', '.timeindex')),
      '--json',
      '--limit',
      '1',
    );
    assert.equal(linesOf(times.out), [{ timestamp: TEST_DATE_MS + 5, offset: 5 }]);
    const epochs = await tidemark('log', 'dump', at(`${TOPIC_LOG}/leader-epoch-checkpoint`));
    assert.is(epochs.out, 'epoch 0  start offset 0\nepoch 1  start offset 18\nepoch 2  start offset 36\n');
    putCheckpoint(disk, 'broker-1', { 't-0': { end: 54 } });
    const offsets = await tidemark('log', 'dump', at('broker-1/logs-checkpoint'), '--json');
    assert.equal(linesOf(offsets.out), [{ log: 't-0', ...NO_CHECKPOINT, end: 54 }]);
    put(disk, 'broker-1/logs-checkpoint', Buffer.from('0\n2\nt 0 54\n'));
    const corrupted = await tidemark('log', 'dump', at('broker-1/logs-checkpoint'));
    assert.is(corrupted.exitCode, 1);
    assert.match(corrupted.out, /checksum/);
    flip(disk, path.replace('.log', '.index'), 0);
    put(disk, path.replace('.log', '.index'), Buffer.alloc(11, 1));
    const torn = await tidemark('log', 'dump', at(path.replace('.log', '.index')));
    assert.is(torn.exitCode, 1);
    assert.match(torn.out, /ends within an entry, 3 bytes after/);
  });
});

test('entries of the metadata log are printed with their kind and records', async () => {
  await withDataDirectory({ config: { 'cleanup.policy': 'compact' } }, async ({ at }) => {
    const plain = await tidemark('log', 'dump', at(METADATA_LOG));
    assert.is(plain.exitCode, 0);
    assert.equal(
      plain.out.split('\n').filter((line) => line.startsWith(' ')),
      ['  entry 1  noop  term 1', '  entry 2  data  term 1  records 2', '  entry 3  data  term 1  records 2'],
    );
    const { out } = await tidemark('log', 'dump', at(METADATA_LOG), '--records', '--from', '3');
    const [, , entry, topic, partition] = out.split('\n');
    assert.is(entry, '  entry 3  data  term 1  records 2');
    assert.match(topic, /^ {4}\{"type":"topic","name":"t",.*"config":\{"cleanup\.policy":"compact"\}\}$/);
    assert.match(partition, /^ {4}\{"type":"partition","id":0,.*\}$/);
    const [, , noop, , cluster] = linesOf(
      (await tidemark('log', 'dump', at(METADATA_LOG), '--records', '--json')).out,
    );
    assert.equal(noop, { index: 1, kind: 'noop', term: 1, content: [] });
    assert.equal([cluster.index, cluster.kind, cluster.term], [2, 'data', 1]);
    assert.equal((cluster.content as unknown[])[0], { type: 'cluster', clusterId: CLUSTER_ID, version: 1 });
  });
});

test('the other files of a voter are printed too, and corruption in them is reported', async () => {
  await withDataDirectory({}, async ({ at, disk, path }) => {
    const settings = { clusterId: CLUSTER_ID, broker: 1, isDurable: false };
    const { store, member } = await openVoterFiles(new FileDisk(join(path, 'broker-1')), settings);
    const configuration = { voters: [member] };
    const { data } = dataEntry(3, 1, clusterRecords(CLUSTER_ID));
    await store.persist(
      persistOf({
        snapshot: { index: 3, term: 1, configuration, data },
        entries: [configEntry(4, 1, [1, 2])],
      }),
    );
    await store.close();
    const snapshot = `${METADATA_LOG}/00000000000000000004-0000000001.checkpoint`;
    const dump = (name: string, ...args: string[]) => tidemark('log', 'dump', at(name), ...args);
    assert.equal((await dump(snapshot)).out.trimEnd().split('\n'), [
      'snapshot of entry 3  term 1',
      `  configuration  {"voters":[{"id":1,"directoryId":"${VOTER_ID}"}]}`,
      `  state  {"type":"cluster","clusterId":"${CLUSTER_ID}","version":1}`,
      `  state  ${JSON.stringify(clusterRecords(CLUSTER_ID)[1])}`,
      '  origin  self',
    ]);
    const lines = linesOf((await dump(snapshot, '--json')).out);
    assert.equal([lines[0], lines[1]], [{ snapshot: { index: 3, term: 1 } }, { configuration }]);
    assert.match(
      (await dump(METADATA_LOG, '--records', '--from', '4')).out,
      /entry 4 {2}config {2}term 1\n {4}\{"voters":\[/,
    );
    assert.is((await dump(`${METADATA_LOG}/voter-id`)).out, `${VOTER_ID}\n`);
    assert.equal(linesOf((await dump(`${METADATA_LOG}/quorum-state`, '--json')).out), [
      { version: 1, clusterId: CLUSTER_ID, id: 1, directoryId: VOTER_ID, term: 1, end: 5, epoch: 1 },
    ]);
    assert.is((await tidemark('log', 'verify', path)).exitCode, 0);
    for (const name of [snapshot, `${METADATA_LOG}/voter-id`, `${METADATA_LOG}/quorum-state`]) {
      flip(disk, name, 5);
      const { exitCode, out } = await dump(name);
      assert.is(exitCode, 1, name);
      assert.match(out, /corrupt, or not/);
    }
  });
});

test("Kafka's metadata log, which has the same name, is printed like any other log", async () => {
  await withDataDirectory({ segments: 1 }, async ({ at, disk }) => {
    const log = `${METADATA_LOG}/00000000000000000000.log`;
    for (const records of [
      [{ key: null, value: Buffer.from([1, 0, 7]) }],
      [{ key: Buffer.from('data'), value: null }],
      [
        { key: Buffer.from('data 1'), value: Buffer.from('[]') },
        { key: Buffer.from('data 1'), value: Buffer.from('[]') },
      ],
    ]) {
      put(disk, log, encodeBatch(records));
      const { exitCode, out } = await tidemark('log', 'dump', at(log), '--records');
      assert.match(out, /\n {2}offset \d+ .* key /, `${exitCode} ${out}`);
      assert.not.match(out, /entry/);
    }
  });
});

/** Returns a batch with one entry of each kind, and their positions. */
function queueBatch(): { batch: Buffer; positions: number[] } {
  const writer = new EntryWriter();
  const job = new IndexedJob('a', 'k\x1b', parseJobOptions('{"priority":4}'));
  writer.open(0, 0, TEST_DATE_MS, TEST_DATE_MS);
  const positions = [
    () => writer.job(job, undefined, undefined, encodeBody({ sentAt: 1, trace: undefined, value: 'tea' })),
    () => writer.job(Object.assign(job, { state: 'completed' }), 'completed', 'result', Buffer.from('42')),
    () => writer.remove('a', 'removed'),
    () => writer.put('paused', Buffer.from('true'), Number.POSITIVE_INFINITY),
  ].map((write) => {
    write();
    return writer.position;
  });
  return { batch: stored(writer.close(stampSeedOf(LOG_NAME))), positions };
}

test('the entries of a queue are printed one per line', async () => {
  await withDataDirectory({ segments: 1 }, async ({ at, disk, segments: [{ path }] }) => {
    put(disk, path, queueBatch().batch);
    const { exitCode, out } = await tidemark('log', 'dump', at(path), '--records');
    assert.is(exitCode, 0);
    assert.equal(out.trimEnd().split('\n').slice(1), [
      '  add "a"  state waiting  key k\\x1b  options {"priority":4}  value "tea"',
      '  update "a"  state completed  event completed  part result  value "42"',
      '  remove "a"  event removed',
      '  put "paused"  value "true"',
    ]);
    const [, added] = linesOf((await tidemark('log', 'dump', at(path), '--records', '--json')).out);
    assert.equal([added.entry, added.name, added.key, added.value], ['add', 'a', 'k\x1b', 'tea']);
  });
});

test("a queue's corrupt batch is printed with its damaged and its intact entries", async () => {
  await withDataDirectory({ segments: 1 }, async ({ at, disk, segments: [{ path }] }) => {
    const { batch, positions } = queueBatch();
    put(disk, path, batch);
    // These are the last byte of the job's value, and the head checksum of its removal.
    flip(disk, path, positions[1] - 1);
    flip(disk, path, positions[2] + 3);
    const { exitCode, out } = await tidemark('log', 'dump', at(path), '--records', '--json');
    assert.is(exitCode, 1);
    assert.equal(
      linesOf(out)
        .filter((line) => !('endOffset' in line))
        .map(({ entry, position, value, damage }) => [entry ?? position, value, damage !== undefined]),
      [
        [0, undefined, true],
        ['add', undefined, true],
        ['update', '42', false],
        [positions[2], undefined, true],
        ['put', 'true', false],
      ],
    );
  });
});

test('a partition without a segment is reported as empty', async () => {
  await withDataDirectory({}, async ({ at, disk }) => {
    disk.makeDirectory('broker-1/empty-0');
    put(disk, 'broker-1/empty-0/start-0', Buffer.alloc(0));
    const { exitCode, out } = await tidemark('log', 'dump', at('broker-1/empty-0'));
    assert.is(exitCode, 0);
    assert.is(out, 'empty-0 is empty: it has no segment yet.\n');
    assert.equal(linesOf((await tidemark('log', 'dump', at('broker-1/empty-0'), '--json')).out), [
      { segments: 0 },
    ]);
  });
});

test('dump rejects a directory with several logs, and suggests one of them', async () => {
  await withDataDirectory({}, async ({ at, path }) => {
    const { exitCode, err } = await tidemark('log', 'dump', path);
    assert.is(exitCode, 2);
    assert.ok(err.includes(` such as ${at(TOPIC_LOG)}.`));
  });
});

test.run();
