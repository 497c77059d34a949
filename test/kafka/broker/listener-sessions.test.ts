// Fetch sessions (KIP-227): requests and responses that name only what has changed.
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorCode } from '../../../src/engine/common/errors.ts';
import type { TopicInfo } from '../../../src/engine/shared/client-messages.ts';
import type { Cluster } from '../../../src/index.ts';
import { FetchSession } from '../../../src/kafka/broker/api/fetch-session.ts';
import {
  MAX_EXTRA_SESSION_PARTITIONS,
  MAX_FETCH_SESSION_PARTITIONS,
  MAX_WAITING_PARTITIONS,
} from '../../../src/kafka/limits.ts';
import { fetch } from '../../../src/kafka/protocol/records.ts';
import { metadata } from '../../../src/kafka/protocol/topics.ts';
import type { MessageOf } from '../../../src/rpc/protocol/schema/message.ts';
import { withCluster } from '../../threads/fixtures.ts';
import { WireClient } from '../../threads/wire-client.ts';
import { ENDLESS_MS, untilServed } from './long-polls.ts';

const options = { brokers: 1, partitions: 4, listen: { port: 0 } };

interface Asked {
  /** By partition. */
  readonly offsets?: { readonly [partition: number]: number };
  readonly forgotten?: readonly number[];
  readonly maxBytes?: number;
  readonly maxWaitMs?: number;
  readonly id?: number;
  readonly epoch?: number;
}

/** A consumer that keeps a session as Kafka's clients do. */
class SessionReader {
  readonly client: WireClient;
  id = 0;
  epoch = 0;
  readonly #topic: { readonly topic?: string; readonly topicId?: string };

  private constructor(client: WireClient, topicId: string | undefined) {
    this.client = client;
    this.#topic = topicId === undefined ? { topic: 't' } : { topicId };
  }

  static async of({ addresses }: Cluster, usesTopicIds = false): Promise<SessionReader> {
    const client = await WireClient.connect(addresses[0]);
    const { topics } = await client.ask(metadata, 12, { topics: [{ name: 't' }] });
    return new SessionReader(client, usesTopicIds ? topics[0].topicId : undefined);
  }

