// Faults in the files that the main thread reads: those of voters, and those that identify a broker.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { encodeChecked, replaceFileNow } from '../../../src/engine/log/files/checkpoint-files.ts';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import { QUORUM_DIRECTORY, QUORUM_STATE_PATH } from '../../../src/engine/log/quorum-store.ts';
import { numbered, stateOf } from '../../cluster/helpers.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { diskOf, flip, readFile, withKept } from './files.ts';
import { allInSync, assertReplicated, type Simulation, simulate, sleep, until } from './fixtures.ts';

const RECORDS = 10;
const LOG = `${QUORUM_DIRECTORY}/${'1'.padStart(20, '0')}.log`;

/** Leaves the disks as a power failure does, five seconds after the last change. */
async function crashed(simulation: Simulation, brokers: number): Promise<void> {
  const cluster = await simulation.start({ brokers });
  await cluster.admin.createTopic('t');
  await cluster.producer().sendBatch('t', numbered(RECORDS));
  await sleep(5_100);
  const disks = simulation.host.storage.crashed();
  await cluster.close();
  simulation.host.storage.restore(disks);
}

async function start(simulation: Simulation, brokers: number) {
  const warnings: string[] = [];
  const warn = (...parts: unknown[]): void => void warnings.push(JSON.stringify(parts));
  const cluster = await simulation.start({ brokers, logger: { info: () => undefined, warn, error: warn } });
  return { cluster, warnings };
}

function contentsOf(disk: Disk, directory = ''): string[] {
  return disk.list(directory.slice(0, -1)).flatMap((name) => {
    const path = directory + name;
    return name.endsWith('/') ? contentsOf(disk, path) : `${path} ${readFile(disk, path).toString('hex')}`;
  });
}

const voterFaults: Record<string, (disk: Disk) => void> = {
  'an emptied log': (disk) => replaceFileNow(disk, LOG, Buffer.alloc(0)),
  'a cut log': (disk) => replaceFileNow(disk, LOG, readFile(disk, LOG).subarray(0, -100)),
  'no log': (disk) => disk.remove(LOG),
  'no quorum-state': (disk) => disk.remove(QUORUM_STATE_PATH),
  'a corrupt quorum-state': (disk) => flip(disk, QUORUM_STATE_PATH, 11),
  'no directory': (disk) => disk.remove(QUORUM_DIRECTORY),
};

for (const [fault, spoil] of Object.entries(voterFaults)) {
  test(`a sole voter with ${fault} rejects the start, which removes nothing`, () =>
    simulate(async (simulation) => {
      await crashed(simulation, 1);
      spoil(diskOf(simulation, 1));
      const before = contentsOf(diskOf(simulation, 1));
      for (let n = 0; n < 2; n++)
        await assertRejected(start(simulation, 1), 'DATA_DIRECTORY_INVALID', /Broker 1 .*only copy/);
      const after = contentsOf(diskOf(simulation, 1));
      assert.equal(
        before.filter((file) => !after.includes(file)),
        [],
      );
    }));

  test(`one of three voters with ${fault} is replaced, with a warning`, () =>
    simulate(async (simulation) => {
      await crashed(simulation, 3);
      spoil(diskOf(simulation, 1));
      const { cluster, warnings } = await start(simulation, 3);
      assert.is(warnings.length, 1);
      await assertReplicated(cluster, RECORDS);
      await sleep(2_000);
      await cluster.faults.kill(2);
      await cluster.admin.createTopic('u', { replicationFactor: 2 });
    }));
}

test('a voter with an unreadable sector is replaced, and its broker runs', () =>
  simulate(async (simulation) => {
    await crashed(simulation, 3);
    // The call checks the directories before it returns, so the next read is the voter's.
    const starting = start(simulation, 3);
    simulation.host.storage.fail(2, { kind: 'read', nth: 1, code: 'EIO' });
    const { cluster } = await starting;
    assert.equal([stateOf(cluster, 2), cluster.status().quorum.notes.length], ['running', 1]);
  }));

