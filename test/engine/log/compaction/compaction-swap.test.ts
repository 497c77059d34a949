import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type CleanedGroup,
  dropCleaned,
  finishSwaps,
  swapIn,
} from '../../../../src/engine/log/compaction/compaction-swap.ts';
import { segmentFile } from '../../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { openTestLog } from '../log-fixtures.ts';
import {
  basesOf,
  batchOf,
  DIRECTORY,
  drain,
  recordsOf,
  taskOf,
  writeSegments,
} from './compaction-fixtures.ts';

/** Three segments with one key each. Two of them are compacted as groups of their own. */
function cleaned(): { disk: MemoryDisk; groups: readonly CleanedGroup[] } {
  const disk = new MemoryDisk();
  const batch = (base: number): Buffer =>
    batchOf(base, [
      { key: 'a', value: `${base}` },
      { key: `key ${base}`, value: 'v' },
    ]);
  writeSegments(disk, [[batch(0)], [batch(2)], [batch(4)]]);
  const { groups } = drain(disk, taskOf(disk, { segmentBytes: 0 }));
  assert.is(groups.length, 2);
  return { disk, groups };
}

function offsets(disk: MemoryDisk): number[] {
  return recordsOf(disk).map(({ offset }) => offset);
}

test('the owner is notified of each group in the event loop iteration in which its files are replaced', async () => {
  const { disk, groups } = cleaned();
  const seen: number[][] = [];
  const owner = { stillHas: () => true, swapped: () => void seen.push(offsets(disk)) };
  assert.is(await swapIn(disk, DIRECTORY, groups, owner), true);
  assert.equal(seen, [
    [1, 2, 3, 4, 5],
    [1, 3, 4, 5],
  ]);
});

for (const asked of [1, 2, 3, 4]) {
  test(`a log that has changed when it is asked for the ${asked}. time keeps the segments it has`, async () => {
    const { disk, groups } = cleaned();
    let asks = 0;
    let swaps = 0;
    const owner = {
      stillHas: () => {
        asks += 1;
        return asks < asked;
      },
      swapped: () => {
        swaps += 1;
      },
    };
    assert.is(await swapIn(disk, DIRECTORY, groups, owner), false);
    // The owner is asked twice for each group, and not again after it has rejected one.
    assert.equal([asks, swaps], [asked, asked > 2 ? 1 : 0]);
    assert.equal(offsets(disk), asked > 2 ? [1, 2, 3, 4, 5] : [0, 1, 2, 3, 4, 5]);
    assert.is(disk.list(DIRECTORY).length, 12);
  });
}

test('incomplete output of a compaction is removed at the next start', async () => {
  const { disk } = cleaned();
  assert.is(disk.list(DIRECTORY).length, 20);
  await openTestLog({ disk, directory: DIRECTORY });
  assert.equal(
    [disk.list(DIRECTORY).filter((name) => name.endsWith('.cleaned')), offsets(disk).length],
    [[], 6],
  );
});

test('a complete swap is finished at the next start', () => {
  const { disk, groups } = cleaned();
  for (const suffix of ['.seal', '.index', '.timeindex', '.log']) {
    const path = `${DIRECTORY}/${segmentFile(groups[1].baseOffset, suffix)}`;
    disk.rename(`${path}.cleaned`, `${path}.swap`);
  }
  finishSwaps(disk, DIRECTORY);
  assert.equal(offsets(disk), [0, 1, 3, 4, 5]);
});

test('a corrupt swap stays as it is, and nothing is removed for it', () => {
  const { disk } = cleaned();
  const path = `${DIRECTORY}/${segmentFile(2, '.log')}`;
  disk.rename(`${path}.cleaned`, `${path}.swap`);
  const file = disk.open(`${path}.swap`);
  file.write(file.size - 1, [Buffer.from([0xff])]);
  const seal = `${DIRECTORY}/${segmentFile(2, '.seal')}`;
  disk.rename(`${seal}.cleaned`, `${seal}.swap`);
  finishSwaps(disk, DIRECTORY);
  assert.equal([basesOf(disk), offsets(disk).length], [[0, 2, 4], 6]);
});

test('dropCleaned() ignores missing files', () => {
  const { disk } = cleaned();
  dropCleaned(disk, DIRECTORY, 0);
  dropCleaned(disk, DIRECTORY, 0);
  assert.is(disk.list(DIRECTORY).length, 16);
});

test.run();
