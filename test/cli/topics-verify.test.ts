// time limit: 180 s
// real threads
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { compareReplicas, type ReadReplicas } from '../../src/cli/replica-comparison.ts';
import { nextOffset, writeLeaderEpoch, writeProducer } from '../../src/engine/log/batch/record-batch.ts';
import type { Cluster, TopicConfigInput } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { encodeBatch, reseal } from '../engine/log/batch/record-batch-fixtures.ts';
import { sleep, until, withCluster } from '../threads/fixtures.ts';
import { linesOf, tidemark } from './fixtures.ts';

/** Records are written as 'key=value', and a tombstone as 'key'. */
function batch(baseOffset: number, ...records: string[]): Uint8Array {
  const plain = records.map((record) => {
    const [key, value] = record.split('=');
    return { key: Buffer.from(key), value: value === undefined ? null : Buffer.from(value) };
  });
  return encodeBatch(plain, { baseOffset, capacityBytes: 1_000 });
}

interface FakeLog {
  batches: Uint8Array[];
  logStart?: number;
}

/** Each read returns at most two batches. The logs belong to brokers 1, 2 and so on. */
function reader(
  logs: readonly FakeLog[],
  afterRead: (offset: number) => void = () => undefined,
): ReadReplicas {
  return async (offset, until) => {
    const hwm = Math.max(...logs.flatMap(({ batches }) => batches.map((each) => nextOffset(each, 0))));
    const chunks = logs.map(({ batches, logStart = 0 }, n) => {
      const found = batches.filter((each) => nextOffset(each, 0) > offset).slice(0, 2);
      return { broker: n + 1, logStart, hwm, bytes: Buffer.concat(found) };
    });
    if (until > 0) afterRead(offset);
    return chunks;
  };
}

async function differenceOf(isCompacted: boolean, ...logs: Uint8Array[][]): Promise<unknown> {
  return (await compareReplicas(reader(logs.map((batches) => ({ batches }))), isCompacted)).difference;
}

const [A, B, C] = [batch(0, 'a=1', 'b=1'), batch(2, 'c=1', 'd=1'), batch(4, 'a=2', 'b=2')];

test('the first offset that differs is named, with the broker', async () => {
  const changed = (change: (bytes: Uint8Array) => void): Uint8Array => {
    const bytes = C.slice();
    change(bytes);
    return bytes;
  };
  const otherEpoch = changed((bytes) => writeLeaderEpoch(bytes, 0, 7));
  const otherSequence = changed((bytes) => writeProducer(bytes, 0, -1, -1, 7));
  const otherFormat = changed((bytes) => bytes.fill(9, 16, 17));
  for (const isCompacted of [false, true]) {
    const third = (...log: Uint8Array[]) => differenceOf(isCompacted, [A, B, C], [A, B, C], log);
    assert.is(await third(A, B, C), undefined);
    assert.equal(await third(A, B, batch(4, 'a=2', 'b=3')), { offset: 5, brokers: [3] });
    assert.equal(await third(A, C), { offset: 2, brokers: [3] });
    assert.equal(await third(A, B), { offset: 4, brokers: [3] });
    for (const last of [otherEpoch, otherSequence, otherFormat])
      assert.equal(await third(A, B, last), { offset: 4, brokers: [3] });
    assert.equal(await differenceOf(isCompacted, [A, B, otherSequence], [A, B, C]), {
      offset: 4,
      brokers: [1],
    });
  }
});

test('what retention has deleted from one replica is skipped', async () => {
  const logs = [{ batches: [A, B, C] }, { batches: [C], logStart: 4 }];
  assert.equal(await compareReplicas(reader(logs), false), { offsets: 2 });
});

test('a compacted replica may lack only what a later record has replaced, and tombstones', async () => {
  assert.is(await differenceOf(true, [A, B, C], [B, C], [batch(1, 'b=1'), B, C]), undefined);
  assert.equal(await differenceOf(false, [A, B, C], [B, C]), { offset: 0, brokers: [2] });
  const [value, tombstone] = [batch(0, 'a=1'), batch(1, 'a')];
  assert.is(await differenceOf(true, [value, tombstone, B], [tombstone, B], [B]), undefined);
  assert.equal(await differenceOf(true, [tombstone, B], [value, B]), { offset: 0, brokers: [2] });
});

