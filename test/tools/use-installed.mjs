// A user's first program. check-production.mjs runs it where the package is installed.
import { throws } from 'node:assert';
import { once } from 'node:events';
import { Cluster, TidemarkError } from 'tidemark';
import { bullmq } from 'tidemark/bullmq';
import { createConsole } from 'tidemark/console';

throws(
  () => bullmq({ connection: 'redis://localhost' }),
  (error) => error instanceof TidemarkError && /npm install bullmq/.test(error.message),
);
console.log('without BullMQ, its backend says what to install');

const firstThread = once(process, 'worker');
const cluster = await Cluster.start({ brokers: 3, durability: 'memory' });
try {
  await cluster.admin.createTopic('greetings', { partitions: 1, replicationFactor: 3 });
  const producer = cluster.producer({ acks: 'all' });
  const { partition, offset } = await producer.send('greetings', { key: 'first', value: 'hello' });
  await producer.close();
  const { records } = await cluster.read('greetings', { partition, offset, maxBytes: 1 << 20, waitMs: 5000 });
  const value = records.map((record) => Buffer.from(record.value ?? []).toString()).join();
  if (value !== 'hello') throw new Error(`read "${value}" instead of "hello"`);
  console.log(`three brokers stored a record and returned it from offset ${offset}`);

  // The thread that processes this starts from a file of the installed package.
  const numbers = cluster.queue('numbers');
  numbers.process(new URL('data:text/javascript,export default ({ value }) => 2 * value'));
  const double = await numbers.result(await numbers.send(21), { signal: AbortSignal.timeout(30_000) });
  if (double !== 42) throw new Error(`a thread returned ${double}`);
  console.log('a thread processed a job');

  const overview = await createConsole(numbers).fetch(new Request('http://localhost/?call=overview'));
  const { queues } = await overview.json();
  if (queues[0].counts.workers !== 1) throw new Error(`the console shows ${JSON.stringify(queues)}`);
  console.log('the console shows the queue');

  // An invalid control message makes the broker throw.
  const [broker] = await firstThread;
  broker.postMessage(null);
  const [{ stack }] = await once(broker, 'error');
  if (!/tidemark\/src\/\S+\.ts:\d+/.test(stack))
    throw new Error(`a stack trace lacks source lines: ${stack}`);
  console.log('the stack trace of a broker shows source lines');
} finally {
  await cluster.close();
}
