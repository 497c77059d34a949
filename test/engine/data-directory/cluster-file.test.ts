// The copies of cluster.json, on disks that fail and lose power.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { bestCopy, type HostSettings } from '../../../src/engine/data-directory/cluster-file.ts';
import { openLayout } from '../../../src/engine/data-directory/data-directory.ts';
import type { DirectoryLayout } from '../../../src/engine/data-directory/directory-layout.ts';
import { encodeChecked, readWhole, replaceFileNow } from '../../../src/engine/log/files/checkpoint-files.ts';
import { CLUSTER_FILE } from '../../../src/engine/log/files/file-names.ts';
import { newUuid } from '../../../src/engine/platform/random.ts';
import { systemPlatform } from '../../../src/engine/platform/system.ts';
import { oneIfQuick } from '../../tools/quick.ts';
import { assertRejected } from '../client/error-assertions.ts';
import { FaultyDisk } from '../log/files/faulty-disk.ts';

const OLD: HostSettings = { config: { 'retention.ms': 1 } };
const NEW: HostSettings = { durability: 'fsync', config: { 'retention.ms': -1 } };

/** The disk of the data directory, followed by those of the brokers. */
function newDisks(brokers = 3, observe?: () => void): FaultyDisk[] {
  return Array.from({ length: brokers + 1 }, (_, n) => new FaultyDisk({ seed: n + 1, observe }));
}

function layoutOf(disks: FaultyDisk[]): DirectoryLayout {
  const nothing = async (): Promise<void> => undefined;
  return {
    path: '/data',
    root: '/data',
    boot: 'boot',
    lock: {},
    platform: systemPlatform,
    ownDisk: disks[0],
    brokers: () => [...disks.keys()].slice(1),
    rootOf: () => '/data',
    disk: (id) => disks[id],
    voterDisk: (id) => disks[id],
    hasBroker: () => true,
    isOurs: () => true,
    makeLogDir: nothing,
    wipe: nothing,
    close: nothing,
  };
}

/** Uses the directory as the start of a cluster does. */
async function start(disks: FaultyDisk[], settings?: HostSettings) {
  const layout = layoutOf(disks);
  const initialVoters = layout.brokers().map((id) => ({ id, directoryId: newUuid() }));
  const fresh = { revision: 0, clusterId: newUuid(), initialVoters, isBootstrapping: true, settings: {} };
  const directory = await openLayout(layout, undefined, fresh);
  const warnings: string[] = [];
  directory.onWarning = (message) => warnings.push(message);
  for (const id of layout.brokers()) await directory.prepare(id);
  await directory.storeSettings(settings ?? directory.settings);
  return { directory, warnings };
}

const copyOn = (disk: FaultyDisk): Buffer => readWhole(disk, CLUSTER_FILE) as Buffer;
const put = (disk: FaultyDisk, bytes: Uint8Array): void => replaceFileNow(disk, CLUSTER_FILE, bytes);

async function assertRejectedUnchanged(disks: FaultyDisk[], message: RegExp): Promise<void> {
  const contents = () => disks.map((disk) => [...disk.snapshot()]);
  const before = contents();
  await assertRejected(start(disks), 'DATA_DIRECTORY_INVALID', message);
  assert.equal(contents(), before);
}

test('a first start warns of nothing, and a restart writes nothing', async () => {
  const disks = newDisks();
  assert.equal((await start(disks, NEW)).warnings, []);
  for (const disk of disks)
    for (const kind of ['write', 'sync', 'syncDirectory'] as const) disk.fail({ kind, nth: 1, code: 'EIO' });
  assert.equal((await start(disks, NEW)).warnings, []);
});

test('any one copy that is missing, corrupt or older is replaced, with a warning', async () => {
  for (const disks of [newDisks(1), newDisks(3)]) {
    await start(disks, OLD);
    const older = copyOn(disks[0]);
    await start(disks, NEW);
    const latest = copyOn(disks[0]);
    for (const disk of disks) {
      for (const spoil of [
        () => disk.remove(CLUSTER_FILE),
        () => disk.flipBit(CLUSTER_FILE, 88),
        () => put(disk, older),
      ]) {
        spoil();
        const { directory, warnings } = await start(disks);
        assert.equal([directory.settings, directory.durability, warnings.length], [NEW, 'fsync', 1]);
        assert.equal(copyOn(disk), latest);
      }
    }
  }
});

