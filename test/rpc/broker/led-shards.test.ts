// The replay of shards: of several at once, and of a log that has fillers, holes or corruption.
import { setImmediate } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../../native-free/crc32c/index.ts';
import type { BrokerServices } from '../../../src/engine/broker/broker-services.ts';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { RESTORE_EPOCH_GAP } from '../../../src/engine/common/limits.ts';
import { wallTime } from '../../../src/engine/common/wall-time.ts';
import { Replica } from '../../../src/engine/core/replication/replica.ts';
import { encodeEmptyBatch, HOLE_TIMESTAMP } from '../../../src/engine/log/batch/empty-batch.ts';
import {
  BatchAttribute,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../src/engine/log/batch/record-batch.ts';
import { BatchWriter } from '../../../src/engine/log/batch/record-batch-writer.ts';
import { stamp } from '../../../src/engine/log/batch/stamp.ts';
import { encodeMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import { CorruptSegmentError } from '../../../src/engine/log/segments/segment.ts';
import { afterMicrotasks } from '../../../src/engine/platform/clock.ts';
import { LedShards } from '../../../src/rpc/broker/led-shards.ts';
import { encodeBatch, TEST_SEED } from '../../engine/log/batch/record-batch-fixtures.ts';
import { newTestLog } from '../../engine/log/log-fixtures.ts';

const EPOCH = RESTORE_EPOCH_GAP;

function placed(batch: Uint8Array, offset: number, epoch = 0): Uint8Array {
  writeBaseOffset(batch, 0, offset);
  writeLeaderEpoch(batch, 0, epoch);
  stamp(batch, 0, TEST_SEED);
  return batch;
}

function recordAt(offset: number): Uint8Array {
  const writer = new BatchWriter(256);
  writer.tryAppend(1, `key ${offset}`, 'value');
  writer.finishWithCrc(crc32c);
  return placed(writer.bytesView(), offset);
}

function leaderOf(id: number, batches: readonly Uint8Array[]): Replica {
  const log = newTestLog();
  for (const batch of batches) log.append(batch, 0, batch.length);
  log.flush();
  const info = { id, topic: 't', partition: id, replicas: [1], isr: [1], leader: 1, epoch: EPOCH };
  const replica = new Replica(info, topicConfig({ 'min.insync.replicas': 1 }), log, 1);
  replica.beginLeaderEpoch(log.leo);
  return replica;
}

/** Starts to load a shard from each log, in the first epoch after a restore. `calls` are those to the kind and broker. */
function startLoading(...logs: (readonly Uint8Array[])[]) {
  const calls: unknown[] = [];
  const replicas = logs.map((batches, id) => leaderOf(id, batches));
  const broker = {
    replicas,
    heldReplicas: new Set(replicas),
    steadyClock: { nowMs: () => 0 },
    clock: { yieldToEventLoop: () => setImmediate() },
    handleReadError: (_: Replica, error: Error) => calls.push(error.constructor),
  };
  const shards = new LedShards(broker as unknown as BrokerServices, {
    topic: 't',
    create: () => ({ end: () => undefined, tick: () => false, ids: () => [], expire: () => undefined }),
    begin: (_shard, _nowMs, isFromBackup) => calls.push({ isFromBackup }),
    replay: (_shard, key) => calls.push(`${key}`),
    transactionEnded: (_shard, producerId, isCommit) => calls.push({ producerId, isCommit }),
  });
  shards.all();
  return { shards, calls };
}

/** Returns the calls of each iteration of the event loop, until an iteration has none. */
async function byIteration(calls: unknown[]): Promise<unknown[][]> {
  const iterations: unknown[][] = [];
  // The scheduler asks for the next iteration in a microtask, so this test has to ask after all microtasks.
  const next = () => new Promise<void>(afterMicrotasks).then(() => setImmediate());
  for (await next(); calls.length > 0; await next()) iterations.push(calls.splice(0));
  return iterations;
}

async function load(batches: readonly Uint8Array[]): Promise<unknown[]> {
  return (await byIteration(startLoading(batches).calls)).flat();
}

test('only one of the shards that load at once replays in each iteration of the event loop', async () => {
  const { calls } = startLoading([recordAt(0)], [recordAt(0)], [recordAt(0)]);
  assert.equal(await byIteration(calls), Array(3).fill(['key 0', { isFromBackup: true }]));
});

test('a shard stops loading when its broker closes', async () => {
  const { shards, calls } = startLoading([recordAt(0)]);
  shards.close();
  assert.equal(await byIteration(calls), []);
});

test('a shard replays across fillers and holes, which do not hide that it is from a backup', async () => {
  const abort = encodeMarker(7, 0, { isCommit: false, coordinatorEpoch: 0 }, wallTime(HOLE_TIMESTAMP));
  const calls = await load([
    encodeEmptyBatch('filler', 0, 3, 0, TEST_SEED),
    recordAt(3),
    encodeEmptyBatch('hole', 4, 9, 0, TEST_SEED),
    recordAt(9),
    placed(abort, 10, EPOCH),
    encodeEmptyBatch('filler', 11, 20, EPOCH, TEST_SEED),
  ]);
  assert.equal(calls, ['key 3', 'key 9', { producerId: 7, isCommit: false }, { isFromBackup: true }]);
});

test('a hole aborts the open transactions of a shard, unless it has held only data', async () => {
  const pending = encodeBatch([{ key: Buffer.from('pending') }], {
    attributes: BatchAttribute.TRANSACTIONAL,
    producer: [7, 0, 0],
  });
  const calls = await load([
    placed(pending, 0),
    encodeEmptyBatch('data hole', 1, 2, 0, TEST_SEED),
    recordAt(2),
    encodeEmptyBatch('hole', 3, 4, 0, TEST_SEED),
  ]);
  assert.equal(calls, ['pending', 'key 2', { producerId: 7, isCommit: false }, { isFromBackup: true }]);
});

test('a shard reports a corrupt batch, and does not begin without it', async () => {
  assert.equal(await load([recordAt(0), recordAt(1).with(-2, 0), recordAt(2)]), [
    'key 0',
    CorruptSegmentError,
  ]);
});

test.run();
