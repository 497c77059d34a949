// The TCP client in a cluster that changes while the client is idle.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Client, Cluster } from '../../../src/index.ts';
import { type Simulation, withCluster } from './fixtures.ts';

/** Runs a scenario with a client that has only the first broker as its bootstrap address, and has used the topic 't'. */
function withClient(
  options: Parameters<typeof withCluster>[0],
  scenario: (client: Client, cluster: Cluster, simulation: Simulation) => Promise<void>,
): Promise<void> {
  return withCluster({ listen: true, ...options }, async (cluster, simulation) => {
    const client = await simulation.connectOverTcp(cluster.addresses.slice(0, 1));
    await client.producer().send('t', { value: 'old' });
    await sleep(2_000);
    await scenario(client, cluster, simulation);
  });
}

async function valuesIn(client: Client, options: { readonly waitMs?: number } = {}): Promise<string[]> {
  const { records } = await client.read('t', { partition: 0, offset: 0, ...options });
  return records.map(({ value }) => `${value}`);
}

test('a client reads what it has sent', () =>
  withClient({}, async (client) => assert.equal(await valuesIn(client), ['old'])));

test.run();
