// time limit: 120 s
// A log that its owner changes while it is compacted, in every way and at every moment.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerContext } from '../../../../src/engine/broker/broker-services.ts';
import type { CorruptSegments } from '../../../../src/engine/broker/storage/corrupt-segments.ts';
import { LogCompactor } from '../../../../src/engine/broker/storage/log-compactor.ts';
import type { TopicConfigInput } from '../../../../src/engine/common/config.ts';
import { Replica } from '../../../../src/engine/core/replication/replica.ts';
import { batchBytes } from '../../../../src/engine/log/batch/record-batch.ts';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import type { Segment } from '../../../../src/engine/log/segments/segment.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { systemClock } from '../../../../src/engine/platform/clock.ts';
import { BackgroundClient } from '../../../../src/engine/pool/background-client.ts';
import type { BrokerNotification } from '../../../../src/engine/shared/control-messages.ts';
import { isQuick, oneIfQuick } from '../../../tools/quick.ts';
import { steadyClock } from '../../coordinator/environment-fixtures.ts';
import {
  batchOf,
  type Put,
  type StoredRecord,
  sealed,
  storedBatch,
} from '../../log/compaction/compaction-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { append, DIRECTORY, openTestLog, readAll, tryOpen } from '../../log/log-fixtures.ts';
import { seededRandom } from '../../log/seeded-random.ts';

const KEYS = 12;
const settings = {
  intervalMs: 1,
  compactionBytesPerSecond: 2 ** 40,
  scrubIntervalMs: 1,
  scrubBytesPerSecond: 1,
};
const config: TopicConfigInput = {
  'cleanup.policy': 'compact',
  'segment.bytes': 16_384,
  'min.cleanable.dirty.ratio': 0,
  'delete.retention.ms': 1_000_000,
};

interface Bench {
  readonly disk: Disk;
  readonly log: SegmentLog;
  readonly replica: Replica;
  readonly compactor: LogCompactor;
  readonly notifications: BrokerNotification[];
  /** Errors that take the broker's replicas offline. */
  readonly failures: unknown[];
  /** The segments that were reported for a repair. */
  readonly corrupt: Segment[];
  /** All appended records, by offset. */
  readonly model: Map<number, Put>;
  /** How often the cleaner's checkpoint was saved. */
  readonly saved: () => number;
}

function put(bench: Pick<Bench, 'log' | 'model'>, batches: number, seed = 1): void {
  const random = seededRandom(seed);
  for (let n = 0; n < batches; n++) {
    const puts = Array.from({ length: 3 }, (): Put => {
      const value = random(5) === 0 ? null : `${random(1000)}`.padEnd(700, '.');
      return { key: `key ${random(KEYS)}`, value };
    });
    const base = bench.log.leo;
    for (const [index, each] of puts.entries()) bench.model.set(base + index, each);
    append(bench.log, { bytes: batchOf(base, puts), base, next: base + 3, timestamp: 0 });
  }
  bench.log.flush();
}

async function benchOn(
  disk: Disk,
  more: {
    background?: BackgroundClient;
    config?: TopicConfigInput;
    hwmOf?: (log: SegmentLog) => number;
  } = {},
): Promise<Bench> {
  const { log } = await openTestLog({ disk, config: { ...config, ...more.config } });
  const info = { id: 0, topic: 't', partition: 0, replicas: [1], isr: [1], leader: 1, epoch: 3 };
  const model = new Map<number, Put>();
  put({ log, model }, 60);
  const replica = new Replica(info, log.config, log, 1);
  replica.raiseHwm(more.hwmOf?.(log) ?? log.leo);
  const failures: unknown[] = [];
  const notifications: BrokerNotification[] = [];
  const logs = {
    sync: async (replicas: readonly Replica[]) =>
      void (await Promise.all(replicas.map(({ log }) => log.sync()))),
    republish: () => replica.onTruncated(),
    handleError: (error: unknown) => failures.push(error),
  };
  const context = {
    id: 1,
    logs,
    clock: systemClock,
    steadyClock,
    heldReplicas: new Set([replica]),
    metrics: { count: () => {} },
    notify: (notification: BrokerNotification) => notifications.push(notification),
  } as unknown as BrokerContext;
  const corrupt: Segment[] = [];
  let saves = 0;
  const compactor = new LogCompactor(context, {
    root: more.background === undefined ? undefined : '/nowhere',
    background: more.background,
    peers: { refreshHwm: () => {} },
    loader: { trash: { waitIfBusy: async () => {} } },
    settings,
    corruptSegments: { report: (_, segment) => void corrupt.push(segment) } as CorruptSegments,
    saveCleaned: async () => {
      saves += 1;
    },
  });
  return { disk, log, replica, compactor, notifications, failures, corrupt, model, saved: () => saves };
}

