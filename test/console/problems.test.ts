// real threads
// time limit: 120 s
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { createConsole } from '../../src/console/index.ts';
import { ignore, shareCluster } from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { callsOf } from './fixtures.ts';

const { cluster, open } = await shareCluster({ brokers: 3 });
const handler = createConsole(cluster);
test.after(() => handler.close());

const problems = async () =>
  (await callsOf(handler)('overview', {})).problems.map(
    ({ severity, path }) => `${severity} ${path.join('/')}`,
  );

test('a group that has stopped is a problem while its topic grows', async () => {
  await cluster.admin.createTopic('orders');
  await cluster.admin.resetOffsets('billing', { topics: ['orders'], to: 'earliest' });
  const producer = cluster.producer();
  await producer.sendBatch('orders', [{ value: 'a' }, { value: 'b' }]);
  const isReported = async () => {
    await producer.send('orders', { value: 'c' });
    return (await problems()).includes('major groups/billing');
  };
  await until('the lag is reported', isReported, 90_000);
});

test('a dead broker comes before its replicas, and those before the problems of queues', async () => {
  const [failing, idle] = [open({ attempts: 1 }, 'a').on('failed', ignore), open({}, 'b')];
  failing.process(() => Promise.reject(new Error('full')));
  await Promise.all([failing.send('x'), idle.send('x')]);
  await failing.idle();
  await cluster.stopBroker(3);
  let found: string[] = [];
  await until('all are reported', async () => {
    found = (await problems()).filter((each) => !each.includes('groups'));
    return found.length === 4;
  });
  assert.equal(found, ['critical brokers', 'major replication', 'minor queues/a', 'minor queues/b']);
});

test.run();
