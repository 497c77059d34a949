// Each metric is compared with a count that was made apart from it, under load and through failovers.

import { Registry } from 'prom-client';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { batchBytes, readRecordCount } from '../../../src/engine/log/batch/record-batch.ts';
import { type Cluster, METRICS_CONTENT_TYPE } from '../../../src/index.ts';
import { metricFamilies } from '../../../src/monitor/metric-families.ts';
import { numbered, partitionOf } from '../../cluster/helpers.ts';
import { Scrape } from '../../monitor/samples.ts';
import { allInSync, sleep, until, withCluster } from './fixtures.ts';

interface LogCount {
  batches: number;
  records: number;
  bytes: number;
}

/** Counts what a replica holds, batch by batch. */
async function countLog(cluster: Cluster, broker: number, partition: number, topic = 't'): Promise<LogCount> {
  const count = { batches: 0, records: 0, bytes: 0 };
  for (let offset = 0; ; ) {
    const { bytes, nextOffset } = await cluster.inspect(topic, { broker, partition, offset });
    if (bytes.length === 0) return count;
    count.bytes += bytes.length;
    for (let at = 0; at < bytes.length; at += batchBytes(bytes, at)) {
      count.batches++;
      count.records += readRecordCount(bytes, at);
    }
    offset = nextOffset;
  }
}

test('records, bytes and requests are as many as the logs hold and the clients have sent', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    const producer = cluster.producer({ batchBytes: 4096 });
    await Promise.all(
      Array.from({ length: 40 }, (_, n) =>
        producer.sendBatch(
          't',
          numbered(100, 50).map((record) => ({ ...record, partition: n % 3 })),
        ),
      ),
    );
    let reads = 0;
    let read = 0;
    for (const partition of [0, 1, 2]) {
      for (let offset = 0; offset < partitionOf(cluster, partition).hwm; reads++) {
        const { records, nextOffset } = await cluster.read('t', { partition, offset, maxBytes: 10_000 });
        read += records.length;
        offset = nextOffset;
      }
    }
    assert.is(read, 4000);

    const scrape = await Scrape.of(cluster);
    for (const partition of [0, 1, 2]) {
      const { leader } = partitionOf(cluster, partition);
      for (const broker of [1, 2, 3]) {
        const { bytes } = await countLog(cluster, broker, partition);
        assert.is(scrape.sum('kafka_log_log_size', { broker, topic: 't', partition }), bytes);
      }
      assert.is(scrape.sum('kafka_topic_partition_leader', { topic: 't', partition }), leader);
    }
    for (const broker of [1, 2, 3]) {
      const led = [0, 1, 2].filter((partition) => partitionOf(cluster, partition).leader === broker);
      const logs = await Promise.all(led.map((partition) => countLog(cluster, broker, partition)));
      const total = (field: keyof LogCount): number => logs.reduce((sum, log) => sum + log[field], 0);
      const own = { broker, topic: 't' };
      assert.is(scrape.sum('kafka_server_brokertopicmetrics_messagesin_total', own), total('records'));
      assert.is(scrape.sum('kafka_server_brokertopicmetrics_bytesin_total', own), total('bytes'));
      assert.is(scrape.sum('kafka_server_brokertopicmetrics_bytesout_total', own), total('bytes'));
      assert.is(scrape.sum('tidemark_topic_records_out_total', own), total('records'));
      const produced = { broker, request: 'Produce' };
      assert.is(scrape.sum('kafka_network_requestmetrics_requests_total', produced), total('batches'));
      assert.is(scrape.sum('kafka_network_requestmetrics_totaltimems_count', produced), total('batches'));
      assert.is(scrape.sum('tidemark_commit_latency_seconds_count', { broker }), total('batches'));
      assert.is(scrape.sum('kafka_server_replicamanager_leadercount', { broker }), led.length);
    }
    const batches = scrape.sum('tidemark_commit_latency_seconds_count');
    assert.is(scrape.sum('tidemark_replication_latency_seconds_count'), 2 * batches);
    assert.is(scrape.sum('kafka_network_requestmetrics_requests_total', { request: 'FetchConsumer' }), reads);
  }));

test('what a follower lacks is what was sent since it hangs', () =>
  withCluster({}, async (cluster) => {
    const { leader, replicas } = partitionOf(cluster);
    const [follower, other] = replicas.filter((id) => id !== leader);
    await cluster.producer().sendBatch('t', numbered(10));
    await cluster.faults.pause(follower);
    await cluster.producer({ acks: 1 }).sendBatch('t', numbered(123));
    const lag = { topic: 't', partition: 0 };
    const lagOf = async (broker: number): Promise<number> =>
      (await Scrape.of(cluster)).sum('kafka_server_fetcherlagmetrics_consumerlag', { ...lag, broker });
    assert.is(await lagOf(follower), 123);
    await until('the other follower has them', async () => (await lagOf(other)) === 0);
    await cluster.faults.resume(follower);
    await until('the follower has caught up', async () => (await lagOf(follower)) === 0);
  }));

