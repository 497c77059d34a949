// Compaction of real files, which the background pool does while the brokers append and serve reads.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { text } from '../cluster/helpers.ts';
import { until, withCluster } from './fixtures.ts';

const KEYS = 50;
const maintenance = { intervalMs: 50, compactionBytesPerSecond: 1 << 30 };
const topicConfig = {
  'cleanup.policy': 'compact',
  'segment.bytes': 32_768,
  'min.cleanable.dirty.ratio': 0.1,
} as const;

test('every replica is compacted under load, and always has the last value of each key', () =>
  withCluster({ durability: 'os', maintenance, topicConfig }, async (cluster) => {
    const producer = cluster.producer();
    let sent = 0;
    await until(
      'every replica has dropped most records',
      async () => {
        const value = `${sent}`.padEnd(100, '.');
        await producer.sendBatch(
          't',
          Array.from({ length: KEYS }, (_, key) => ({ key: `${key}`, value })),
        );
        sent += KEYS;
        let mostKept = 0;
        for (const broker of [1, 2, 3]) {
          const last = new Map<string | null, string | null>();
          let kept = 0;
          for (let offset = 0; offset < sent; ) {
            const { records, nextOffset } = await cluster.read('t', { partition: 0, offset, broker });
            for (const record of records) last.set(text(record.key), text(record.value));
            kept += records.length;
            offset = nextOffset;
          }
          assert.equal([...last.values()], new Array(KEYS).fill(value));
          mostKept = Math.max(mostKept, kept);
        }
        return sent >= 3_000 && mostKept < sent / 3;
      },
      50_000,
    );
    assert.equal(cluster.recovery, []);
  }));

test.run();
