// The faults that the nemesis can inject.
import type { Cluster, DiskFault } from '../../src/index.ts';
import { blockEventLoop, blockThreadPool, deleteWorkingDirectory } from '../tools/hostile-application.ts';
import { isWindows } from '../tools/platform.ts';
import { TOPIC } from './clients.ts';

export type Undo = () => Promise<void>;

export interface Fault {
  readonly name: string;
  /** How often this fault is chosen, relative to the others. */
  readonly weight: number;
  /** Whether the broker may lose records. All other replicas must then be in sync, before and afterwards. */
  readonly isLossy: boolean;
  /** Injects the fault. Resolves to the function that ends it, or to undefined if it is over at once. */
  begin(broker: number): Promise<Undo | undefined>;
}

/** The timeout of reassignments and elections. Without a quorum they never begin. */
const ADMIN_LIMIT_MS = 2_000;
const REPLICAS = 3;

export interface FaultPlan {
  readonly brokers: number;
  readonly partitions: number;
  /** Whether a broker that ends loses all its records, because they were in memory. */
  readonly losesAll: boolean;
}

/** What the application does to the process. Its faults concern no particular broker. */
export class HostileApplication {
  #unblockPool: Undo | undefined;
  #restoreDirectory: (() => void) | undefined;

  faults(sessionMs: number, random: (below: number) => number): Fault[] {
    const fault = (name: string, weight: number, begin: () => Undo | undefined): Fault => ({
      ...{ name, weight, isLossy: false },
      begin: async () => begin(),
    });
    const blockedLoop = fault('blocked-loop', 4, () => void blockEventLoop(random(2 * sessionMs)));
    if (isWindows) return [blockedLoop];
    // The pool stays full for the rest of the round, so the cluster has to recover from other faults without it.
    const fullPool = fault('full-pool', 8, () => {
      this.#unblockPool ??= blockThreadPool();
    });
    const deletedDirectory = fault('deleted-cwd', 4, () => {
      this.#restoreDirectory ??= deleteWorkingDirectory();
      return async () => this.#endDeletion();
    });
    return [blockedLoop, fullPool, deletedDirectory];
  }

  async end(): Promise<void> {
    const unblock = this.#unblockPool;
    this.#unblockPool = undefined;
    this.#endDeletion();
    await unblock?.();
  }

  #endDeletion(): void {
    this.#restoreDirectory?.();
    this.#restoreDirectory = undefined;
  }
}

/** Assigns a partition to three random brokers. */
async function reassign(cluster: Cluster, plan: FaultPlan, random: (below: number) => number): Promise<void> {
  const ids = Array.from({ length: plan.brokers }, (_, n) => n + 1);
  const replicas = Array.from({ length: REPLICAS }, () => ids.splice(random(ids.length), 1)[0]);
  const target = { topic: TOPIC, partition: random(plan.partitions), replicas };
  const throttleBytesPerSecond = 1 << 20;
  const options = random(3) === 0 ? { throttleBytesPerSecond } : {};
  await cluster.admin.reassign([target], { ...options, timeoutMs: ADMIN_LIMIT_MS });
}

/** Removes the throttle of all reassignments. Under load a throttled one might never end. */
export async function unthrottle(cluster: Cluster): Promise<void> {
  const targets = [];
  for (const { topic, partition, replicas, removing } of await cluster.admin.listReassignments())
    targets.push({ topic, partition, replicas: replicas.filter((id) => !removing.includes(id)) });
  if (targets.length > 0) await cluster.admin.reassign(targets);
}

export function faultsOf(
  cluster: Cluster,
  plan: FaultPlan,
  random: (below: number) => number,
): readonly Fault[] {
  const { brokers, losesAll } = plan;
  const { faults } = cluster;
  const start = (broker: number): Promise<void> => cluster.startBroker(broker);
  const fault = (
    name: string,
    weight: number,
    isLossy: boolean,
    act: (broker: number) => Promise<void>,
    undo?: (broker: number) => Promise<void>,
  ): Fault => ({
    ...{ name, weight, isLossy },
    async begin(broker) {
      await act(broker);
      return undo === undefined ? undefined : () => undo(broker);
    },
  });
  const breakDisk = (how: DiskFault) => (broker: number) => faults.disk(broker, how);
  // The broker may be offline already, if it has written to the disk.
  const repairDisk = async (broker: number): Promise<void> => {
    await faults.disk(broker, 'healthy');
    await faults.restart(broker);
  };
  return [
    fault('kill', 30, losesAll, (broker) => faults.kill(broker), start),
    fault('restart', 10, losesAll, (broker) => faults.restart(broker)),
    fault('stop', 10, losesAll, (broker) => cluster.stopBroker(broker), start),
    fault(
      'pause',
      25,
      false,
      (broker) => faults.pause(broker),
      (broker) => faults.resume(broker),
    ),
    fault(
      'isolate',
      25,
      false,
      (broker) => faults.isolate([broker]),
      () => faults.reconnect(),
    ),
    fault(
      'isolate-two',
      5,
      false,
      (broker) => faults.isolate([broker, (broker % brokers) + 1]),
      () => faults.reconnect(),
    ),
    fault('slow', 8, false, breakDisk('slow'), breakDisk('healthy')),
    fault('full', 3, losesAll, breakDisk('full'), repairDisk),
    fault('failing', 3, losesAll, breakDisk('failing'), repairDisk),
    fault('wipe', 4, true, breakDisk('wiped')),
    fault('reassign', brokers > REPLICAS ? 20 : 8, false, () => reassign(cluster, plan, random)),
    fault('cancel', 2, false, () =>
      cluster.admin.cancelReassignments(undefined, { timeoutMs: ADMIN_LIMIT_MS }),
    ),
    fault('elect', 8, false, async () => {
      await cluster.admin.electLeaders({ timeoutMs: ADMIN_LIMIT_MS });
    }),
  ];
}
