// The leader of a queue copies unfinished jobs to the end of its log, and then deletes the originals.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import { CHECKPOINT_INTERVAL_MS } from '../../../../src/engine/common/limits.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { openTestLog } from '../../log/log-fixtures.ts';
import { type Brokers, directoryOfT, withBrokers } from '../broker-fixtures.ts';

/** No broker serves this format, so only the test writes to the log. */
const config = { 'cleanup.policy': 'queue', 'queue.format': 99, 'segment.bytes': 16_384 } as const;
/** The originals fill two segments, and the copies follow them. */
const ORIGINALS = 8;
const COPIES = 2;

interface Scene {
  readonly brokers: Brokers;
  /** The disks of brokers 1 and 2. */
  readonly disks: readonly FaultyDisk[];
  /** Lets time pass in steps, with brokers that keep working. */
  pass(steps: number, stepMs?: number): Promise<void>;
  appendCopies(): Promise<void>;
}

/** A queue led by broker 1, whose original jobs are synced on both brokers. */
async function withQueue(
  isr: readonly number[],
  run: (scene: Scene) => Promise<void>,
  observe: (disk: FaultyDisk) => void = () => {},
): Promise<void> {
  const clock = new FakeClock();
  const disks: FaultyDisk[] = [0, 1].map(
    (n) => new FaultyDisk({ seed: n + 1, observe: () => observe(disks[n]) }),
  );
  const logDirOf = () => ({ path: '/unused', isTemporary: false });
  const diskOf = (id: number) => disks[id - 1];
  await withBrokers({ durability: 'os', logDirOf, diskOf, clock }, async (brokers) => {
    const info = { id: 0, topic: 't', partition: 0, replicas: [1, 2], isr, leader: 1, epoch: 0 };
    const assignment = { info, topicId: 'A'.repeat(22), config: topicConfig(config), isExisting: false };
    for (const id of [1, 2]) await brokers.get(id).assign([assignment], new Map());
    const append = async (batches: number): Promise<void> => {
      for (let n = 0; n < batches; n++) brokers.append(0, 1, 3_900);
      await brokers.settle();
    };
    await append(ORIGINALS);
    for (const id of [1, 2]) await brokers.replica(id, 0).log.sync();
    const pass = async (steps: number, stepMs = 10): Promise<void> => {
      for (let step = 0; step < steps; step++) {
        clock.advance(stepMs);
        await brokers.settle();
      }
    };
    await run({ brokers, disks, pass, appendCopies: () => append(COPIES) });
  });
}

const logStarts = (brokers: Brokers): number[] => [1, 2].map((id) => brokers.replica(id, 0).log.logStart);

test('a power loss at any moment of a deletion leaves each replica the originals or the copies', async () => {
  let isDeleting = false;
  const crashed: FaultyDisk[] = [];
  const crash = (disk: FaultyDisk): void => {
    for (let n = 0; isDeleting && n < 4; n++) crashed.push(disk.crash());
  };
  await withQueue(
    [1, 2],
    async ({ brokers, disks, pass, appendCopies }) => {
      await appendCopies();
      isDeleting = true;
      const deletion = brokers.get(1).deleteRecords(0, ORIGINALS, 5_000);
      await pass(12);
      assert.equal(logStarts(brokers), [ORIGINALS, ORIGINALS]);
      assert.is((await deletion).error, 'NONE');
      disks.forEach(crash);
    },
    crash,
  );
  for (const disk of crashed) {
    const { log } = await openTestLog({ disk, directory: directoryOfT(), config, syncedEnd: 0 });
    const { logStart, leo } = log;
    assert.ok(logStart === 0 ? leo >= ORIGINALS : leo === ORIGINALS + COPIES, `${logStart} to ${leo}`);
  }
});

test('a leader keeps committing while its deletion waits for the sync', () =>
  withQueue([1], async ({ brokers, disks, pass, appendCopies }) => {
    await appendCopies();
    disks[0].holdSyncs();
    brokers.appendStaged(0);
    const deletion = brokers.get(1).deleteRecords(0, ORIGINALS, 5_000);
    assert.is(brokers.replica(1, 0).log.written, ORIGINALS + COPIES + 1, 'the sync covers staged batches');
    await appendCopies();
    assert.is(brokers.replica(1, 0).hwm, ORIGINALS + 2 * COPIES + 1);
    assert.is(logStarts(brokers)[0], 0);
    disks[0].releaseSyncs();
    await pass(1);
    assert.is((await deletion).logStart, ORIGINALS);
  }));

for (const [what, code, change] of [
  ['the leadership', 'NOT_LEADER_OR_FOLLOWER', { leader: -1, epoch: 1 }],
  ['its last follower', 'NOT_ENOUGH_REPLICAS', { isr: [1] }],
  ['its disk', 'KAFKA_STORAGE_ERROR', undefined],
] as const)
  test(`a broker that has lost ${what} during the sync deletes nothing`, () =>
    withQueue([1, 2], async ({ brokers, disks, appendCopies }) => {
      const [leader, replica] = [brokers.get(1), brokers.replica(1, 0)];
      await leader.configure([0], topicConfig({ ...config, 'min.insync.replicas': 2 }));
      await appendCopies();
      disks[0].holdSyncs();
      const deletion = leader.deleteRecords(0, ORIGINALS, 5_000);
      if (change === undefined) replica.becomeOffline();
      else await leader.applyLeaderAndIsr([{ ...replica.info, ...change }]);
      disks[0].releaseSyncs();
      assert.is((await deletion).error, code);
      assert.equal(logStarts(brokers), [0, 0]);
    }));

test('a failed sync deletes nothing', () =>
  withQueue([1], async ({ brokers, disks, appendCopies }) => {
    await appendCopies();
    disks[0].fail({ kind: 'sync', nth: 1, code: 'EIO' });
    assert.is((await brokers.get(1).deleteRecords(0, ORIGINALS, 5_000)).error, 'KAFKA_STORAGE_ERROR');
    assert.is(logStarts(brokers)[0], 0);
  }));

test('the housekeeping of a follower deletes only after the sync', () =>
  withQueue([1], async ({ brokers, disks, pass, appendCopies }) => {
    await appendCopies();
    await brokers.get(1).deleteRecords(0, ORIGINALS, 5_000);
    disks[1].holdSyncs();
    await pass(1, CHECKPOINT_INTERVAL_MS);
    await pass(3);
    assert.equal(logStarts(brokers), [ORIGINALS, 0]);
    disks[1].releaseSyncs();
    await pass(3);
    assert.equal(logStarts(brokers), [ORIGINALS, ORIGINALS]);
  }));

test('a follower that lacks the copies keeps the originals until it has them', () =>
  withQueue([1], async ({ brokers, pass }) => {
    // Only the leader runs, so the follower does not read the copies.
    for (let n = 0; n < COPIES; n++) brokers.append(0, 1, 3_900);
    brokers.get(1).runOnce();
    await brokers.get(1).deleteRecords(0, ORIGINALS, 5_000);
    const announce = async (): Promise<void> => {
      brokers.get(1).catchUp.announceLogStart(2);
      await brokers.deliver();
    };
    for (let round = 0; round < 6; round++) {
      await announce();
      brokers.clock.advance(10);
    }
    assert.equal([brokers.replica(2, 0).log.leo, logStarts(brokers)[1]], [ORIGINALS, 0]);
    await pass(3);
    await announce();
    await pass(3);
    assert.equal(logStarts(brokers), [ORIGINALS, ORIGINALS]);
  }));

test.run();