test('partitions whose leader has ended count as offline, also if too few voters run to choose another', () =>
  withCluster({ partitions: 3 }, async (cluster) => {
    for (const broker of [1, 2]) await cluster.faults.kill(broker);
    const scrape = await Scrape.of(cluster);
    const offline = scrape.sum('kafka_controller_kafkacontroller_offlinepartitionscount');
    assert.is(offline, scrape.values('kafka_topic_partition_leader').filter((leader) => leader !== 3).length);
    assert.ok(offline > 0);
  }));

test('the lag of a group is what it has not committed, also after its coordinator has failed', () =>
  withCluster({ partitions: 2 }, async (cluster) => {
    const send = (partition: number, count: number) =>
      cluster.producer().sendBatch(
        't',
        numbered(count).map((record) => ({ ...record, partition })),
      );
    await send(0, 50);
    await send(1, 20);
    const consumer = cluster.consumer({ group: 'a "b" \\c', topics: 't' });
    let seen = 0;
    for await (const _ of consumer) if (++seen === 70) void consumer.close();
    await consumer.close();
    await send(0, 7);
    await send(1, 5);
    const expectLags = async (): Promise<void> => {
      const scrape = await Scrape.of(cluster);
      const of = (partition: number) => ({ consumergroup: 'a \\"b\\" \\\\c', topic: 't', partition });
      assert.equal(scrape.values('kafka_consumergroup_lag', of(0)), [7]);
      assert.equal(scrape.values('kafka_consumergroup_lag', of(1)), [5]);
      assert.equal(scrape.values('kafka_consumergroup_current_offset', of(0)), [50]);
      assert.equal(scrape.values('kafka_consumergroup_members'), [0]);
    };
    await expectLags();
    const [group] = (await cluster.admin.listGroups()).map((each) => each.group);
    const shards =
      cluster.status().topics.find(({ name }) => name === '__consumer_offsets')?.partitions ?? [];
    const coordinators = new Set(shards.filter(({ hwm }) => hwm > 0).map(({ leader }) => leader));
    assert.is(group, 'a "b" \\c');
    assert.is(coordinators.size, 1);
    await cluster.faults.kill([...coordinators][0]);
    const hasLag = async (): Promise<boolean> =>
      (await Scrape.of(cluster)).values('kafka_consumergroup_lag').length === 2;
    await until('the next coordinator has loaded the group', hasLag);
    await expectLags();
  }));

test('a consumer that has committed nothing yet lags by all records', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(9));
    const consumer = cluster.consumer({ group: 'new', topics: 't' });
    const records = consumer[Symbol.asyncIterator]();
    await records.next();
    const scrape = await Scrape.of(cluster);
    assert.equal(scrape.values('kafka_consumergroup_lag', { consumergroup: 'new' }), [9]);
    assert.equal(scrape.values('kafka_consumergroup_members', { consumergroup: 'new' }), [1]);
    await records.return?.();
  }));

test('jobs of a queue are counted by state, also if no worker has ever asked for them', () =>
  withCluster({}, async (cluster) => {
    const queue = cluster.queue('emails', { attempts: 1 }).on('failed', () => undefined);
    const ids = await queue.sendBatch(['a', 'b', 'c', 'd'].map((value) => ({ value })));
    await queue.send('later', { delayMs: 60_000 });
    const jobsIn = async (state: string): Promise<number[]> =>
      (await Scrape.of(cluster)).values('tidemark_queue_jobs', { queue: 'emails', state });
    assert.equal(await jobsIn('waiting'), [4]);
    assert.equal(await jobsIn('delayed'), [1]);
    const fail = await new Promise<(error: Error) => void>((resolve) =>
      queue.process(() => new Promise((_, reject) => resolve(reject))),
    );
    await queue.pause();
    assert.equal(await jobsIn('waiting'), [3]);
    assert.equal(await jobsIn('running'), [1]);
    fail(new Error('no such address'));
    await until('the job has failed', async () => (await jobsIn('failed'))[0] === 1);
    await queue.cancel(ids[3]);
    assert.equal([await jobsIn('cancelled'), await jobsIn('completed')], [[1], [0]]);
    await sleep(5_000);
    const [waited] = (await Scrape.of(cluster)).values('tidemark_queue_oldest_waiting_seconds');
    assert.ok(waited >= 5 && waited < 5.1, `${waited}`);
  }));

