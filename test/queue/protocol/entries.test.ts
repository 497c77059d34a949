import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { matchesCrc, writeBaseOffset } from '../../../src/engine/log/batch/record-batch.ts';
import { IndexedJob } from '../../../src/queue/core/job.ts';
import { parseJobOptions } from '../../../src/queue/core/job-options.ts';
import { EntryWriter, hasEntries } from '../../../src/queue/protocol/entries.ts';
import { TEST_SEED } from '../../engine/log/batch/record-batch-fixtures.ts';
import { readEntries } from './read-entries.ts';

const WALL_MS = Date.UTC(2027, 0, 1);
const NOW_MS = 1_000;
const OFFSET = 7;

/** The entries of `sample()`. If they change, old logs no longer replay, so QUEUE_FORMAT has to change too. */
const GOLDEN = [
  'ff002f172282e0e1e003630a000180a0dba34104c3a9020604e807000001026b1c7b227072696f72697479223a327d76616c7565',
  'ff0029dc7e169adce4d54b04020c80a0dba34104c3a90406040b02040c0277081070726f67726573733530',
  'ff0018b4b54a7b0000000000040680a0dba34108676f6e65',
  'ff001b2ebd566c09087e7d08060180a0dba3410c7061757365641274727565',
];

function batchOf(write: (writer: EntryWriter) => void, offset = OFFSET): Buffer {
  const writer = new EntryWriter();
  writer.open(offset, NOW_MS, WALL_MS, WALL_MS - NOW_MS);
  write(writer);
  const batch = Buffer.from(writer.close(TEST_SEED));
  writeBaseOffset(batch, 0, offset);
  return batch;
}

function sample(value: Uint8Array = Buffer.from('value')): Buffer {
  return batchOf((writer) => {
    const job = new IndexedJob('é', 'k', parseJobOptions('{"priority":2}'));
    Object.assign(job, { state: 'delayed', sequence: 3, firstSequence: 1, timeMs: NOW_MS + 500 });
    writer.job(job, undefined, undefined, value);
    const lease = { worker: 'w', number: 4, key: 'k', job };
    Object.assign(job, { state: 'running', timeMs: NOW_MS - 6 });
    Object.assign(job.ensureHistory(), { failures: 1, stalls: 2, startedMs: NOW_MS - 6, lease });
    writer.job(job, 'progress', 'progress', Buffer.from('50'));
    writer.remove('gone', 'removed');
    writer.put('paused', Buffer.from('true'), NOW_MS + 9);
  });
}

test('the entries of a batch are read as they were written', () => {
  const batch = sample();
  assert.ok(matchesCrc(batch, 0) && hasEntries(batch, 0));
  const entries = readEntries(batch);
  assert.equal(
    entries.map(({ kind, event, name, content, writtenAt }) => [
      kind,
      event,
      name,
      String(content),
      writtenAt,
    ]),
    [
      ['add', undefined, 'é', 'value', WALL_MS],
      ['update', 'progress', 'é', '50', WALL_MS],
      ['remove', 'removed', 'gone', '', WALL_MS],
      ['put', undefined, 'paused', 'true', WALL_MS],
    ],
  );
  assert.equal(JSON.parse(JSON.stringify([entries[0].job, entries[1].job, entries[3].lifetimeMs])), [
    {
      state: 'delayed',
      sequence: 3,
      firstSequence: 1,
      timeMs: 500,
      failures: 0,
      stalls: 0,
      lease: 0,
      key: 'k',
      options: '{"priority":2}',
    },
    {
      state: 'running',
      sequence: 3,
      firstSequence: 1,
      timeMs: -6,
      failures: 1,
      stalls: 2,
      sinceStartMs: 6,
      worker: 'w',
      lease: 4,
      part: 'progress',
    },
    9,
  ]);
});

test('the format of entries has not changed', () => {
  const batch = sample();
  const entries = readEntries(batch).map(({ position, bytes }) =>
    batch.toString('hex', position, position + bytes),
  );
  assert.equal(entries, GOLDEN);
});

test('the entry of a first run has how long its job had waited', () => {
  const batch = batchOf((writer) => {
    const job = new IndexedJob('a', undefined, parseJobOptions('{}'));
    Object.assign(job, { state: 'running', sequence: 3, firstSequence: 3, timeMs: NOW_MS });
    const lease = { worker: 'w', number: 4, key: undefined, job };
    Object.assign(job.ensureHistory(), { startedMs: NOW_MS, firstDueMs: NOW_MS - 70, lease });
    writer.job(job, undefined, 'progress', Buffer.from('50'));
  });
  const [{ job, position, bytes }] = readEntries(batch);
  assert.equal([job?.entries, job?.waitedMs], [undefined, 70]);
  assert.is(
    batch.toString('hex', position, position + bytes),
    'ff002bc40810e4dce4d54b04020180a0dba3410261040600000000000277081070726f6772657373008c013530',
  );
});

/** Flips each bit of each entry, and checks that exactly that entry or its content is reported as corrupt. */
function assertCorruptionIsContained(batch: Buffer): void {
  const intact = readEntries(batch);
  for (const [index, hit] of intact.entries())
    for (let bit = 8 * hit.position; bit < 8 * (hit.position + hit.bytes); bit++) {
      batch[bit >> 3] ^= 1 << (bit & 7);
      const entries = readEntries(batch);
      batch[bit >> 3] ^= 1 << (bit & 7);
      const [{ kind, position, bytes, content }] = entries.splice(index, 1);
      const isInContent = bit >> 3 >= hit.position + hit.bytes - (hit.content as Buffer).length;
      assert.equal(
        [kind, position, bytes, content],
        [isInContent ? hit.kind : 'corrupt', hit.position, hit.bytes, undefined],
      );
      assert.is(JSON.stringify(entries), JSON.stringify(intact.filter((entry) => entry !== hit)));
    }
}

test('a flipped bit costs only the entry that it hits', () => assertCorruptionIsContained(sample()));

test("a job's value that contains a valid entry is not taken for one", () => {
  const forged = batchOf((writer) => writer.remove('victim', 'removed'));
  const [{ position, bytes }] = readEntries(forged);
  assertCorruptionIsContained(sample(forged.subarray(position, position + bytes)));
});

test.run();
