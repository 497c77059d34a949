// real threads
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Problem } from '../../src/index.ts';
import { ignore, shareCluster } from '../queue/api-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { tidemark } from './fixtures.ts';

const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-status-'));
const { cluster, open } = await shareCluster({ dataDir, durability: 'os', listen: { port: 0 } });
test.after(() => rmSync(dataDir, { recursive: true }));

test('the status lists the problems of queues, and minor ones do not change its exit code', async () => {
  const assertStatus = async (...expected: unknown[]) => {
    for (const place of [
      ['--data', dataDir],
      ['--bootstrap', cluster.addresses[0]],
    ]) {
      const { exitCode, out } = await tidemark('status', '--json', ...place);
      const problems: Problem[] = JSON.parse(out).problems ?? [];
      assert.equal([exitCode, ...problems.map(({ severity, state }) => `${severity} ${state}`)], expected);
    }
  };
  const queue = open({ attempts: 1 }).on('failed', ignore);
  await queue.send('a');
  const worker = queue.process(() => Promise.reject(new Error('full')));
  await queue.idle();
  await worker.close();
  await assertStatus(0, 'minor failed');
  await queue.send('b');
  await assertStatus(0, 'minor waiting', 'minor failed');
});

test('a queue that the user may not read is no problem', async () => {
  const queue = open();
  await queue.ready();
  await cluster.admin.createAcls(
    (['describe', 'describeConfigs'] as const).map((operation) => ({
      ...{ operation, resourceType: 'topic', resourceName: queue.name, patternType: 'literal' },
      ...{ principal: 'User:ANONYMOUS', host: '*', permission: 'allow' },
    })),
  );
  const run = (...args: string[]) => tidemark(...args, '--bootstrap', cluster.addresses[0]);
  await until('reading is denied', async () => (await run('queues', 'jobs', queue.name)).exitCode === 1);
  const { exitCode, out } = await run('status');
  assert.is(exitCode, 0, out);
});

test.run();
