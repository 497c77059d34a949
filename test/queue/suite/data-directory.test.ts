// The checks of the suite that need real threads and processes. test/sim/scenarios/queue-suite.test.ts runs the
// others, and test/interop/queue-suite-*.test.ts run all on Redis and on PostgreSQL.
// real threads
// time limit: 120 s
// more tests in: test/queue/suite
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'uvu';
import { makeTemporaryDirectory } from '../../../src/engine/data-directory/data-directory.ts';
import { Cluster, type QueueOptions } from '../../../src/index.ts';
import { LONG_SESSION } from '../../threads/fixtures.ts';
import { CHECKS, testSuite } from './suite.ts';

const root = makeTemporaryDirectory();
const dataDir = join(root, 'data');
process.once('exit', () => rmSync(root, { recursive: true, force: true }));
const cluster = await Cluster.start({ brokers: 1, dataDir, config: LONG_SESSION });
test.after(() => cluster.close());

async function open<Value, Result>(name: string, options: QueueOptions<Value>) {
  const queue = cluster.queue<Value, Result>(name, options);
  await queue.ready();
  return queue;
}

testSuite(
  test,
  async () => ({ name: 'data directory', client: cluster, address: dataDir, open }),
  CHECKS.filter(({ check }) => check.isReal),
);

test.run();