function nextIteration(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

function recordsOf(log: SegmentLog): StoredRecord[] {
  const bytes = readAll(log, log.logStart, 3_000);
  const records: StoredRecord[] = [];
  for (let at = 0; at < bytes.length; at += batchBytes(bytes, at))
    records.push(...storedBatch(Buffer.from(bytes.subarray(at, at + batchBytes(bytes, at)))).records);
  return records.filter(({ offset }) => offset >= log.logStart);
}

/** The log holds appended records only, in order, and the last record of each key, unless the log was cut. */
function check({ log, model }: Bench, isCut = false): void {
  let end = -1;
  const last = new Map<string | null, number>();
  for (const { offset, key, value } of recordsOf(log)) {
    assert.ok(offset > end, `${offset} after ${end}`);
    end = offset;
    assert.equal({ key, value }, model.get(offset));
    last.set(key, offset);
  }
  assert.ok(log.cleanedTo <= log.leo);
  if (isCut) return;
  const expected = new Map<string | null, number>();
  for (const [offset, { key }] of model)
    if (offset >= log.logStart && offset < log.leo) expected.set(key, offset);
  for (const [key, offset] of expected) assert.is(last.get(key), offset, `the last record of ${key}`);
}

/** The disk holds the log's files and no others, and a log that is opened from them is the same. */
async function checkFiles(bench: Bench): Promise<void> {
  const { disk, log } = bench;
  const names = disk.list(DIRECTORY);
  for (const name of names)
    assert.match(name, /^(\d{20}\.(log|index|timeindex|seal)|start-\d+|leader-epoch-checkpoint)$/);
  const before = recordsOf(log);
  const { leo, logStart, bytes } = log;
  await log.close();
  let stored = 0;
  for (const name of disk.list(DIRECTORY).filter((each) => each.endsWith('.log'))) {
    const file = disk.open(`${DIRECTORY}/${name}`);
    stored += file.size;
    file.close();
  }
  assert.is(stored, bytes);
  for (const isClean of [true, false]) {
    const { log: again } = await tryOpen({ disk, config, isClean, recoveryPoint: 0, logStart });
    assert.ok(again !== undefined);
    assert.is(again.leo, leo);
    assert.equal(recordsOf(again), before);
  }
}

for (const [name, make] of [
  ['in memory', () => new MemoryDisk()],
  ['on a disk', () => new FaultyDisk()],
] as const) {
  test(`a log ${name} keeps the last record of each key, and its order`, async () => {
    const bench = await benchOn(make());
    const { log, compactor } = bench;
    const { leo, bytes } = log;
    const [active] = log.sealed.slice(-1).map(({ nextOffset }) => nextOffset);
    await compactor.start();
    assert.is(log.cleanedTo, active);
    assert.is(bench.saved(), 1);
    assert.ok(log.bytes < bytes / 2, `${log.bytes} of ${bytes} bytes`);
    const sealed = recordsOf(log).filter(({ offset }) => offset < active);
    assert.is(new Set(sealed.map(({ key }) => key)).size, sealed.length, 'each key once');
    assert.is(log.leo, leo);
    check(bench);
    // Nothing is dirty, until more is sealed.
    await compactor.start();
    assert.is(bench.saved(), 1);
    put(bench, 40, 2);
    bench.replica.raiseHwm(log.leo);
    await compactor.start();
    assert.is(bench.saved(), 2);
    check(bench);
    assert.equal([bench.notifications, bench.failures], [[], []]);
    await checkFiles(bench);
  });
}

/** The changes that an owner may make to its log at any moment. */
const changes: Record<string, (bench: Bench) => void> = {
  'drops its oldest segments': ({ log }) => log.deleteBefore(log.sealed[1].nextOffset),
  'drops all of them': ({ log }) => log.deleteBefore(log.leo),
  'restarts at another offset': ({ log, replica }) => {
    log.restartAt(10_000);
    replica.onTruncated();
  },
  'is truncated within a sealed segment': ({ log, replica }) => {
    log.truncateTo(log.sealed[1].baseOffset + 5);
    replica.onTruncated();
  },
  'grows, and seals more segments': (bench) => put(bench, 30, 3),
};

for (const [what, change] of Object.entries(changes)) {
  test(`a log that ${what} during its compaction stays intact, at whatever moment`, async () => {
    let changed = 0;
    for (let iterations = 0; iterations < 60; iterations += isQuick ? 10 : 2) {
      const bench = await benchOn(new FaultyDisk({ seed: iterations + 1, syncIterations: 2 }));
      const { log, compactor } = bench;
      let isRunning = true;
      const compaction = compactor.start().then(() => {
        isRunning = false;
      });
      for (let n = 0; n < iterations && isRunning; n++) await nextIteration();
      if (isRunning) changed += 1;
      if (log.sealed.length > 1) change(bench);
      const isCut = log.leo < bench.model.size || log.logStart > bench.model.size;
      await compaction;
      check(bench, isCut);
      // The log can be appended to and compacted as before.
      const { leo } = log;
      put(bench, 25, 9);
      assert.is(log.leo, leo + 75);
      if (!isCut) bench.replica.raiseHwm(log.leo);
      await compactor.start();
      check(bench, isCut);
      await checkFiles(bench);
    }
    assert.ok(
      changed > (isQuick ? 1 : 5),
      `${changed} of the changes came while the compaction was under way`,
    );
  });
}

test('segments of which compaction leaves almost nothing are merged at once', async () => {
  const bench = await benchOn(new MemoryDisk());
  const { log, replica, compactor } = bench;
  for (let n = 0; n < 400; n++) {
    const base = bench.log.leo;
    const puts: Put[] = [{ key: 'the one', value: `${n}`.padEnd(1_500, '.') }];
    bench.model.set(base, puts[0]);
    append(bench.log, { bytes: batchOf(base, puts), base, next: base + 1, timestamp: 0 });
  }
  log.flush();
  replica.raiseHwm(log.leo);
  const before = log.sealed.length;
  assert.ok(before > 30);
  await compactor.start();
  check(bench);
  assert.ok(log.sealed.length <= 2, `${log.sealed.length} of ${before}`);
  // New records are compacted as before.
  put(bench, 60, 3);
  replica.raiseHwm(log.leo);
  const { cleanedTo } = log;
  await compactor.start();
  assert.ok(log.cleanedTo > cleanedTo);
  check(bench);
  await checkFiles(bench);
  assert.equal(bench.failures, []);
});

test('a compaction that is ended early leaves no files', async () => {
  for (let iterations = 1; iterations < 12; iterations++) {
    const bench = await benchOn(new FaultyDisk());
    void bench.compactor.start();
    for (let n = 0; n < iterations; n++) await nextIteration();
    await bench.compactor.close();
    check(bench);
    await checkFiles(bench);
  }
});

for (const code of oneIfQuick(['ENOSPC', 'EIO'])) {
  test(`${code} at any operation of a compaction loses nothing, and is reported or takes the broker offline`, async () => {
    const counted = { reported: 0, offline: 0, unharmed: 0 };
    for (let nth = 1; counted.unharmed === 0; nth += nth < 60 && !isQuick ? 1 : 7) {
      const disk = new FaultyDisk({ seed: nth });
      const bench = await benchOn(disk);
      disk.fail({ kind: 'any', nth, code });
      await bench.compactor.start();
      disk.heal();
      const { notifications, failures, log } = bench;
      assert.ok(notifications.length + failures.length <= 1);
      if (failures.length > 0) {
        counted.offline += 1;
        const again = await openTestLog({ disk: disk.kill(), config });
        check({ ...bench, log: again.log });
        continue;
      }
      if (notifications.length > 0) counted.reported += 1;
      else if (bench.saved() > 0) counted.unharmed += 1;
      check(bench);
      put(bench, 25, 3);
      bench.replica.raiseHwm(log.leo);
      await bench.compactor.start();
      assert.ok(bench.saved() > 0, 'it is tried again');
      check(bench);
      await checkFiles(bench);
    }
    assert.ok(Math.min(counted.reported, counted.offline) > (isQuick ? 1 : 10), JSON.stringify(counted));
  });
}

test('an unreadable batch is reported once, and the log is tried again only after its segments have changed', async () => {
  let operations = 0;
  const bench = await benchOn(new FaultyDisk({ observe: () => operations++ }));
  const { log, compactor, notifications } = bench;
  const strange = batchOf(log.leo, [{ key: 'a', value: 'b' }]);
  // A record that is longer than its batch, with a matching checksum: brokers reject such a batch today.
  strange[61] = 0x7e;
  append(log, { bytes: sealed(strange), base: log.leo, next: log.leo + 1, timestamp: 0 });
  bench.model.set(log.leo - 1, { key: null, value: null });
  put(bench, 10, 4);
  bench.replica.raiseHwm(log.leo);
  await compactor.start();
  const [notification] = notifications;
  assert.is(notifications.length, 1);
  assert.ok(notification.type === 'recovered');
  assert.is(notification.events[0].fromOffset, 180);
  assert.match(notification.events[0].reason, /offset 180: A record is/);
  assert.ok(log.cleanedTo > 0 && log.cleanedTo <= 180, 'what lies before it was cleaned');
  const { length } = log.sealed;
  operations = 0;
  await compactor.start();
  assert.is(operations, 0);
  while (log.sealed.length === length) put(bench, 1, 5);
  bench.replica.raiseHwm(log.leo);
  operations = 0;
  await compactor.start();
  assert.ok(operations > 0);
  assert.is(notifications.length, 1);
});

test('a segment whose file is missing is reported for a repair', async () => {
  const { disk, log, compactor, corrupt, notifications } = await benchOn(new FaultyDisk());
  const { path } = log.sealed[1];
  disk.remove(path);
  await compactor.start();
  assert.equal([corrupt.map((segment) => segment.path), notifications], [[path], []]);
});

test('a failure of the pool is reported once, and the pool is asked again after the segments have changed', async () => {
  let asked = 0;
  const background = new BackgroundClient(({ task }) => {
    asked += 1;
    queueMicrotask(() => background.handleReply({ task, failure: { message: 'The thread has died.' } }));
  });
  const bench = await benchOn(new FaultyDisk(), { background });
  for (let round = 0; round < 3; round++) {
    await bench.compactor.start();
  }
  assert.is(asked, 1);
  put(bench, 20, 6);
  bench.replica.raiseHwm(bench.log.leo);
  await bench.compactor.start();
  assert.is(asked, 2);
  assert.is(bench.notifications.length, 1);
  const [notification] = bench.notifications;
  assert.ok(notification.type === 'recovered');
  assert.match(notification.events[0].reason, /thread has died/);
  check(bench);
});

test("a follower that reads the leader's log, and a partition without a leader, are not compacted", async () => {
  const bench = await benchOn(new MemoryDisk());
  const { replica, compactor } = bench;
  replica.update({ ...replica.info, replicas: [1, 2], leader: 2 });
  replica.switchSource('log');
  await compactor.start();
  replica.update({ ...replica.info, leader: -1 });
  replica.switchSource('ring');
  await compactor.start();
  assert.is(bench.saved(), 0);
  replica.update({ ...replica.info, leader: 2 });
  await compactor.start();
  assert.ok(bench.saved() > 0);
});

test('records above the HWM are not compacted, and supersede no others', async () => {
  const bench = await benchOn(new MemoryDisk(), { hwmOf: ({ sealed }) => sealed[1].nextOffset });
  const { log, replica, compactor } = bench;
  const before = recordsOf(log).filter(({ offset }) => offset >= replica.hwm);
  await compactor.start();
  assert.is(log.cleanedTo, replica.hwm);
  const records = recordsOf(log);
  assert.equal(
    records.filter(({ offset }) => offset >= replica.hwm),
    before,
  );
  const keys = new Set(records.filter(({ offset }) => offset < replica.hwm).map(({ key }) => key));
  assert.is(
    keys.size,
    new Set([...bench.model].filter(([at]) => at < replica.hwm).map(([, { key }]) => key)).size,
  );
});

test('tombstones stay while a replica is away that may lack them', async () => {
  for (const isr of [[1], [1, 2]]) {
    const bench = await benchOn(new MemoryDisk(), { config: { 'delete.retention.ms': 0 } });
    const { log, replica, model, compactor } = bench;
    replica.update({ ...replica.info, replicas: [1, 2], isr });
    const deleted = log.leo;
    // The second compaction finds that the time of the tombstones is up.
    for (const round of [1, 2]) {
      for (let n = 0; n < 60; n++) {
        const record = {
          key: n === 0 && round === 1 ? 'key 0' : `${round} ${n}`,
          value: n === 0 ? null : '.'.repeat(700),
        };
        model.set(log.leo, record);
        append(log, { bytes: batchOf(log.leo, [record]), base: log.leo, next: log.leo + 1, timestamp: 0 });
      }
      log.flush();
      replica.markStored(log.written);
      replica.raiseHwm(log.leo);
      await compactor.start();
    }
    assert.is(
      recordsOf(log).some(({ offset }) => offset === deleted),
      isr.length === 1,
    );
  }
});

test.run();
