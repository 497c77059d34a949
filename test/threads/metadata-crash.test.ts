// time limit: 240 s
// The whole process is killed at random moments while topics are created, changed and deleted. The next start
// must find every acknowledged change, and no change that took place only in part.
import { cpSync, readdirSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CLOSED_LOGS_FILE } from '../../src/engine/log/files/logs-checkpoint.ts';
import { Cluster } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { isSampled } from '../tools/quick.ts';
import { dice } from '../tools/seed.ts';
import { LONG_SESSION, whilePaused } from './fixtures.ts';
import { drawnFrom, type Expected, faultsOf, runAndKill } from './metadata-changes.ts';

const DELAY_MAX_MS = 200;

/** Node.js does not copy sockets, such as that of the lock. */
const isNoLock = (path: string): boolean => !/lock/.test(basename(path));

/** Kills and restarts a process on one directory, and checks the topics after each kill. */
async function killRepeatedly(durability: 'os' | 'fsync', kills: number, seed: number): Promise<void> {
  await withDirectory(async (dataDir) => {
    const expected: Expected = new Map();
    let acknowledged = 0;
    for (let kill = 0; kill < kills; kill++) {
      const run = `${seed} ${kill}`;
      const delayMs = drawnFrom(run, DELAY_MAX_MS);
      // On a slow disk, nothing may be acknowledged within the delay. So every second run waits for a change first.
      const after = kill % 2 === 0 ? 'ready' : 'done';
      acknowledged += await runAndKill(dataDir, run, delayMs, expected, durability, after);
      const cluster = await Cluster.start({ brokers: 3, dataDir, durability, config: LONG_SESSION });
      try {
        const label = `seed ${seed}, kill ${kill} after ${delayMs} ms`;
        assert.equal(await faultsOf(cluster, expected), [], label);
      } finally {
        await cluster.close();
      }
    }
    assert.ok(acknowledged > 0, 'no change was acknowledged');
  });
}

for (const [durability, kills] of [
  ['os', isSampled ? 4 : 15],
  ['fsync', isSampled ? 2 : 3],
] as const)
  test(`${durability}: ${kills} kills while topics change lose no acknowledged change, and leave none half done`, () =>
    killRepeatedly(durability, kills, dice.below(1_000_000)));

test('after a crash a new topic is not expected to hold the records of a deleted one with its name', () =>
  withDirectory(async (root) => {
    const dataDir = join(root, 'one');
    const start = (): Promise<Cluster> => Cluster.start({ brokers: 3, dataDir, config: LONG_SESSION });
    const first = await start();
    await first.admin.createTopic('t', { replicationFactor: 3 });
    await first.producer().sendBatch('t', numbered(27));
    // Closing stores the end of its log.
    await first.close();
    const second = await start();
    await second.admin.deleteTopic('t');
    await second.admin.createTopic('t', { replicationFactor: 3 });
    // A copy taken now is what a crash would leave: the next checkpoints come seconds later.
    const crashed = join(root, 'two');
    await whilePaused(second, () => cpSync(dataDir, crashed, { recursive: true, filter: isNoLock }));
    await second.close();
    const third = await Cluster.start({ brokers: 3, dataDir: crashed, config: LONG_SESSION });
    try {
      assert.is.not(partitionOf(third).leader, -1, partitionOf(third).error);
      await third.producer().sendBatch('t', numbered(3));
      assert.is(partitionOf(third).hwm, 3);
    } finally {
      await third.close();
    }
  }));

/** Copies the checkpoints of all brokers from one data directory to another. */
function copyCheckpoints(from: string, to: string): void {
  for (const id of [1, 2, 3]) {
    const names = readdirSync(join(from, `broker-${id}`)).filter((name) => /-checkpoint$/.test(name));
    for (const name of names) cpSync(join(from, `broker-${id}`, name), join(to, `broker-${id}`, name));
  }
}

for (const others of [['u'], []])
  test(`the same when the crash comes before the brokers delete the files, ${others.length === 0 ? 'without' : 'with'} another topic`, () =>
    withDirectory(async (root) => {
      const [dataDir, before, between, crashed] = ['data', 'before', 'between', 'crashed'].map((name) =>
        join(root, name),
      );
      const start = (path = dataDir): Promise<Cluster> =>
        Cluster.start({ brokers: 3, dataDir: path, config: LONG_SESSION });
      const first = await start();
      for (const name of ['t', ...others]) await first.admin.createTopic(name, { replicationFactor: 3 });
      await first.producer().sendBatch('t', numbered(27));
      await first.close();
      cpSync(dataDir, before, { recursive: true });
      const second = await start();
      await second.admin.deleteTopic('t');
      await second.close();
      // The metadata has the deletion, but the brokers still have the old checkpoints.
      copyCheckpoints(before, dataDir);
      for (const id of [1, 2, 3]) rmSync(join(dataDir, `broker-${id}`, CLOSED_LOGS_FILE));
      const third = await start();
      await whilePaused(third, () => cpSync(dataDir, between, { recursive: true, filter: isNoLock }));
      await third.admin.createTopic('t', { replicationFactor: 3 });
      await whilePaused(third, () => cpSync(dataDir, crashed, { recursive: true, filter: isNoLock }));
      await third.close();
      // The metadata has the new topic too, and the checkpoints are older.
      copyCheckpoints(between, crashed);
      const fourth = await start(crashed);
      try {
        assert.is.not(partitionOf(fourth).leader, -1, partitionOf(fourth).error);
        await fourth.producer().sendBatch('t', numbered(3));
        assert.is(partitionOf(fourth).hwm, 3);
      } finally {
        await fourth.close();
      }
    }));

test.run();
