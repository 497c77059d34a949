import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { RecordLoop } from '../../../src/groups/client/consumer.ts';

/** Two batches, and a list of what happens to them. */
function loopOf(batches: readonly (readonly number[])[]): { loop: RecordLoop<number>; log: string[] } {
  const log: string[] = [];
  function* recordsOf(batch: readonly number[]): Generator<number, void, undefined> {
    let n = 0;
    try {
      for (; n < batch.length; n++) {
        if (batch[n] < 0) throw new Error('cannot be decoded');
        yield batch[n];
        log.push(`done ${batch[n]}`);
      }
    } finally {
      if (n < batch.length) log.push(`back ${batch.slice(n)}`);
    }
  }
  async function* all(): AsyncGenerator<Generator<number, void, undefined>, void, undefined> {
    try {
      for (const batch of batches) yield recordsOf(batch);
    } finally {
      log.push('end');
    }
  }
  return { loop: new RecordLoop(all()), log };
}

test('a record is done when the next one is asked for', async () => {
  const { loop, log } = loopOf([[1, 2], [], [3]]);
  for await (const record of loop) log.push(`got ${record}`);
  assert.equal(log, ['got 1', 'done 1', 'got 2', 'done 2', 'got 3', 'done 3', 'end']);
  assert.equal(await loop.next(), { done: true, value: undefined });
});

test('break gives back the present record and those after it', async () => {
  const { loop, log } = loopOf([[1, 2, 3], [4]]);
  for await (const record of loop) if (record === 2) break;
  assert.equal(log, ['done 1', 'back 2,3', 'end']);
});

test('an error of a record ends the loop', async () => {
  const { loop, log } = loopOf([[1, -1, 3], [4]]);
  const got: number[] = [];
  const reading = (async () => {
    for await (const record of loop) got.push(record);
  })();
  const error = await reading.then(
    () => undefined,
    (cause: Error) => cause,
  );
  assert.instance(error, Error);
  assert.equal(got, [1]);
  assert.equal(log, ['done 1', 'back -1,3', 'end']);
});

test('calls that do not wait for each other get all records in order', async () => {
  const { loop } = loopOf([[1, 2], [3], [4, 5]]);
  const results = await Promise.all(Array.from({ length: 6 }, () => loop.next()));
  assert.equal(
    results.map(({ value }) => value),
    [1, 2, 3, 4, 5, undefined],
  );
});

test.run();
