import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, TidemarkError } from '../../../src/engine/common/errors.ts';
import { RetryWarning } from '../../../src/engine/common/retry.ts';

test('an outage warns of a further code only if that lasts too', () => {
  let nowMs = 0;
  const codes: ErrorCode[] = [];
  const warning = new RetryWarning({ nowMs: () => nowMs }, 'A loop', ({ code }) => codes.push(code));
  const fail = (code: ErrorCode, seconds: number): void => {
    for (let n = 0; n < seconds; n++, nowMs += 1_000) warning.failed(new TidemarkError(code, 'It failed.'));
  };
  fail('NOT_LEADER_OR_FOLLOWER', 1);
  fail('LEADER_NOT_AVAILABLE', 20);
  fail('NOT_LEADER_OR_FOLLOWER', 5);
  assert.equal(codes, ['LEADER_NOT_AVAILABLE']);
  fail('NOT_LEADER_OR_FOLLOWER', 1);
  assert.equal(codes, ['LEADER_NOT_AVAILABLE', 'NOT_LEADER_OR_FOLLOWER']);
});

test.run();
