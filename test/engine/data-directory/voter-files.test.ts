import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  createVoterFiles,
  hasVoterFiles,
  isVoterDirectory,
  type OpenedVoter,
  openVoterFiles,
  removeUnusedVoterFiles,
  setVoterFilesAside,
} from '../../../src/engine/data-directory/voter-files.ts';
import type { Disk } from '../../../src/engine/log/files/disk.ts';
import { partitionDirectory } from '../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../src/engine/log/files/memory-disk.ts';
import { QUORUM_DIRECTORY, QuorumStoreError } from '../../../src/engine/log/quorum-store.ts';
import { newUuid } from '../../../src/engine/platform/random.ts';
import { isQuick } from '../../tools/quick.ts';
import { FaultyDisk } from '../log/files/faulty-disk.ts';

const settings = { clusterId: 'test', broker: 2, isDurable: true };

/** The files of a voter after a crash at each disk operation of `act`. */
async function crashes(
  end: 'kill' | 'crash',
  seed: number,
  act: (disk: FaultyDisk) => Promise<unknown>,
): Promise<FaultyDisk[]> {
  const images: FaultyDisk[] = [];
  const disk = new FaultyDisk({
    seed,
    observe: (kind) => {
      if (kind !== 'read' && kind !== 'list') images.push(disk[end]());
    },
  });
  await act(disk);
  images.push(disk[end]());
  return images;
}

async function persist({ store }: OpenedVoter, count: number): Promise<void> {
  const entries = Array.from({ length: count }, (_, n) => ({
    index: n + 1,
    term: 1,
    kind: 'data' as const,
    data: Buffer.from(`entry ${n + 1}`),
  }));
  await store.persist({
    hardState: { term: 1, vote: undefined },
    snapshot: undefined,
    restartAt: undefined,
    truncateFrom: undefined,
    entries,
    firstIndex: undefined,
  });
}

function corrupt(disk: Disk, name: string, position: number): void {
  const file = disk.open(`${QUORUM_DIRECTORY}/${name}`);
  const [byte] = file.read(position, 1);
  file.write(position, [Uint8Array.of(byte ^ 0xff)]);
  file.close();
}

async function rejectionOf(opened: Promise<unknown>): Promise<string> {
  try {
    await opened;
  } catch (error) {
    if (error instanceof QuorumStoreError) return error.reason;
    throw error;
  }
  return 'none';
}

test('a founded voter keeps its identity and its persisted state', async () => {
  const disk = new MemoryDisk();
  assert.not(hasVoterFiles(disk));
  const voterId = newUuid();
  await createVoterFiles(disk, voterId, true);
  assert.ok(hasVoterFiles(disk));
  const first = await openVoterFiles(disk, settings);
  assert.equal(first.member, { id: 2, directoryId: voterId });
  await persist(first, 3);
  await first.store.close();
  const second = await openVoterFiles(disk, settings);
  assert.equal(second.member, first.member);
  assert.equal(
    second.store.state.entries.map(({ data }) => Buffer.from(data).toString()),
    ['entry 1', 'entry 2', 'entry 3'],
  );
  await second.store.close();
});

test('a new directory gets a new identity', async () => {
  const [one, other] = [
    await openVoterFiles(new MemoryDisk(), settings),
    await openVoterFiles(new MemoryDisk(), settings),
  ];
  assert.is.not(one.member.directoryId, other.member.directoryId);
});

test('a voter can be founded again after a crash in the middle of it', async () => {
  const voterId = newUuid();
  for (const end of ['kill', 'crash'] as const) {
    for (let seed = 1; seed <= (end === 'kill' ? 1 : 10); seed++) {
      const images = await crashes(end, seed, (disk) => createVoterFiles(disk, voterId, true));
      assert.ok(images.length > 5);
      for (const image of images) {
        await createVoterFiles(image, voterId, true);
        const { member, store } = await openVoterFiles(image, settings);
        assert.is(member.directoryId, voterId);
        await store.close();
      }
    }
  }
});

