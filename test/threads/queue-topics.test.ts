// A queue is a topic, and others may write to it before the queue is first used.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type Cluster, connect, json } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { sleep, until, withCluster } from './fixtures.ts';

type Send = (cluster: Cluster) => Promise<unknown>;
const ways: readonly [string, Send][] = [
  ['a producer', (cluster) => cluster.producer({ value: json }).send('mails', { value: 'a' })],
  [
    'a transaction',
    (cluster) => cluster.producer({ value: json }).transaction((tx) => tx.send('mails', { value: 'a' })),
  ],
];
for (const [name, send] of ways) {
  test(`what ${name} sends to a queue that was never used is a job`, () =>
    withCluster({}, async (cluster) => {
      const queue = cluster.queue<string>('mails');
      await send(cluster);
      const [job] = await queue.receive({ waitMs: 5_000 });
      assert.is(job?.value, 'a');
    }));
}

test('the records of an ordinary topic are no jobs, until it becomes that of a queue', () =>
  withCluster({ listen: { port: 0 } }, async (cluster) => {
    await cluster.producer({ value: json }).send('mails', { value: 'a' });
    const client = await connect({ brokers: cluster.addresses });
    for (const each of [cluster, client]) {
      const done: unknown[] = [];
      const codes: string[] = [];
      const queue = each.queue('mails');
      const worker = queue.process(({ value }) => void done.push(value));
      worker.on('warning', ({ code }) => codes.push(code));
      await until('the worker is rejected', () => codes.length > 0);
      await each.queue(`later.${each === client}`).ready();
      await sleep(500);
      assert.equal([done, codes], [[], ['INVALID_ARGUMENT']]);
      await assertRejected(queue.send('b'), 'INVALID_ARGUMENT', /alterTopicConfig/);
      await cluster.admin.alterTopicConfig('mails', { set: { 'cleanup.policy': 'queue' } });
      await queue.send('b');
      await until('its jobs are done', () => done.length === 2);
      assert.equal(done, ['a', 'b']);
      await queue.close();
      await cluster.admin.deleteTopic('mails');
      await cluster.producer({ value: json }).send('mails', { value: 'a' });
    }
    await client.close();
  }));

test.run();
