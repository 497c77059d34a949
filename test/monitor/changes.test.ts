import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BROKER_SESSION_MS } from '../../src/engine/common/limits.ts';
import type { BrokerChange, Cluster, IsrChange, LeaderChange } from '../../src/index.ts';
import { stateOf } from '../cluster/helpers.ts';
import { allInSync, until, withCluster } from '../threads/fixtures.ts';

/** Leaders, in-sync replicas and brokers, as known to a listener that was notified of each change. */
class Listener {
  readonly leaders = new Map<string, number>();
  readonly isrs = new Map<string, readonly number[]>();
  readonly states = new Map<number, string>();

  constructor(cluster: Cluster) {
    const { topics, brokers } = cluster.status();
    for (const { name, partitions } of topics) {
      for (const { id, leader, isr } of partitions) {
        this.leaders.set(`${name}-${id}`, leader);
        this.isrs.set(`${name}-${id}`, isr);
      }
    }
    for (const { id, state } of brokers) this.states.set(id, state);
  }

  leader({ topic, partition, leader, previous }: LeaderChange): void {
    const name = `${topic}-${partition}`;
    assert.is(this.leaders.get(name), previous);
    this.leaders.set(name, leader);
  }

  isr({ topic, partition, isr, previous }: IsrChange): void {
    const name = `${topic}-${partition}`;
    assert.equal(this.isrs.get(name), previous);
    this.isrs.set(name, isr);
  }

  broker({ broker, state }: BrokerChange): void {
    this.states.set(broker, state);
  }
}

test('a listener knows what the status says, after each failure', () =>
  withCluster({ partitions: 5, sessionMs: BROKER_SESSION_MS }, async (cluster) => {
    await cluster.admin.createTopic('single', { partitions: 3, replicationFactor: 1 });
    const told = new Listener(cluster);
    cluster.on('leader', (change) => told.leader(change));
    cluster.on('isr', (change) => told.isr(change));
    cluster.on('broker', (change) => told.broker(change));
    const compare = (): void => assert.equal(told, new Listener(cluster));

    await cluster.faults.kill(2);
    compare();
    assert.is(told.states.get(2), 'failed');
    assert.ok([...told.leaders.values()].includes(-1));
    await cluster.faults.restart(2);
    await allInSync(cluster);
    compare();
    await cluster.faults.pause(1);
    await until('the broker is fenced', () => stateOf(cluster, 1) === 'fenced');
    await until('others lead', () => ![...told.leaders.values()].includes(1));
    await cluster.faults.resume(1);
    await until('it is back', () => stateOf(cluster, 1) === 'running');
    await allInSync(cluster);
    await cluster.stopBroker(3);
    await cluster.startBroker(3);
    await allInSync(cluster);
    compare();
  }));

test('tools hear of the same on diagnostics_channel, with the id of the cluster', async () => {
  const heard: unknown[] = [];
  const hear = (message: unknown): number => heard.push(message);
  subscribe('tidemark:broker', hear);
  try {
    await withCluster({}, async (cluster) => {
      await cluster.faults.kill(3);
      const { clusterId } = cluster.status();
      const [{ reason, ...change }] = heard as (BrokerChange & { readonly clusterId: string })[];
      assert.equal(change, { clusterId, broker: 3, state: 'failed', previous: 'running' });
      assert.type(reason, 'string');
    });
    // The end of a cluster is no news.
    assert.is(heard.length, 1);
  } finally {
    unsubscribe('tidemark:broker', hear);
  }
});

test.run();
