// Which segments are checked, and when. The pool is a fake that records its requests.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { BrokerContext } from '../../../../src/engine/broker/broker-services.ts';
import type { CorruptSegments } from '../../../../src/engine/broker/storage/corrupt-segments.ts';
import { LogScrubber } from '../../../../src/engine/broker/storage/log-scrubber.ts';
import { segmentLogOf } from '../../../../src/engine/broker/storage/replica-loader.ts';
import { topicConfig } from '../../../../src/engine/common/config.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import type { SegmentLog } from '../../../../src/engine/log/segments/segment-log.ts';
import type { BackgroundClient } from '../../../../src/engine/pool/background-client.ts';
import { FakeClock } from '../../coordinator/environment-fixtures.ts';
import { withDirectory } from '../../data-directory/directory-fixtures.ts';
import { withBrokers } from '../broker-fixtures.ts';

const INTERVAL_MS = 60_000;
const REST_MS = 50;

interface Scene {
  readonly clock: FakeClock;
  readonly log: SegmentLog;
  /** The base offsets of the checked segments. */
  readonly checked: number[];
  busy: boolean;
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
      const assigned = { info, topicId: 'AAAAAAAAAAAAAAAAAAAAAA', config, isKept: false };
      await brokers.get(1).assign([assigned], new Map());
      const replica: Replica = brokers.replica(1, 0);
      const log = segmentLogOf(replica) as SegmentLog;
      const checked: number[] = [];
      const background = {
        run: (request: { segment: { baseOffset: number } }) => {
          checked.push(request.segment.baseOffset);
          return Promise.resolve(undefined);
        },
      } as unknown as BackgroundClient;
      const context = {
        id: 1,
        clock,
        replicas: [replica],
        logs: { handleError: assert.unreachable },
      } as unknown as BrokerContext;
      const settings = {
        intervalMs: 1,
        compactionBytesPerSecond: 1,
        scrubBytesPerSecond: 1,
        scrubIntervalMs: INTERVAL_MS,
      };
      const corruptSegments = { isReported: () => false } as unknown as CorruptSegments;
      const tools = {
        root: path,
        background,
        settings,
        corruptSegments,
      };
      const scrubber = new LogScrubber(context, tools);
      const scene: Scene = {
        clock,
        log,
        checked,
        busy: false,
        check: async (rests) => {
          scrubber.start(() => scene.busy);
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
      for (const segment of log.sealed) segment.isRecent = false;
      try {
        await run(scene);
      } finally {
        await scrubber.close();
      }
    });
  });
}

test('sealed segments are checked one by one, the oldest first, and the active one is not', () =>
  withScrubber(async ({ log, checked, check }) => {
    assert.is(log.segments.length, 6);
    await check(8);
    assert.equal(checked, [0, 1, 2, 3, 4]);
  }));

test('none is checked twice in an interval, and a new one only after it', () =>
  withScrubber(async ({ checked, clock, check, append }) => {
    await check(1);
    await append(1);
    await check(8);
    assert.equal(checked, [0, 1, 2, 3, 4]);
    clock.advance(INTERVAL_MS);
    await check(8);
    assert.equal(checked, [0, 1, 2, 3, 4, 0, 1, 2, 3, 4, 5]);
  }));

test('segments of a busy log are checked once it is free', () =>
  withScrubber(async (scene) => {
    await scene.check(1);
    scene.busy = true;
    await scene.check(3);
    assert.equal(scene.checked, [0, 1]);
    scene.busy = false;
    await scene.check(8);
    assert.equal(scene.checked, [0, 1, 2, 3, 4]);
  }));

test('segments that were removed or reopened since they became due are skipped', () =>
  withScrubber(async ({ log, checked, check }) => {
    await check(1);
    log.truncateTo(4);
    await check(8);
    assert.equal(checked, [0, 1, 2]);
  }));

test.run();
