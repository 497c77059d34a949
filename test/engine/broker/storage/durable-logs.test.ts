// When batches are published, committed and acknowledged, with logs whose disks write and sync when the test
// says so.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { crc32c } from '../../../../native-free/crc32c/index.ts';
import {
  BatchAttribute,
  CRC_FROM,
  readAttributes,
  readCrc,
  readMaxTimestamp,
} from '../../../../src/engine/log/batch/record-batch.ts';
import type { StagedLog } from '../../log/segments/staged-log.ts';
import { type Brokers, type Waiter, withBrokers } from '../broker-fixtures.ts';

const CLIENT = 1;

function produce(brokers: Brokers, partition: number, waiter: Waiter): void {
  brokers.appendStaged(partition, 1, 100, undefined, { client: CLIENT, ...waiter });
}

/** Lets the callbacks of settled promises run. */
function nextIteration(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

async function endSync(log: StagedLog): Promise<void> {
  const sync = log.syncs.shift();
  if (sync === undefined) throw new Error('no sync of this log is under way');
  sync.end();
  await nextIteration();
}

test('acks 1 gets a response once the leader has written the batch, without any follower', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    const partition = brokers.addPartition();
    const log = brokers.stageLog(1, partition);
    const responses = brokers.attach(1, CLIENT);
    produce(brokers, partition, { correlation: 7, waitsFor: 'stored' });
    assert.equal(responses, []);
    assert.is(brokers.get(1).table.loadLeo(partition), 0, 'what is staged is not published as the LEO');
    assert.is(log.written, 0);
    brokers.get(1).runOnce();
    assert.is(log.written, 1);
    assert.is(brokers.get(1).table.loadLeo(partition), 1);
    assert.equal(responses, [{ correlation: 7, error: 'NONE', baseOffset: 0 }]);
    brokers.get(1).runOnce();
    assert.is(responses.length, 1, 'once');
    assert.is(brokers.get(1).table.loadHwm(partition), 0);
  }));

test('the batches of an iteration are written together', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    const partition = brokers.addPartition();
    const logs = [brokers.stageLog(1, partition), brokers.stageLog(2, partition)];
    for (let n = 0; n < 20; n++) brokers.appendStaged(partition);
    brokers.get(1).runOnce();
    brokers.get(2).runOnce();
    assert.equal(
      logs.map(({ writes, written }) => [writes, written]),
      [
        [1, 20],
        [1, 20],
      ],
    );
    assert.ok(brokers.isEqual(partition));
  }));

test('the HWM waits until the leader has written a batch, even if the followers have it', () =>
  withBrokers({ durability: 'os' }, (brokers) => {
    const partition = brokers.addPartition();
    brokers.stageLog(1, partition);
    const responses = brokers.attach(1, CLIENT);
    produce(brokers, partition, {});
    brokers.get(2).runOnce();
    assert.is(brokers.get(2).table.loadLeo(partition), 1);
    assert.is(brokers.get(1).table.loadHwm(partition), 0);
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).table.loadHwm(partition), 1);
    assert.is(responses.length, 1);
  }));

test('the leader writes staged batches before its ring overwrites them', () =>
  withBrokers({ durability: 'os', ringCapacity: 1 << 16 }, async (brokers) => {
    const partition = brokers.addPartition();
    brokers.stageLog(1, partition);
    for (let n = 0; n < 300; n++) brokers.appendStaged(partition, 1, 1_000 + 7 * n);
    brokers.get(1).runOnce();
    assert.is(brokers.replica(1, partition).log.written, 300);
    const bytes = brokers.bytes(1, partition);
    for (let at = 0, n = 0; at < bytes.length; n++) {
      const length = 12 + bytes.readInt32BE(at + 8);
      assert.is(crc32c(bytes.subarray(at + CRC_FROM, at + length)), readCrc(bytes, at), `batch ${n}`);
      at += length;
    }
    await brokers.settle();
    assert.ok(brokers.isEqual(partition));
  }));

