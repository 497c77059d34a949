// only in test:all: it sweeps over crashes
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Persist, RaftEntry } from '../../../src/engine/core/raft/index.ts';
import { readEpochs, writeEpochs } from '../../../src/engine/log/files/epoch-list.ts';
import {
  QUORUM_DIRECTORY,
  QuorumStore,
  QuorumStoreError,
  type QuorumStoreSettings,
} from '../../../src/engine/log/quorum-store.ts';
import { FaultyDisk } from './files/faulty-disk.ts';

const self = { id: 1, directoryId: 'directory-1' };
const configuration = { voters: [self] };
const LOG = `${QUORUM_DIRECTORY}/00000000000000000001.log`;
const SEGMENT_BYTES = 16_384;

function open(disk: FaultyDisk, settings: Partial<QuorumStoreSettings> = {}): Promise<QuorumStore> {
  return QuorumStore.open(disk, {
    clusterId: 'test',
    self,
    isDurable: true,
    wallClockMs: () => 0,
    segmentBytes: SEGMENT_BYTES,
    ...settings,
  });
}

/** The changes of a Raft step, empty by default. */
function persist(store: QuorumStore, given: Partial<Persist>): Promise<void> {
  return store.persist({
    hardState: undefined,
    snapshot: undefined,
    restartAt: undefined,
    truncateFrom: undefined,
    entries: [],
    firstIndex: undefined,
    ...given,
  });
}

function entries(from: number, to: number, term: number, bytes = 0): RaftEntry[] {
  return Array.from({ length: to - from + 1 }, (_, n) => {
    const data = Buffer.from(`entry ${from + n} of term ${term}`.padEnd(bytes, '.'));
    return { index: from + n, term, kind: 'data', data };
  });
}

function snapshot(index: number, term: number) {
  return { index, term, configuration, data: Buffer.from(`the state after ${index}`) };
}

/** `index/term` of all entries, or why the files cannot be used. Other errors are thrown. */
async function found(disk: FaultyDisk, settings?: Partial<QuorumStoreSettings>): Promise<string> {
  try {
    const store = await open(disk, settings);
    store.release();
    return store.state.entries.map(({ index, term }) => `${index}/${term}`).join(' ');
  } catch (error) {
    if (error instanceof QuorumStoreError) return error.reason;
    throw error;
  }
}

/** The outcome of each flipped bit of a file, without those that are reported as corruption. */
async function acceptedFlips(disk: FaultyDisk, file: string, step = 1): Promise<string[]> {
  const accepted: string[] = [];
  const bits = 8 * (disk.snapshot().get(file)?.length ?? 0);
  assert.ok(bits > 0, `${file} is there`);
  for (let bit = 0; bit < bits; bit += step) {
    const flipped = disk.kill();
    flipped.flipBit(file, bit);
    const outcome = await found(flipped);
    if (outcome !== 'corrupt') accepted.push(`byte ${bit >> 3}: ${outcome}`);
  }
  return accepted;
}

const THREE_TERMS = '1/1 2/1 3/2 4/2 5/3 6/3';

async function threeTerms(disk: FaultyDisk): Promise<QuorumStore> {
  const store = await open(disk);
  for (const term of [1, 2, 3]) {
    const first = 2 * term - 1;
    await persist(store, { hardState: { term, vote: self }, entries: entries(first, first + 1, term) });
  }
  return store;
}

test('persisted entries are read again, with their term, kind and data', async () => {
  const disk = new FaultyDisk();
  const store = await threeTerms(disk);
  await persist(store, { entries: [{ index: 7, term: 3, kind: 'noop', data: new Uint8Array(0) }] });
  const { state } = await open(disk.kill());
  assert.is(
    state.entries.map(({ index, term }) => `${index}/${term}`).join(' '),
    '1/1 2/1 3/2 4/2 5/3 6/3 7/3',
  );
  assert.is(Buffer.from(state.entries[3].data).toString(), 'entry 4 of term 2');
  assert.is(state.entries[6].kind, 'noop');
  assert.equal(state.hardState, { term: 3, vote: self });
});

test('after a clean end every flipped bit of the log and of quorum-state is detected', async () => {
  const disk = new FaultyDisk();
  const store = await threeTerms(disk);
  await store.close();
  for (const file of [LOG, `${QUORUM_DIRECTORY}/quorum-state`]) {
    const accepted = await acceptedFlips(disk, file);
    // The fields before a batch's CRC can be restored.
    assert.equal(
      accepted.filter((outcome) => file !== LOG || !outcome.endsWith(`: ${THREE_TERMS}`)),
      [],
      file,
    );
  }
});

