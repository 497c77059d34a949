import * as assert from 'uvu/assert';
import type { Client } from '../../src/index.ts';
import { countsOf, eventsOf, HeldJobs, HOUR } from './api-fixtures.ts';
import { until } from './time.ts';

/** After its topic is deleted, a queue must start empty, and its workers, listeners and settings must go on. */
export async function assertOutlivesTopic(client: Pick<Client, 'queue' | 'admin'>): Promise<void> {
  const name = 'deleted';
  const queue = client.queue<string>(name, { limit: { running: 7 } });
  queue.on('warning', () => undefined);
  const events = await eventsOf(queue);
  const held = new HeldJobs();
  queue.process(held.handler, { concurrency: 2 });
  await queue.send('old', { id: 'a' });
  await held.started(1);
  const lost = queue.result(await queue.send('lost', { delayMs: HOUR })).catch(({ code }) => code);
  await queue.stats();
  await client.admin.deleteTopic(name);
  await queue.send('new', { id: 'b' });
  await held.started(2);
  held.settle('old', 'of the old queue');
  held.settle('new', 'of the new queue');
  assert.is(await queue.result('b'), 'of the new queue');
  // The code depends on whether the send has created the queue again by then.
  assert.match(String(await lost), /^(JOB|QUEUE)_NOT_FOUND$/);
  await until('the event has arrived', () => events.length > 0);
  assert.equal([events, await countsOf(queue)], [['completed b'], { completed: 1 }]);
  assert.is((await queue.settings()).limit.running, 7);
}
