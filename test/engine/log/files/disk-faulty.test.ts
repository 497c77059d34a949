import { Buffer } from 'node:buffer';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DiskError, type DiskFile } from '../../../../src/engine/log/files/disk.ts';
import { testDiskContract, textOf } from './disk-contract.ts';
import { FaultyDisk, type OperationKind } from './faulty-disk.ts';
import { PAGE_BYTES, SECTOR_BYTES } from './faulty-inode.ts';

const SEEDS = 300;

testDiskContract(async (use) => use(new FaultyDisk()));

function write(disk: FaultyDisk, path: string, text: string, position = 0): DiskFile {
  const file = disk.open(path, 'create');
  file.write(position, [Buffer.from(text)]);
  return file;
}

/** How often each outcome occurred, over many seeds. */
async function outcomes(
  simulate: (disk: FaultyDisk) => string | Promise<string>,
): Promise<Map<string, number>> {
  const counts = new Map<string, number>();
  for (let seed = 0; seed < SEEDS; seed++) {
    const outcome = await simulate(new FaultyDisk({ seed }));
    counts.set(outcome, (counts.get(outcome) ?? 0) + 1);
  }
  return counts;
}

function namesOf(counts: Map<string, number>): string[] {
  return [...counts.keys()].sort();
}

function textOrMissing(disk: FaultyDisk, path: string): string {
  return disk.files().includes(path) ? textOf(disk, path) : 'missing';
}

function codeOf(error: unknown): string {
  return error instanceof DiskError ? error.code : String(error);
}

function failureOf(act: () => unknown): string {
  try {
    act();
    return 'none';
  } catch (error) {
    return codeOf(error);
  }
}

test('only the chosen operation fails', async () => {
  const acts: Record<
    Exclude<OperationKind, 'sync' | 'syncDirectory'>,
    (disk: FaultyDisk, n: number) => unknown
  > = {
    open: (disk) => disk.open('file').close(),
    read: (disk) => disk.open('file').read(0, 1),
    write: (disk) => disk.open('file').write(0, [Buffer.from('x')]),
    truncate: (disk, n) => disk.open('file').truncate(n),
    list: (disk) => disk.list(''),
    makeDirectory: (disk, n) => disk.makeDirectory(`directory-${n}`),
    rename: (disk, n) => disk.rename(`file-${n}`, `moved-${n}`),
    remove: (disk) => disk.remove('file-9'),
  };
  for (const [kind, act] of Object.entries(acts) as [
    OperationKind,
    (disk: FaultyDisk, n: number) => unknown,
  ][]) {
    const disk = new FaultyDisk();
    for (const path of ['file', 'file-0', 'file-1', 'file-2', 'file-3']) write(disk, path, 'text').close();
    const before = disk.count(kind);
    disk.fail({ kind, nth: 3, code: 'EIO' });
    const failures = [0, 1, 2, 3].map((n) => failureOf(() => act(disk, n)));
    assert.equal(failures, ['none', 'none', 'EIO', 'none'], kind);
    assert.is(disk.count(kind), before + 4, kind);
    // The failed operation has changed nothing.
    if (kind === 'rename') assert.ok(disk.files().includes('file-2') && disk.files().includes('moved-3'));
    if (kind === 'makeDirectory') assert.is(disk.list('').includes('directory-2/'), false);
  }
  const disk = new FaultyDisk();
  const file = write(disk, 'file', 'text');
  disk.fail({ kind: 'sync', nth: 2, code: 'EIO' });
  disk.fail({ kind: 'syncDirectory', nth: 1, code: 'ENOSPC' });
  const syncs = [file.sync(), file.sync(), disk.syncDirectory(''), disk.syncDirectory('')];
  const results = await Promise.all(syncs.map((sync) => sync.then(() => 'none', codeOf)));
  assert.equal(results, ['none', 'EIO', 'ENOSPC', 'none']);
});

test('a fault may last until heal(), and may affect all operations that change something', () => {
  const disk = new FaultyDisk();
  const file = write(disk, 'a', 'text');
  disk.fail({ kind: 'any', nth: 2, code: 'EIO', always: true });
  file.truncate(3);
  assert.is(
    failureOf(() => file.truncate(2)),
    'EIO',
  );
  assert.is(
    failureOf(() => disk.rename('a', 'b')),
    'EIO',
  );
  assert.is(file.read(0, 9).toString(), 'tex');
  assert.equal(disk.list(''), ['a']);
  disk.heal();
  assert.is(
    failureOf(() => disk.rename('a', 'b')),
    'none',
  );
  assert.is(disk.count('any'), 6);
});

