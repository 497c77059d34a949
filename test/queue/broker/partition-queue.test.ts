import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { later } from '../../../src/engine/common/wall-time.ts';
import { JobState } from '../../../src/queue/protocol/queues.ts';
import { leadAnew, withQueue } from './queue-fixtures.ts';

const HOUR_MS = 3_600_000;

for (const [direction, stepMs] of [
  ['forwards', HOUR_MS],
  ['back', -HOUR_MS],
] as const) {
  test(`a delay lasts as long as it should although the wall clock is set an hour ${direction}`, () =>
    withQueue(async (stage) => {
      const { clock } = stage;
      const worker = stage.worker();
      clock.advance(2 * HOUR_MS);
      const isDueIn = async (delayMs: number): Promise<void> => {
        clock.advance(delayMs - 200);
        assert.equal(await worker.receive(), []);
        clock.advance(200);
        assert.is((await worker.receive()).length, 1);
      };
      await stage.send([{ value: 'sent before the first worker came', delayMs: 2_000 }]);
      clock.advance(1_000);
      clock.step(stepMs);
      await isDueIn(1_000);
      await stage.send([{ value: 'sent after the step', delayMs: 2_000 }]);
      await isDueIn(2_000);
      await stage.send([{ value: 'sent before the next step', delayMs: 2_000 }]);
      assert.equal(await worker.receive(), []);
      clock.step(-stepMs);
      clock.advance(1_000);
      leadAnew(stage);
      await isDueIn(1_000);
    }));

  test(`a failed job is tried after its delay although the wall clock is set an hour ${direction}`, () =>
    withQueue(async (stage) => {
      const { clock } = stage;
      const worker = stage.worker();
      clock.advance(2 * HOUR_MS);
      await stage.send(['a']);
      await worker.settle(await worker.receive(), 'RETRY', 2_000);
      clock.step(stepMs);
      clock.advance(200);
      const [{ untilMs }] = (await worker.list(JobState.DELAYED)).jobs;
      assert.equal(untilMs, later(clock.wallClock(), 1_800));
      clock.advance(800);
      leadAnew(stage);
      assert.equal(await worker.receive(), []);
      clock.advance(1_000);
      assert.is((await worker.receive()).length, 1);
    }));
}

test.run();
