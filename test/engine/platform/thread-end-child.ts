import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { terminateSafely } from '../../../src/engine/platform/thread-end.ts';
import { isSampled } from '../../tools/quick.ts';
import { dice } from '../../tools/seed.ts';

// Ends threads while V8 compiles for them, in two sequences at the same time.
const [ENDS, LEAST_MS, SPREAD_MS] = [isSampled ? 20 : 60, 5, 35];

async function endSome(): Promise<void> {
  for (let n = 0; n < ENDS; n++) {
    const begun = new Int32Array(new SharedArrayBuffer(4));
    const worker = new Worker(new URL('./thread-end-worker.js', import.meta.url), {
      workerData: begun.buffer,
    });
    while (Atomics.load(begun, 0) === 0) await sleep(1);
    await sleep(LEAST_MS + dice.fraction() * SPREAD_MS);
    await terminateSafely(() => worker.terminate());
  }
}

await Promise.all([endSome(), endSome()]);
process.stdout.write('all threads ended\n');