test('a failed write may have written any part of its bytes', async () => {
  const seen = await outcomes((disk) => {
    disk.fail({ kind: 'write', nth: 1, code: 'ENOSPC' });
    assert.is(
      failureOf(() => write(disk, 'a', '123')),
      'ENOSPC',
    );
    return textOf(disk, 'a');
  });
  assert.equal(namesOf(seen), ['', '1', '12', '123']);
});

test('synced files in a synced directory survive every power failure', () => {
  for (let seed = 0; seed < SEEDS; seed++) {
    const disk = new FaultyDisk({ seed });
    disk.makeDirectory('t');
    const text = 'x'.repeat(3 * PAGE_BYTES);
    const file = write(disk, 't/a', text);
    void file.sync();
    void disk.syncDirectory('t');
    void disk.syncDirectory('');
    file.write(text.length, [Buffer.from('more')]);
    write(disk, 't/b', 'other').close();
    const after = disk.crash();
    assert.is(textOf(after, 't/a').slice(0, text.length), text);
    // What the device has after the crash stays there.
    assert.equal(after.crash().snapshot(), after.snapshot());
    assert.equal([disk.files(), file.size], [['t/a', 't/b'], text.length + 4]);
  }
});

test('after a power failure each unsynced page may be there, missing or torn, and so may the size', async () => {
  const seen = await outcomes(async (disk) => {
    const file = write(disk, 'a', 'o'.repeat(2 * PAGE_BYTES));
    await Promise.all([file.sync(), disk.syncDirectory('')]);
    file.write(0, [Buffer.alloc(3 * PAGE_BYTES, 'n')]);
    const text = textOf(disk.crash(), 'a');
    const pages = [0, 1, 2].map((page) => text.slice(page * PAGE_BYTES, (page + 1) * PAGE_BYTES));
    return pages.map((page) => (page === '' ? '-' : [...new Set(page)].sort().join(''))).join(' ');
  });
  for (const outcome of [
    'n n n',
    'o o -',
    'n o -',
    'o n -',
    'no n n',
    'n no n',
    'n n \0',
    'n n \0n',
    'o n n',
  ])
    assert.ok(seen.has(outcome), `${JSON.stringify(outcome)} is not in ${JSON.stringify([...seen.keys()])}`);
  for (const outcome of seen.keys()) assert.match(outcome, /^(n|o|no) (n|o|no) (-|n|\0|\0n)$/);
});

test('a page is torn at sectors of 512 bytes', async () => {
  const seen = await outcomes(async (disk) => {
    const file = write(disk, 'a', 'o'.repeat(PAGE_BYTES));
    await Promise.all([file.sync(), disk.syncDirectory('')]);
    file.write(0, [Buffer.alloc(PAGE_BYTES, 'n')]);
    return (textOf(disk.crash(), 'a').match(/.{512}/g) ?? [])
      .map((sector) => [...new Set(sector)].join(''))
      .join(' ');
  });
  assert.ok(seen.size > 20);
  for (const outcome of seen.keys()) assert.match(outcome, /^[no]( [no]){7}$/);
});

test('the device may have an earlier one of several writes to a page', async () => {
  const seen = await outcomes(async (disk) => {
    const file = write(disk, 'a', '0');
    await Promise.all([file.sync(), disk.syncDirectory('')]);
    for (const text of ['1', '2', '3']) file.write(0, [Buffer.from(text)]);
    return textOf(disk.crash(), 'a');
  });
  assert.equal(namesOf(seen), ['0', '1', '2', '3']);
});

test('an unsynced truncation may be undone, and shows old bytes only', async () => {
  const seen = await outcomes(async (disk) => {
    const file = write(disk, 'a', 'old text');
    await Promise.all([file.sync(), disk.syncDirectory('')]);
    file.truncate(3);
    file.write(3, [Buffer.from(' now')]);
    return textOf(disk.crash(), 'a').replaceAll('\0', '_');
  });
  assert.ok(seen.has('old text') && seen.has('old') && seen.has('old now'), [...seen.keys()].join());
  // Each byte is the old one, the new one, or a zero of the truncation.
  for (const outcome of seen.keys()) assert.match(outcome, /^old([ _]([tn_]([eo_]([xw_][t_]?)?)?)?)?$/);
});

test('a file whose name was not synced may be missing, even if its bytes were synced', async () => {
  const seen = await outcomes(async (disk) => {
    await write(disk, 'a', 'text').sync();
    return textOrMissing(disk.crash(), 'a');
  });
  assert.equal(namesOf(seen), ['missing', 'text']);
});

