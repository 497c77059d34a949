// When a client over TCP keeps its process alive. A broker that is starting lists no brokers.
// real threads
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_WAITING_RECORDS } from '../../../src/engine/common/limits.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { FakeBroker, withFakeBroker } from './fake-broker.ts';

const listing = ({ port }: FakeBroker) => ({ brokers: [{ nodeId: 1, host: '127.0.0.1', port }] });

/** Resolves to what a process prints that connects, runs `code`, and never closes its client. */
async function runClient(prepare: (broker: FakeBroker) => void, code: string): Promise<string> {
  const broker = await FakeBroker.start();
  try {
    prepare(broker);
    const program = `
      import { connect } from '${new URL('../../../src/index.js', import.meta.url)}';
      const client = await connect({ brokers: ['127.0.0.1:${broker.port}'] });
      ${code}`;
    const args = ['--input-type=module', '-e', program];
    return (await promisify(execFile)(process.execPath, args, { timeout: 30_000 })).stdout;
  } finally {
    await broker.close();
  }
}

test('connect() keeps the process alive while the cluster is starting', async () => {
  let starting = 3;
  const printed = await runClient(
    (broker) => broker.serve(metadata, () => (starting-- > 0 ? {} : listing(broker))),
    `console.log('connected');`,
  );
  assert.is(printed, 'connected\n');
});

const LEADER = new URL('../../../src/queue/backends/tidemark/leader.js', import.meta.url);

for (const [refresh, code] of [
  ['a refresh after a lost connection', 'client.session.outdated();'],
  [
    "the refresh between a queue's retries",
    `const { QueueLeader } = await import('${LEADER}');
     void new QueueLeader(client.session, 't').backoff(1);`,
  ],
])
  test(`${refresh} does not keep the process alive while the cluster is starting`, async () => {
    let requests = 0;
    await runClient(
      (broker) => broker.serve(metadata, () => (++requests === 1 ? listing(broker) : {})),
      code,
    );
    // A process that stayed alive would send 200 requests in ten seconds.
    assert.ok(requests > 1 && requests < 20, `${requests} requests`);
  });

test('a burst that waits for the metadata of its topic is not blamed on the disk', () =>
  withFakeBroker(
    () => undefined,
    async (client) => {
      const producer = client.producer();
      const records = Array.from({ length: MAX_WAITING_RECORDS }, () => ({ value: null }));
      const burst = producer.sendBatch('missing', records).catch(() => undefined);
      const error = await producer.send('missing', { value: null }).catch((each) => each);
      assert.is(error.code, 'BUFFER_EXHAUSTED');
      assert.match(error.message, 'metadata');
      assert.not.match(error.message, 'disk');
      await burst;
    },
  ));

test.run();
