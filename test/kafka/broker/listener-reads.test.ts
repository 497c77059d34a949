// What Kafka promises to clients that read: limits, epochs, racks, and offsets by time.
// real threads

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorCode } from '../../../src/engine/common/errors.ts';
import { offsetForLeaderEpoch } from '../../../src/groups/protocol/groups.ts';
import type { Cluster } from '../../../src/index.ts';
import { fetch, listOffsets, produce } from '../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import { partitionOf } from '../../cluster/helpers.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { type FixtureOptions, until, withCluster } from '../../threads/fixtures.ts';
import { WireClient } from '../../threads/wire-client.ts';
import { ENDLESS_MS, untilServed } from './long-polls.ts';

const VALUE_BYTES = 1_000;
const BATCH_BYTES = encodeBatch([{ value: Buffer.alloc(VALUE_BYTES) }]).length;

interface Asked {
  readonly offset?: number;
  readonly offsets?: readonly number[];
  readonly maxWaitMs?: number;
  readonly minBytes?: number;
  readonly maxBytes?: number;
  readonly partitionMaxBytes?: number;
  readonly rackId?: string;
  readonly lastFetchedEpoch?: number;
}

class Reader {
  readonly client: WireClient;

  private constructor(client: WireClient) {
    this.client = client;
  }

  static async of({ addresses }: Cluster, broker: number): Promise<Reader> {
    return new Reader(await WireClient.connect(addresses[broker - 1]));
  }

  /** One response for each of `offsets`, which belong to the first partitions of the topic. */
  async fetch({ offset = 0, offsets = [offset], lastFetchedEpoch, ...asked }: Asked = {}) {
    const { partitionMaxBytes = 1 << 20, ...rest } = asked;
    const partitions = offsets.map((fetchOffset, partition) => ({
      partition,
      fetchOffset,
      lastFetchedEpoch,
      partitionMaxBytes,
    }));
    const request = { maxWaitMs: 0, minBytes: 1, ...rest, topics: [{ topic: 't', partitions }] };
    const response = await this.client.ask(fetch, 12, request);
    return { ...response, partitions: response.responses.flatMap((each) => each.partitions) };
  }

  /** How many batches each partition has in the response. */
  async count(asked: Asked): Promise<number[]> {
    const { partitions } = await this.fetch(asked);
    return partitions.map(({ records }) => (records?.length ?? 0) / BATCH_BYTES);
  }

  async offsetAt(timestamp: number, version = 5) {
    const partitions = [{ partitionIndex: 0, timestamp, maxNumOffsets: 1 }];
    const { topics } = await this.client.ask(listOffsets, version, { topics: [{ name: 't', partitions }] });
    return topics[0].partitions[0];
  }

  async endOf(leaderEpoch: number): Promise<[epoch: number, endOffset: number]> {
    const partitions = [{ partition: 0, leaderEpoch }];
    const { topics } = await this.client.ask(offsetForLeaderEpoch, 3, {
      topics: [{ topic: 't', partitions }],
    });
    return [topics[0].partitions[0].leaderEpoch, topics[0].partitions[0].endOffset];
  }
}

/** Sends single records, each a batch of its own. */
async function send(cluster: Cluster, count: number, partition = 0, timestamp?: number): Promise<void> {
  const producer = cluster.producer();
  for (let n = 0; n < count; n++)
    await producer.send('t', { value: Buffer.alloc(VALUE_BYTES), partition, timestamp });
  await producer.close();
}

function withReader(
  options: FixtureOptions,
  run: (cluster: Cluster, reader: Reader) => Promise<void>,
): Promise<void> {
  return withCluster({ brokers: 1, listen: { port: 0 }, ...options }, async (cluster) => {
    const reader = await Reader.of(cluster, partitionOf(cluster).leader);
    try {
      await run(cluster, reader);
    } finally {
      await reader.client.close();
    }
  });
}

test('a response keeps to the limits, except for its first batch', () =>
  withReader({ partitions: 3 }, async (cluster, reader) => {
    for (const partition of [0, 1, 2]) await send(cluster, 4, partition);
    const offsets = [0, 0, 0];
    assert.equal(await reader.count({ offsets }), [4, 4, 4]);
    assert.equal(await reader.count({ offsets, partitionMaxBytes: 2 * BATCH_BYTES }), [2, 2, 2]);
    assert.equal(await reader.count({ offsets, maxBytes: 5.5 * BATCH_BYTES }), [4, 1, 0]);
    assert.equal(await reader.count({ offsets, maxBytes: 1 }), [1, 0, 0]);
    assert.equal(await reader.count({ offsets, partitionMaxBytes: 1 }), [1, 0, 0]);
    // The first partition that has anything may exceed the limit, whichever it is.
    assert.equal(await reader.count({ offsets: [4, 0, 0], maxBytes: 1 }), [0, 1, 0]);
  }));

