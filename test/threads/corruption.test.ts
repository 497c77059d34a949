// time limit: 180 s
// also in npm test: the repair of a running cluster, which uses the pool and real files
// A record is lost only if every copy of it is.
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CRC_FROM } from '../../src/engine/log/batch/record-batch.ts';
import type { Cluster, ClusterOptions } from '../../src/index.ts';
import { problemsIn } from '../cli/fixtures.ts';
import { numbered, partitionOf, valuesOf } from '../cluster/helpers.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { isQuick } from '../tools/quick.ts';
import { dice } from '../tools/seed.ts';
import {
  batchesIn,
  batchesOn,
  corruptBatch,
  FAST_SCRUB,
  recoveryOf,
  startQuietly,
} from './corruption-fixtures.ts';
import { assertEveryKind, WRITTEN, writeEveryKind } from './corruption-workload.ts';
import { allInSync, sleep, until, whilePaused } from './fixtures.ts';

const BROKERS = [1, 2, 3];
const MAX_WAIT_MS = 10_000;
const longTest = isQuick ? test.skip : test;

function writeAndKill(options: ClusterOptions): void {
  const child = fileURLToPath(new URL('./corruption-child.js', import.meta.url));
  const { stdout, stderr } = spawnSync(process.execPath, [child, JSON.stringify(options)], {
    encoding: 'utf8',
  });
  assert.is(stdout, 'written', stderr);
}

/** Leaves five batches in the topic 't'. */
async function writeAndStop(dataDir: string): Promise<void> {
  await using cluster = await startQuietly({ dataDir });
  await cluster.admin.createTopic('t');
  for (const record of numbered(5)) await cluster.producer().send('t', record);
}

/** Corrupts a third of the batches in each replica of a log, but never an offset's last copy. */
function corruptThirdOf(dataDir: string, log: string): void {
  const replicas = BROKERS.map((id) => batchesIn(join(dataDir, `broker-${id}`, log)));
  for (const intact of replicas) {
    const others = replicas.filter((other) => other !== intact).flat();
    const candidates = intact.filter(({ fromOffset, toOffset }) =>
      others.some((copy) => copy.fromOffset <= fromOffset && toOffset <= copy.toOffset),
    );
    for (let left = intact.length / 3; left > 0; left--) {
      const [batch] = candidates.splice(dice.below(candidates.length), 1);
      // Half of the bits are in the fields that only the stamp covers.
      corruptBatch(batch, dice.below(8 * dice.pick([CRC_FROM, batch.bytes])));
      intact.splice(intact.indexOf(batch), 1);
    }
  }
}

function corruptEveryLog(dataDir: string): void {
  const logs = readdirSync(join(dataDir, 'broker-1')).filter((name) => /-0(\.|$)/.test(name));
  assert.is(logs.length, 7, 'four topics, group offsets, transaction states and the metadata');
  for (const log of logs) corruptThirdOf(dataDir, log);
}

async function assertNothingLost(cluster: Cluster, dataDir: string): Promise<void> {
  await assertEveryKind(cluster);
  // Each verification costs CPU time that the repairs need.
  for (let waitMs = 100; waitMs < MAX_WAIT_MS && (await problemsIn(dataDir)).length > 0; waitMs *= 1.5)
    await sleep(waitMs);
  assert.equal(await problemsIn(dataDir), []);
  assert.equal(
    cluster.recovery.filter(({ action }) => action !== 'repaired'),
    [],
  );
  for (const { name } of cluster.status().topics) await allInSync(cluster, name);
}

test('nothing is lost if a third of every replica is corrupt: while the cluster runs, and after its stop', () =>
  withDirectory(async (dataDir) => {
    await using running = await startQuietly({ dataDir, maintenance: FAST_SCRUB });
    await writeEveryKind(running);
    const epochs = (): number[] => running.status().topics.map(({ partitions }) => partitions[0].epoch);
    const before = epochs();
    await whilePaused(running, () => corruptEveryLog(dataDir));
    await assertNothingLost(running, dataDir);
    assert.equal(epochs(), before);
    await running.close();

    corruptEveryLog(dataDir);
    await using restarted = await startQuietly({ dataDir, maintenance: FAST_SCRUB });
    await assertNothingLost(restarted, dataDir);
  }));

longTest('nothing is lost if a third of every replica is corrupt after a kill', () =>
  withDirectory(async (dataDir) => {
    writeAndKill({ dataDir });
    corruptEveryLog(dataDir);
    await using cluster = await startQuietly({ dataDir, maintenance: FAST_SCRUB });
    await assertNothingLost(cluster, dataDir);
  }),
);