test('fsync: neither acks 1 nor the HWM counts a batch that is written but not synced', () =>
  withBrokers({ durability: 'fsync' }, async (brokers) => {
    const partition = brokers.addPartition();
    const leader = brokers.stageLog(1, partition);
    const follower = brokers.stageLog(2, partition);
    const responses = brokers.attach(1, CLIENT);
    produce(brokers, partition, { correlation: 1, waitsFor: 'stored' });
    produce(brokers, partition, { correlation: 2 });
    const both = (): void => {
      brokers.get(1).runOnce();
      brokers.get(2).runOnce();
      brokers.get(1).runOnce();
    };
    both();
    assert.equal([leader.written, follower.written], [2, 2]);
    assert.equal(
      [1, 2].map((id) => brokers.get(id).table.loadLeo(partition)),
      [0, 0],
    );
    assert.equal(responses, []);

    await endSync(leader);
    both();
    assert.equal(responses, [{ correlation: 1, error: 'NONE', baseOffset: 0 }]);
    assert.is(brokers.get(1).table.loadLeo(partition), 2);
    assert.is(brokers.get(1).table.loadHwm(partition), 0, "the follower's disk does not have it");

    await endSync(follower);
    assert.is(brokers.get(2).table.loadLeo(partition), 2, 'without an iteration');
    brokers.get(1).runOnce();
    assert.is(brokers.get(1).table.loadHwm(partition), 2);
    assert.equal(responses.slice(1), [{ correlation: 2, error: 'NONE', baseOffset: 1 }]);
  }));

test('fsync: the end of a sync commits and responds without an iteration, if the followers were faster', () =>
  withBrokers({ durability: 'fsync' }, async (brokers) => {
    const partition = brokers.addPartition();
    const leader = brokers.stageLog(1, partition);
    const responses = brokers.attach(1, CLIENT);
    produce(brokers, partition, {});
    brokers.get(2).runOnce();
    await nextIteration();
    assert.is(brokers.get(2).table.loadLeo(partition), 1, 'a log in memory is synced at once');
    brokers.get(1).runOnce();
    assert.equal(responses, []);
    await endSync(leader);
    assert.is(brokers.get(1).table.loadHwm(partition), 1);
    assert.is(responses.length, 1);
  }));

test('fsync: batches written during a sync count after the next one', () =>
  withBrokers({ durability: 'fsync', count: 1 }, async (brokers) => {
    const partition = brokers.addPartition();
    const log = brokers.stageLog(1, partition);
    const responses = brokers.attach(1, CLIENT);
    produce(brokers, partition, { correlation: 1, waitsFor: 'stored' });
    brokers.get(1).runOnce();
    for (let n = 2; n <= 5; n++) {
      produce(brokers, partition, { correlation: n, waitsFor: 'stored' });
      brokers.get(1).runOnce();
    }
    assert.is(log.syncs.length, 1);
    await endSync(log);
    assert.equal(
      responses.map(({ correlation }) => correlation),
      [1],
    );
    assert.is(log.syncs.length, 1, 'one sync for all batches that came meanwhile');
    await endSync(log);
    assert.equal(
      responses.map(({ correlation }) => correlation),
      [1, 2, 3, 4, 5],
    );
    assert.is(log.syncs.length, 0);
    assert.is(brokers.get(1).isWaitingForIo, false);
  }));

