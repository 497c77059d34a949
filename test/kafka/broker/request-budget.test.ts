import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { DEFAULT_QUEUED_REQUEST_BYTES } from '../../../src/engine/common/limits.ts';
import {
  MAX_WAITING_CHECKS,
  RequestBudget,
  type Reservation,
  STALL_CHECK_INTERVAL_MS,
} from '../../../src/kafka/broker/request-budget.ts';
import { MAX_REQUEST_BYTES } from '../../../src/kafka/limits.ts';
import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import * as fc from '../../tools/fast-check.ts';

const MIB = 1 << 20;

function setUp(capacityBytes = DEFAULT_QUEUED_REQUEST_BYTES) {
  const clock = new FakeClock();
  const budget = new RequestBudget(capacityBytes, clock);
  /** Opens a connection that announces a request. */
  const announce = (bytes: number, clientHost = '/1', principal = 'User:alice') => {
    const client = {
      principal,
      clientHost,
      progressBytes: 0,
      isWaitingForBroker: false,
      isClosed: false,
      onGranted: () => undefined,
      onStalled: () => {
        client.isClosed = true;
        budget.release(reservation);
      },
    };
    const reservation: Reservation = budget.reserve(client, bytes);
    return Object.assign(client, { reservation });
  };
  return { clock, budget, announce };
}

test('reservations stay within the budget, and all are granted in the end', () => {
  const step = fc.record({ mib: fc.integer({ min: 1, max: 16 }), host: fc.nat(3), release: fc.nat(20) });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      const { budget, announce } = setUp(32 * MIB);
      const open: Reservation[] = [];
      for (const { mib, host, release } of steps) {
        open.push(announce(mib * MIB, `/${host}`).reservation);
        for (const each of open.splice(release, 1)) budget.release(each);
        assert.ok(open.reduce((sum, { isGranted, bytes }) => sum + (isGranted ? bytes : 0), 0) <= 32 * MIB);
      }
      while (open.length > 0) {
        const at = open.findIndex(({ isGranted }) => isGranted);
        assert.is.not(at, -1);
        budget.release(open.splice(at, 1)[0]);
      }
      assert.is(budget.utilization, 0);
    }),
  );
});

test('the largest request fits the smallest budget', () => {
  assert.ok(setUp(1).announce(MAX_REQUEST_BYTES).reservation.isGranted);
});

test("one client's requests leave memory for other users and other addresses", () => {
  const { announce } = setUp();
  for (const bytes of [MAX_REQUEST_BYTES, MIB]) for (let n = 0; n < 300; n++) announce(bytes);
  assert.ok(announce(MIB, '/2').reservation.isGranted);
  assert.ok(announce(MIB, '/1', 'User:bob').reservation.isGranted);
});

test('a stream of smaller requests does not starve a large one', () => {
  const { budget, announce } = setUp(MAX_REQUEST_BYTES);
  const before = announce(MIB);
  const large = announce(MAX_REQUEST_BYTES, '/2');
  const later = announce(MIB);
  budget.release(before.reservation);
  assert.equal([large.reservation.isGranted, later.reservation.isGranted], [true, false]);
});

test('a stalled connection is closed only if another one waits', () => {
  const { clock, announce } = setUp(MIB);
  const stalled = announce(MIB);
  clock.advance(100 * STALL_CHECK_INTERVAL_MS);
  assert.is(stalled.isClosed, false);
  const other = announce(MIB);
  clock.advance(2 * STALL_CHECK_INTERVAL_MS);
  assert.equal([stalled.isClosed, other.isClosed, other.reservation.isGranted], [true, false, true]);
});

test('a connection that trickles is closed, and one that is only slow is not', () => {
  for (const [bytesPerCheck, isClosed] of [
    [100, true],
    [MIB / 8, false],
  ] as const) {
    const { clock, announce } = setUp(MIB);
    const [sender, waiting] = [announce(MIB), announce(MIB)];
    for (let n = 0; n < 7 && !sender.isClosed; n++) {
      sender.progressBytes += bytesPerCheck;
      clock.advance(STALL_CHECK_INTERVAL_MS);
    }
    assert.equal([sender.isClosed, waiting.isClosed], [isClosed, false]);
  }
});

test('no connection is closed because the broker is slow to serve it', () => {
  const { clock, announce } = setUp(MIB);
  const [complete, waiting] = [announce(MIB), announce(MIB)];
  complete.isWaitingForBroker = true;
  clock.advance(100 * STALL_CHECK_INTERVAL_MS);
  assert.equal([complete.isClosed, waiting.isClosed], [false, false]);
});

test("no connection is closed because the broker's thread was blocked", () => {
  const { clock, announce } = setUp(MIB);
  const [sender] = [announce(MIB), announce(MIB)];
  clock.advance(STALL_CHECK_INTERVAL_MS);
  clock.lag(2 * STALL_CHECK_INTERVAL_MS);
  clock.advance(0);
  assert.is(sender.isClosed, false);
});

test('600 stalled connections hold up a later request of the same client for seconds, not each in turn', () => {
  const { clock, announce } = setUp();
  for (let n = 0; n < 600; n++) announce(MAX_REQUEST_BYTES);
  clock.advance(STALL_CHECK_INTERVAL_MS);
  const later = announce(MAX_REQUEST_BYTES);
  clock.advance((MAX_WAITING_CHECKS - 1) * STALL_CHECK_INTERVAL_MS);
  assert.equal([later.reservation.isGranted, later.isClosed], [true, false]);
});

test.run();
