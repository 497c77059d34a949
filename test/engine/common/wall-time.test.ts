import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { SteadyClock, sinceEpochMs, wallTime } from '../../../src/engine/common/wall-time.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';

const HOUR_MS = 3_600_000;

test('a time that was written down cannot be compared with one to wait for', () => {
  const clock = new FakeClock();
  const written = clock.wallClock();
  const now = clock.nowMs();
  // @ts-expect-error
  assert.ok(written > now);
  // @ts-expect-error
  assert.ok(written - now > 0);
  // @ts-expect-error
  const wrong: typeof written = now;
  assert.ok(sinceEpochMs(wrong) >= 0);
});

test('times mean what they did when they were written, however often the wall clock is set', () => {
  const clock = new FakeClock();
  clock.step(24 * HOUR_MS);
  const steady = new SteadyClock(clock);
  const written: (readonly [time: ReturnType<typeof clock.wallClock>, ms: number])[] = [];
  const note = (): void => {
    written.push([clock.wallClock(), steady.nowMs()]);
    clock.lag(10_000);
    steady.tick();
  };
  for (const hours of [0, 1, -3, 24, -1]) {
    clock.step(hours * HOUR_MS);
    steady.tick();
    note();
    note();
    for (const [time, ms] of written) assert.is(steady.fromWall(time), ms);
    assert.equal(steady.toWall(steady.nowMs()), clock.wallClock());
  }
});

test('a thread that is preempted at the start does not lag behind the wall clock', () => {
  let [nowMs, preemptionMs] = [0, 3];
  const wallClock = () => {
    const time = wallTime(HOUR_MS + nowMs);
    [nowMs, preemptionMs] = [nowMs + preemptionMs, 0];
    return time;
  };
  assert.is(new SteadyClock({ nowMs: () => nowMs, wallClock }).nowMs(), HOUR_MS + nowMs);
});

test('what was written before the start counts by the wall clock, and nothing was written in the future', () => {
  const clock = new FakeClock();
  clock.step(24 * HOUR_MS);
  const steady = new SteadyClock(clock);
  const wallMs = sinceEpochMs(clock.wallClock());
  assert.is(steady.fromWall(wallTime(wallMs - HOUR_MS)), steady.nowMs() - HOUR_MS);
  assert.is(steady.fromWall(wallTime(wallMs + HOUR_MS)), steady.nowMs());
  assert.is(steady.fromWall(wallTime(-1)), -1);
});

test('a thread that is interrupted between reading two clocks does not take that for a step', () => {
  const clock = new FakeClock();
  const steady = new SteadyClock(clock);
  const { wallClock } = clock;
  clock.wallClock = () => {
    clock.lag(1_000);
    return wallClock.call(clock);
  };
  assert.is(steady.tick(), 0);
});

test.run();
