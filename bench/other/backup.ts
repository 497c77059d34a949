// `npm run bench -- backup`: a backup against `cp -r`, and what it costs the writers.
import { execFile } from 'node:child_process';
import { mkdtempSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Cluster } from '../../src/index.ts';
import { median, percentilesOf } from '../common/statistics.ts';
import { SMALL_LOGS } from '../measure/bench-cluster.ts';
import { rejectArguments } from '../options.ts';
import { CALL_RECORDS, singleLoad } from '../workload/load.ts';
import { RECORD_BYTES, sampleRecords } from '../workload/records.ts';

const RECORDS_BYTES = 2 ** 30;
const ROUNDS = 5;
const ROUND_MS = 2_000;
/** The load runs in slices, so that it ends soon after the backup. */
const SLICE_MS = 100;
const CLI = fileURLToPath(new URL('../../package/cli.js', import.meta.url));

const run = (program: string, ...args: string[]) => promisify(execFile)(program, args, { timeout: 600_000 });

async function timed(work: () => Promise<unknown>): Promise<number> {
  await run('sync');
  const startedMs = performance.now();
  await work();
  return performance.now() - startedMs;
}

/** Returns the rate of 128 callers, and their longest sampled wait, until `work` has finished. */
async function writeDuring(cluster: Cluster, work: Promise<unknown>) {
  const producer = cluster.producer();
  let [isDone, records, elapsedMs, longestMs] = [false, 0, 0, 0];
  const done = work.finally(() => {
    isDone = true;
  });
  while (!isDone) {
    const slice = await singleLoad(128)(producer, 'live', SLICE_MS);
    records += slice.records;
    elapsedMs += slice.elapsedMs;
    longestMs = Math.max(longestMs, percentilesOf(slice.latencies).max);
  }
  await Promise.all([done, producer.close()]);
  return { rate: records / elapsedMs, longestMs };
}

async function measure(root: string, cluster: Cluster): Promise<void> {
  const [target, copy] = [join(root, 'backup'), join(root, 'copy')];
  const fresh = async (path: string): Promise<string> => {
    await rm(path, { recursive: true, force: true });
    await run('sync');
    return path;
  };
  const rounds: Record<string, number>[] = [];
  // The first round warms up.
  for (let round = 0; round <= ROUNDS; round++) {
    await Promise.all([fresh(target), fresh(copy)]);
    const backupMs = await timed(() => cluster.backup(target));
    const cachedMs = await timed(() => run('cp', '-r', target, copy));
    await fresh(copy);
    const syncedMs = await timed(() => run('cp', '-r', target, copy).then(() => run('sync')));
    const repeatedMs = await timed(() => cluster.backup(target));
    const alone = await writeDuring(cluster, new Promise((wake) => setTimeout(wake, ROUND_MS)));
    const inProcess = await writeDuring(cluster, cluster.backup(await fresh(target)));
    const command = [CLI, 'backup', await fresh(target), '--data', join(root, 'data')];
    const byCommand = await writeDuring(cluster, run(process.execPath, ...command));
    if (round === 0) continue;
    rounds.push({
      'a backup, in ms': backupMs,
      'a second one with nothing new, in ms': repeatedMs,
      'its speed against cp -r of the same bytes, and sync': syncedMs / backupMs,
      'against cp -r into the page cache': cachedMs / backupMs,
      "the writers' rate during cluster.backup()": inProcess.rate / alone.rate,
      'during the command': byCommand.rate / alone.rate,
      'their longest wait without a backup, in ms': alone.longestMs,
      'during cluster.backup(), in ms': inProcess.longestMs,
      'during the command, in ms': byCommand.longestMs,
    });
  }
  for (const name of Object.keys(rounds[0])) {
    const figures = rounds.map((round) => round[name]);
    const [middle, least, most] = [median(figures), Math.min(...figures), Math.max(...figures)].map(
      (figure) => figure.toFixed(name.endsWith('ms') ? 0 : 2),
    );
    console.log(`${name}: ${middle} (${least} to ${most})`);
  }
}

rejectArguments(`npm run bench -- backup

Backs up 1 GiB from three brokers, compares that with cp -r, and measures 128 writers meanwhile.
It takes no arguments, about two minutes, and 5 GiB in the temporary directory.`);
const root = mkdtempSync(join(tmpdir(), 'tidemark-bench-'));
const cluster = await Cluster.start({ brokers: 3, dataDir: join(root, 'data') });
try {
  await cluster.admin.createTopic('stored', { partitions: 3 });
  await cluster.admin.createTopic('live', { partitions: 3, config: SMALL_LOGS });
  const [producer, records] = [cluster.producer(), sampleRecords(CALL_RECORDS)];
  for (let bytes = 0; bytes < RECORDS_BYTES; bytes += CALL_RECORDS * RECORD_BYTES)
    await producer.sendBatch('stored', records);
  await measure(root, cluster);
} finally {
  await cluster.close();
}
