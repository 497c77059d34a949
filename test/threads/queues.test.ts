// Jobs of a queue, from the producer to the settlement, with real brokers.
// also in npm test: it covers queues
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { openSession } from '../../src/cluster/client/open.ts';
import { TestWorker } from '../queue/broker/queue-fixtures.ts';
import { numbered, partitionOf, withCluster } from './fixtures.ts';

test('jobs are received over TCP, and settled', () =>
  withCluster({ listen: { port: 0 }, topicConfig: { 'cleanup.policy': 'queue' } }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const session = await openSession(cluster.addresses, 10_000);
    const { leader } = partitionOf(cluster);
    const worker = new TestWorker('one', (api, request) =>
      session.requireLink(leader).request(api, request, { timeoutMs: 10_000 }),
    );
    const jobs = await worker.receive({ maxJobs: 4 });
    assert.equal(
      jobs.map(({ value, attempt }) => [value, attempt]),
      [
        ['0', 1],
        ['1', 1],
        ['2', 1],
        ['3', 1],
      ],
    );
    assert.equal(await worker.settle(jobs, 'DONE'), [0, 0, 0, 0]);
    assert.equal(await worker.settle(jobs.slice(0, 1), 'DONE'), [121]);
    const rest = await worker.receive();
    assert.equal(
      rest.map(({ value }) => value),
      ['4', '5', '6', '7', '8', '9'],
    );
    const later = worker.receive({ maxWaitMs: 5_000 });
    await cluster.producer().send('t', { value: 'late' });
    assert.equal(
      (await later).map(({ value }) => value),
      ['late'],
    );
    await session.close('client');
  }));

test.run();
