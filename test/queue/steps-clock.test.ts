// The wall clock of a worker steps while its job runs. Tidemark captures Date.now when it is loaded.
import { test } from 'uvu';
import * as assert from 'uvu/assert';

const trueNow = Date.now;
let aheadMs = 0;
Date.now = () => trueNow() + aheadMs;
const { HOUR, shareCluster } = await import('./api-fixtures.ts');
const { until } = await import('../threads/fixtures.ts');
const { open } = await shareCluster();

test('a sleep is not skipped if the wall clock was set back since the run began', async () => {
  const queue = open();
  queue.process(async (job) => {
    await job.step('long', () => {
      aheadMs = -2 * HOUR;
    });
    await job.sleep('nap', HOUR);
  });
  const id = await queue.send('a');
  await until('the run has ended', async () => /suspended|completed/.test(`${(await queue.get(id))?.state}`));
  assert.is((await queue.get(id))?.state, 'suspended');
});

test.run();
