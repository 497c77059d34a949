// Compares what readers of committed transactions get with a simple scan of all batches, over real logs that are
// cut, killed, closed and shortened.
// only in test:all: it searches many random cases
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { fetch, listOffsets, readRecords } from '../../../../src/engine/broker/api/fetch.ts';
import { RecordDecoder } from '../../../../src/engine/client/record-decoding.ts';
import type { PartitionLog } from '../../../../src/engine/common/types.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import type { FetchResponse } from '../../../../src/engine/shared/client-requests.ts';
import { TIMESTAMP } from '../../../../src/engine/shared/client-requests.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { openTestLog } from '../../log/log-fixtures.ts';
import { type Random, seededRandom } from '../../log/seeded-random.ts';
import { type Step, TransactionModel } from '../../log/transaction-fixtures.ts';
import { EPOCH, replicaOf, TestConnection, TestHost } from './fixtures.ts';

const read = { partitionId: 0, fromAnyReplica: false, epoch: EPOCH, isolation: 'read_committed' } as const;

function stepOf(random: Random): Step {
  const producerId = random(4);
  const kind = (['plain', 'records', 'records', 'records', 'commit', 'abort'] as const)[random(6)];
  return { producerId, kind, records: 1 + random(3), raisesEpoch: random(2) === 0 };
}

function replicaWith(log: PartitionLog, hwm: number): Replica {
  const replica = replicaOf({ hwm });
  Object.assign(replica, { log });
  return replica;
}

function fetchFrom(host: TestHost, offset: number, maxBytes: number): FetchResponse {
  const responses: FetchResponse[] = [];
  fetch(host, new TestConnection(), [{ ...read, offset, maxBytes }], 0, ([partition]) =>
    responses.push(readRecords(host, partition, { ...partition.request, allocate: Buffer.alloc })),
  );
  return responses[0];
}

/** Reads all that a client gets, from `from` on. */
function readAll(replica: Replica, from: number, maxBytes: number): { offsets: number[]; end: number } {
  const host = new TestHost(replica);
  const offsets: number[] = [];
  for (let next = from; ; ) {
    const response = fetchFrom(host, next, maxBytes);
    assert.is(response.error, 'NONE');
    const result = new RecordDecoder(replica.info, next, response).next();
    if (result === 'corrupt') throw new Error(`the records from ${next} on are corrupt`);
    offsets.push(...result.records.map(({ offset }) => offset));
    if (result.nextOffset === next) return { offsets, end: response.hwm };
    next = result.nextOffset;
  }
}

test('readers get the records of committed transactions, and nothing from the first open one on', async () => {
  for (let seed = 1; seed <= 40; seed++) {
    const random = seededRandom(seed);
    const model = new TransactionModel();
    let disk = new FaultyDisk({ seed });
    let { log } = await openTestLog({ disk });
    let leaderEpoch = 0;
    for (let step = 0; step < 80; step++) {
      const choice = random(12);
      if (choice < 7)
        for (let n = random(12); n >= 0; n--) model.append(log, stepOf(random), leaderEpoch, 400);
      else if (choice < 8) await log.syncSealedSegments();
      else if (choice < 9) {
        log.flush();
        const kept = model.ends.filter((end) => end >= log.committed);
        const end = kept[random(Math.max(1, kept.length))] ?? log.leo;
        log.truncateTo(end);
        model.truncate(end);
        leaderEpoch += 1;
      } else if (choice < 10) {
        log.flush();
        const isClean = random(2) === 0;
        if (isClean) await log.close();
        const { logStart, recoveryPoint, committed } = log;
        disk = disk.kill();
        ({ log } = await openTestLog({ disk, isClean, logStart, recoveryPoint }));
        log.committed = committed;
      } else {
        log.flush();
        const ends = model.ends.filter((end) => end >= log.committed);
        log.committed = ends[random(Math.max(1, ends.length))] ?? log.committed;
        if (random(4) === 0) log.deleteBefore(random(log.committed + 1));
      }
      log.flush();
      const which = `seed ${seed}, step ${step}`;
      const replica = replicaWith(log, log.committed);
      const end = Math.max(log.logStart, model.stableEnd(log.committed));
      const from = log.logStart + random(log.committed - log.logStart + 1);
      const found = readAll(replica, from, random(2) === 0 ? 1 : 1 << 20);
      assert.equal(found, { offsets: model.committed(from, end), end }, which);
      const latest = listOffsets(new TestHost(replica), { ...read, timestamp: TIMESTAMP.latest });
      assert.is(latest.offset, end, which);
    }
  }
});

test('a reader waits until the transaction at its offset has ended, and its marker is committed', async () => {
  const { log } = await openTestLog();
  const model = new TransactionModel();
  const write = (producerId: number, kind: Step['kind']): void => {
    model.append(log, { producerId, kind, records: 1, raisesEpoch: false });
    log.flush();
  };
  write(1, 'records');
  write(2, 'plain');
  const replica = replicaWith(log, 2);
  const host = new TestHost(replica);
  const responses: number[][] = [];
  const request = { ...read, offset: 0, maxBytes: 1 << 20 };
  fetch(host, new TestConnection(), [request], 500, ([partition]) => {
    const result = new RecordDecoder(
      replica.info,
      0,
      readRecords(host, partition, { ...partition.request, allocate: Buffer.alloc }),
    ).next();
    responses.push(result === 'corrupt' ? [] : result.records.map(({ offset }) => offset));
  });
  /** As the broker does when the HWM rises. */
  const commit = (hwm: number): void => {
    replica.raiseHwm(hwm);
    for (const waiting of replica.reads) if (waiting.offset < hwm) waiting.respond('NONE');
  };
  write(2, 'plain');
  commit(3);
  write(1, 'commit');
  assert.equal(responses, []);
  commit(4);
  assert.equal([responses, replica.reads.size], [[[0, 1, 2]], 0]);
});

test.run();
