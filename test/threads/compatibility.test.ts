// Every later version must open the data directories in test/vectors/data-directory, whose README lists their contents.
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { CLOSED_LOGS_FILE } from '../../src/engine/log/files/logs-checkpoint.ts';
import { Cluster, type Isolation } from '../../src/index.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { LONG_SESSION } from './fixtures.ts';

function restoreVector(name: string, dataDir: string): void {
  const vector = new URL(`../../../test/vectors/data-directory/${name}`, import.meta.url);
  for (const [path, base64] of Object.entries<string>(JSON.parse(readFileSync(vector, 'utf8')))) {
    mkdirSync(dirname(join(dataDir, path)), { recursive: true });
    writeFileSync(join(dataDir, path), base64, 'base64');
  }
}

async function checkTopics(cluster: Cluster): Promise<void> {
  const read = async (topic: string, partition: number, isolation: Isolation = 'read_committed') => {
    const { records } = await cluster.read(topic, { partition, offset: 0, isolation });
    return records.map(({ offset, key, value, headers }) => `${offset} ${key} ${value} ${headers}`.trim());
  };
  assert.equal(await read('events', 0), ['0 a one source,test', '1 b two', '2 c three']);
  assert.equal(await read('events', 1), ['2 t committed']);
  assert.equal(await read('events', 1, 'read_uncommitted'), ['0 t aborted', '2 t committed']);
  assert.equal(await read('prices', 0), ['0 tea 3']);
  assert.is((await read('stock', 0))[0], '2 tea 3');
  await assertRejected(
    cluster.producer().send('prices', { value: 'a compacted topic needs a key' }),
    'INVALID_RECORD',
  );

  const { partitions } = await cluster.admin.describeGroup('billing');
  assert.equal(
    partitions.map(({ topic, partition, offset }) => [topic, partition, offset]),
    [
      ['events', 0, 2],
      ['events', 1, 2],
    ],
  );

  await cluster.producer({ transactionalId: 'writer' }).transaction(async (transaction) => {
    await transaction.send('events', { partition: 1, key: 't', value: 'new' });
  });
  assert.equal((await read('events', 1, 'read_uncommitted')).at(-1), '4 t new');
}

async function checkQueue(cluster: Cluster): Promise<void> {
  const queue = cluster.queue('jobs');
  for (const state of ['completed', 'failed', 'suspended', 'delayed', 'waiting']) {
    const job = await queue.get(state);
    assert.equal([job?.state, job?.value], [state, { state }]);
  }
  assert.is(await queue.result('completed'), 'done');
  assert.equal(
    (await queue.schedules()).map(({ name }) => name),
    ['yearly'],
  );

  queue.process(async (job) => {
    const step = await job.step('first', () => 'second run');
    return job.id === 'suspended' ? [step, await job.waitFor('go')] : step;
  });
  await queue.signal('suspended', 'go', 'signalled');
  assert.equal(await queue.result('suspended'), ['first run', 'signalled']);
  assert.is(await queue.result('waiting'), 'second run');
}

for (const isClean of [true, false])
  test(`a directory of version 0.1 opens with all its contents ${isClean ? 'as it was closed' : 'through recovery'}`, () =>
    withDirectory(async (dataDir) => {
      restoreVector('0.1.json', dataDir);
      if (!isClean) rmSync(join(dataDir, 'broker-1', CLOSED_LOGS_FILE));
      const warnings: unknown[] = [];
      const logger = {
        info: () => undefined,
        warn: (...line: unknown[]) => warnings.push(line),
        error: () => undefined,
      };
      await using cluster = await Cluster.start({ dataDir, config: LONG_SESSION, logger });
      assert.equal(warnings, []);
      await checkTopics(cluster);
      await checkQueue(cluster);
    }));

test.run();