test('a corrupt voter is also replaced when only its broker restarts', () =>
  simulate((simulation) =>
    withKept(simulation, async (cluster) => {
      await cluster.stopBroker(2);
      flip(diskOf(simulation, 2), QUORUM_STATE_PATH, 11);
      await cluster.startBroker(2);
      assert.is(cluster.status().quorum.notes.length, 1);
    }),
  ));

test('a voter that cannot record the end of its log is restarted', () =>
  simulate(async (simulation) => {
    const { cluster } = await start(simulation, 1);
    await sleep(500);
    simulation.host.storage.fail(1, { kind: 'rename', nth: 1, code: 'ENOSPC' });
    await until('the voter has stopped', () => cluster.status().quorum.notes.length === 1);
    await sleep(2_000);
    await cluster.admin.createTopic('t');
  }));

for (const fault of ['missing', 'corrupt'])
  test(`a ${fault} meta.properties is written again, with a warning`, () =>
    simulate(async (simulation) => {
      await crashed(simulation, 1);
      const disk = diskOf(simulation, 1);
      const bytes = readFile(disk, 'meta.properties');
      if (fault === 'missing') disk.remove('meta.properties');
      else flip(disk, 'meta.properties', bytes.length - 20);
      const { cluster, warnings } = await start(simulation, 1);
      assert.is(warnings.length, 1);
      assert.equal(readFile(diskOf(simulation, 1), 'meta.properties'), bytes);
      await allInSync(cluster);
      await assertReplicated(cluster, RECORDS);
    }));

for (const [path, text] of [
  ['meta.properties', 'version=2\nnew=1'],
  ['logs-checkpoint', '{"version":2}'],
  [QUORUM_STATE_PATH, '{"version":2}'],
])
  test(`a newer ${path} of the last broker rejects the start before any file changes`, () =>
    simulate(async (simulation) => {
      await crashed(simulation, 3);
      replaceFileNow(diskOf(simulation, 3), path, encodeChecked(text));
      const contents = () => [0, 1, 2, 3].map((id) => contentsOf(diskOf(simulation, id)));
      const before = contents();
      await assertRejected(start(simulation, 3), 'DATA_DIRECTORY_INVALID', /has version 2/);
      assert.equal(contents(), before);
    }));

for (const kind of ['any', 'read'] as const)
  test(`a broker whose disk fails every operation of the kind '${kind}' stays offline until it is repaired`, () =>
    simulate(async (simulation) => {
      await crashed(simulation, 3);
      const starting = start(simulation, 3);
      simulation.host.storage.fail(2, { kind, nth: 1, code: 'EIO', always: true });
      const { cluster, warnings } = await starting;
      assert.equal(
        [1, 2, 3].map((id) => stateOf(cluster, id)),
        ['running', 'offline', 'running'],
      );
      assert.ok(warnings.length > 0);
      await cluster.producer().send('t', { value: 'v' });
      simulation.host.storage.heal(2);
      await cluster.startBroker(2);
      await allInSync(cluster);
      await assertReplicated(cluster, RECORDS + 1);
    }));

test('two simulations with the same seed leave the same bytes, also with a new voter and after a reboot', async () => {
  const runs: [string, Buffer][][] = [];
  while (runs.length < 2)
    await simulate(async (simulation) => {
      await crashed(simulation, 3);
      diskOf(simulation, 3).remove(`${QUORUM_DIRECTORY}/voter-id`);
      await allInSync((await start(simulation, 3)).cluster);
      await sleep(5_100);
      runs.push([...simulation.host.storage.disks.values()].flatMap((disk) => [...disk.snapshot()]));
    });
  const second = runs[1];
  const differing = runs[0].filter(
    ([path, bytes], n) => path !== second[n][0] || !bytes.equals(second[n][1]),
  );
  assert.equal(
    differing.map(([path]) => path),
    [],
  );
});

test.run();
