import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Arena } from '../../../src/engine/shared/arena.ts';
import { HEARTBEAT_BYTES, Heartbeat } from '../../../src/engine/shared/heartbeat.ts';

function newHeartbeat(): Heartbeat {
  const arena = new Arena();
  return new Heartbeat(arena, arena.allocate(HEARTBEAT_BYTES));
}

test('the time of the last beat is exact to the millisecond, and undefined before the first beat', () => {
  const heartbeat = newHeartbeat();
  assert.is(heartbeat.lastBeatMs(5_000), undefined);
  heartbeat.beat(5_000.75);
  assert.is(heartbeat.lastBeatMs(5_200.5), 5_000);
  heartbeat.beat(0.25);
  assert.is(typeof heartbeat.lastBeatMs(1), 'number');
});

test('the time of a beat stays right when its word wraps around, however long the machine has run', () => {
  const heartbeat = newHeartbeat();
  for (const startMs of [2 ** 31 - 100, 2 ** 32 - 100, 400 * 24 * 3_600_000]) {
    heartbeat.beat(startMs);
    assert.is(heartbeat.lastBeatMs(startMs + 3_000), startMs);
  }
});

test.run();