test('a response waits until there is as much as the client asks for, or its time is up', () =>
  withReader({}, async (cluster, reader) => {
    await send(cluster, 1);
    const begunMs = performance.now();
    assert.equal(await reader.count({ minBytes: 2 * BATCH_BYTES, maxWaitMs: 100 }), [1]);
    assert.ok(performance.now() - begunMs >= 99);
    const counted = reader.count({ minBytes: 3 * BATCH_BYTES, maxWaitMs: ENDLESS_MS });
    await send(cluster, 1);
    await untilServed(reader.client);
    assert.is(reader.client.responded.length, 1);
    await send(cluster, 1);
    assert.equal(await counted, [3]);
  }));

test('a broker without a replica of the partition names the leader, and says so if there is no such partition', () =>
  withCluster({ brokers: 2, listen: { port: 0 }, replicationFactor: 1 }, async (cluster) => {
    const { leader } = partitionOf(cluster);
    const { client } = await Reader.of(cluster, 3 - leader);
    const outcomes = (partitions: readonly { errorCode: number; currentLeader?: { leaderId: number } }[]) =>
      partitions.map((each) => [errorCode(each.errorCode), each.currentLeader?.leaderId]);
    const { topicId } = (await client.ask(metadata, 12, { topics: [{ name: 't' }] })).topics[0];
    const partitions = [0, 1].map((partition) => ({ partition, fetchOffset: 0, partitionMaxBytes: 1 << 20 }));
    const fetched = await client.ask(fetch, 16, { maxWaitMs: 0, topics: [{ topicId, partitions }] });
    const expected = [
      ['NOT_LEADER_OR_FOLLOWER', leader],
      ['UNKNOWN_TOPIC_OR_PARTITION', -1],
    ];
    assert.equal(outcomes(fetched.responses[0].partitions), expected);
    const partitionData = [0, 1].map((index) => ({ index, records: Buffer.from(encodeBatch([{}])) }));
    const request = { acks: -1, timeoutMs: 5_000, topicData: [{ name: 't', partitionData }] };
    const produced = await client.ask(produce, 10, request);
    assert.equal(outcomes(produced.responses[0].partitionResponses), expected);
    await client.close();
  }));

test('a client that waits for more hears that the topic was deleted', () =>
  withReader({}, async (cluster, reader) => {
    await send(cluster, 1);
    const fetched = reader.fetch({ minBytes: 1 << 20, maxWaitMs: ENDLESS_MS });
    await untilServed(reader.client);
    await cluster.admin.deleteTopic('t');
    assert.is(errorCode((await fetched).partitions[0].errorCode), 'UNKNOWN_TOPIC_OR_PARTITION');
  }));

test('a client that waits for more is served by a broker that leads no longer', () =>
  withReader({ brokers: 2 }, async (cluster, reader) => {
    await send(cluster, 1);
    const counted = reader.count({ minBytes: 2 * BATCH_BYTES, maxWaitMs: ENDLESS_MS });
    await untilServed(reader.client);
    const { leader, replicas } = partitionOf(cluster);
    const reversed = replicas.toReversed();
    await cluster.admin.reassign([{ topic: 't', partition: 0, replicas: reversed }]);
    await cluster.admin.electLeaders({ topics: ['t'] });
    await until('another broker leads', () => partitionOf(cluster).leader !== leader);
    await send(cluster, 1);
    assert.equal(await counted, [2]);
  }));

test('offsets below and above the log are out of range', () =>
  withReader({}, async (cluster, reader) => {
    await send(cluster, 2);
    for (const offset of [-1, 3]) {
      const [{ errorCode: number, highWatermark, logStartOffset }] = (await reader.fetch({ offset }))
        .partitions;
      assert.equal([errorCode(number), highWatermark, logStartOffset], ['OFFSET_OUT_OF_RANGE', 2, 0]);
    }
  }));

