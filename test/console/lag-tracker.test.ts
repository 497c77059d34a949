import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LagTracker } from '../../src/console/lag-tracker.ts';
import { yieldToEventLoop } from '../../src/engine/platform/clock.ts';
import { FakeClock } from '../engine/coordinator/environment-fixtures.ts';

type Position = readonly [offset: number, lag: number];

/** Measures a group once for each list of its partitions, and returns whether its lag counts as growing in the end. */
function isReported(...measurements: Position[][]): Promise<boolean> {
  return isReportedWhileReading([], measurements);
}

/** The group has one member for each of `topics`. */
async function isReportedWhileReading(topics: string[], measurements: Position[][]): Promise<boolean> {
  const clock = new FakeClock();
  const describe = async () => ({
    members: topics.map((topic) => ({
      memberId: topic,
      instanceId: null,
      clientId: '',
      partitions: [{ topic, partition: 0 }],
    })),
    partitions: (measurements.shift() ?? []).map(([offset, lag], partition) => ({
      topic: 't',
      partition,
      offset,
      lag,
    })),
  });
  const tracker = new LagTracker(async () => [{ group: 'g' }], describe, clock);
  while (measurements.length > 0) {
    clock.advance(15_000);
    tracker.growing();
    await yieldToEventLoop();
  }
  return tracker.growing().length > 0;
}

test('a group that is slow, has never committed, or is stuck in one partition is reported', async () => {
  assert.ok(await isReported([[0, 100]], [[50, 150]]));
  assert.ok(await isReported([[-1, 10]], [[-1, 20]]));
  assert.ok(
    await isReported(
      [
        [0, 10],
        [0, 10],
      ],
      [
        [0, 20],
        [9_000, 0],
      ],
    ),
  );
});

test('a group is not reported if it keeps up, catches up, or its lag was unknown or only a marker', async () => {
  assert.not.ok(await isReported([[0, 100]], [[900, 150]]));
  assert.not.ok(await isReported([[0, 100]], [[50, 150]], [[120, 140]]));
  assert.not.ok(await isReported([[0, -1]], [[0, 50]]));
  assert.not.ok(await isReported([[5, 1]], [[5, 3]]));
});

test('a running group is reported only for the topics that it still reads', async () => {
  assert.ok(await isReportedWhileReading(['t'], [[[0, 10]], [[0, 20]]]));
  assert.not.ok(await isReportedWhileReading(['other'], [[[0, 10]], [[0, 20]]]));
});

test.run();
