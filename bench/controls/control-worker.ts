// One replica of the control. It appends whatever was sent to its files in turn, and syncs them as a broker does.
import { writeSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { setImmediate } from 'node:timers/promises';
import { parentPort, workerData } from 'node:worker_threads';
import { BackgroundSync, type Syncable } from '../../src/engine/broker/storage/background-sync.ts';
import { systemClock } from '../../src/engine/platform/clock.ts';
import { sampleRecords } from '../workload/records.ts';
import type { ControlWorkerData } from './control.ts';

const MAX_WRITE_RECORDS = 4_096;

const { paths, recordBytes, sent, written } = workerData as ControlWorkerData;
const bytes = Buffer.concat(sampleRecords(MAX_WRITE_RECORDS, recordBytes).map(({ value }) => value));
const files = await Promise.all(paths.map((path) => open(path, 'a')));
const replicas = files.map(
  (file): Syncable => ({
    state: 'online',
    log: { written: 0, isSynced: false, sync: () => file.datasync().then(() => 0) },
  }),
);
let onSynced = (): void => undefined;
const syncs = new BackgroundSync<Syncable>(
  { clock: systemClock, onUnsyncedSince: () => undefined },
  {
    onSynced: () => onSynced(),
    onError: (error) => {
      throw error;
    },
  },
);
parentPort?.postMessage('ready');
// A pending waitAsync does not keep a thread alive.
parentPort?.ref();

for (let count = 0, at = 0; ; at = (at + 1) % files.length) {
  const { async, value } = Atomics.waitAsync(sent, 0, count);
  // Yield even if more records are waiting, so that completed syncs are handled.
  await (async ? value : setImmediate());
  const records = Math.min(MAX_WRITE_RECORDS, Atomics.load(sent, 0) - count);
  if (records < 0) break;
  if (records === 0) continue;
  syncs.add(replicas[at], writeSync(files[at].fd, bytes, 0, records * recordBytes));
  while (syncs.isBehind(replicas[at]))
    await new Promise<void>((resolve) => {
      onSynced = resolve;
    });
  count += records;
  Atomics.store(written, 0, count);
  Atomics.notify(written, 0);
}
syncs.close();
await Promise.all(files.map((file) => file.close()));
parentPort?.unref();
