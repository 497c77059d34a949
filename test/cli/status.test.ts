// real threads
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, type Problem } from '../../src/index.ts';
import { ignore, SILENT, shareCluster } from '../queue/api-fixtures.ts';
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

test('a leader that advertises a wrong address is a critical problem, and its offsets are unknown', async () => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  const wrong = await Cluster.start({
    brokers: 1,
    logger: SILENT,
    listen: { port, advertise: '127.0.0.1:1' },
  });
  try {
    await wrong.producer().send('orders', { value: 'a' });
    await wrong.queue('emails').send('a');
    const { exitCode, out, err } = await tidemark('status', '--bootstrap', `127.0.0.1:${port}`);
    assert.is(exitCode, 1);
    assert.match(out, /127\.0\.0\.1:1 +unreachable/, err);
    assert.match(out, /^orders .* unknown +unknown$/m);
    assert.match(out, /^critical: .*127\.0\.0\.1:1\b.*--advertise/m);
    assert.not.match(out, /Start /);
  } finally {
    await wrong.close();
  }
});

test.run();