test('offsets are found by time, and by the special timestamps', () =>
  withReader({}, async (cluster, reader) => {
    for (const time of [1_000, 3_000, 2_000]) await send(cluster, 1, 0, time);
    const found = async (timestamp: number) => {
      const { offset, timestamp: time } = await reader.offsetAt(timestamp);
      return [offset, time];
    };
    assert.equal(await found(-1), [3, -1], 'latest');
    assert.equal(await found(-2), [0, -1], 'earliest');
    assert.equal(await found(-3), [1, 3_000], 'the largest timestamp');
    assert.equal(await found(-4), [0, -1], 'earliest that is stored here');
    assert.equal(await found(1_001), [1, 3_000]);
    assert.equal(await found(3_001), [-1, -1]);
    assert.equal((await reader.offsetAt(-1, 0)).oldStyleOffsets, [3]);
  }));

test('a client learns where each leader epoch ended, and that it has read what was truncated since', () =>
  withReader({ brokers: 2 }, async (cluster) => {
    const epochs: number[] = [];
    for (let round = 0; round < 3; round++) {
      await send(cluster, 2);
      const { leader, epoch } = partitionOf(cluster);
      epochs.push(epoch);
      await cluster.faults.kill(leader);
      await cluster.startBroker(leader);
      await until('both are in sync', () => partitionOf(cluster).isr.length === 2);
    }
    const reader = await Reader.of(cluster, partitionOf(cluster).leader);
    const [first, second, third] = epochs;
    assert.equal(await reader.endOf(first), [first, 2]);
    assert.equal(await reader.endOf(second), [second, 4]);
    assert.equal(await reader.endOf(99), [-1, -1]);
    const [diverged] = (await reader.fetch({ offset: 4, lastFetchedEpoch: first })).partitions;
    assert.equal([diverged.errorCode, diverged.divergingEpoch], [0, { epoch: first, endOffset: 2 }]);
    const [valid] = (await reader.fetch({ offset: 4, lastFetchedEpoch: second })).partitions;
    assert.is(valid.divergingEpoch.epoch, -1);
    assert.ok(valid.records?.length);
    // The records of the first epochs are gone. Who has read them goes on where the log begins.
    await cluster.admin.deleteRecords('t', { 0: 5 });
    assert.equal(await reader.endOf(first), [first, 5]);
    assert.is((await reader.offsetAt(-2)).leaderEpoch, third);
    await reader.client.close();
  }));

test('a client in the rack of a follower is sent there, and served', () =>
  withReader({ brokers: 3, racks: ['a', 'b', 'c'] }, async (cluster, reader) => {
    await send(cluster, 1);
    const { leader } = partitionOf(cluster);
    const rackOf = (id: number): string => 'abc'[id - 1];
    const near = (leader % 3) + 1;
    const [redirected] = (await reader.fetch({ offset: 1, rackId: rackOf(near), maxWaitMs: ENDLESS_MS }))
      .partitions;
    assert.is(redirected.preferredReadReplica, near);
    for (const rackId of [rackOf(leader), 'elsewhere', '']) {
      const [served] = (await reader.fetch({ rackId })).partitions;
      assert.is(served.preferredReadReplica, -1);
      assert.ok(served.records?.length);
    }
    const follower = await Reader.of(cluster, near);
    assert.equal(await follower.count({ rackId: rackOf(near), maxWaitMs: ENDLESS_MS }), [1]);
    await follower.client.close();
  }));

test('a client that asks the wrong broker learns who leads', () =>
  withReader({ brokers: 2 }, async (cluster) => {
    const { leader, epoch } = partitionOf(cluster);
    const other = await Reader.of(cluster, 3 - leader);
    const records = Buffer.from(encodeBatch([{ value: Buffer.from('v') }]));
    const topicData = [{ name: 't', partitionData: [{ index: 0, records }] }];
    const sent = await other.client.ask(produce, 10, { acks: -1, timeoutMs: 1_000, topicData });
    const [response] = sent.responses[0].partitionResponses;
    assert.is(errorCode(response.errorCode), 'NOT_LEADER_OR_FOLLOWER');
    assert.equal(response.currentLeader, { leaderId: leader, leaderEpoch: epoch });
    const [{ nodeId, host, port }] = sent.nodeEndpoints;
    assert.equal([nodeId, `${host}:${port}`], [leader, cluster.addresses[leader - 1]]);
    await other.client.close();
  }));

test.run();
