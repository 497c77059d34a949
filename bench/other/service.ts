// `npm run bench -- service`: the memory of `tidemark start` under a light, mixed load.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { type Client, connect } from '../../src/index.ts';
import { rejectArguments } from '../options.ts';
import { RECORD_BYTES } from '../workload/records.ts';

const CLI = fileURLToPath(new URL('../../package/cli.js', import.meta.url));
const MINUTES = 30;
const MINUTE_MS = 60_000;
/** Each tick sends these records and jobs, and commits one transaction. */
const TICK_MS = 500;
const RECORDS_PER_TICK = 500;
const JOBS_PER_TICK = 25;
const KEYS = 10_000;
/** The topics have small segments, so that retention and compaction run within the half hour. */
const TOPICS = {
  events: { 'segment.bytes': 8 << 20, 'retention.ms': 5 * MINUTE_MS },
  state: { 'segment.bytes': 1 << 20, 'cleanup.policy': 'compact' },
} as const;

function mebibytes(pid: number | undefined, field: 'VmRSS' | 'VmHWM'): number {
  const [, rest] = readFileSync(`/proc/${pid}/status`, 'utf8').split(`${field}:`);
  return Math.round(Number.parseInt(rest, 10) / 1024);
}

async function runLoad(client: Client, onMinute: (minute: number) => void): Promise<void> {
  for (const [name, config] of Object.entries(TOPICS))
    await client.admin.createTopic(name, { partitions: 6, config });
  const [producer, queue, value] = [client.producer(), client.queue('jobs'), 'x'.repeat(RECORD_BYTES)];
  queue.process(() => 'done', { concurrency: 16 });
  void client.consumer({ group: 'readers', topics: Object.keys(TOPICS) }).run(() => undefined);
  let sent = 0;
  const records = (length: number) => Array.from({ length }, () => ({ key: `${sent++ % KEYS}`, value }));
  const startMs = performance.now();
  for (let dueMs = TICK_MS; dueMs <= MINUTES * MINUTE_MS; dueMs += TICK_MS) {
    await Promise.all([
      producer.sendBatch('events', records(0.9 * RECORDS_PER_TICK)),
      producer.transaction((transaction) => transaction.sendBatch('state', records(0.1 * RECORDS_PER_TICK))),
      queue.sendBatch(records(JOBS_PER_TICK)),
      sleep(Math.max(0, startMs + dueMs - performance.now())),
    ]);
    if (dueMs % MINUTE_MS === 0) onMinute(dueMs / MINUTE_MS);
  }
}

rejectArguments(`npm run bench -- service

Runs tidemark start with 1,000 records, 50 jobs and 2 transactions a second over TCP, and prints its resident memory
each minute. It needs Linux, and takes no arguments and half an hour.`);
const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-service-'));
const service = spawn(process.execPath, [CLI, 'start', '--data', dataDir, '--port', '0', '--json'], {
  stdio: ['ignore', 'pipe', 'inherit'],
  timeout: (MINUTES + 5) * MINUTE_MS,
});
const exited = once(service, 'exit');
try {
  const [line] = await once(service.stdout, 'data');
  const client = await connect({ brokers: JSON.parse(line).brokers });
  const report = (minute: number): void =>
    console.log(
      `minute ${minute} of ${MINUTES}: service ${mebibytes(service.pid, 'VmRSS')} MiB (peak ${mebibytes(service.pid, 'VmHWM')}), clients ${mebibytes(process.pid, 'VmRSS')} MiB`,
    );
  report(0);
  await runLoad(client, report).finally(() => client.close());
} finally {
  service.kill();
  await exited;
}
