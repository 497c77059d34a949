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

test.run();
