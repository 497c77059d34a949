// Counts the wake-ups of idle processes. Unlike CPU time, they do not depend on the machine's speed.
// real threads
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { sleep } from '../../threads/fixtures.ts';
import { testUnless, withSharing } from './process-fixtures.ts';

const WINDOW_MS = 1_000;
/** Start-up, garbage collections, checkpoints and polls add wake-ups to some windows, so one quiet window is enough. */
const MAX_WINDOWS = 30;
/** The host has three timers of two seconds, so some windows contain only one of them. */
const MAX_HOST_WAKE_UPS = 1;
const MAX_CONNECTED_WAKE_UPS = 0;

/** Counts how often the threads of a process have gone to sleep. */
function wakeUpsOf(pid: number): number {
  return readdirSync(`/proc/${pid}/task`)
    .map((thread) => readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8'))
    .reduce((sum, status) => sum + Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(status)?.[1]), 0);
}

testUnless(existsSync('/proc/self/task') ? undefined : 'this system does not count context switches')(
  'an idle host and a connected process rarely wake up, also with queue workers, and after a transaction and a consumer',
  () =>
    withSharing(async ({ start }) => {
      const host = await start();
      const connected = await start();
      await host.run(`
        await client.admin.createTopic('t');
        await client.producer().transaction(async (tx) => void tx.send('t', { value: 'v' }));
        const consumer = client.consumer({ group: 'g', topics: 't' });
        for await (const _ of consumer) break;
        await consumer.close();`);
      for (const peer of [host, connected])
        await peer.run(`
          void client.read('t', { partition: 0, offset: 2, waitMs: 60_000 });
          const queue = client.queue('q').on('completed', () => {});
          queue.process(() => 'done');
          await queue.result(await queue.send('now'));
          await queue.send('later', { delayMs: 3_600_000 });
          await queue.schedule('hourly', { everyMs: 3_600_000 }, 'tick');`);
      const windows: number[][] = [];
      while (windows.length < MAX_WINDOWS) {
        const before = [host, connected].map(({ pid }) => wakeUpsOf(pid));
        await sleep(WINDOW_MS);
        const counts = [host, connected].map(({ pid }, n) => wakeUpsOf(pid) - before[n]);
        if (counts[0] <= MAX_HOST_WAKE_UPS && counts[1] <= MAX_CONNECTED_WAKE_UPS) return;
        windows.push(counts);
      }
      assert.unreachable(`The wake-ups of host and connected process were ${JSON.stringify(windows)}.`);
    }),
);

test.run();