test('after a crash a flipped bit costs at most the entries of the last write, and never changes a term', async () => {
  const disk = new FaultyDisk();
  await threeTerms(disk);
  for (const outcome of await acceptedFlips(disk, LOG, 3))
    assert.match(outcome, /: 1\/1 2\/1 3\/2 4\/2( 5\/3( 6\/3)?)?$/);
});

test('every flipped bit of a snapshot is detected, also in its index and term', async () => {
  const disk = new FaultyDisk();
  const store = await open(disk);
  // A log with a single term, in which a wrong index could go undetected.
  await persist(store, { hardState: { term: 30, vote: undefined }, entries: entries(1, 20, 3) });
  await persist(store, { snapshot: snapshot(10, 3), firstIndex: 2 });
  const file = disk.files().find((name) => name.endsWith('.checkpoint')) as string;
  assert.equal(await acceptedFlips(disk, file), []);
});

test('a log that lost its end after a clean end is corrupt, but not one that was truncated', async () => {
  const disk = new FaultyDisk();
  await (await threeTerms(disk)).close();
  const lost = disk.kill();
  const log = lost.open(LOG);
  log.truncate(log.size - 1);
  log.close();
  assert.is(await found(lost), 'corrupt');
  const gone = disk.kill();
  gone.remove(LOG);
  assert.is(await found(gone), 'corrupt');
  const again = await open(disk);
  await persist(again, { truncateFrom: 5 });
  assert.is(await found(disk.kill()), '1/1 2/1 3/2 4/2');
});

test('opening and closing without a change keeps the index of the clean end', async () => {
  const disk = new FaultyDisk();
  await (await threeTerms(disk)).close();
  await (await open(disk)).close();
  await (await open(disk)).release();
  const log = disk.open(LOG);
  log.truncate(log.size - 1);
  log.close();
  assert.is(await found(disk), 'corrupt');
});

test('a crash at any point of taking over a leader’s snapshot leaves the old log or the new one', async () => {
  for (const end of ['kill', 'crash'] as const) {
    for (let seed = 1; seed <= (end === 'kill' ? 1 : 8); seed++) {
      const images: FaultyDisk[] = [];
      let isObserved = false;
      const disk = new FaultyDisk({
        seed,
        observe: (kind) => {
          if (isObserved && kind !== 'read' && kind !== 'list') images.push(disk[end]());
        },
      });
      const store = await open(disk);
      // Several segments, of which a crash may leave some.
      await persist(store, { hardState: { term: 3, vote: undefined }, entries: entries(1, 20, 3, 3_000) });
      isObserved = true;
      await persist(store, {
        hardState: { term: 5, vote: undefined },
        snapshot: snapshot(50, 5),
        restartAt: 51,
        entries: entries(51, 52, 5),
      });
      isObserved = false;
      assert.ok(images.length > 5);
      for (const image of images) {
        const outcome = await found(image);
        const isOld = outcome.startsWith('1/3 2/3 ') && outcome.endsWith(' 20/3');
        assert.ok(isOld || ['', '51/5', '51/5 52/5'].includes(outcome), `${end} ${seed}: ${outcome}`);
      }
    }
  }
});

test("a log without the last entry of the voter's own snapshot is corrupt", async () => {
  const disk = new FaultyDisk();
  const store = await threeTerms(disk);
  await persist(store, { snapshot: snapshot(4, 2), firstIndex: 2 });
  const flipped = disk.kill();
  flipped.flipBit(LOG, 8 * 350);
  assert.is(await found(flipped), 'corrupt');
  const gone = disk.kill();
  gone.remove(LOG);
  assert.is(await found(gone), 'corrupt');
});

test('corruption is detected in segments that are not scanned', async () => {
  const disk = new FaultyDisk();
  const store = await open(disk);
  await persist(store, { hardState: { term: 3, vote: undefined }, entries: entries(1, 20, 3, 3_000) });
  await persist(store, { snapshot: snapshot(18, 3), firstIndex: 1 });
  await store.close();
  assert.ok(disk.files().filter((name) => name.endsWith('.log')).length > 2);
  disk.flipBit(LOG, 8 * 4_000);
  assert.is(await found(disk), 'corrupt');
});