longTest(
  'a sole broker that was killed loses only its corrupt batches, and alarms until their files are deleted',
  () =>
    withDirectory(async (dataDir) => {
      const options = { dataDir, brokers: 1, durability: 'fsync' } as const;
      writeAndKill(options);
      const lost = [10, 35].map((offset) => corruptBatch(batchesOn(dataDir, 1)[offset]));
      const remains = lost.map(({ file, position, bytes }) =>
        readFileSync(file).subarray(position, position + bytes),
      );
      await using first = await startQuietly(options);
      assert.equal(recoveryOf(first), [
        [1, 'lost', 10, 11],
        [1, 'lost', 35, 36],
      ]);
      assert.is(first.health().durable.ok, false);
      assert.equal(await valuesOf(first), WRITTEN.slice(0, 35).toSpliced(10, 1));
      assert.is((await first.producer().send('t', { value: 'next' })).offset, 36);
      await first.close();

      const saved = first.recovery.map(({ savedTo }) => savedTo as string);
      assert.equal(
        saved.map((file) => readFileSync(file)),
        remains,
      );
      assert.equal(
        (await problemsIn(dataDir)).map(({ file }) => file),
        saved,
      );

      await using second = await startQuietly(options);
      const alarms = async (): Promise<string[]> =>
        (await second.problems()).flatMap(({ severity, message }) =>
          message.includes(saved[0]) ? severity : [],
        );
      assert.equal([second.recovery, second.health().durable.ok, await alarms()], [[], false, ['major']]);
      for (const file of saved) rmSync(file);
      await until('the alarm ends', () => second.health().durable.ok);
      assert.equal([await alarms(), await problemsIn(dataDir)], [[], []]);
    }),
);

longTest('a start loses nothing while the only copy is behind a dangling link', () =>
  withDirectory(async (root) => {
    const [dataDir, link, unmounted, target] = ['data', 'data/broker-3', 'unmounted', 'disk'].map((name) =>
      join(root, name),
    );
    await writeAndStop(dataDir);
    renameSync(link, unmounted);
    symlinkSync(target, link, 'junction');
    for (const id of [1, 2]) rmSync(batchesOn(dataDir, id)[0].file);
    await using first = await startQuietly({ dataDir });
    assert.equal(
      recoveryOf(first),
      [1, 2].map((id) => [id, 'reported', 0, 5]),
    );
    assert.equal([partitionOf(first).leader, first.health().durable.ok], [-1, false]);
    await first.close();

    renameSync(unmounted, target);
    await using second = await startQuietly({ dataDir });
    assert.equal(
      recoveryOf(second),
      [1, 2].map((id) => [id, 'repaired', 0, 5]),
    );
    await allInSync(second);
    assert.equal(await valuesOf(second), [...'01234']);
  }),
);

longTest('log verify says for each gap whether a copy exists', () =>
  withDirectory(async (dataDir) => {
    await writeAndStop(dataDir);
    for (const [index, offsets] of [[0, 2, 3], [2], [2, 4]].entries())
      for (const offset of offsets) corruptBatch(batchesOn(dataDir, index + 1)[offset]);
    const gapsIn = async (path: string): Promise<string[]> =>
      (await problemsIn(path)).map(({ fromOffset, toOffset, copy }) => `${fromOffset}-${toOffset} ${copy}`);
    assert.equal(await gapsIn(dataDir), ['0-1 all', '2-4 some', '2-3 none', '2-3 none', '4-5 all']);
    for (const path of [join(dataDir, 'broker-1'), batchesOn(dataDir, 1)[0].file])
      assert.equal(await gapsIn(path), ['0-1 all', '2-4 some']);
  }),
);

longTest('a data directory in which every file is random bytes is rejected, and left as it is', () =>
  withDirectory(async (dataDir) => {
    await writeAndStop(dataDir);
    const entries = () =>
      readdirSync(dataDir, { recursive: true, withFileTypes: true }).map((entry) => {
        const path = join(entry.parentPath, entry.name);
        return { path, bytes: entry.isFile() ? readFileSync(path) : undefined };
      });
    for (const { path, bytes } of entries())
      if (bytes)
        writeFileSync(
          path,
          bytes.map(() => dice.below(256)),
        );
    const before = entries();
    await assertRejected(startQuietly({ dataDir }), 'DATA_DIRECTORY_INVALID');
    assert.not.equal(await problemsIn(dataDir), []);
    assert.equal(entries(), before);
  }),
);

test.run();
