import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { numbered, partitionOf, recordsOf } from '../../cluster/helpers.ts';
import { takes, until, withCluster } from './fixtures.ts';

test('rates are those of the time between two reads, also if a broker starts again in between', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    const meter = cluster.meter();
    const send = (count: number) =>
      cluster.producer().sendBatch(
        't',
        numbered(count).map((record, n) => ({ ...record, partition: n % 3 })),
      );
    await send(300);
    assert.is((await meter.read()).recordsIn, 0);
    /** Records since the last read, which must be the same by topic and by broker. */
    const readIn = async (): Promise<number> => {
      const { elapsedMs, recordsIn, brokers, topics } = await meter.read();
      const seconds = elapsedMs / 1000;
      const byBroker = brokers.reduce((sum, broker) => sum + broker.recordsIn, 0);
      const topic = topics.find(({ name }) => name === 't');
      assert.is(Math.round(byBroker * seconds), Math.round(recordsIn * seconds));
      assert.is(Math.round((topic?.recordsIn ?? 0) * seconds), Math.round(recordsIn * seconds));
      return Math.round(recordsIn * seconds);
    };
    await send(120);
    assert.is(await readIn(), 120);
    const { leader } = partitionOf(cluster);
    await cluster.faults.restart(leader);
    await send(60);
    assert.is(await readIn(), 60);
    assert.is(await readIn(), 0);
    await recordsOf(cluster);
    const { recordsOut, commitMs, requests } = await meter.read();
    assert.ok(recordsOut > 0);
    assert.is(commitMs.max, 0);
    assert.equal(
      requests.filter(({ perSecond }) => perSecond > 0).map(({ api }) => api),
      ['Fetch'],
    );
  }));

test('a broker that hangs is not reached, and its records are not counted twice afterwards', () =>
  withCluster({ replicationFactor: 1 }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const meter = cluster.meter();
    await cluster.producer().sendBatch('t', numbered(100));
    await meter.read();
    await cluster.faults.pause(leader);
    const { brokers: hung } = await takes(1_000, 1_001, meter.read());
    assert.is(hung.find(({ id }) => id === leader)?.isReached, false);
    await cluster.faults.resume(leader);
    await until('it is reached', async () => {
      const { recordsIn, brokers } = await meter.read();
      assert.is(recordsIn, 0);
      return brokers.every(({ isReached }) => isReached);
    });
  }));

test('what a broker counted before it was first reached is no traffic of now', () =>
  withCluster({ replicationFactor: 1 }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    await cluster.producer().sendBatch('t', numbered(100));
    await cluster.faults.pause(leader);
    const meter = cluster.meter();
    assert.is((await meter.read()).brokers.find(({ id }) => id === leader)?.isReached, false);
    await cluster.faults.resume(leader);
    await until('it is reached', async () => {
      const { recordsIn, brokers } = await meter.read();
      assert.is(recordsIn, 0);
      return brokers.every(({ isReached }) => isReached);
    });
  }));

test.run();
