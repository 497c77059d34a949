// time limit: 120 s
// only in test:all: it simulates a hundred followers
// One partition with ten followers. `npm run sim -- --wide` simulates a hundred.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { runWide } from './wide.ts';

test('ten followers keep up with their leader, one of them takes over, and all logs are equal in the end', async () => {
  const result = await runWide(11, 0.5);
  assert.is(result.violation, undefined);
  assert.equal(result.inSync, [11, 10, 11]);
  assert.ok(result.records > 500, `${result.records} records`);
  assert.ok(result.behindMs.max < 10, `${result.behindMs.max} ms`);
  assert.ok(result.failoverMs < 1_000, `${result.failoverMs} ms`);
});

test.run();
