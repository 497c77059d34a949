// Does the other work of --beside, on a new topic in each round. The argument holds BesideOptions as JSON.
import { spawnSync } from 'node:child_process';
import { open, readdir, stat } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { LOG_SUFFIX, REMOVED_SUFFIX } from '../../src/engine/log/files/file-names.ts';
import { connect } from '../../src/index.ts';
import type { OtherWork } from '../common/round.ts';
import { BULK, loadOf } from '../workload/load.ts';
import { backlogOf, replicasOf, type Workload } from '../workload/settings.ts';
import type { BesideCall, BesideOptions } from './beside.ts';
import { serve } from './scenario-process.ts';

const { workload, addresses, dataDir, assignments }: BesideOptions = JSON.parse(process.argv[2]);
const { beside } = workload;
const backlog = backlogOf(workload);
/** Large records, so that the reader of a backlog leaves the processors to the brokers. */
const BACKLOG_LOAD = { ...BULK, callers: 8, batch: 128, size: 1_024 };
const POLL_MS = 50;

const client = await connect({ brokers: addresses });
const producer = client.producer();
let [topic, topics] = ['', 0];
/** The size of the backlog's values, and of its files on all brokers. */
let filled = { bytes: 0, fileBytes: 0 };

/** The paths in these directories. A broker may remove a directory or a file at any time. */
async function pathsIn(directories: readonly string[]): Promise<string[]> {
  const list = async (path: string) => (await readdir(path).catch(() => [])).map((name) => join(path, name));
  return (await Promise.all(directories.map(list))).flat();
}

/** The topic's segments on all brokers. `withRemoved` adds the files that await their removal. */
async function files(withRemoved = false): Promise<string[]> {
  const directories = await pathsIn(await pathsIn([dataDir]));
  const logs = await pathsIn(directories.filter((path) => basename(path).startsWith(topic)));
  const removed = await pathsIn(directories.filter((path) => withRemoved && path.endsWith(REMOVED_SUFFIX)));
  return [...logs.filter((path) => path.endsWith(LOG_SUFFIX)), ...removed];
}

async function sizeOf(paths: readonly string[]): Promise<number> {
  const stats = await Promise.all(paths.map((path) => stat(path).catch(() => ({ size: 0 }))));
  return stats.reduce((sum, { size }) => sum + size, 0);
}

/** Resolves to the size of the values that were acknowledged. */
async function write(load: Partial<Workload>, durationMs: number, maxRecords?: number): Promise<number> {
  const { records, valueBytes = 0, failure } = await loadOf(load)(producer, topic, durationMs, maxRecords);
  if (failure !== undefined) throw new Error(`A send failed with ${failure}`);
  return records * valueBytes;
}

async function prepare(): Promise<void> {
  topic = `beside-${topics++}`;
  const logBytes = Math.floor(backlog.bytes / assignments.length);
  await client.admin.createTopic(topic, {
    assignments: beside === 'move' ? assignments.map(([leader]) => [leader]) : assignments,
    // These override --config, which is meant for the measured topic.
    config: {
      'retention.bytes': beside === 'bulk' ? logBytes : -1,
      'retention.ms': -1,
      'segment.bytes': backlog.bytes / 16,
      'min.insync.replicas': 1,
      'max.message.bytes': 1 << 20,
    },
  });
  if (beside === 'bulk') return;
  const bytes = await write(BACKLOG_LOAD, 3_600_000, backlog.bytes / BACKLOG_LOAD.size);
  await sleep(backlog.ageMs);
  filled = { bytes, fileBytes: await sizeOf(await files()) };
  for (const path of await files()) {
    // Only synced pages can be evicted. If dd is not GNU's, it fails, and the read is reported as warm.
    const file = await open(path, 'r+');
    await file.sync().finally(() => file.close());
    if (beside !== 'retention') spawnSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0']);
  }
}

/** Each kind of work ends with the round, or when it is done. It resolves to the size of the values that it has handled. */
const WORK: Record<string, (durationMs: number, signal: AbortSignal) => Promise<number>> = {
  bulk: (durationMs) => write(BULK, durationMs),
  async retention(durationMs) {
    const set = { 'retention.bytes': 1 };
    await Promise.all([client.admin.alterTopicConfig(topic, { set }), sleep(durationMs)]);
    return filled.bytes * Math.max(0, 1 - (await sizeOf(await files(true))) / filled.fileBytes);
  },
  async replay(_, signal) {
    let bytes = 0;
    for await (const { records } of client.consumer({ topics: topic, signal }).batches()) {
      bytes += records.length * BACKLOG_LOAD.size;
      if (bytes >= filled.bytes) break;
    }
    return bytes;
  },
  async move(_, signal) {
    await client.admin.reassign(assignments.map((replicas, partition) => ({ topic, partition, replicas })));
    // Watch the files, because listReassignments() would take time from the brokers' main thread.
    for (; ; await sleep(POLL_MS)) {
      const share = ((await sizeOf(await files())) / filled.fileBytes - 1) / (replicasOf(workload) - 1);
      if (share >= 1 || signal.aborted) return filled.bytes * Math.min(1, share);
    }
  },
};

async function run(durationMs = 0): Promise<OtherWork> {
  const startedMs = performance.now();
  const bytes = await WORK[`${beside}`](durationMs, AbortSignal.timeout(Math.ceil(durationMs)));
  return { bytes, elapsedMs: performance.now() - startedMs };
}

/** Deletes the topic, and waits for the removal of its files, which would slow down the next round. */
async function clear(): Promise<void> {
  await client.admin.deleteTopic(topic);
  while ((await files(true)).length > 0) await sleep(POLL_MS);
}

serve(
  ([name, durationMs]: BesideCall) => ({ prepare, run, clear })[name](durationMs),
  async () => undefined,
);
