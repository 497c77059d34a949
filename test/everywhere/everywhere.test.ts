// Our client does the same in the process of its cluster, in one that shares its directory, and over TCP. Its
// queues do so in a worker thread too.
// test/interop/apache-kafka.test.ts asks the same of Apache Kafka.
// time limit: 180 s
// real threads
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import { makeTemporaryDirectory } from '../../src/engine/data-directory/data-directory.ts';
import { Cluster, connect } from '../../src/index.ts';
import { connectAsToKafka } from '../threads/kafka-client.ts';
import { queues } from './checks/queues.ts';
import { assertDocumented, CHECK_NAMES, type Findings, type Place, tryAll } from './suite.ts';
import type { AnyClient } from './trial.ts';

const SIDE_BY_SIDE = 8;
/** A busy machine must not fence a broker. */
const config = { 'broker.session.timeout.ms': 60_000 };

const cluster = await Cluster.start({ brokers: 3, durability: 'memory', listen: { port: 0 }, config });
const client = await connect({ brokers: cluster.addresses });
const asToKafka = await connectAsToKafka(cluster);
const root = makeTemporaryDirectory();
process.once('exit', () => rmSync(root, { recursive: true, force: true }));
const host = await Cluster.start({ brokers: 3, dataDir: join(root, 'data'), config });
const connected = await connect({ dataDir: join(root, 'data') });

async function tryInThread(names: readonly string[]): Promise<Findings> {
  const workerData = { handle: cluster.handle, names, sideBySide: SIDE_BY_SIDE };
  const thread = new Worker(new URL('./checks-worker.js', import.meta.url), { workerData });
  const [[findings]] = await Promise.all([once(thread, 'message'), once(thread, 'exit')]);
  return findings;
}

function testIn(where: string, tried: AnyClient | 'a thread', names: readonly string[], place: Place): void {
  let findings: Findings | undefined;
  for (const name of names) {
    test(`${where}: ${name}`, async () => {
      findings ??= await (tried === 'a thread' ? tryInThread(names) : tryAll(tried, names, SIDE_BY_SIDE));
      assertDocumented(findings, name, place);
    });
  }
}

testIn('in the process', cluster, CHECK_NAMES, 'in the process');
testIn('in a connected process', connected, CHECK_NAMES, 'in the process');
testIn('in a worker thread', 'a thread', Object.keys(queues), 'in the process');
testIn('over TCP', client, CHECK_NAMES, 'over TCP');
testIn('as to Apache Kafka', asToKafka, ['job queues', 'rebalance()'], 'Apache Kafka');

test.after(async () => {
  await Promise.all([client.close(), asToKafka.close(), connected.close()]);
  await Promise.all([cluster.close(), host.close()]);
});

test.run();
