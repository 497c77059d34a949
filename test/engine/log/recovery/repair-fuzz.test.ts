// time limit: 120 s
// Hits the replicas of random logs with many faults at once, and checks what a walk finds and what a start repairs.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { isHole } from '../../../../src/engine/log/batch/empty-batch.ts';
import {
  nextOffset,
  readBaseOffset,
  readLeaderEpoch,
} from '../../../../src/engine/log/batch/record-batch.ts';
import { EPOCHS_FILE } from '../../../../src/engine/log/files/file-names.ts';
import { NO_CHECKPOINT } from '../../../../src/engine/log/files/logs-checkpoint.ts';
import { partsOf } from '../../../../src/engine/log/recovery/inspection.ts';
import type { LogSettings } from '../../../../src/engine/log/recovery/open-log.ts';
import type { RecoveryEvent } from '../../../../src/engine/log/recovery/recovery-events.ts';
import { SegmentReader } from '../../../../src/engine/log/segments/segment-reader.ts';
import { isQuick } from '../../../tools/quick.ts';
import { SEED } from '../../../tools/seed.ts';
import { actionsOf, batchesIn, DIRECTORY, openTestLog } from '../log-fixtures.ts';
import { type Random, seededRandom } from '../seeded-random.ts';
import { fileOf } from '../segments/scan-fixtures.ts';
import {
  diskWith,
  divergedFrom,
  FAULTS,
  failPower,
  oneOf,
  type RandomBatch,
  type RandomSegment,
  randomBatches,
  randomSegments,
  SHAPES,
  tearLastWrite,
} from './random-replicas.ts';

const CASES = isQuick ? 20 : 300;

interface FuzzCase extends Pick<LogSettings, 'shutdown' | 'checkpoint'> {
  readonly written: readonly RandomBatch[];
  /** The first one is opened. */
  readonly replicas: readonly RandomSegment[][];
  readonly faults: readonly string[];
  readonly lacksEpochs: boolean;
}

function randomCase(random: Random, faults: readonly string[], shutdown: FuzzCase['shutdown']): FuzzCase {
  const shape = oneOf(random, SHAPES);
  const start = oneOf(random, [0, 1_000]);
  const written = randomBatches(random, shape, 1 + random(30), { next: start, epoch: 2 });
  // Without the epoch file, nothing may be left that reveals a diverged peer.
  const lacksEpochs = random(4) === 0 && !faults.includes('flips') && !faults.includes('sameBit');
  const peers = Array.from({ length: random(3) }, () =>
    lacksEpochs || random(3) > 0 ? written : divergedFrom(random, shape, written),
  );
  const replicas = [written, ...peers].map((batches) => randomSegments(random, batches));
  for (const segment of replicas.flat()) for (const fault of faults) FAULTS[fault](random, segment);
  const synced = shutdown === 'clean' ? written : written.slice(0, random(written.length));
  const { next: end = start, epoch = -1 } = synced.at(-1) ?? {};
  const checkpoint = { ...NO_CHECKPOINT, start, end, epoch };
  return { written, replicas, faults, lacksEpochs, shutdown, checkpoint };
}

function corrupted(random: Random): FuzzCase {
  const faults = Array.from({ length: 1 + random(3) }, () => oneOf(random, Object.keys(FAULTS)));
  return randomCase(random, [...new Set(faults)], oneOf(random, ['clean', 'kill', 'unknown'] as const));
}

function crashed(random: Random): FuzzCase {
  const fuzzed = randomCase(random, [], oneOf(random, ['kill', 'unknown'] as const));
  for (const segments of fuzzed.replicas) {
    if (fuzzed.shutdown === 'kill') tearLastWrite(random, segments[segments.length - 1]);
    else for (const segment of segments) failPower(random, segment, fuzzed.checkpoint.end);
  }
  return fuzzed;
}

