// Runs a test of queues on simulated time, with the helpers of test/queue.
import { attach } from '../../../src/cluster/client/thread-client.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import type { Cluster, ClusterOptions } from '../../../src/index.ts';
import { openerOf, SILENT } from '../../queue/api-fixtures.ts';
import { onTime } from '../../queue/time.ts';
import { type Simulation, type SimulationOptions, simulate, until } from './fixtures.ts';

export interface Queues {
  readonly cluster: Cluster;
  readonly simulation: Simulation;
  readonly open: ReturnType<typeof openerOf>['open'];
}

/** Runs a scenario with one broker, unless the options ask for more. */
export function withQueues(
  options: ClusterOptions,
  scenario: (queues: Queues) => Promise<void>,
  simulationOptions?: SimulationOptions,
): Promise<void> {
  return simulate(async (simulation) => {
    const cluster = await simulation.start({ brokers: 1, durability: 'os', logger: SILENT, ...options });
    const { open, closeAll } = openerOf(cluster);
    const time = { clock: simulation.strand.clock, until };
    await onTime(time, () => scenario({ cluster, simulation, open }).finally(closeAll));
  }, simulationOptions);
}

/** Connects from a thread that the scenario can stall, and whose clock it can change. */
export async function connectThread({ host }: Simulation, cluster: Cluster, changes: Partial<Clock> = {}) {
  const strand = host.newClientThread('worker');
  const platform = { ...host.platformOf(strand), clock: { ...strand.clock, ...changes } };
  return Object.assign(await attach(cluster.handle, undefined, platform), { strand });
}
