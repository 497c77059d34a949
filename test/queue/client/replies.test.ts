import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TidemarkError } from '../../../src/engine/common/errors.ts';
import { Replies, type RepliesHost } from '../../../src/queue/client/replies.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';

test('a request is possible again after one that found no topic for its reply', async () => {
  let tries = 0;
  const admin = {
    createTopic: async () => {
      tries++;
      throw new TidemarkError('REQUEST_TIMED_OUT', 'There is no majority.');
    },
  };
  const replies = new Replies({ admin, queue: 'q' } as unknown as RepliesHost);
  const request = (): Promise<unknown> => replies.request(async () => undefined, 1_000);
  await assertRejected(request(), 'REQUEST_TIMED_OUT');
  await assertRejected(request(), 'REQUEST_TIMED_OUT');
  assert.is(tries, 2);
});

test.run();
