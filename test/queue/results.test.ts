import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Results } from '../../src/queue/client/results.ts';

test('result() of a job that is not kept is not that of an earlier job with its id', async () => {
  const results: Results = new Results(
    {
      get: async () => {
        results.onEvent('completed', 'a', 'earlier');
        return undefined;
      },
      flush: async () => undefined,
    },
    { subscribe: async () => undefined, catchUp: async () => results.onEvent('completed', 'a', 'latest') },
  );
  assert.is(await results.wait('a', undefined), 'latest');
});

test.run();
