// Notifies a worker that is being terminated. README.md explains how this crashes Node.js.
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';

const newWord = () => new Int32Array(new SharedArrayBuffer(4));

if (isMainThread) {
  const word = newWord();
  const worker = new Worker(new URL(import.meta.url), { workerData: word });
  worker.once('message', () => {
    void worker.terminate();
    // The worker needs this time to reach the debugger's breakpoint.
    Atomics.wait(newWord(), 0, 0, 3000);
    Atomics.notify(word, 0);
  });
} else {
  Atomics.waitAsync(workerData, 0, 0);
  parentPort.on('message', () => {}).postMessage('waiting');
}
