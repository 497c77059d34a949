import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { newOutput, type Persist, type RaftEntry } from '../../../src/engine/core/raft/index.ts';
import { type QuorumState, QuorumStore } from '../../../src/engine/log/quorum-store.ts';
import { yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { FaultyDisk } from './files/faulty-disk.ts';

const self = { id: 1, directoryId: 'directory-1' };
const CRASHES = 40;

function open(disk: FaultyDisk, mayLoseUrgent = false): Promise<QuorumStore> {
  const settings = { clusterId: 'test', self, isDurable: true, mayLoseUrgent, wallClockMs: () => 0 };
  return QuorumStore.open(disk, settings);
}

/** The changes of a Raft step in term 2, empty by default. */
function persistOf(some: Partial<Persist>): Persist {
  return { ...newOutput().persist, hardState: { term: 2, vote: self }, ...some };
}

function entriesOf(term: number, from: number, to: number): RaftEntry[] {
  return Array.from({ length: to - from + 1 }, (_, n) => {
    const index = from + n;
    return { index, term, kind: 'data', data: Buffer.from(`entry ${index} of term ${term}`) } as const;
  });
}

function describe({ snapshot, entries }: QuorumState): string {
  const held = entries.filter(({ index }) => index > (snapshot?.index ?? 0));
  return `snapshot ${snapshot?.index ?? 0}, ${held.map(({ index, term }) => `${index}/${term}`).join(' ')}`;
}

test('a log can be opened after its first entries were dropped with their terms', async () => {
  const disk = new FaultyDisk();
  const store = await open(disk);
  await store.persist(persistOf({ entries: [...entriesOf(1, 1, 3), ...entriesOf(2, 4, 9)] }));
  const snapshot = { index: 7, term: 2, configuration: { voters: [self] }, data: Buffer.from('state') };
  await store.persist(persistOf({ snapshot, firstIndex: 6 }));
  for (const after of [disk.kill(), disk.crash()]) {
    assert.is(describe((await open(after)).state), 'snapshot 7, 8/2 9/2');
  }
});

test('after a power failure during a new term the files can be opened repeatedly', async () => {
  const disk = new FaultyDisk({ seed: 3 });
  const store = await open(disk);
  await store.persist(persistOf({ entries: entriesOf(1, 1, 3) }));
  disk.holdSyncs();
  void store.persist(persistOf({ hardState: undefined, entries: entriesOf(2, 4, 4) }));
  let kept = 0;
  for (let crash = 0; crash < CRASHES; crash++) {
    const after = disk.crash();
    const once = describe((await open(after)).state);
    const again = describe((await open(after.kill())).state);
    assert.is(again, once);
    assert.match(once, /^snapshot 0, 1\/1 2\/1 3\/1( 4\/2)?$/);
    if (once.endsWith('4/2')) kept += 1;
  }
  assert.ok(kept > 0, 'some of them have kept the entry');
});

test('after a power failure during a truncation across segments the log is one that the voter had', async () => {
  const left: FaultyDisk[] = [];
  let isWatched = false;
  const disk: FaultyDisk = new FaultyDisk({
    observe: (kind) => isWatched && kind !== 'read' && left.push(disk.crash(), disk.crash()),
  });
  const settings = { clusterId: 'test', self, isDurable: true, wallClockMs: () => 0, segmentBytes: 16_384 };
  const store = await QuorumStore.open(disk, settings);
  for (const entry of entriesOf(1, 1, 6))
    await store.persist(persistOf({ entries: [{ ...entry, data: Buffer.alloc(4_000, 1) }] }));
  isWatched = true;
  await store.persist(persistOf({ hardState: undefined, truncateFrom: 2, entries: entriesOf(2, 2, 3) }));
  for (const after of left)
    assert.match(describe((await open(after)).state), /^snapshot 0, 1\/1(( \d\/1)*|( \d\/2)*)$/);
});

test('a crash during the truncation of all entries after a snapshot leaves a log that can be opened', async () => {
  const left: FaultyDisk[] = [];
  let isWatched = false;
  const disk: FaultyDisk = new FaultyDisk({
    observe: (kind) => isWatched && kind !== 'read' && left.push(disk.kill(), disk.crash()),
  });
  const store = await open(disk);
  const snapshot = { index: 3, term: 1, configuration: { voters: [self] }, data: Buffer.from('state') };
  await store.persist(persistOf({ entries: entriesOf(1, 1, 3) }));
  await store.persist(persistOf({ snapshot, firstIndex: 4 }));
  await store.persist(persistOf({ entries: entriesOf(1, 4, 5) }));
  isWatched = true;
  await store.persist(persistOf({ hardState: undefined, truncateFrom: 4, entries: entriesOf(2, 4, 4) }));
  for (const after of left) {
    const found = describe((await open(after)).state);
    assert.match(found, /^snapshot 3, (4\/1( 5\/1)?|4\/2)?$/);
    // What a voter has started with must not change in a later power failure.
    for (let n = 0; n < 8; n++) assert.is(describe((await open(after.crash())).state), found);
  }
});

test('a lost sector among unsynced entries ends the log, and one in a synced entry is corruption', async () => {
  const disk = new FaultyDisk();
  const store = await open(disk);
  await store.persist(persistOf({ entries: entriesOf(2, 1, 1) }));
  const path = disk.files().find((name) => name.endsWith('.log')) as string;
  const syncedBytes = disk.open(path).size;
  await store.persist(persistOf({ entries: entriesOf(2, 2, 9) }));
  const [torn, corrupt] = [disk.kill(), disk.kill()];
  torn.open(path).write(syncedBytes, [Buffer.alloc(512 - syncedBytes)]);
  assert.is(describe((await open(torn)).state), 'snapshot 0, 1/2');
  corrupt.open(path).write(0, [Buffer.alloc(512)]);
  assert.is(await open(corrupt).catch(({ reason }) => reason), 'corrupt');
});

test('an urgent entry is synced although nothing waits for that, and a failure stops the store', async () => {
  const disk = new FaultyDisk();
  const store = await open(disk, true);
  await store.persist(persistOf({}));
  const urgent = (index: number) =>
    store.persist(
      persistOf({ hardState: undefined, entries: [{ ...entriesOf(2, index, index)[0], kind: 'urgent' }] }),
    );
  disk.holdSyncs();
  await urgent(1);
  disk.releaseSyncs();
  await yieldToEventLoop();
  for (let crash = 0; crash < CRASHES; crash++)
    assert.is(describe((await open(disk.crash())).state), 'snapshot 0, 1/2');
  disk.fail({ kind: 'sync', nth: 1, code: 'EIO' });
  await urgent(2);
  await yieldToEventLoop();
  assert.is(await urgent(3).catch(({ code }) => code), 'EIO');
});

test.run();
