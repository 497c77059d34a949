// An application that runs in a worker thread, as a test file does in Vitest's pool 'threads'. It posts the contents
// of its own files, or the code of the error with which reading one has failed.
import { closeSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parentPort, type Worker, workerData } from 'node:worker_threads';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { Cluster } from '../../src/index.ts';
import { isBrokerThread, LONG_SESSION } from './fixtures.ts';

/** Enough files to get every number that the ended threads have freed. */
const FILES = 100;

const root: string = workerData;
const ioThreads: Worker[] = [];
process.on('worker', (thread) => isBrokerThread(thread) || ioThreads.push(thread));

const cluster = await Cluster.start({ dataDir: join(root, 'data'), config: LONG_SESSION });
await cluster.admin.createTopic('before');
// Which I/O threads end while a voter's files are open depends on timing. Here they all do.
await terminateSafely(() => Promise.all(ioThreads.map((thread) => thread.terminate())));
const descriptors = Array.from({ length: FILES }, (_, n) => openSync(join(root, `own-${n}`), 'w+'));
await cluster.admin.createTopic('after');
await cluster.close();

parentPort?.postMessage(
  descriptors.map((descriptor) => {
    try {
      const content = readFileSync(descriptor, 'latin1');
      closeSync(descriptor);
      return content;
    } catch (error) {
      return (error as NodeJS.ErrnoException).code;
    }
  }),
);