  /** Resolves to the partitions in the response that have no error, and whether they have records; or to the error. */
  async fetch({ offsets = {}, forgotten = [], id = this.id, epoch = this.epoch, ...rest }: Asked = {}) {
    const partitions = Object.entries(offsets).map(([partition, fetchOffset]) => ({
      partition: Number(partition),
      fetchOffset,
      partitionMaxBytes: 1 << 20,
    }));
    const response = await this.client.ask(fetch, this.#topic.topic === undefined ? 16 : 12, {
      maxWaitMs: 0,
      ...rest,
      minBytes: 1,
      sessionId: id,
      sessionEpoch: epoch,
      topics: partitions.length > 0 ? [{ ...this.#topic, partitions }] : [],
      forgottenTopicsData: forgotten.length > 0 ? [{ ...this.#topic, partitions: forgotten }] : [],
    });
    if (response.errorCode !== 0) return errorCode(response.errorCode);
    this.id = response.sessionId;
    this.epoch = epoch + 1;
    return response.responses
      .flatMap((each) => each.partitions)
      .map(({ partitionIndex, records }) => [partitionIndex, (records?.length ?? 0) > 0]);
  }
}

const everything = { 0: 0, 1: 0, 2: 0, 3: 0 };

for (const usesTopicIds of [false, true]) {
  test(`responses name what has changed, topics with ${usesTopicIds ? 'ids' : 'names'}`, () =>
    withCluster(options, async (cluster) => {
      const reader = await SessionReader.of(cluster, usesTopicIds);
      const producer = cluster.producer();
      const all = [0, 1, 2, 3].map((partition) => [partition, false]);
      assert.equal(await reader.fetch({ offsets: everything }), all);
      assert.ok(reader.id > 0);
      assert.equal(await reader.fetch(), []);
      const waiting = reader.fetch({ maxWaitMs: ENDLESS_MS });
      await untilServed(reader.client);
      await producer.send('t', { value: 'v', partition: 2 });
      assert.equal(await waiting, [[2, true]]);
      assert.equal(await reader.fetch(), [[2, true]], 'it has not read on');
      assert.equal(await reader.fetch({ offsets: { 2: 1 } }), []);
      for (const partition of [1, 2]) await producer.send('t', { value: 'v', partition });
      assert.equal(await reader.fetch({ forgotten: [2] }), [[1, true]]);
      assert.equal(await reader.fetch({ forgotten: [1], offsets: { 2: 2 } }), [[2, false]]);
      await cluster.admin.deleteRecords('t', { 2: 1 });
      assert.equal(await reader.fetch(), [[2, false]], 'the log begins elsewhere');
      assert.equal(await reader.fetch(), []);
      await reader.client.close();
    }));
}

test('every partition has its turn, however little fits a response', () =>
  withCluster(options, async (cluster) => {
    const reader = await SessionReader.of(cluster);
    for (const partition of [0, 1, 2, 3]) await cluster.producer().send('t', { value: 'v', partition });
    const order: unknown[] = [];
    for (let round = 0; round < 8; round++) {
      const found = await reader.fetch({ maxBytes: 1, ...(round === 0 && { offsets: everything }) });
      assert.ok(Array.isArray(found));
      order.push(...found.filter(([, hasRecords]) => hasRecords).map(([partition]) => partition));
    }
    assert.equal(order, [0, 1, 2, 3, 0, 1, 2, 3]);
    await reader.client.close();
  }));

test('a session belongs to its connection, and counts its requests', () =>
  withCluster(options, async (cluster) => {
    const [reader, other] = [await SessionReader.of(cluster), await SessionReader.of(cluster)];
    await reader.fetch({ offsets: everything });
    const { id } = reader;
    assert.is(await other.fetch({ id, epoch: 1 }), 'FETCH_SESSION_ID_NOT_FOUND');
    assert.is(await reader.fetch({ epoch: 2 }), 'INVALID_FETCH_SESSION_EPOCH');
    assert.equal(await reader.fetch(), []);
    // Without a session, the response names all that the request names.
    assert.equal(await reader.fetch({ offsets: { 1: 0 }, epoch: -1 }), [[1, false]]);
    assert.is(reader.id, 0);
    assert.is(await reader.fetch({ id, epoch: 2 }), 'FETCH_SESSION_ID_NOT_FOUND');
    await Promise.all([reader.client.close(), other.client.close()]);
  }));

test('a session may grow by some partitions that do not exist, and ends if they become too many', () =>
  withCluster(options, async (cluster) => {
    const reader = await SessionReader.of(cluster);
    await reader.fetch({ offsets: everything });
    const unknown = Array.from({ length: MAX_EXTRA_SESSION_PARTITIONS }, (_, n) => [4 + n, 0]);
    assert.is((await reader.fetch({ offsets: Object.fromEntries(unknown) })).length, unknown.length);
    assert.is(await reader.fetch({ offsets: { [4 + unknown.length]: 0 } }), 'FETCH_SESSION_ID_NOT_FOUND');
    assert.is((await reader.fetch({ offsets: everything, epoch: 0 })).length, 4);
  }));

test('all sessions together have a limited number of partitions', () => {
  const usage = { created: 0, partitions: 0, topics: 0, waiting: 0 };
  const request = (sessionId: number, sessionEpoch: number, from: number, count: number) => {
    const partitions = Array.from({ length: count }, (_, n) => ({ partition: from + n }));
    const topics = [{ topic: 't', topicId: '', partitions }];
    return { sessionId, sessionEpoch, topics, forgottenTopicsData: [] } as unknown as MessageOf<
      typeof fetch.request
    >;
  };
  const [first, second, third] = Array.from({ length: 3 }, () => new FetchSession(usage));
  first.update(request(0, 0, 0, MAX_FETCH_SESSION_PARTITIONS - 10), 10);
  second.update(request(0, 0, 0, 10), 10);
  assert.is(third.update(request(0, 0, 0, 1), 10).length, 1);
  assert.equal([first.id > 0, second.id > 0, third.id], [true, true, 0]);
  assert.is(second.update(request(second.id, 1, 5, 5), 10).length, 10);
  assert.is(second.update(request(second.id, 2, 5, 6), 10), 'FETCH_SESSION_ID_NOT_FOUND');
  assert.is(second.id, 0);
  first.close();
  assert.is(usage.partitions, 0);
});

test('a connection that reads one short-lived topic after another forgets the deleted ones', () => {
  const usage = { created: 0, partitions: 0, topics: 0, waiting: 0 };
  const session = new FetchSession(usage);
  const existing = new Set(['lasting']);
  const cluster = { topicById: (id: string) => (existing.has(id) ? ({} as TopicInfo) : undefined) };
  session.addFetchedTopic('lasting', cluster);
  for (let n = 0; n < 100; n++) {
    existing.add(`${n}`);
    session.addFetchedTopic(`${n}`, cluster);
    existing.delete(`${n}`);
  }
  assert.equal([...session.fetchedTopicIds], ['lasting', '99']);
  assert.is(usage.topics, 2);
  session.close();
  assert.is(usage.topics, 0);
});

test('requests for very many partitions wait only while there is capacity, and those for a few always', () => {
  const usage = { created: 0, partitions: 0, topics: 0, waiting: 0 };
  const [first, second] = [new FetchSession(usage), new FetchSession(usage)];
  assert.ok(first.startWait(MAX_WAITING_PARTITIONS));
  assert.equal([second.startWait(1_000), second.startWait(3)], [false, true]);
  first.close();
  assert.ok(second.startWait(1_000));
  second.endWait();
  assert.is(usage.waiting, 0);
});

test.run();
