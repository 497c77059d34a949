// The timeout of a close() reaches brokers that run in the same thread. The cases run side by side, because each takes
// five seconds. Without the timeout, they would outlast the time limit of this file or end differently.
// real threads
import { join } from 'node:path';
import type { Worker } from 'node:worker_threads';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Cluster, connect, openQueue, type TidemarkError } from '../../src/index.ts';
import { outcomeOf } from '../engine/client/error-assertions.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { eventually } from './processes/process-fixtures.ts';

/** Holds back the messages to a thread, as if it were blocked on a disk. Returns the function that delivers them. */
function block(thread: Worker): () => void {
  const held: Parameters<Worker['postMessage']>[] = [];
  thread.postMessage = (...message) => void held.push(message);
  return () => {
    Reflect.deleteProperty(thread, 'postMessage');
    for (const message of held) thread.postMessage(...message);
  };
}

test('close() with a timeout gives up on stuck brokers of its own, which release the directory later', () =>
  withDirectory(async (root) => {
    const [alone, first, last, takeover] = ['alone', 'first', 'last', 'takeover'].map((name) =>
      join(root, name),
    );
    const unblocks: (() => void)[] = [];
    const threads: Worker[] = [];
    const onThread = (thread: Worker): void => void threads.push(thread);
    const onLateThread = (thread: Worker): void => void unblocks.push(block(thread));
    const host = await Cluster.start({ dataDir: takeover });
    const client = await connect({ dataDir: takeover, host: true });
    process.on('worker', onThread);
    const [a, b, c, d, e] = await Promise.all(
      [alone, first, first, last, last].map((dataDir, n) => openQueue(`q${n}`, { dataDir })),
    );
    process.off('worker', onThread).on('worker', onLateThread);
    await host.close();
    await until('the takeover has begun', () => unblocks.length > 0);
    unblocks.push(...threads.map(block));
    const now = { timeoutMs: 0 };
    const closes = [
      a.close(now),
      Promise.all([b.close(now), c.close()]),
      Promise.all([d.close(), e.close(now)]),
      client.close(now),
    ];
    const outcomes = (await Promise.all(closes.map(outcomeOf))) as (TidemarkError | undefined)[];
    process.off('worker', onLateThread);
    for (const unblock of unblocks) unblock();
    assert.equal(
      outcomes.map((error) => error?.code),
      ['STORAGE_FAILED', 'STORAGE_FAILED', 'STORAGE_FAILED', 'KAFKA_STORAGE_ERROR'],
    );
    const reopen = async (dataDir: string) => (await eventually(() => Cluster.start({ dataDir }))).close();
    await Promise.all([alone, first, last, takeover].map(reopen));
  }));

test.run();
