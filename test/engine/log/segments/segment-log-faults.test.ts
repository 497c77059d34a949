// time limit: 120 s
// Runs a log under seeded load on a disk that fails, is killed, or loses power at every
// operation. When the log is opened again, everything that it had promised must be there, and nothing else.
// only in test:all: it injects a fault at every disk operation

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { TEST_DATE_MS } from '../../../tools/date.ts';
import { FaultyDisk } from '../files/faulty-disk.ts';
import { append, batchAt, bytesOf, fill, type ModelBatch, openTestLog, readAll } from '../log-fixtures.ts';
import { type Random, seededRandom } from '../seeded-random.ts';

const CONFIG = { 'segment.bytes': 16_384, 'retention.bytes': 40_000, 'index.interval.bytes': 512 };

/** The batches of a log, and what the log has promised. */
class Model {
  /** All versions of the log's contents: each truncation begins a new one. */
  histories: ModelBatch[][] = [[]];
  /** The offsets that the log has reported as written and as synced. */
  written = 0;
  synced = 0;
  recoveryPoint = 0;

  get history(): ModelBatch[] {
    return this.histories[this.histories.length - 1];
  }

  clone(): Model {
    const copy = new Model();
    copy.histories = this.histories.map((history) => [...history]);
    copy.written = this.written;
    copy.synced = this.synced;
    copy.recoveryPoint = this.recoveryPoint;
    return copy;
  }
}

/** One run of a log, determined by the seed. It ends with the first error of the disk. */
async function run(
  disk: FaultyDisk,
  seed: number,
  steps: number,
  model: Model,
): Promise<DiskError | undefined> {
  const random = seededRandom(seed);
  const background: Promise<unknown>[] = [];
  let failure: DiskError | undefined;
  const caught = (error: unknown): void => {
    if (!(error instanceof DiskError)) throw error;
    failure ??= error;
  };
  try {
    const { log } = await openTestLog({ disk, config: CONFIG });
    log.beginEpoch(1);
    for (let step = 0; step < steps && failure === undefined; step++) {
      const pending = act(log, model, random, step);
      if (pending !== undefined) background.push(pending.catch(caught));
      if (random(3) === 0) await Promise.all(background.splice(0));
    }
  } catch (error) {
    caught(error);
  }
  await Promise.all(background);
  return failure;
}

function act(log: SegmentLog, model: Model, random: Random, step: number): Promise<unknown> | undefined {
  const choice = random(20);
  if (choice < 12) {
    const before = log.leo;
    for (let count = 1 + random(4); count > 0; count--) {
      const sizes = { records: 1 + random(3), valueBytes: random(2) === 0 ? random(60) : random(3_000) };
      const batch = batchAt(log.leo, { ...sizes, epoch: log.lastEpoch, timestamp: TEST_DATE_MS + step });
      // The batch may be on the disk without having been reported as written.
      model.history.push(batch);
      append(log, batch);
    }
    log.flush();
    assert.ok(log.written > before);
    model.written = log.written;
    log.committed = random(2) === 0 ? log.written : log.committed;
    return undefined;
  }
  if (choice < 17) {
    return log.sync().then((end) => {
      model.synced = Math.max(model.synced, Math.min(end, model.written));
    });
  }
  if (choice === 17) {
    return log.syncSealedSegments().then(() => {
      model.recoveryPoint = Math.max(model.recoveryPoint, Math.min(log.recoveryPoint, model.written));
    });
  }
  if (choice === 18) {
    log.applyRetention(TEST_DATE_MS);
    return undefined;
  }
  truncate(log, model, Math.max(log.committed, log.leo - random(10)));
  return undefined;
}

/** Truncates as a follower of a new leader: truncated batches are never written again in the same epoch. */
function truncate(log: SegmentLog, model: Model, offset: number): void {
  const kept = model.history.filter(({ next }) => next <= offset);
  const end = kept.at(-1)?.next ?? 0;
  model.histories.push(kept);
  model.written = Math.min(model.written, end);
  model.synced = Math.min(model.synced, end);
  model.recoveryPoint = Math.min(model.recoveryPoint, end);
  log.truncateTo(offset);
  log.beginEpoch(log.lastEpoch + 1);
}

