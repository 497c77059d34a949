// What listeners and loggers are told about a cluster.

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type BrokerChange,
  Cluster,
  type IsrChange,
  type LeaderChange,
  type Logger,
} from '../../../src/index.ts';
import { numbered, partitionOf, stateOf } from '../../cluster/helpers.ts';
import { rejection } from '../../engine/client/error-assertions.ts';
import { allInSync, until, withCluster } from './fixtures.ts';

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
  withCluster({ partitions: 5 }, async (cluster) => {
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

const isRejected = rejection('INVALID_ARGUMENT');

type Line = Record<string, unknown> & { readonly level: string };

function listLogger(): { readonly logger: Logger; readonly lines: Line[] } {
  const lines: Line[] = [];
  const at = (level: string) => (fields: object, msg: string) => lines.push({ level, ...fields, msg });
  return { lines, logger: { info: at('info'), warn: at('warn'), error: at('error') } };
}

test('a failure is a few lines, however many partitions it concerns, and load is none', async () => {
  const { logger, lines } = listLogger();
  await withCluster({ partitions: 30, logger }, async (cluster) => {
    for (let n = 0; n < 5; n++) await cluster.producer().sendBatch('t', numbered(100));
    assert.equal(lines, []);
    const led = cluster.status().topics[0].partitions.filter(({ leader }) => leader === 2).length;
    await cluster.faults.kill(2);
    const seen = lines.map(({ level, event, count }) => ({ level, event, count }));
    assert.equal(seen, [
      { level: 'error', event: 'broker', count: undefined },
      { level: 'info', event: 'leader', count: led },
      { level: 'warn', event: 'isr', count: 30 },
    ]);
    assert.is(lines[0].broker, 2);
    assert.is((lines[2].partitions as string[]).length, 10);
    lines.length = 0;
    await cluster.faults.restart(2);
    await allInSync(cluster);
    assert.equal([...new Set(lines.map(({ level }) => level))], ['info']);
  });
});

test('a partition without a leader is an error, and its line says why', async () => {
  const { logger, lines } = listLogger();
  await withCluster({ replicationFactor: 1, logger }, async (cluster) => {
    await cluster.faults.kill(partitionOf(cluster).leader);
    const lost = lines.find(({ event }) => event === 'leader');
    assert.is(lost?.level, 'error');
    assert.equal(lost?.partitions, ['t-0']);
    assert.is(lost?.reason, partitionOf(cluster).error);
  });
});

test('a partition that moves lacks no replica', async () => {
  const { logger, lines } = listLogger();
  await withCluster({ replicationFactor: 1, logger }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const target = leader === 1 ? 2 : 1;
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: [target] }]);
    await until('it has moved', () => partitionOf(cluster).replicas.join() === `${target}`);
    assert.ok(lines.some(({ event }) => event === 'leader'));
    assert.equal([...new Set(lines.map(({ level }) => level))], ['info']);
  });
});

test('a logger without the methods of pino is rejected', async () => {
  for (const logger of [null, 'pino', {}, { info: () => undefined, warn: () => undefined }])
    assert.ok(isRejected(await Cluster.start({ logger: logger as never }).catch((error) => error)));
});

test.run();
