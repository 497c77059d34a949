import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeEmptyBatch } from '../../../../src/engine/log/batch/empty-batch.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import { append, batchAt, DIRECTORY, type ModelBatch, openTestLog } from '../log-fixtures.ts';
import { seededRandom } from '../seeded-random.ts';
import { TransactionModel } from '../transaction-fixtures.ts';
import { appendProduced, known, Producers, truth } from './producer-fixtures.ts';

/** A log of many segments that was killed before the last of them were stored. */
async function leftUnstored(): Promise<{
  disk: FaultyDisk;
  recoveryPoint: number;
  producers: Producers;
  batches: ModelBatch[];
}> {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  const producers = new Producers(11);
  const batches = appendProduced(log, producers, 30);
  log.flush();
  await log.syncSealedSegments();
  batches.push(...appendProduced(log, producers, 250));
  log.flush();
  const { recoveryPoint } = log;
  assert.ok(recoveryPoint > 0);
  return { disk: disk.kill(), recoveryPoint, producers, batches };
}

test('producers that a scan has found are not read again', async () => {
  const { disk, recoveryPoint, producers, batches } = await leftUnstored();
  const { log } = await openTestLog({ disk, recoveryPoint });
  assert.ok(log.unindexedSegments.length > 10);
  const before = disk.count('read');
  batches.push(...appendProduced(log, producers, 10));
  assert.equal(known(log.producers.states), truth(batches));
  log.flush();
  await log.syncSealedSegments();
  // Reads the snapshot where the scans begin, and finds and checks the batch that was written since.
  assert.is(disk.count('read') - before, 3);
  assert.equal(known(log.producers.states), truth(batches));
});

test('after a truncation a scanned log reads the producers of the truncated segment only', async () => {
  const { disk, recoveryPoint, batches } = await leftUnstored();
  for (const end of [batches[40].next, batches[200].next]) {
    for (const isAsked of [false, true]) {
      const killed = disk.kill();
      const { log } = await openTestLog({ disk: killed, recoveryPoint });
      if (isAsked) assert.equal(known(log.producers.states), truth(batches));
      log.truncateTo(end);
      const before = killed.count('read');
      const left = batches.filter(({ next }) => next <= end);
      const more = appendProduced(log, new Producers(12), 20, 1);
      log.flush();
      assert.equal(known(log.producers.states), truth([...left, ...more]));
      assert.ok(killed.count('read') - before <= 4, `${killed.count('read') - before} reads`);
    }
  }
});

test('the scan of a truncated segment is ignored after the segment has grown again', async () => {
  const { disk, recoveryPoint, batches } = await leftUnstored();
  const { log } = await openTestLog({ disk, recoveryPoint });
  const { leo } = log;
  const last = log.segments.at(-1)?.baseOffset ?? 0;
  const left = batches.filter(({ base }) => base < last + 3);
  log.truncateTo(left.at(-1)?.next ?? 0);
  while (log.leo < leo) append(log, batchAt(log.leo, { records: 1, valueBytes: 10, epoch: 1 }));
  log.flush();
  assert.is(log.segments.at(-1)?.baseOffset, last);
  assert.equal(known(log.producers.states), truth(left));
});

test('a control batch that a scan has found is forgotten when the log is truncated before it', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  const batches = [
    batchAt(0, { records: 1, producer: [1, 0, 0] }),
    batchAt(1, { records: 1, producer: [1, 3, -1] }),
  ];
  for (const batch of batches) append(log, batch);
  log.flush();
  const { log: again } = await openTestLog({ disk: disk.kill() });
  assert.equal(known(again.producers.states), truth(batches));
  again.truncateTo(1);
  assert.equal(known(again.producers.states), truth(batches.slice(0, 1)));
});

test('the producers of scanned segments outlast the deletion of these segments and a kill', async () => {
  const { disk, recoveryPoint, batches } = await leftUnstored();
  for (const logStart of [recoveryPoint, batches[batches.length - 1].next]) {
    const killed = disk.kill();
    const { log } = await openTestLog({ disk: killed, recoveryPoint: 0 });
    log.committed = log.leo;
    log.deleteBefore(logStart);
    await log.syncSealedSegments();
    const { log: again } = await openTestLog({ disk: killed.kill(), logStart });
    assert.equal(known(again.producers.states), truth(batches));
  }
});

test('a segment that began before the producers were read gets its snapshot when it is stored', async () => {
  const { disk, recoveryPoint, batches } = await leftUnstored();
  const { log } = await openTestLog({ disk, recoveryPoint, config: { 'segment.ms': 1, 'retention.ms': -1 } });
  log.applyRetention(Number.MAX_SAFE_INTEGER);
  await log.syncSealedSegments();
  assert.ok(disk.list(DIRECTORY).includes(`${String(log.leo).padStart(20, '0')}.snapshot`));
  assert.equal(known(log.producers.states), truth(batches));
});

test('the transactions that scans have found equal those of the appends, and need no read of a segment', async () => {
  const kinds = ['plain', 'records', 'records', 'records', 'commit', 'abort'] as const;
  const describe = ({ producers, leo }: SegmentLog) => ({
    producers: known(producers.states),
    coordinatorEpochs: [1, 2, 3].map((id) => producers.get(id)?.coordinatorEpoch),
    stableEnds: Array.from({ length: leo + 1 }, (_, hwm) => producers.stableEnd(hwm)),
    // Sorted, because the transactions that one hole aborts have no order.
    aborted: Array.from({ length: leo }, (_, offset) =>
      producers
        .aborted(offset, offset + 1)
        .map(({ producerId, firstOffset, lastOffset }) => `${producerId} ${firstOffset} ${lastOffset}`)
        .sort(),
    ),
  });
  for (let seed = 1; seed <= 20; seed++) {
    const random = seededRandom(seed);
    const model = new TransactionModel();
    const disk = new FaultyDisk();
    let { log } = await openTestLog({ disk });
    for (let n = 0; n < 100; n++) {
      // A clean shutdown leaves a snapshot in the middle of a segment.
      if (n === 70 && seed % 2 === 0) {
        await log.close();
        ({ log } = await openTestLog({ disk, isClean: true, recoveryPoint: log.leo }));
      }
      if (random(20) === 0) {
        const hole = encodeEmptyBatch('hole', log.leo, log.leo + 2, 0, log.stampSeed);
        log.append(hole, 0, hole.length);
      }
      const step = { producerId: 1 + random(3), kind: kinds[random(kinds.length)], records: 2 };
      model.append(log, { ...step, raisesEpoch: random(4) === 0 });
    }
    log.flush();
    const killed = disk.kill();
    const { log: recovered } = await openTestLog({ disk: killed });
    const before = killed.count('read');
    assert.equal(describe(recovered), describe(log), `seed ${seed}`);
    const snapshots = killed.list(DIRECTORY).filter((name) => name.endsWith('.snapshot'));
    if (snapshots.length === 0) assert.is(killed.count('read'), before);
  }
});

test.run();
