// The metadata tasks of the footprint benchmark, each in a process of its own: node footprint-metadata.js TASK
// DIRECTORY
import { setImmediate } from 'node:timers/promises';
import { Cluster } from '../../src/index.ts';
import { distributionOf, percentilesOf } from '../common/statistics.ts';

const CREATIONS = 200;
const WARM_UP = 20;
const ELECTIONS = 10;
const [task, dataDir] = process.argv.slice(2);

function shown(samples: readonly number[]): string {
  const { p50, p99, max } = percentilesOf(distributionOf(samples));
  return `p50 ${p50.toFixed(1)} ms, p99 ${p99.toFixed(1)} ms, max ${max.toFixed(1)} ms`;
}

async function create(): Promise<string> {
  const cluster = await Cluster.start({ brokers: 3, dataDir, durability: 'fsync' });
  const samples: number[] = [];
  for (let n = 0; n < WARM_UP + CREATIONS; n++) {
    const startedMs = performance.now();
    await cluster.admin.createTopic(`t${n}`, { replicationFactor: 3 });
    if (n >= WARM_UP) samples.push(performance.now() - startedMs);
  }
  await cluster.close();
  return shown(samples);
}

/** Measures the time from the kill of the leading voter's broker until another voter leads. */
async function elect(): Promise<string> {
  const cluster = await Cluster.start({ brokers: 3, dataDir, durability: 'fsync' });
  await cluster.admin.createTopic('t', { partitions: 3, replicationFactor: 3 });
  const samples: number[] = [];
  for (let n = 0; n < ELECTIONS; n++) {
    const { leaderId } = cluster.status().quorum;
    if (leaderId === undefined) throw new Error('no voter leads');
    const startedMs = performance.now();
    const killed = cluster.faults.kill(leaderId);
    for (let now: number | undefined = leaderId; now === undefined || now === leaderId; await setImmediate())
      now = cluster.status().quorum.leaderId;
    samples.push(performance.now() - startedMs);
    await killed;
    await cluster.startBroker(leaderId);
  }
  await cluster.close();
  return shown(samples);
}

const tasks: Readonly<Record<string, () => Promise<string>>> = { create, elect };
console.log(await tasks[task]());
