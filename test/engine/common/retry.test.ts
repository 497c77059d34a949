import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';
import { RetryWarning, throttleWarnings } from '../../../src/engine/common/retry.ts';

test('an outage warns after five seconds, and then once a minute for each code', () => {
  let nowMs = 0;
  const clock = { nowMs: () => nowMs };
  const warnings: string[] = [];
  const warn = throttleWarnings(clock, ({ code }) => warnings.push(`${nowMs / 1_000} ${code}`));
  const warning = new RetryWarning(clock, 'A loop', warn);
  const fail = (code: ErrorCode, seconds: number): void => {
    for (let n = 0; n < seconds; n++, nowMs += 1_000) warning.failed(new TidemarkError(code, 'It failed.'));
  };
  fail('NOT_LEADER_OR_FOLLOWER', 5);
  warning.reset();
  fail('LEADER_NOT_AVAILABLE', 70);
  fail('BROKER_FAILED', 5);
  assert.equal(warnings, ['10 LEADER_NOT_AVAILABLE', '70 LEADER_NOT_AVAILABLE', '75 BROKER_FAILED']);
});

test.run();
