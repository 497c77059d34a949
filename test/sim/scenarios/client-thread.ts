import { attach, type ThreadClient } from '../../../src/cluster/client/thread-client.ts';
import type { Cluster } from '../../../src/index.ts';
import type { Strand } from '../cluster/strand.ts';
import type { Simulation } from './fixtures.ts';

/** Connects a client from a thread that the scenario may stall. The scenario must close that client. */
export async function startClientThread(
  cluster: Cluster,
  { host }: Simulation,
): Promise<{ readonly client: ThreadClient; readonly strand: Strand }> {
  const strand = host.newClientThread('client');
  return { client: await attach(cluster.handle, undefined, host.platformOf(strand)), strand };
}
