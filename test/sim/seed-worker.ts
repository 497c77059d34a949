// Runs the seeds that its parent sends.
import { parentPort, workerData } from 'node:worker_threads';
import { type Kind, runKind } from './kinds.ts';

const { kind, seconds, heartbeatMs } = workerData as {
  readonly kind: Kind;
  readonly seconds: number;
  readonly heartbeatMs: number;
};

parentPort?.on('message', async (seeds: readonly number[]) => {
  for (const seed of seeds) parentPort?.postMessage(await runKind(kind, seed, { seconds }));
  parentPort?.postMessage('more');
});
setInterval(() => parentPort?.postMessage('alive'), heartbeatMs);
parentPort?.postMessage('more');
