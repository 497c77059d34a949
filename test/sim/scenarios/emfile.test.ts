// The process runs out of file descriptors for a while. An error that nobody handles fails any scenario.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { SILENT } from '../../queue/api-fixtures.ts';
import { oneIfQuick } from '../../tools/quick.ts';
import { committedValues } from './committed-values.ts';
import { allInSync, sleep, until, withCluster } from './fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

const RECOVERY_LIMIT_MS = 90_000;
const CASES = oneIfQuick([100, 30, 5]).flatMap((percent) => [1, 3].map((brokers) => ({ percent, brokers })));

for (const { percent, brokers } of CASES)
  test(`a cluster of ${brokers} recovers after ${percent} % of opens, listings and starts of threads have failed`, () =>
    withQueues({ brokers }, async ({ cluster, simulation }) => {
      const { host } = simulation;
      host.expectedWarning = /EMFILE/;
      await cluster.admin.createTopic('t', { partitions: 2, config: { 'segment.ms': 1_000 } });
      const producer = cluster.producer();
      const queue = cluster.queue<string>('q').on('warning', () => undefined);
      const done = new Set<string>();
      queue.process(({ value }) => void done.add(value));
      const records: unknown[] = [];
      const jobs: string[] = [];
      const calls = (value: string): Promise<unknown>[] => [
        producer.send('t', { value }).then(() => records.push(value)),
        queue.send(value).then(() => jobs.push(value)),
        cluster.admin.createTopic(value),
      ];
      await Promise.all(calls('before'));

      host.storage.emfilePercent = percent;
      const attempts = [];
      for (let n = 0; n < 10; n++) {
        attempts.push(Promise.allSettled(calls(`during-${n}`)));
        await sleep(3_000);
        if (n === 3) simulation.threadOf(1).die('it has crashed');
        for (const { state, error = '' } of cluster.status().brokers)
          if (state === 'offline') assert.match(error, /file descriptors.*EMFILE/);
      }
      host.storage.emfilePercent = 0;

      const isRunning = (): boolean => cluster.status().brokers.every(({ state }) => state === 'running');
      await until('all brokers run', isRunning, RECOVERY_LIMIT_MS);
      await until('all partitions have leaders', () =>
        cluster.status().topics.every(({ partitions }) => partitions.every(({ leader }) => leader !== -1)),
      );
      await Promise.all([...attempts, ...calls('after')]);
      for (const { name } of cluster.status().topics) await allInSync(cluster, name);
      await until('all acknowledged jobs have run', () => jobs.every((value) => done.has(value)));
      const stored = await committedValues(cluster, 't');
      assert.equal(stored.filter((value) => records.includes(value)).sort(), records.sort());
      assert.equal(cluster.recovery, [], 'EMFILE is not corruption');
    }));

test('a partition whose only broker ran out of descriptors, and was then stopped, is not reported as invalid', () =>
  withCluster({ brokers: 1, durability: 'os', logger: SILENT }, async (cluster, { host }) => {
    await cluster.stopBroker(1);
    host.onBrokerCreated = () => host.storage.fail(1, { kind: 'open', nth: 1, code: 'EMFILE', always: true });
    await cluster.startBroker(1);
    await cluster.stopBroker(1);
    host.onBrokerCreated = undefined;
    host.storage.heal(1);
    await cluster.admin.alterTopicConfig('t', { set: { 'retention.ms': 60_000 } });
    const read = cluster.read('t', { partition: 0, offset: 0 });
    await sleep(100);
    await Promise.all([read, cluster.startBroker(1)]);
  }));

test.run();
