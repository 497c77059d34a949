// One call that affects many jobs must not take a caller's mistake for an instruction about all of them.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster } from '../../src/index.ts';

const cluster = await Cluster.start({ brokers: 1, durability: 'memory' });
test.after(() => cluster.close());

test('a filter with an undefined field is rejected, and changes no job', async () => {
  const queue = cluster.queue('filters');
  await queue.sendBatch([{ value: 1, key: 'ada' }, { value: 2 }]);
  for (const filter of [{ key: undefined }, { state: 'waiting', name: undefined }] as const) {
    assert.is(await queue.remove(filter).catch(({ code }) => code), 'INVALID_ARGUMENT');
    assert.is(await queue.cancel(filter).catch(({ code }) => code), 'INVALID_ARGUMENT');
  }
  assert.is(await queue.remove({}), 2);
});

const error = new Error('not stored');
for (const [index, { what, returned, states }] of [
  { what: 'one element per job', returned: [error, 'stored'], states: ['failed', 'completed'] },
  { what: 'too few elements, with an Error', returned: [error], states: ['failed', 'failed'] },
  { what: 'an Error', returned: error, states: ['failed', 'failed'] },
  { what: 'too few elements, without an Error', returned: ['a row'], states: ['completed', 'completed'] },
].entries())
  test(`if a batch handler returns ${what}, its jobs are ${states.join(' and ')}`, async () => {
    const queue = cluster.queue(`batch-${index}`, { attempts: 1 });
    const ids = await queue.sendBatch([{ value: 1 }, { value: 2 }]);
    queue.processBatch(() => returned).on('failed', () => undefined);
    await queue.idle();
    assert.equal(await Promise.all(ids.map(async (id) => (await queue.get(id))?.state)), states);
  });

test("a list with the order 'newest' is the reverse of the default, across states and pages", async () => {
  const queue = cluster.queue<number>('newest');
  const values = Array.from({ length: 600 }, (_, value) => value);
  await queue.sendBatch(values.map((value) => ({ value, delayMs: value % 3 === 0 ? 3_600_000 : 0 })));
  const first = await queue.list({ order: 'newest', limit: 250 });
  const rest = await queue.list({ order: 'newest', limit: 1_000, after: first.at(-1) });
  const listed = [...first, ...rest].map(({ value }) => value);
  assert.equal(listed, values.reverse());
});

test.run();
