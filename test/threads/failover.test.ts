// Broker threads are terminated while clients use them.
// also in npm test: it covers a failover on real threads

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { partitionOf, stateOf, text } from '../cluster/helpers.ts';
import { Load } from '../cluster/load.ts';
import { assertRejected } from '../engine/client/error-assertions.ts';
import { allInSync, assertReplicated, sleep, until, withCluster } from './fixtures.ts';

test('leaders are terminated under load, and every record is acknowledged and in the log once', () =>
  withCluster({ durability: 'os', partitions: 3 }, async (cluster, { threads }) => {
    await using client = await connect(cluster.handle);
    const loads = [{}, { client }].map((options) => new Load(cluster, () => sleep(5), options));
    const more = () => Promise.all(loads.map((load) => load.more()));
    for (const broker of [1, 2]) {
      await more();
      await threads[broker - 1].terminate();
      await until('the others lead', () =>
        [0, 1, 2].every((partition) => ![broker, -1].includes(partitionOf(cluster, partition).leader)),
      );
      await more();
      await cluster.startBroker(broker);
      await allInSync(cluster);
    }
    for (const load of loads) await load.end();
    for (const load of loads) await load.assertKept();
    await assertReplicated(cluster, loads[0].acknowledged.size + loads[1].acknowledged.size);
  }));

test('sends and reads that wait for a dying leader are served by the next one', () =>
  withCluster({ brokers: 2 }, async (cluster, { threads }) => {
    const producer = cluster.producer();
    await producer.send('t', { value: 'v' });
    const { leader } = partitionOf(cluster);
    const beyond = cluster.read('t', { partition: 0, offset: 60, waitMs: 60_000 }).catch((error) => error);
    const poll = cluster.read('t', { partition: 0, offset: 1, waitMs: 60_000 });
    // The broker serves the requests of a client in order.
    await cluster.read('t', { partition: 0, offset: 0 });
    const gone = threads[leader - 1].terminate();
    const sent = producer.send('t', { value: 'z' });
    await gone;
    assert.is((await beyond).code, 'OFFSET_OUT_OF_RANGE');
    assert.equal(await sent, { partition: 0, offset: 1 });
    assert.equal(
      (await poll).records.map(({ value }) => text(value)),
      ['z'],
    );
    assert.is(partitionOf(cluster).leader, 3 - leader);
    const { records } = await cluster.read('t', { partition: 0, offset: 0 });
    assert.equal(
      records.map(({ value }) => text(value)),
      ['v', 'z'],
    );
    assert.equal(partitionOf(cluster).isr, [3 - leader]);
    await assertRejected(cluster.inspect('t', { broker: leader, partition: 0 }), 'BROKER_FAILED');
    await assertRejected(cluster.read('t', { partition: 0, offset: 0, broker: leader }), 'BROKER_FAILED');
    assert.is(stateOf(cluster, leader), 'failed');
    await producer.close();
  }));

test('stack traces in the errors and warnings of a broker point to the lines of its sources', () =>
  withCluster({ brokers: 2 }, async (_, { threads: [thread, other] }) => {
    const crashed = once(thread, 'error');
    const crashWarning = once(process, 'warning');
    thread.postMessage(null);
    const [{ stack }] = await crashed;
    assert.is((await crashWarning)[0].code, 'BROKER_FAILED');
    assert.not.match(stack, 'broker-thread.cjs');
    const [, path, line] = /tidemark\/(src\/\S+\.ts):(\d+):\d+/.exec(stack) ?? [];
    const source = readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');
    assert.match(source.split('\n')[Number(line) - 1], "'task' in message");

    const bundle = fileURLToPath(new URL('../../package/broker-thread.cjs', import.meta.url));
    const warned = once(process, 'warning');
    other.emit('message', { type: 'warning', message: `at serve (${bundle}:100:1)` });
    assert.match((await warned)[0].message, /at serve \(tidemark\/\S+\.ts:\d+:\d+\)/);
  }));

test.run();
