import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { FailureDetector } from '../../../../src/engine/core/metadata/failure-detector.ts';

type Signs = readonly (readonly [id: number, heartbeatMs: number | undefined])[];

/** The result of a check of these heartbeats. */
function check(detector: FailureDetector, nowMs: number, ...signs: Signs): unknown[] {
  const { suspected, recovered: back, nextCheckMs } = detector.check(new Map(signs), nowMs);
  return [suspected, back, nextCheckMs];
}

test('a silent sender is suspected once, at the end of its session, and is back with its next heartbeat', () => {
  const detector = new FailureDetector(200, 1_000);
  assert.equal(check(detector, 0, [1, undefined], [2, undefined]), [[], [], 250]);
  assert.equal(check(detector, 250, [1, 200], [2, 90]), [[], [], 500]);
  assert.equal(check(detector, 500, [1, 400], [2, 90]), [[], [], 750]);
  assert.equal(check(detector, 750, [1, 600], [2, 90]), [[], [], 1_000]);
  // Less than a quarter of the session is left.
  assert.equal(check(detector, 1_000, [1, 1_000], [2, 90]), [[], [], 1_090]);
  assert.equal(check(detector, 1_090, [1, 1_000], [2, 90]), [[2], [], 1_290]);
  assert.equal(check(detector, 1_290, [1, 1_200], [2, 90]), [[], [], 1_490]);
  assert.equal(check(detector, 1_490, [1, 1_400], [2, 1_450]), [[], [2], 1_740]);
});

test('an early check suspects no broker whose session is not over', () => {
  const detector = new FailureDetector(200, 1_000);
  check(detector, 0, [1, 0]);
  for (const nowMs of [250, 500, 750]) check(detector, nowMs, [1, 0]);
  assert.equal(check(detector, 999, [1, 0]), [[], [], 1_000]);
});

test('the time for which the observer was blocked does not count as silence, and the time before does', () => {
  const detector = new FailureDetector(200, 1_000);
  assert.equal(check(detector, 0, [1, 0]), [[], [], 250]);
  assert.equal(check(detector, 60_000, [1, 0]), [[], [], 60_250]);
  for (const nowMs of [60_250, 60_500]) assert.equal(check(detector, nowMs, [1, 0])[0], []);
  assert.equal(check(detector, 60_750, [1, 0])[0], [1]);
});

test('a suspect stays suspected while the observer is blocked', () => {
  const detector = new FailureDetector(200, 400);
  for (const nowMs of [0, 100, 200, 300]) check(detector, nowMs, [1, 0]);
  assert.equal(check(detector, 400, [1, 0]), [[1], [], 500]);
  assert.equal(check(detector, 9_000, [1, 0]), [[], [], 9_100]);
  assert.equal(check(detector, 9_100, [1, 9_050]), [[], [1], 9_200]);
});

test('a heartbeat that is a session old when it arrives does not bring a suspect back', () => {
  const detector = new FailureDetector(200, 400);
  for (const nowMs of [0, 100, 200, 300, 400]) check(detector, nowMs, [1, 0]);
  assert.equal(check(detector, 600, [1, 150]), [[], [], 700]);
  assert.equal(check(detector, 700, [1, 650]), [[], [1], 800]);
});

test('a new sender that never sends a heartbeat is suspected at the end of its first session', () => {
  const detector = new FailureDetector(200, 400);
  check(detector, 0, [1, 0]);
  // Another incarnation in the place of the first.
  assert.equal(check(detector, 390, [2, undefined]), [[], [], 490]);
  assert.equal(check(detector, 490), [[], [], 590]);
  assert.equal(check(detector, 590, [2, undefined]), [[], [], 690]);
  for (const nowMs of [690, 790, 890]) assert.equal(check(detector, nowMs, [2, undefined])[0], []);
  assert.equal(check(detector, 990, [2, undefined])[0], [2]);
});

test('a check without a new heartbeat continues the silence', () => {
  const detector = new FailureDetector(200, 400);
  check(detector, 0, [1, undefined]);
  check(detector, 100, [1, 60]);
  for (const nowMs of [200, 300, 400]) assert.equal(check(detector, nowMs, [1, undefined])[0], []);
  assert.equal(check(detector, 460, [1, undefined]), [[1], [], 560]);
});

test('senders that fall silent together get a second session, and one that is silent alone does not', () => {
  const detector = new FailureDetector(200, 1_000);
  check(detector, 0, [1, 0], [2, 0]);
  for (const nowMs of [250, 500, 750]) check(detector, nowMs, [1, 0], [2, 100]);
  assert.equal(check(detector, 1_000, [1, 0], [2, 100]), [[], [], 1_100]);
  assert.equal(check(detector, 1_100, [1, 0], [2, 100]), [[], [], 1_300]);
  // One of them is heard again, so the other one hangs.
  assert.equal(check(detector, 1_300, [1, 0], [2, 1_250])[0], [1]);
  for (const nowMs of [1_500, 1_700, 1_900, 2_100, 2_300, 2_500, 2_700, 2_900, 3_100])
    assert.equal(check(detector, nowMs, [1, 0], [2, 1_250])[0], []);
  assert.equal(check(detector, 3_250, [1, 0], [2, 1_250])[0], [2]);
});

test('a sender that dates its heartbeat ahead has a whole session from that time, even if it beats earlier', () => {
  const detector = new FailureDetector(200, 1_000);
  assert.equal(check(detector, 0, [1, 1_800]), [[], [], 2_050]);
  for (const nowMs of [2_050, 2_300]) assert.equal(check(detector, nowMs, [1, 100]), [[], [], nowMs + 250]);
  assert.equal(check(detector, 2_550, [1, 100]), [[], [], 2_800]);
  assert.equal(check(detector, 2_800, [1, 100]), [[1], [], 3_000]);
});

test.run();
