// Other clients read across the fillers that compaction leaves, and across holes.
import * as assert from 'uvu/assert';
import type { Cluster } from '../../src/index.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { startWithLogs } from '../kafka/broker/api/written-logs.ts';
import { until } from '../threads/fixtures.ts';
import type { Checks } from './checks.ts';
import { clients } from './client-features.ts';
import { findClient, otherClients } from './other-clients.ts';
import type { Connect, TestedClient } from './tested-client.ts';

/** Empty batches at the start, between records, as whole segments, within an aborted transaction, instead of its marker, and at the end. */
const LAYOUT = 'fh|hrfrhr|f|h|fr|thafrf|tdrhtc|hf';
const COMMITTED = ['30', '41', '52', '83', '106', '128', '139'];

export async function emptyBatchChecks(checks: Checks, print: (line: string) => void): Promise<void> {
  for (const name of ['kafkajs', ...otherClients]) {
    const title = `${name} reads across fillers and holes`;
    const connect = clients[name] ?? (await findClient(name, print));
    if (typeof connect === 'string') checks.skip(title, connect);
    else await checks.check(title, () => readAcross(name, connect));
  }
}

async function readAcross(name: string, connect: Connect): Promise<void> {
  const { cluster, close } = await startWithLogs({ t: LAYOUT });
  let client: TestedClient | undefined;
  try {
    client = await connect(cluster.addresses);
    assert.equal(await client.read('t', 'g', COMMITTED.length), COMMITTED);
    if (name === 'Java') await reachHwm(cluster, client);
    await cluster.producer().send('t', { value: 'new' });
    assert.equal(await client.read('t', 'g', 1), ['new']);
  } finally {
    await client?.close();
    await close();
  }
}

/** Java's consumer regularly commits its position. */
async function reachHwm(cluster: Cluster, client: TestedClient): Promise<void> {
  await client.listen?.('t', 'listener');
  await until('the position is the HWM', async () => {
    const group = await cluster.admin.describeGroup('listener').catch(() => undefined);
    return group?.partitions[0]?.offset === partitionOf(cluster).hwm;
  });
}
