// Injects a workload's fault into one round, and times the failover and the catch-up.
import { setTimeout as sleep } from 'node:timers/promises';
import type { Cluster, Faults, PartitionStatus } from '../../src/index.ts';
import type { FaultTimes } from '../common/round.ts';
import { hasLeaderFault, type Workload } from '../workload/settings.ts';
import { partitionsOf } from './verify.ts';

const POLL_MS = 5;

type Action = (faults: Faults, broker: number) => Promise<void>;

/** How a fault begins and ends, by the first part of its name. */
const ACTIONS: Readonly<Record<string, readonly [begin: Action, end: Action]>> = {
  slow: [(faults, id) => faults.disk(id, 'slow'), (faults, id) => faults.disk(id, 'healthy')],
  pause: [(faults, id) => faults.pause(id), (faults, id) => faults.resume(id)],
  kill: [(faults, id) => faults.kill(id), (faults, id) => faults.restart(id)],
};

/**
 * Returns a function that injects the fault after a delay, and resolves once the broker has caught up. `number` counts
 * the faults. A leader's faults rotate over the partitions, so that some also hit the leader of the metadata quorum.
 */
export async function prepareFault(cluster: Cluster, topic: string, workload: Workload, number: number) {
  const { fault, faultSeconds = 0, brokers, partitions } = workload;
  const [begin, end] = ACTIONS[fault.split('-')[0]];
  const partition = partitionsOf(cluster, topic)[number % partitions];
  const broker = hasLeaderFault(workload) ? partition.leader : brokers;
  const probe = hasLeaderFault(workload)
    ? await prepareProbe(cluster, `${topic}-probe`, partition)
    : undefined;
  return async (delayMs: number, beforeEnd: () => void): Promise<FaultTimes> => {
    const startedMs = performance.now();
    const elapsedMs = (): number => performance.now() - startedMs;
    await sleep(delayMs);
    const fromMs = elapsedMs();
    let toMs = 0;
    const inject = async (): Promise<number> => {
      await Promise.all([begin(cluster.faults, broker), sleep(1000 * faultSeconds)]);
      beforeEnd();
      toMs = elapsedMs();
      const missed = partitionsOf(cluster, topic).map(({ leo, leader, hwm }) => leo[leader] ?? hwm);
      await end(cluster.faults, broker);
      const isBehind = ({ id, replicas, isr, leo, leader }: PartitionStatus): boolean =>
        replicas.includes(broker) &&
        !(isr.includes(broker) && leo[broker] >= Math.min(missed[id], leo[leader]));
      // The run's time limit ends this wait if the broker never catches up.
      while (partitionsOf(cluster, topic).some(isBehind)) await sleep(POLL_MS);
      return elapsedMs() - toMs;
    };
    const [failoverMs, catchUpMs] = await Promise.all([probe?.(() => toMs > 0), inject()]);
    return { fromMs, toMs, failoverMs, catchUpMs };
  };
}

/**
 * Returns a function that measures the time until another leader acknowledges a record. The probe has its own producer
 * and topic, so that its records neither queue behind the load's records nor count among them.
 */
async function prepareProbe(cluster: Cluster, topic: string, { leader, replicas }: PartitionStatus) {
  await cluster.admin.createTopic(topic, { assignments: [[...new Set([leader, ...replicas])]] });
  const producer = cluster.producer({ deliveryTimeoutMs: 3_600_000 });
  const send = () => producer.send(topic, { value: 'probe' });
  // The first record creates files, which is no part of a failover.
  await send();
  return async (hasFaultEnded: () => boolean): Promise<number | undefined> => {
    const startedMs = performance.now();
    // The old leader may still acknowledge a few records, before the fault takes effect.
    while (!hasFaultEnded()) {
      await send();
      if (partitionsOf(cluster, topic)[0].leader !== leader) return performance.now() - startedMs;
    }
    return undefined;
  };
}
