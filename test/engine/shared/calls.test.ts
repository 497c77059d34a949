import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { PendingCalls } from '../../../src/engine/shared/calls.ts';

// Otherwise the end of the connection would reject it later, and that unhandled rejection would end the process.
test('a call whose request cannot be sent rejects, and is no longer pending', async () => {
  const calls = new PendingCalls();
  const error = new TypeError('The request cannot be encoded.');
  const call = async () =>
    calls.call(undefined, () => {
      throw error;
    });
  assert.is(await call().catch((thrown) => thrown), error);
  assert.is(calls.size, 0);
});

test.run();
