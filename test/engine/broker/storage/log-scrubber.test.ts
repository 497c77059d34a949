// Which segments are checked, and when. The checks are fakes that record their segments.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerContext } from '../../../../src/engine/broker/broker-services.ts';
import type { CorruptSegments } from '../../../../src/engine/broker/storage/corrupt-segments.ts';
import { LogScrubber } from '../../../../src/engine/broker/storage/log-scrubber.ts';
import { type ReplicaLoader, segmentLogOf } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import type { RepairTask } from '../../../../src/engine/log/recovery/repair.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';
import { withBrokers } from '../broker-fixtures.ts';

const INTERVAL_MS = 120_000;
const REST_MS = 50;

interface Scene {
  readonly clock: FakeClock;
  readonly log: SegmentLog;
  /** The base offsets of the checked segments. */
  readonly checked: number[];
  readonly scrubber: LogScrubber;
  /** Starts the scrubber, and lets so many of its pauses pass. */
  check(rests: number): Promise<void>;
  append(batches: number): Promise<void>;
}

/** A log of six segments with one batch each. The last one is active. */
async function withScrubber(run: (scene: Scene) => Promise<void>): Promise<void> {
  await withDirectory(async (path) => {
    const clock = new FakeClock();
    const logDirOf = () => ({ path, isTemporary: false });
    await withBrokers({ count: 1, durability: 'os', logDirOf, clock }, async (brokers) => {
      const info = { id: 0, topic: 't', partition: 0, replicas: [1], isr: [1], leader: 1, epoch: 0 };
      const config = topicConfig({ 'segment.bytes': 16_384 });
      const assigned = { info, topicId: 'AAAAAAAAAAAAAAAAAAAAAA', config, isExisting: false };
      await brokers.get(1).assign([assigned], new Map());
      const replica: Replica = brokers.replica(1, 0);
      const log = segmentLogOf(replica) as SegmentLog;
      const checked: number[] = [];
      const scrub = async ({ bounds }: RepairTask): Promise<boolean> => {
        checked.push(bounds.baseOffset);
        return false;
      };
      const loader = { disk: log.files, tasksFor: async () => ({ scrub }) } as unknown as ReplicaLoader;
      const context = {
        id: 1,
        clock,
        heldReplicas: new Set([replica]),
        logs: { handleError: assert.unreachable },
      } as unknown as BrokerContext;
      const settings = {
        intervalMs: 1,
        compactionBytesPerSecond: 1,
        scrubBytesPerSecond: 1,
        scrubIntervalMs: INTERVAL_MS,
      };
      const scrubber = new LogScrubber(context, { loader, settings, corruptSegments: {} as CorruptSegments });
      const scene: Scene = {
        clock,
        log,
        checked,
        scrubber,
        check: async (rests) => {
          scrubber.start();
          for (let n = 0; n <= rests; n++) {
            for (let iteration = 0; iteration < 10; iteration++) await Promise.resolve();
            if (n < rests) clock.advance(REST_MS);
          }
        },
        append: async (batches) => {
          for (let n = 0; n < batches; n++) brokers.append(0, 1, 12_000);
          await brokers.settle();
        },
      };
      await scene.append(6);
      // After a start no segment is recent.
      for (const segment of log.segments) segment.isRecent = false;
      try {
        await run(scene);
      } finally {
        const closed = scrubber.close();
        clock.advance(REST_MS);
        await closed;
      }
    });
  });
}

test('segments are checked one by one, from the oldest to the active one', () =>
  withScrubber(async ({ log, checked, check }) => {
    assert.is(log.segments.length, 6);
    await check(8);
    assert.equal(checked, [0, 1, 2, 3, 4, 5]);
  }));

test('none is checked twice in an interval, and a new one only after it', () =>
  withScrubber(async ({ checked, clock, check, append }) => {
    await check(1);
    await append(1);
    await check(8);
    assert.equal(checked, [0, 1, 2, 3, 4, 5]);
    clock.advance(INTERVAL_MS);
    await check(8);
    assert.equal(checked, [0, 1, 2, 3, 4, 5, 0, 1, 2, 3, 4, 5, 6]);
  }));

test('a log in which a gap was found is due at once, but at most once a minute', () =>
  withScrubber(async ({ log, scrubber, clock, checked, check }) => {
    await check(8);
    for (let gap = 0; gap < 2; gap++) {
      scrubber.hurry(log);
      await check(8);
      assert.is(checked.length, 12);
    }
    clock.advance(60_000);
    await check(8);
    assert.is(checked.length, 18);
  }));

test('segments that were removed since they became due are skipped', () =>
  withScrubber(async ({ log, checked, check }) => {
    await check(1);
    log.committed = 4;
    log.truncateTo(4);
    await check(8);
    assert.equal(checked, [0, 1, 2, 3]);
  }));

test.run();
