import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Results } from '../../src/queue/client/results.ts';
import { countsOf, shareCluster } from './api-fixtures.ts';

const { cluster, open } = await shareCluster();

test('a new listener on a deleted queue does not hold up the next send', async () => {
  const queue = open();
  queue.on('progress', () => undefined);
  await queue.send('old');
  await cluster.admin.deleteTopic(queue.name);
  queue.on('completed', () => undefined);
  await queue.send('new');
  // The subscription would warn when it gives up, after ten seconds.
  assert.equal([queue.warnings, await countsOf(queue)], [[], { waiting: 1 }]);
});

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
