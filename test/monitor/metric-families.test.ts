// time limit: 120 s
// Each metric is compared with a count that was made apart from it, under load and through failovers.
// only in test:all: it starts a cluster for each test
import { execFileSync } from 'node:child_process';
import { tmpdir } from 'node:os';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { TICK_INTERVAL_MS } from '../../src/engine/common/limits.ts';
import { batchBytes, readRecordCount } from '../../src/engine/log/batch/record-batch.ts';
import type { Cluster } from '../../src/index.ts';
import { numbered, partitionOf } from '../cluster/helpers.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, sleep, until, withCluster } from '../threads/fixtures.ts';
import { Scrape } from './samples.ts';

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
    const queue = cluster.queue('emails', { attempts: 1 });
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
    const sinceMs = performance.now();
    await new Promise((resolve) => {
      setTimeout(resolve, 50);
    });
    const leastSeconds = (performance.now() - sinceMs) / 1000 - 0.01;
    const [waited] = (await Scrape.of(cluster)).values('tidemark_queue_oldest_waiting_seconds');
    assert.ok(waited >= leastSeconds && waited < 20, `${waited}`);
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

test('the free space is that of the disk with the data', () =>
  withCluster({ durability: 'os' }, async (cluster) => {
    const free = (await Scrape.of(cluster)).sum('tidemark_disk_free_bytes');
    const df = execFileSync('df', ['-Pk', tmpdir()], { encoding: 'utf8' });
    const available = Number(df.trim().split('\n')[1].split(/\s+/)[3]) * 1024;
    // Others write meanwhile.
    assert.ok(Math.abs(free - available) < 1e9, `${free}, not ${available}`);
  }));

test('a write counts as unsynced until the background sync has covered it', () =>
  withDirectory((dataDir) =>
    withCluster({ brokers: 1, durability: 'os', dataDir }, async (cluster) => {
      const producer = cluster.producer();
      const unsynced = async () => (await Scrape.of(cluster)).sum('tidemark_unsynced_seconds');
      await until('a write waits for its sync', async () => {
        await producer.send('t', { value: 'v' });
        return (await unsynced()) > 0;
      });
      await until('it is synced', async () => (await unsynced()) === 0);
    }),
  ));

test('a thread that was busy for a while shows it', () =>
  withCluster({}, async (cluster) => {
    await until('the delay is seen', async () => {
      // An idle broker has no timer that would be due during the pause.
      await cluster.producer().send('t', { value: 'v' });
      await cluster.faults.pause(2);
      await sleep(2 * TICK_INTERVAL_MS);
      await cluster.faults.resume(2);
      const scrape = await Scrape.of(cluster);
      const [worst] = scrape.values('tidemark_event_loop_delay_seconds', { broker: 2, quantile: '0.999' });
      return worst > 0.1;
    });
    const scrape = await Scrape.of(cluster);
    assert.ok(scrape.sum('tidemark_heap_bytes', { broker: 1 }) > 1_000_000);
  }));

test('each metric has a help, a type, and only the labels that it promises', () =>
  withCluster({}, async (cluster) => {
    await cluster.producer().send('t', { value: 'v' });
    const text = await cluster.metricsText();
    const scrape = new Scrape(text);
    const { metricFamilies } = await import('../../src/monitor/metric-families.ts');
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

test.run();
