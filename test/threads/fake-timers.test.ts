import timers from 'node:timers';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { numbered } from '../cluster/helpers.ts';
import { withCluster } from './fixtures.ts';

const TIMERS = ['clearInterval', 'clearTimeout', 'setImmediate', 'setInterval', 'setTimeout'] as const;

/** Replaces what jest, vitest and node:test replace, with fakes that stand still. */
async function withFrozenTime(run: () => Promise<void>): Promise<void> {
  const fakes: [object, string, unknown][] = [
    ...TIMERS.flatMap((name): [object, string, unknown][] => [
      [globalThis, name, () => ({ ref: () => undefined, unref: () => undefined })],
      [timers, name, () => ({ ref: () => undefined, unref: () => undefined })],
    ]),
    [globalThis, 'queueMicrotask', () => undefined],
    [globalThis, 'Date', { now: () => 0 }],
    [performance, 'now', () => 0],
  ];
  const originals = fakes.map(([owner, name]) => Object.getOwnPropertyDescriptor(owner, name));
  for (const [owner, name, value] of fakes)
    Object.defineProperty(owner, name, { value, configurable: true, writable: true });
  try {
    await run();
  } finally {
    for (const [index, [owner, name]] of fakes.entries()) {
      const original = originals[index];
      if (original === undefined) Reflect.deleteProperty(owner, name);
      else Object.defineProperty(owner, name, original);
    }
  }
}

test('a cluster works while the timers and clocks of the process are fakes', async () => {
  const startedMs = Date.now();
  await withFrozenTime(() =>
    withCluster({}, async (cluster) => {
      await cluster.producer().sendBatch('t', numbered(100));
      const { records } = await cluster.read('t', { partition: 0, offset: 0 });
      assert.is(records.length, 100);
      assert.ok(records[0].timestamp >= startedMs);
      // Nothing more comes, so only a timer can end this read.
      const { records: more } = await cluster.read('t', { partition: 0, offset: 100, waitMs: 20 });
      assert.is(more.length, 0);
      // A producer with a batch in flight sends the next batch from the event loop.
      const producer = cluster.producer();
      let keys = 0;
      const call = async (): Promise<void> => {
        for (const record of numbered(20)) await producer.send('u', { ...record, key: `${keys++}` });
      };
      await cluster.admin.createTopic('u', { partitions: 3 });
      await Promise.all(Array.from({ length: 8 }, call));
    }),
  );
});

test.run();
