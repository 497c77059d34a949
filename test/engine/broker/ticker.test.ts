import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Ticker } from '../../../src/engine/broker/ticker.ts';
import { FakeClock } from '../coordinator/environment-fixtures.ts';

/** Records the times of the ticks and the dates of their heartbeats, counted from the start. */
function startTicker(isBusy: boolean): {
  clock: FakeClock;
  ticker: Ticker;
  ticks: number[];
  beats: number[];
} {
  const clock = new FakeClock();
  const startMs = clock.nowMs();
  const ticks: number[] = [];
  const beats: number[] = [];
  const heartbeat = { beat: (atMs: number) => void beats.push(atMs - startMs) };
  const ticker = new Ticker(clock, heartbeat, { record: () => undefined }, () => {
    ticks.push(clock.nowMs() - startMs);
    return isBusy;
  });
  return { clock, ticker, ticks, beats };
}

test('an idle broker ticks rarely, and dates each heartbeat so that the next is on time', () => {
  const { clock, ticks, beats } = startTicker(false);
  clock.advance(5_000);
  assert.equal(ticks, [200, 400, 2_400, 4_400]);
  assert.equal(beats, [0, 200, 2_200, 4_200, 6_200]);
});

test('an idle broker ticks before its loop runs, and then at the short interval', () => {
  const { clock, ticker, ticks } = startTicker(false);
  clock.advance(1_000);
  ticker.markActive();
  assert.equal(ticks, [200, 400, 1_000]);
  ticker.markActive();
  clock.advance(2_000);
  assert.equal(ticks.slice(3), [1_200, 1_400]);
});

test('a broker with something to time out keeps the short interval', () => {
  const { clock, ticks, beats } = startTicker(true);
  clock.advance(800);
  assert.equal(ticks, [200, 400, 600, 800]);
  assert.equal(beats, [0, ...ticks]);
});

test.run();