test('a founded voter survives a power failure', async () => {
  for (let seed = 1; seed <= (isQuick ? 2 : 20); seed++) {
    const disk = new FaultyDisk({ seed });
    const voterId = newUuid();
    await createVoterFiles(disk, voterId, true);
    const founded = await openVoterFiles(disk.crash(), settings);
    assert.is(founded.member.directoryId, voterId);
    founded.store.release();
  }
});

test('a crash while files are set aside moves all of them or none, and never mixes identities', async () => {
  for (let seed = 1; seed <= (isQuick ? 2 : 20); seed++) {
    let before = '';
    let after = '';
    const images = await crashes('crash', seed, async (disk) => {
      const first = await openVoterFiles(disk, settings);
      before = first.member.directoryId;
      await persist(first, 3);
      await first.store.close();
      setVoterFilesAside(disk);
      const second = await openVoterFiles(disk, settings);
      after = second.member.directoryId;
      second.store.release();
    });
    for (const image of images) {
      const { member, store } = await openVoterFiles(image, settings);
      if (member.directoryId !== before) assert.is(store.state.entries.length, 0);
      store.release();
    }
    const { member, store } = await openVoterFiles(images.at(-1) as FaultyDisk, settings);
    assert.is(member.directoryId, after);
    store.release();
  }
});

test('unused voter files can be removed, and used ones stay', async () => {
  const disk = new MemoryDisk();
  removeUnusedVoterFiles(disk);
  await createVoterFiles(disk, newUuid(), false);
  removeUnusedVoterFiles(disk);
  assert.not(hasVoterFiles(disk));
  const used = await openVoterFiles(disk, settings);
  await persist(used, 1);
  await used.store.close();
  removeUnusedVoterFiles(disk);
  assert.ok(hasVoterFiles(disk));
});

test('corrupt files are set aside together with their identity', async () => {
  for (const [name, position] of [
    ['00000000000000000001.log', 100],
    ['quorum-state', 20],
    ['voter-id', 3],
    ['voter-id', 25],
  ] as const) {
    const disk = new MemoryDisk();
    const before = await openVoterFiles(disk, settings);
    await persist(before, 3);
    await before.store.close();
    corrupt(disk, name, position);
    assert.is(await rejectionOf(openVoterFiles(disk, settings)), 'corrupt', name);
    assert.match(setVoterFilesAside(disk), /^memory:__cluster_metadata-0\.damaged-/);
    const after = await openVoterFiles(disk, settings);
    assert.is.not(after.member.directoryId, before.member.directoryId, name);
    assert.equal(after.store.state.entries, [], name);
    assert.is(disk.list('').filter((entry) => isVoterDirectory(entry.slice(0, -1))).length, 2);
    await after.store.close();
  }
});

test('files whose directory cannot be renamed are set aside, and a crash never leaves the id without the others', async () => {
  const images: FaultyDisk[] = [];
  let isMoving = false;
  const disk: FaultyDisk = new FaultyDisk({ observe: () => isMoving && images.push(disk.kill()) });
  const first = await openVoterFiles(disk, settings);
  await persist(first, 3);
  await first.store.close();
  const names = disk.list(QUORUM_DIRECTORY);
  disk.canRenameDirectories = false;
  isMoving = true;
  setVoterFilesAside(disk);
  isMoving = false;
  const [aside, ...others] = disk.list('');
  assert.equal([disk.list(aside.slice(0, -1)), others], [names, []]);
  for (const left of images.map((image) => image.list(QUORUM_DIRECTORY)))
    if (left.includes('voter-id')) assert.equal(left, names);
});

test('a partition of a topic is never taken for voter files, whatever the topic is called', () => {
  for (const topic of [
    '__cluster_metadata-0',
    '__cluster_metadata-0.damaged',
    '__cluster_metadata-0.damaged-1',
  ])
    assert.not(isVoterDirectory(partitionDirectory({ topic, partition: 9_999 }, 'A'.repeat(22))), topic);
});

test('files of another cluster or another broker are rejected', async () => {
  for (const other of [
    { ...settings, clusterId: 'another' },
    { ...settings, broker: 3 },
  ]) {
    const disk = new MemoryDisk();
    const before = await openVoterFiles(disk, settings);
    await persist(before, 1);
    await before.store.close();
    assert.is(await rejectionOf(openVoterFiles(disk, other)), 'foreign');
  }
});

test.run();