test('after an unsynced rename the file has one of its two names', async () => {
  const seen = await outcomes(async (disk) => {
    const files = [write(disk, 'a', 'old'), write(disk, 'a.tmp', 'new')];
    await Promise.all([...files.map((file) => file.sync()), disk.syncDirectory('')]);
    disk.rename('a.tmp', 'a');
    const after = disk.crash();
    return `${textOrMissing(after, 'a')} ${textOrMissing(after, 'a.tmp')}`;
  });
  assert.equal(namesOf(seen), ['new missing', 'old new']);
});

test('an unsynced file that was renamed into place may be empty', async () => {
  const seen = await outcomes(async (disk) => {
    write(disk, 'a.tmp', 'new');
    disk.rename('a.tmp', 'a');
    await disk.syncDirectory('');
    return textOf(disk.crash(), 'a');
  });
  assert.ok(seen.has('') && seen.has('new'), namesOf(seen).join());
});

test('unsynced changes of names are lost in reverse order', async () => {
  const seen = await outcomes((disk) => {
    for (const path of ['a', 'b', 'c']) disk.open(path, 'create').close();
    disk.remove('a');
    return disk.crash().files().join('');
  });
  assert.equal(namesOf(seen), ['', 'a', 'ab', 'abc', 'bc']);
});

test('a directory is removed piece by piece', async () => {
  const seen = await outcomes(async (disk) => {
    disk.makeDirectory('t');
    for (const path of ['t/a', 't/b']) disk.open(path, 'create').close();
    await Promise.all([disk.syncDirectory('t'), disk.syncDirectory('')]);
    disk.remove('t');
    const after = disk.crash();
    return after.list('').join() + after.files().join();
  });
  assert.equal(namesOf(seen), ['', 't/', 't/t/a,t/b', 't/t/b']);
});

test('a successful sync after a failed one does not save what the first one lost', async () => {
  const seen = await outcomes(async (disk) => {
    const file = write(disk, 'a', 'old');
    await Promise.all([file.sync(), disk.syncDirectory('')]);
    file.write(0, [Buffer.from('new')]);
    disk.fail({ kind: 'sync', nth: 1, code: 'EIO' });
    assert.is(await file.sync().then(() => 'none', codeOf), 'EIO');
    await file.sync();
    assert.is(textOf(disk.kill(), 'a'), 'new');
    return textOf(disk.crash(), 'a');
  });
  assert.equal(namesOf(seen), ['new', 'old']);
});

test('a held sync waits for releaseSyncs(), and covers what was written before its call', async () => {
  const seen = await outcomes(async (disk) => {
    await disk.open('a', 'create').sync();
    await disk.syncDirectory('');
    disk.holdSyncs();
    const file = write(disk, 'a', '1');
    let isDone = false;
    const sync = file.sync().then(() => {
      isDone = true;
    });
    file.write(1, [Buffer.from('2')]);
    await new Promise((resolve) => setImmediate(resolve));
    assert.equal([isDone, disk.heldSyncs], [false, 1]);
    const before = textOf(disk.crash(), 'a').length;
    disk.releaseSyncs(1);
    await sync;
    assert.is(disk.heldSyncs, 0);
    const later = textOf(disk.crash(), 'a');
    assert.ok(later.startsWith('1'), later);
    void file.sync();
    assert.is(disk.heldSyncs, 1);
    disk.releaseSyncs();
    await file.sync();
    return `${before} ${later}`;
  });
  assert.ok([...seen.keys()].some((outcome) => outcome.startsWith('0')));
  assert.ok([...seen.keys()].some((outcome) => outcome.endsWith(' 1')));
});

test('a slow sync takes as many event loop iterations as configured', async () => {
  const disk = new FaultyDisk({ syncIterations: 3 });
  let iterations = 0;
  const sync = write(disk, 'a', 'text').sync();
  let isDone = false;
  void sync.then(() => {
    isDone = true;
  });
  for (; !isDone && iterations < 10; iterations++) await new Promise((resolve) => setImmediate(resolve));
  assert.ok(iterations >= 3 && iterations < 10, `${iterations}`);
});

test('after a kill all writes are there, except perhaps for a part of the last one', async () => {
  const seen = await outcomes((disk) => {
    const file = write(disk, 'a', 'o'.repeat(PAGE_BYTES + 10));
    disk.rename('a', 'b');
    file.write(10, [Buffer.alloc(2 * PAGE_BYTES, 'n')]);
    const whole = 'o'.repeat(10) + 'n'.repeat(2 * PAGE_BYTES);
    assert.is(textOf(disk.kill(), 'b'), whole);
    const cut = textOf(disk.kill('cut'), 'b');
    const shared = [...cut].findIndex((letter, at) => letter !== whole[at]);
    const same = shared === -1 ? cut.length : shared;
    assert.ok(cut.length === PAGE_BYTES + 10 || cut.length === same);
    assert.is(textOf(disk, 'b'), whole);
    assert.is(textOf(disk.kill('cut'), 'b'), whole, 'the write had ended before the read');
    return `${same}/${cut.length}`;
  });
  assert.equal(namesOf(seen), [
    `${10}/${PAGE_BYTES + 10}`,
    `${PAGE_BYTES}/${PAGE_BYTES + 10}`,
    `${2 * PAGE_BYTES}/${2 * PAGE_BYTES}`,
  ]);
});

