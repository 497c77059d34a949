// Runs a scenario of small-disk.test.ts. The arguments are its name and the mount point of an empty disk.
import assert from 'node:assert/strict';
import { statfsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, openQueue } from '../../src/index.ts';

const [scenario, disk] = process.argv.slice(2);
const dataDir = `${disk}/data`;
const value = 'x'.repeat(30_000);

function usedShare(): number {
  const { bavail, blocks } = statfsSync(disk);
  return 1 - bavail / blocks;
}

async function workOffBacklog(): Promise<void> {
  const queue = await openQueue<string, string>('backlog', { dataDir, keep: { completed: { count: 100 } } });
  let left = 0;
  for (; usedShare() < 0.7; left += 100)
    await Promise.all(Array.from({ length: 100 }, () => queue.send(value)));
  // Results are stored too, so the work writes as much again.
  queue.process((job) => job.value, { concurrency: 20 }).on('completed', () => left--);
  while (left > 0) {
    assert.ok(usedShare() < 0.99, `The disk is full, and ${left} jobs are left.`);
    await sleep(20);
  }
  await queue.close();
}

async function fillWithExpired(): Promise<void> {
  const cluster = await Cluster.start({ dataDir, brokers: 3 });
  await cluster.admin.createTopic('t', { partitions: 1 });
  const producer = cluster.producer();
  const records = Array.from({ length: 50 }, () => ({ value, timestamp: 1 }));
  while (usedShare() < 0.99) await producer.sendBatch('t', records);
  const areRunning = (): boolean => cluster.status().brokers.every(({ state }) => state === 'running');
  while (areRunning()) await producer.sendBatch('t', records).catch(() => undefined);
  while (!areRunning()) await sleep(100);
  await producer.send('t', { value });
  await cluster.close();
}

await (scenario === 'backlog' ? workOffBacklog() : fillWithExpired());