for (const flushes of ['at the end of the iteration', 'in the middle of it'] as const) {
  test(`staged batches that the ring overwrites ${flushes} are dropped, and fetched from the leader's log`, () =>
    withBrokers({ durability: 'os', ringCapacity: 1 << 16 }, async (brokers) => {
      const partition = brokers.addPartition();
      const other = brokers.addPartition();
      const log = brokers.stageLog(2, partition);
      brokers.appendStaged(partition, 3);
      await brokers.settle();
      assert.is(log.written, 3);
      const lap = (): void => {
        for (let n = 0; n < 200; n++) brokers.appendStaged(other, 1, 1_000);
      };
      for (let n = 0; n < 10; n++) brokers.appendStaged(partition, 3, 500);
      // As if the follower's thread had been suspended between staging and writing.
      if (flushes === 'at the end of the iteration') {
        const { flush } = log;
        log.flush = () => {
          log.flush = flush;
          lap();
          return log.flush();
        };
      } else {
        const { append } = log;
        let appended = 0;
        log.append = (...batch) => {
          if (++appended === 4) {
            lap();
            log.append = append;
          }
          return append.apply(log, batch);
        };
      }
      brokers.get(2).runOnce();
      assert.is(log.written, 3);
      assert.is(log.leo, 3, 'no staged batch is kept');
      assert.is(brokers.get(2).table.loadLeo(partition), 3, 'no staged batch is published');
      assert.is(brokers.replica(2, partition).source, 'log');
      assert.is(brokers.counters(2).ringOverruns, 1);
      const counted = (): number => brokers.get(2).metrics.read(2).lagFollower.count;
      await brokers.settle();
      assert.is(counted(), 1, 'the lag of dropped batches is never counted');
      assert.ok(brokers.isEqual(partition));
      assert.ok(brokers.isEqual(other));
      assert.is(brokers.get(1).table.loadHwm(partition), 33);
    }));
}

test('LogAppendTime: the leader stamps the batch before followers see it, and its checksum matches', () =>
  withBrokers({}, async (brokers) => {
    const partition = brokers.addPartition({ 'message.timestamp.type': 'LogAppendTime' });
    brokers.appendStaged(partition, 3);
    await brokers.settle();
    const bytes = brokers.bytes(1, partition);
    assert.is(readMaxTimestamp(bytes, 0), brokers.clock.wallClock());
    assert.is(readAttributes(bytes, 0) & BatchAttribute.LOG_APPEND_TIME, BatchAttribute.LOG_APPEND_TIME);
    assert.is(crc32c(bytes.subarray(CRC_FROM)), readCrc(bytes, 0));
    assert.is(brokers.get(1).table.loadHwm(partition), 3);
    assert.ok(brokers.isEqual(partition));
  }));

test('CreateTime: the leader does not stamp the batch', () =>
  withBrokers({}, (brokers) => {
    const partition = brokers.addPartition();
    brokers.appendStaged(partition, 3);
    brokers.get(1).runOnce();
    const bytes = brokers.bytes(1, partition);
    assert.is(readAttributes(bytes, 0) & BatchAttribute.LOG_APPEND_TIME, 0);
  }));

test('fsync: a batch is acknowledged once every in-sync replica has it on its device', () =>
  withBrokers({ count: 3, durability: 'fsync' }, async (brokers) => {
    const partition = brokers.addPartition();
    const logs = [1, 2, 3].map((id) => brokers.stageLog(id, partition));
    const responses = brokers.attach(1, CLIENT);
    const work = async (): Promise<void> => {
      for (const id of [1, 2, 3]) brokers.get(id).runOnce();
      await nextIteration();
    };
    for (let n = 0; n < 3; n++) {
      brokers.appendStaged(partition, 1, 100, undefined, { client: CLIENT, correlation: n });
      await work();
      // All have written it, and none has synced it.
      for (const log of logs) assert.is(log.written, n + 1);
      assert.is(responses.length, n);
      // The syncs end in another order each time; the last one counts.
      for (let m = 0; m < 3; m++) {
        assert.is(responses.length, n, `after ${m} of 3 syncs`);
        assert.is(brokers.replica(1, partition).hwm, n);
        await endSync(logs[(n + m) % 3]);
        await work();
      }
      assert.is(responses.length, n + 1);
      assert.is(brokers.replica(1, partition).hwm, n + 1);
    }
  }));

test('fsync: the iteration that writes a batch also starts its sync', () =>
  withBrokers({ count: 1, durability: 'fsync' }, async (brokers) => {
    const partition = brokers.addPartition();
    const log = brokers.stageLog(1, partition);
    brokers.appendStaged(partition);
    assert.is(log.syncs.length, 0);
    brokers.get(1).runOnce();
    assert.is(log.syncs.length, 1);
    await endSync(log);
    assert.is(brokers.replica(1, partition).hwm, 1);
  }));

test.run();