/** Opens what is left of a disk, and compares it with the promises. */
async function verify(
  disk: FaultyDisk,
  model: Model,
  end: 'killed' | 'power lost',
  label: string,
): Promise<void> {
  const wasPowerLost = end === 'power lost';
  const recoveryPoint = wasPowerLost ? model.recoveryPoint : 0;
  const syncedEnd = wasPowerLost ? model.synced : undefined;
  const { log } = await openTestLog({ disk, config: CONFIG, syncedEnd, recoveryPoint });
  // Without fsync, only records below the stored recovery point are certain.
  const promised =
    { killed: model.written, 'power lost': model.synced }[end as string] ?? model.recoveryPoint;
  assert.ok(log.leo >= promised, `${label}: ends at ${log.leo}, ${promised} were promised`);
  const found = readAll(log);
  const isKnown = model.histories.some((history) => {
    const expected = history.filter(({ base, next }) => base >= log.logStart && next <= log.leo);
    const ends = expected.at(-1)?.next ?? log.logStart;
    return ends === log.leo && found.equals(bytesOf(expected));
  });
  assert.ok(isKnown, `${label}: what it holds from ${log.logStart} to ${log.leo} never was the log`);
  const current = model.history.filter(({ base, next }) => base >= log.logStart && next <= promised);
  assert.ok(
    found.subarray(0, bytesOf(current).length).equals(bytesOf(current)),
    `${label}: what was promised differs`,
  );
  log.beginEpoch(log.lastEpoch + 1);
  const before = readAll(log);
  const more = fill(log, 3, { epoch: log.lastEpoch });
  assert.ok(readAll(log).equals(Buffer.concat([before, bytesOf(more)])), `${label}: it does not go on`);
}

test('a log that is killed at any operation keeps everything written', async () => {
  for (const seed of [1, 2, 3]) {
    const checks: (() => Promise<void>)[] = [];
    const model = new Model();
    let beforeWrite: Model | undefined;
    const disk: FaultyDisk = new FaultyDisk({
      seed,
      syncIterations: 1,
      observe: (kind, path) => {
        if (kind === 'read' || kind === 'list') return;
        const now = model.clone();
        const check = (left: FaultyDisk, then: Model): unknown =>
          checks.push(() => verify(left, then, 'killed', `seed ${seed}, before ${kind} of ${path}`));
        check(disk.kill(), now);
        // Killed during the previous write, which had not been reported.
        if (beforeWrite !== undefined) check(disk.kill('cut'), beforeWrite);
        beforeWrite = kind === 'write' ? now : undefined;
      },
    });
    const error = await run(disk, seed, 150, model);
    assert.is(error, undefined);
    assert.ok(checks.length > 150, `${checks.length} moments`);
    for (const check of checks) await check();
  }
});

test('after a power failure at any operation a log has everything synced', async () => {
  for (const seed of [11, 12, 13, 14]) {
    const checks: (() => Promise<void>)[] = [];
    const model = new Model();
    const disk: FaultyDisk = new FaultyDisk({
      seed,
      syncIterations: 1,
      observe: (kind, path) => {
        if (kind === 'read' || kind === 'list') return;
        for (let round = 0; round < 2; round++) {
          const [left, then] = [disk.crash(), model.clone()];
          checks.push(() => verify(left, then, 'power lost', `seed ${seed}, before ${kind} of ${path}`));
        }
      },
    });
    const error = await run(disk, seed, 100, model);
    assert.is(error, undefined);
    for (const check of checks) await check();
  }
});

test('a truncation during a sync is made durable by the next one, although the log has rolled since', async () => {
  const disk = new FaultyDisk();
  const { log } = await openTestLog({ disk });
  fill(log, 3, { records: 1, valueBytes: 3_000 });
  await log.sync();
  fill(log, 1, { records: 1, valueBytes: 3_000 });
  disk.holdSyncs();
  const sync = log.sync();
  log.truncateTo(2);
  disk.releaseSyncs();
  await sync;
  fill(log, 1, { records: 1, valueBytes: 15_000, epoch: 1 });
  assert.is(await log.sync(), 3);
  for (let crash = 0; crash < 20; crash++) {
    const after = await openTestLog({ disk: disk.crash(), syncedEnd: 3 });
    assert.ok(readAll(after.log).equals(readAll(log)));
  }
});

for (const code of ['ENOSPC', 'EIO']) {
  test(`${code} at any operation stops the log, which keeps everything written`, async () => {
    let failures = 0;
    for (let nth = 1; nth < 2_000; nth++) {
      const model = new Model();
      const disk = new FaultyDisk({ seed: nth, syncIterations: 1 });
      disk.fail({ kind: 'any', nth, code, always: nth % 2 === 0 });
      const error = await run(disk, 21, 60, model);
      if (disk.count('any') < nth) break;
      failures++;
      // A small file that cannot be read is rebuilt.
      if (error !== undefined || code !== 'EIO' || nth % 2 === 0) assert.is(error?.code, code);
      disk.heal();
      await verify(disk.kill(), model, 'killed', `operation ${nth}`);
    }
    assert.ok(failures > 100 && failures < 1_999, `${failures} operations failed`);
  });
}

test.run();