test('unsynced writes of a killed process can still be lost by a power failure', async () => {
  const seen = await outcomes(async (disk) => {
    await disk.syncDirectory('');
    write(disk, 'a', 'text');
    return textOrMissing(disk.kill().crash(), 'a');
  });
  assert.ok(seen.has('missing') && seen.has('') && seen.has('text'), namesOf(seen).join());
});

test('a rotten bit is wrong in the cache and on the device', async () => {
  const disk = new FaultyDisk();
  const file = write(disk, 'a', 'aaaa');
  await Promise.all([file.sync(), disk.syncDirectory('')]);
  disk.flipBit('a', 8 * 2 + 1);
  assert.is(textOf(disk, 'a'), 'aaca');
  assert.is(textOf(disk.crash(), 'a'), 'aaca');
  assert.throws(() => disk.flipBit('a', 32), /has no bit 32/);
});

test('the bytes of a read are overwritten as soon as they are no longer valid', () => {
  const disk = new FaultyDisk();
  const [a, b] = [write(disk, 'a', 'aaaa'), write(disk, 'b', 'bbbb')];
  const uses: [() => void, string][] = [
    [() => b.write(0, [Buffer.from('B')]), 'aaaa'],
    [() => b.read(0, 1), '\xdd\xdd\xdd\xdd'],
    [() => a.write(9, [Buffer.from('x')]), '\xdd\xdd\xdd\xdd'],
    [() => a.truncate(4), '\xdd\xdd\xdd\xdd'],
    [() => disk.rename('b', 'a'), '\xdd\xdd\xdd\xdd'],
  ];
  for (const [use, left] of uses) {
    const bytes = a.read(0, 4);
    use();
    assert.is(bytes.toString('latin1'), left);
  }
});

test('the same seed and calls give the same disk, and a copy is independent', () => {
  const simulate = (seed: number): [Map<string, Buffer>, Map<string, Buffer>] => {
    const disk = new FaultyDisk({ seed });
    for (let n = 0; n < 10; n++) write(disk, `${n % 3}`, `${n}`.repeat(3000), n * 1000).close();
    const copy = disk.clone();
    copy.remove('0');
    assert.equal([disk.files().length, copy.files().length], [3, 2]);
    return [disk.crash().snapshot(), disk.crash().snapshot()];
  };
  assert.equal(simulate(5), simulate(5));
  assert.is.not(JSON.stringify([...simulate(5)[0]]), JSON.stringify([...simulate(6)[0]]));
});

test('a test can inspect the disk before every operation', () => {
  const seen: string[] = [];
  const disk: FaultyDisk = new FaultyDisk({
    observe: (kind, path) => {
      seen.push(`${kind} ${path} ${disk.kill().files().join()}`);
      disk.crash().list('');
    },
  });
  write(disk, 'a', 'text').close();
  disk.rename('a', 'b');
  assert.equal(seen, ['open a ', 'write a a', 'rename a a']);
});

const isEio = (error: unknown): boolean => error instanceof DiskError && error.code === 'EIO';

test('an unreadable sector survives a kill, and fails reads until it is overwritten or cut off', () => {
  const disk = new FaultyDisk();
  write(disk, 'a', 'x'.repeat(3 * SECTOR_BYTES)).close();
  for (const sector of [1, 2]) disk.makeUnreadable('a', sector);
  const file = disk.kill().open('a');
  assert.is(file.read(0, SECTOR_BYTES).length, SECTOR_BYTES);
  file.write(SECTOR_BYTES, [Buffer.alloc(SECTOR_BYTES - 1)]);
  assert.throws(() => file.read(0, SECTOR_BYTES + 1), isEio);
  file.write(SECTOR_BYTES, [Buffer.alloc(SECTOR_BYTES)]);
  file.truncate(2 * SECTOR_BYTES);
  file.truncate(3 * SECTOR_BYTES);
  assert.is(file.read(0, file.size).length, 3 * SECTOR_BYTES);
});

test('a dead disk stays dead after a kill', () => {
  const disk = new FaultyDisk();
  disk.die();
  assert.throws(() => disk.kill().list(''), isEio);
  assert.throws(() => disk.kill().open('a', 'create'), isEio);
});

test.run();
