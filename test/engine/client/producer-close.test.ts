import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { outcomeOf } from './error-assertions.ts';
import { nextIteration, ProducerBench } from './producer-fixtures.ts';

test('a second close waits for buffered records too', async () => {
  const bench = new ProducerBench();
  const last = bench.producer.send('t', { value: 'last' });
  void bench.producer.close();
  let closed = false;
  const second = bench.producer.close().then(() => {
    closed = true;
  });
  await nextIteration();
  assert.is(closed, false);
  await bench.reconcileAll();
  await Promise.all([second, last]);
});

test('flush and close wait for a record whose topic is still being looked up', async () => {
  const bench = new ProducerBench();
  bench.isKnown = false;
  const send = outcomeOf(bench.producer.send('t', { value: 'v' }));
  const closed = bench.producer.close();
  await bench.reconcileAll();
  await closed;
  assert.equal(await send, { partition: 0, offset: 0 });
});

test.run();
