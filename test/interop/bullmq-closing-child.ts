// A busy queue for bullmq-connections.test.ts. It prints a line when its job runs, and closes when its input ends. Then
// it prints the codes of the calls that were pending, and the handles that still keep the process alive, if any do.
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { openQueue } from '../../src/index.ts';
import { bullmq } from '../../src/queue/backends/bullmq/index.ts';

const [connection, name] = process.argv.slice(2);
const ignore = () => undefined;
// With a short lease, BullMQ checks for stalled jobs during the fault.
const queue = await openQueue(name, { backend: bullmq({ connection, timeoutMs: 600_000 }), leaseMs: 1_000 });
queue.on('warning', ignore).on('completed', ignore);
const result = queue.result(await queue.send('job'));
queue.process(
  async (job) => {
    await job.sleep('uses the helper queue', 1);
    console.log('running');
    await once(job.signal, 'abort');
  },
  { concurrency: 2 },
);
await once(process.stdin.resume(), 'end');

const calls = [result, queue.send('late'), queue.stats()].map((call) => call.catch(({ code }) => code));
// This worker is still starting when the queue closes.
queue.process(ignore);
await sleep(600);
await queue.close({ timeoutMs: 0 });
console.log(...(await Promise.all(calls)));
setTimeout(() => console.log(process.getActiveResourcesInfo()), 1_500).unref();