test('files with a term that quorum-state does not know are corrupt', async () => {
  let corruptions = 0;
  for (let seed = 1; seed <= 60; seed++) {
    const disk = new FaultyDisk({ seed });
    const store = await open(disk, { isDurable: false });
    await persist(store, { hardState: { term: 1, vote: self }, entries: entries(1, 2, 1) });
    await persist(store, { snapshot: snapshot(2, 1), firstIndex: 1 });
    await persist(store, { hardState: { term: 2, vote: self }, entries: entries(3, 3, 2) });
    const outcome = await found(disk.crash(), { isDurable: false });
    assert.ok(['corrupt', '', '1/1', '1/1 2/1', '1/1 2/1 3/2'].includes(outcome), outcome);
    if (outcome === 'corrupt') corruptions += 1;
  }
  assert.ok(corruptions > 0);
});

test('a new directory survives a power failure', async () => {
  for (let seed = 1; seed <= 20; seed++) {
    const disk = new FaultyDisk({ seed });
    await threeTerms(disk);
    assert.is(await found(disk.crash()), THREE_TERMS);
  }
});

test('if opening fails, no file stays open', async () => {
  const disk = new FaultyDisk();
  const store = await threeTerms(disk);
  store.release();
  disk.fail({ kind: 'read', nth: 4, code: 'EBADF' });
  const error = await open(disk).then(
    () => undefined,
    (cause: unknown) => cause,
  );
  assert.match(String(error), /EBADF/);
  assert.is(await found(disk), THREE_TERMS);
});

test('voters with different corrupt entries repair each other, and stay unchanged without a copy', async () => {
  const one = new FaultyDisk();
  await (await threeTerms(one)).close();
  const other = one.clone();
  one.flipBit(LOG, 8 * 70);
  other.flipBit(LOG, 8 * 400);
  const before = one.snapshot();
  assert.is(await found(one, { peers: [one.clone()] }), 'corrupt');
  assert.equal(one.snapshot(), before);
  assert.is(await found(one, { peers: [other] }), THREE_TERMS);
  assert.is(await found(other, { peers: [one] }), THREE_TERMS);
});

test('a repair that a full disk prevents is a disk error, and not corruption', async () => {
  const disk = new FaultyDisk();
  await (await threeTerms(disk)).close();
  const peers = [disk.clone()];
  disk.flipBit(LOG, 8 * 70);
  disk.fail({ kind: 'write', nth: 1, code: 'ENOSPC', always: true });
  assert.is(await found(disk, { peers }).catch(({ code }) => code), 'ENOSPC');
  disk.heal();
  assert.is(await found(disk, { peers }), THREE_TERMS);
});

test('entries of an earlier term stay readable after a crash has lost the first entry of a later term', async () => {
  const disk = new FaultyDisk();
  await persist(await threeTerms(disk), { hardState: { term: 4, vote: self } });
  // A term is listed in the epoch file before its first entry is written.
  const listed = readEpochs(disk, QUORUM_DIRECTORY).entries;
  writeEpochs(disk, QUORUM_DIRECTORY, [...listed, { epoch: 4, startOffset: 7 }]);
  const full = disk.kill();
  full.fail({ kind: 'write', nth: 1, code: 'ENOSPC', always: true });
  assert.is(await found(full), THREE_TERMS);
  const restarted = disk.kill();
  const store = await open(restarted);
  await persist(store, {
    hardState: { term: 5, vote: self },
    entries: [...entries(7, 8, 3), ...entries(9, 9, 5)],
  });
  await store.close();
  assert.is(await found(restarted), `${THREE_TERMS} 7/3 8/3 9/5`);
});

test('entries that are truncated just as their background sync ends do not count as synced', async () => {
  for (let microtasks = 0; microtasks < 60; microtasks++) {
    const disk = new FaultyDisk({ syncIterations: 0 });
    const store = await open(disk, { mayLoseUrgent: true });
    await persist(store, { hardState: { term: 1, vote: self }, entries: entries(1, 1, 1) });
    await persist(store, { entries: [{ ...entries(2, 2, 1)[0], kind: 'urgent' }] });
    for (let left = microtasks; left > 0; left--) await Promise.resolve();
    await persist(store, { truncateFrom: 2 });
    await store.checkpoint();
    assert.is(await found(disk.kill()), '1/1', `after ${microtasks} microtasks`);
  }
});

test.run();