test('through a failover, counts of partitions and in-sync replicas follow from who is down', () =>
  withCluster({ partitions: 6, durability: 'os' }, async (cluster) => {
    await cluster.admin.createTopic('single', { partitions: 3, replicationFactor: 1 });
    await cluster.admin.createTopic('strict', { config: { 'min.insync.replicas': 3 } });
    const shrinks = new Map<number, number>();
    const grows = new Map<number, number>();
    const countOf = (counts: Map<number, number>, leader: number): void => {
      counts.set(leader, (counts.get(leader) ?? 0) + 1);
    };
    cluster.on('isr', ({ topic, partition, isr, previous }) => {
      const { leader } = partitionOf(cluster, partition, topic);
      countOf(isr.length < previous.length ? shrinks : grows, leader);
    });
    const victim = partitionOf(cluster).leader;
    await cluster.faults.kill(victim);
    const down = await Scrape.of(cluster);
    // Each broker had one partition of 'single', and a replica of all others.
    assert.is(down.sum('kafka_controller_kafkacontroller_offlinepartitionscount'), 1);
    assert.is(down.sum('kafka_server_replicamanager_underreplicatedpartitions'), 7);
    assert.is(down.sum('kafka_topic_partition_under_replicated_partition'), 7);
    assert.is(down.sum('kafka_server_replicamanager_underminisrpartitioncount'), 1);
    assert.is(down.sum('kafka_brokers'), 2);
    assert.is(down.sum('kafka_topic_partition_in_sync_replica', { topic: 't' }), 12);
    assert.equal(
      down.values('kafka_topic_partition_leader', { topic: 'single' }).filter((id) => id === -1),
      [-1],
    );
    const lines = down.samples.filter(
      ({ name, labels }) => name === 'kafka_log_log_size' && labels.broker === `${victim}`,
    );
    assert.is(lines.length, 0);

    for (const broker of [1, 2, 3])
      assert.is(
        down.sum('kafka_server_replicamanager_isrshrinks_total', { broker }),
        shrinks.get(broker) ?? 0,
      );
    assert.ok(shrinks.size > 0);

    await cluster.producer().sendBatch(
      't',
      numbered(30).map((record, n) => ({ ...record, partition: n % 6 })),
    );
    assert.is(
      (await Scrape.of(cluster)).sum('kafka_server_brokertopicmetrics_messagesin_total', { topic: 't' }),
      30,
    );

    await cluster.faults.restart(victim);
    await allInSync(cluster);
    await allInSync(cluster, 'strict');
    const back = await Scrape.of(cluster);
    assert.is(back.sum('kafka_server_replicamanager_underreplicatedpartitions'), 0);
    assert.is(back.sum('kafka_controller_kafkacontroller_offlinepartitionscount'), 0);
    assert.is(back.sum('kafka_brokers'), 3);
    for (const broker of [1, 2, 3].filter((id) => id !== victim)) {
      assert.is(back.sum('kafka_server_replicamanager_isrexpands_total', { broker }), grows.get(broker) ?? 0);
    }
  }));

test('each metric has a help, a type, and only the labels that it promises', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    const text = await cluster.metricsText();
    const scrape = new Scrape(text);
    assert.equal(
      [...scrape.types],
      metricFamilies.map(({ name, type }) => [name, type]),
    );
    for (const { name, labels } of metricFamilies) {
      assert.match(text, `# HELP ${name} `);
      for (const sample of scrape.samples.filter((each) => each.name === name))
        assert.equal(Object.keys(sample.labels).sort(), [...labels].sort(), name);
    }
    const series = scrape.samples.map(({ name, labels }) => `${name} ${JSON.stringify(labels)}`);
    assert.is(new Set(series).size, series.length);
  }));

/** The metrics that do not change between two scrapes of an idle cluster. */
const STILL = /^kafka_(topic|server|consumergroup|brokers|log|controller)/;

test("a registry of prom-client gives the same metrics beside the application's own", async () => {
  const registry = new Registry();
  await withCluster({ partitions: 2, registry }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(10));
    const own = new Scrape(await registry.metrics());
    const text = await Scrape.of(cluster);
    assert.equal(own.types, text.types);
    const still = ({ samples }: Scrape) => samples.filter(({ name }) => STILL.test(name));
    assert.equal(still(own), still(text));
    assert.is(registry.contentType, METRICS_CONTENT_TYPE);
    assert.is(own.sum('kafka_server_brokertopicmetrics_messagesin_total', { topic: 't' }), 10);
  });
  // A closed cluster leaves nothing behind, so the next one can use the registry.
  assert.is((await registry.metrics()).trim(), '');
});

test('a registry for OpenMetrics gets the names that it wants', async () => {
  const registry = new Registry();
  registry.setContentType(Registry.OPENMETRICS_CONTENT_TYPE as never);
  await withCluster({ registry }, async (cluster) => {
    await cluster.producer().sendBatch('t', numbered(3));
    const text = await registry.metrics();
    assert.match(text, '# TYPE kafka_server_brokertopicmetrics_messagesin counter');
    assert.match(text, /^kafka_server_brokertopicmetrics_messagesin_total\{broker="\d",topic="t"\} 3$/m);
    assert.ok(text.endsWith('# EOF\n'));
  });
});

test.run();