test('records that are replaced or compacted during the comparison are no difference', async () => {
  const growing = [
    { batches: [batch(0, 'x=1'), batch(1, 'y=1'), B] },
    { batches: [batch(0, 'x=1'), batch(1, 'y=1'), B] },
  ];
  const replace = (offset: number): void => {
    if (offset !== 0) return;
    growing[1].batches.pop();
    for (const { batches } of growing) batches.push(batch(4, 'c=2', 'd=2'));
  };
  assert.equal(await compareReplicas(reader(growing, replace), true), { offsets: 4 });

  // The tombstones at offsets 4 and 5 are gone from both replicas before they are read.
  const shrinking = [
    { batches: [A, B, batch(4, 'a', 'b'), batch(6, 'e=1')] },
    { batches: [B, batch(6, 'e=1')] },
  ];
  const compact = (): void => {
    shrinking[0].batches = shrinking[1].batches;
  };
  assert.equal(await compareReplicas(reader(shrinking, compact), true), { offsets: 7 });
});

const OPTIONS = { listen: { port: 0 } };

async function verify(...args: string[]) {
  const { exitCode, out, err } = await tidemark('topics', 'verify', '--json', ...args);
  assert.is(err, '');
  return { exitCode, results: linesOf(out) };
}

const over = (cluster: Cluster): string[] => ['--bootstrap', cluster.addresses.join()];

test('a byte that was changed in a file is found, and a replica that is down is reported', () =>
  withDirectory((dataDir) =>
    withCluster(
      { ...OPTIONS, dataDir, durability: 'os', topicConfig: { 'segment.bytes': 32_768 } },
      async (cluster) => {
        const producer = cluster.producer({ compression: 'none' });
        for (let from = 0; from < 1_000; from += 50) await producer.sendBatch('t', numbered(50, 100, from));
        const { replicas } = partitionOf(cluster);
        const partition = { topic: 't', partition: 0, replicas };
        assert.equal(await verify(...over(cluster)), {
          exitCode: 0,
          results: [{ ...partition, skipped: [], offsets: 1_000 }],
        });

        const follower = replicas[2];
        const path = join(logPath(join(dataDir, `broker-${follower}`)), `${'0'.repeat(20)}.log`);
        const bytes = readFileSync(path);
        bytes.write('!', bytes.indexOf('123....') + 5);
        // With a wrong CRC, the broker would repair the batch instead of sending it.
        reseal(bytes, path);
        writeFileSync(path, bytes, { flag: 'r+' });
        const difference = { offset: 123, brokers: [follower] };
        for (const args of [over(cluster), ['--data', dataDir]]) {
          const { exitCode, results } = await verify('t', ...args);
          assert.equal([exitCode, results[0].difference], [1, difference]);
        }

        await cluster.stopBroker(follower);
        const results = [{ ...partition, skipped: [follower], offsets: 1_000 }];
        assert.equal(await verify(...over(cluster)), { exitCode: 1, results });
        assert.is((await tidemark('topics', 'verify', 'u', ...over(cluster))).exitCode, 2);
      },
    ),
  ));

test('replicas are identical while they are written, compacted and shortened by retention', () => {
  const topicConfig: TopicConfigInput = {
    'cleanup.policy': 'compact',
    'segment.bytes': 32_768,
    'min.cleanable.dirty.ratio': 0.1,
    'delete.retention.ms': 0,
  };
  const maintenance = { intervalMs: 50, compactionBytesPerSecond: 1 << 30 };
  return withCluster({ ...OPTIONS, topicConfig, maintenance }, async (cluster) => {
    await cluster.admin.createTopic('u', { config: { 'segment.bytes': 32_768, 'retention.bytes': 65_536 } });
    const producer = cluster.producer();
    let isOver = false;
    const write = async (): Promise<void> => {
      for (let from = 0; !isOver; from += 50) {
        const records = numbered(50, 200, from).map(({ value }, n) => ({
          key: `${(from + n) % 333}`,
          value: n % 7 === 0 ? null : value,
        }));
        await Promise.all([producer.sendBatch('t', records), producer.sendBatch('u', records), sleep(40)]);
      }
    };
    const written = write();
    try {
      let rounds = 0;
      await until(
        'both logs have lost records',
        async () => {
          const [oldest] = (await cluster.read('t', { partition: 0, offset: 0, maxBytes: 1 })).records;
          if (oldest?.offset > 0 && partitionOf(cluster, 0, 'u').logStart > 0) rounds++;
          const { exitCode, results } = await verify(...over(cluster));
          assert.is(exitCode, 0, JSON.stringify(results));
          if (rounds === 0) await sleep(1_000);
          return rounds === 3;
        },
        120_000,
      );
    } finally {
      isOver = true;
      await written;
    }
  });
});

test.run();