function checkWalk(segment: RandomSegment): void {
  const { batches, bytes } = segment;
  const endOffset = batches[batches.length - 1].next;
  const epochs = batches.map(({ epoch, base }) => ({ epoch, startOffset: base }));
  const bounds = { baseOffset: batches[0].base, endOffset, epochs, verifiedTo: endOffset };
  const parts = [...partsOf(new SegmentReader(fileOf(bytes)), bounds)];
  const found = new Set(parts.filter(({ kind }) => kind === 'batch').map(({ position }) => position));
  for (const batch of batches) {
    if (found.delete(batch.position)) assert.ok(segment.has(batch), `corrupt batch found at ${batch.base}`);
    else assert.not.ok(segment.hasIntact(batch), `batch missed at ${batch.base}`);
  }
  assert.equal([...found], [], 'foreign batches found');
}

/** Checks a batch of the repaired log against those that were written for its offsets. */
function checkRepaired(batch: Buffer, events: readonly RecoveryEvent[], fuzzed: FuzzCase): void {
  const [from, to] = [readBaseOffset(batch, 0), nextOffset(batch, 0)];
  const originals = fuzzed.written.filter(({ base, next }) => base < to && next > from);
  assert.is(originals.at(0)?.base, from, `wrong offset at ${from}`);
  if (isHole(batch, 0)) {
    const hasCopy = fuzzed.replicas
      .flat()
      .some((segment) => originals.some((each) => segment.hasIntact(each)));
    assert.ok(fuzzed.faults.length > 0 && !hasCopy, `needless loss at ${from}`);
    assert.ok(
      events.some(
        ({ action, fromOffset, toOffset }) => action === 'lost' && fromOffset <= from && to <= toOffset,
      ),
      `unreported loss at ${from}`,
    );
  } else assert.ok(batch.equals(originals[0].bytes), `wrong record at ${from}`);
  for (const { base, epoch } of fuzzed.lacksEpochs && isHole(batch, 0) ? [] : originals)
    if (base < fuzzed.checkpoint.end) assert.is(readLeaderEpoch(batch, 0), epoch, `wrong epoch at ${base}`);
}

async function checkCase(fuzzed: FuzzCase): Promise<void> {
  const { written, replicas, shutdown, checkpoint } = fuzzed;
  for (const segment of replicas.flat()) if (!segment.isMissing) checkWalk(segment);

  const [disk, ...peers] = replicas.map(diskWith);
  if (fuzzed.lacksEpochs) disk.remove(`${DIRECTORY}/${EPOCHS_FILE}`);
  const options = {
    disk,
    peers,
    mayDropUnreadable: true,
    shutdown,
    checkpoint,
  };
  const { log, opened } = await openTestLog(options);
  const batches = batchesIn(log);
  assert.ok(log.leo >= checkpoint.end, `committed offsets cut at ${log.leo}`);
  assert.equal(actionsOf((await openTestLog(options)).opened), [], 'repaired twice');

  for (const batch of batches) checkRepaired(batch, opened.events, fuzzed);
  const cut = written.find(
    (batch) => batch.base >= log.leo && replicas[0].some((segment) => segment.hasIntact(batch)),
  );
  // The one documented limit: a corrupt length looks like a kill unless the log's last batch is intact.
  const last = replicas[0][replicas[0].length - 1];
  const looksTorn = (): boolean =>
    !last.hasIntact(written[written.length - 1]) &&
    last.batches.some(
      ({ base, position, bytes }) =>
        base === log.leo && last.bytes.readInt32BE(position + 8) !== bytes.readInt32BE(8),
    );
  assert.ok(
    cut === undefined || (shutdown === 'unknown' && cut.base > log.leo) || looksTorn(),
    `needless cut at ${log.leo}`,
  );
}

async function fuzz(cases: number, create: (random: Random) => FuzzCase): Promise<void> {
  for (let seed = SEED * 10_000; seed < SEED * 10_000 + cases; seed++)
    await checkCase(create(seededRandom(seed))).catch((error: Error) => {
      error.message = `case ${seed}: ${error.message}`;
      throw error;
    });
}

test('corruption costs only batches that are intact nowhere, and changes no other', () =>
  fuzz(2 * CASES, corrupted));

test('kills and power failures leave a prefix of the log, and report no loss', () => fuzz(CASES, crashed));

test.run();
