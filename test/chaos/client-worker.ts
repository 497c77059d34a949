// A worker thread with writers and readers of a cluster in another thread.
import { parentPort, workerData } from 'node:worker_threads';
import { type ClusterHandle, connect } from '../../src/index.ts';
import { ChaosClient, type ClientTask, type Counter } from './clients.ts';

export interface WorkerTask {
  readonly handle: ClusterHandle;
  readonly task: ClientTask;
  readonly counter: Counter;
}

const { handle, task, counter } = workerData as WorkerTask;
if (parentPort === null) throw new Error('client-worker runs as a worker thread');
const parent = parentPort;
// Node.js 20 aborts if a thread is terminated while it evaluates a module with a top-level await.
void connect(handle).then((client) => {
  const clients = new ChaosClient(client, task, counter);
  parent.postMessage('ready');
  parent.once('message', async () => {
    const history = await clients.stop();
    await client.close();
    parent.postMessage(history);
    parent.close();
  });
});