test('no flipped bit, truncation or read error in a copy changes what is read', async () => {
  const disks = newDisks(1);
  await start(disks, NEW);
  const [bytes, expected] = [copyOn(disks[0]), bestCopy(layoutOf(disks))];
  const assertSame = (): void => assert.equal(bestCopy(layoutOf(disks)), expected);
  disks[0].fail({ kind: 'read', nth: 1, code: 'EIO' });
  assertSame();
  for (let bit = 0; bit < bytes.length * 8; bit++) {
    disks[0].flipBit(CLUSTER_FILE, bit);
    assertSame();
    disks[0].flipBit(CLUSTER_FILE, bit);
  }
  for (let length = 0; length < bytes.length; length++) {
    put(disks[0], bytes.subarray(0, length));
    assertSame();
  }
});

test('without a valid copy the start is rejected', async () => {
  const disks = newDisks();
  await start(disks);
  for (const disk of disks) disk.flipBit(CLUSTER_FILE, 200);
  await assertRejectedUnchanged(disks, /is corrupt/);
  for (const disk of disks) disk.remove(CLUSTER_FILE);
  await assertRejectedUnchanged(disks, /is missing/);
});

test('a copy of another version or another cluster rejects the start', async () => {
  const other = newDisks();
  await start(other, NEW);
  for (const [bytes, message] of [
    [Buffer.from('{\n  "version": 1\n}\n'), /older format/],
    [encodeChecked('{"version":2}'), /older format/],
    [encodeChecked('{"version":4}'), /newer format/],
    [copyOn(other[0]), /belongs to cluster/],
  ] as const) {
    for (const id of [0, 3]) {
      const disks = newDisks();
      await start(disks);
      disks[1].remove(CLUSTER_FILE);
      put(disks[id], bytes);
      await assertRejectedUnchanged(disks, message);
    }
  }
});

test('new settings must reach two copies', async () => {
  const disks = newDisks(2);
  await start(disks);
  disks[0].fail({ kind: 'write', nth: 1, code: 'ENOSPC', always: true });
  assert.is((await start(disks, OLD)).warnings.length, 1);
  disks[1].fail({ kind: 'write', nth: 1, code: 'ENOSPC', always: true });
  assert.equal((await start(disks)).directory.settings, OLD);
  // The names of users are not worth a rejected start.
  await start(disks, { ...OLD, users: ['ada'] });
  await assertRejected(start(disks, NEW), 'KAFKA_STORAGE_ERROR');
});

test('a kill or power failure at any step leaves the old settings or the new, and then equal copies', async () => {
  const outcomes: FaultyDisk[][] = [];
  let isRecording = false;
  const record = (): void => {
    if (isRecording)
      outcomes.push(
        disks.map((disk) => disk.kill()),
        disks.map((disk) => disk.crash()),
      );
  };
  const disks = newDisks(3, record);
  for (const [before, after] of oneIfQuick([
    [{}, OLD],
    [OLD, NEW],
  ])) {
    isRecording = true;
    const { clusterId } = (await start(disks, after)).directory;
    isRecording = false;
    assert.ok(outcomes.length > 50);
    for (const outcome of outcomes.splice(0)) {
      const { directory } = await start(outcome);
      assert.ok([before, after].some((each) => JSON.stringify(each) === JSON.stringify(directory.settings)));
      assert.ok(directory.isNew ? after === OLD : directory.clusterId === clusterId);
      for (const disk of outcome) assert.equal(copyOn(disk), copyOn(outcome[0]));
    }
    for (const disk of disks) assert.equal(bestCopy(layoutOf([disk.crash()]))?.settings, after);
  }
});

test.run();
