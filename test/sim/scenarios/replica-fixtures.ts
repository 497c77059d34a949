// What scenarios about replication ask of a cluster.
import { BROKER_SESSION_MS, TICK_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { Cluster } from '../../../src/index.ts';
import { isInSync, partitionOf, stateOf } from '../../cluster/helpers.ts';
import { Load, type LoadOptions } from '../../cluster/load.ts';
import { type Simulation, sleep, takes, until } from './fixtures.ts';

/** Clients check their timeouts this often. */
const TIMEOUT_PRECISION_MS = 500;

export function startLoad(cluster: Cluster, options?: LoadOptions): Load {
  return new Load(cluster, () => sleep(50), options);
}

export function followersOf(cluster: Cluster): number[] {
  const { leader, replicas } = partitionOf(cluster);
  return replicas.filter((id) => id !== leader);
}

export function replicasOf(cluster: Cluster, topic = 't'): (readonly number[])[] {
  const found = cluster.status().topics.find(({ name }) => name === topic);
  return found?.partitions.map(({ replicas }) => replicas) ?? [];
}

export function countersOf(cluster: Cluster, broker: number): Readonly<Record<string, number>> {
  return cluster.metrics().find((each) => each.broker === broker)?.counters ?? {};
}

export function partitionDirectoriesOf({ host, strand }: Simulation, broker: number): string[] {
  const names = host.storage.diskOf(broker, strand).list('');
  return names
    .filter((name) => /^(?!__cluster_metadata).*\/$/.test(name))
    .map((name) => name.split(/[./]/)[0]);
}

/** Waits until all reassignments are complete, and all replicas in sync. */
export function settled(cluster: Cluster): Promise<void> {
  return until(
    'all reassignments are complete',
    async () => (await cluster.admin.listReassignments()).length === 0 && isInSync(cluster, 't'),
  );
}

/** Moves the first partition to these brokers, and lets the first of them lead. */
export async function moveTo(cluster: Cluster, replicas: number[]): Promise<void> {
  await cluster.admin.reassign([{ topic: 't', partition: 0, replicas }]);
  await settled(cluster);
  if (partitionOf(cluster).leader !== replicas[0]) await cluster.admin.electLeaders();
}

/** Work that has just begun must end at a timeout of its client. */
export function timesOut<T>(timeoutMs: number, work: Promise<T>): Promise<T> {
  return takes(timeoutMs, timeoutMs + TIMEOUT_PRECISION_MS + 10, work);
}

/** A broker that has just fallen silent must be fenced one session after its last heartbeat. */
export function untilFenced(cluster: Cluster, broker: number): Promise<void> {
  const fenced = until(`broker ${broker} is fenced`, () => stateOf(cluster, broker) === 'fenced');
  return takes(BROKER_SESSION_MS - TICK_INTERVAL_MS - 5, BROKER_SESSION_MS + 5, fenced);
}
