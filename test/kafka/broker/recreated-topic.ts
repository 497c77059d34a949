// What the clients of other vendors see when their topic is deleted and created again. recreated-topic.test.ts runs
// these checks against Tidemark, and test/interop/apache-kafka.test.ts against Apache Kafka.
import * as assert from 'uvu/assert';
import { errorCode } from '../../../src/engine/common/errors.ts';
import { TIMESTAMP } from '../../../src/engine/shared/client-requests.ts';
import {
  findCoordinator,
  joinGroup,
  offsetCommit,
  offsetFetch,
  syncGroup,
} from '../../../src/groups/protocol/groups.ts';
import { fetch, listOffsets } from '../../../src/kafka/protocol/records.ts';
import {
  addOffsetsToTxn,
  endTxn,
  initProducerId,
  txnOffsetCommit,
} from '../../../src/transactions/protocol/transactions.ts';
import { numbered } from '../../cluster/helpers.ts';
import type { AnyClient } from '../../everywhere/trial.ts';
import { sleep, until } from '../../threads/fixtures.ts';
import { WireClient } from '../../threads/wire-client.ts';
import { newKafka } from '../../tools/kafkajs.ts';

const KEY_TYPE = { group: 0, transaction: 1 };
const TIMEOUT_MS = 60_000;

/** Repeats a request until it succeeds, because coordinators and new partitions are not ready at once. */
async function accepted<T extends { readonly errorCode: number }>(request: () => Promise<T>): Promise<T> {
  let response = await request();
  await until('the request is accepted', async () => {
    if (response.errorCode !== 0) response = await request();
    return response.errorCode === 0;
  }).catch((cause) => {
    throw new Error(`The request is still rejected with ${errorCode(response.errorCode)}.`, { cause });
  });
  return response;
}

/** A topic with one partition on the first broker. Its group and transactional id have the same name. */
class Fixture {
  readonly #client: AnyClient;
  readonly brokers: readonly string[];
  readonly name: string;
  readonly cleanups: (() => Promise<unknown>)[] = [];

  constructor(client: AnyClient, brokers: readonly string[], name: string) {
    this.#client = client;
    this.brokers = brokers;
    this.name = name;
  }

  async create(records: number): Promise<void> {
    await this.#client.admin.createTopic(this.name, { assignments: [[1]] });
    await this.send(records);
  }

  /** Apache Kafka deletes the group's offsets shortly after the topic. */
  async delete(): Promise<void> {
    await this.#client.admin.deleteTopic(this.name);
    const coordinator = await this.coordinator('group');
    await until('the offsets are gone', async () => {
      const { topics } = await accepted(() =>
        coordinator.ask(offsetFetch, 7, { groupId: this.name, topics: null }),
      );
      return topics.every(({ partitions }) => partitions[0].committedOffset === -1);
    });
  }

  async recreate(records: number): Promise<void> {
    await this.delete();
    await this.create(records);
  }

  async send(records: number): Promise<void> {
    const producer = this.#client.producer();
    await producer.sendBatch(this.name, numbered(records));
    await producer.close();
  }

  async connect(address = this.brokers[0]): Promise<WireClient> {
    const connection = await WireClient.connect(address);
    this.cleanups.push(() => connection.close());
    return connection;
  }

  async coordinator(of: keyof typeof KEY_TYPE): Promise<WireClient> {
    const broker = await this.connect();
    const request = { key: this.name, keyType: KEY_TYPE[of] };
    const { host, port } = await accepted(() => broker.ask(findCoordinator, 3, request));
    return this.connect(`${host}:${port}`);
  }
}

/** Joins the group and fetches its offset once, as a consumer does that then keeps running. */
async function join(fixture: Fixture) {
  const { name } = fixture;
  const group = await fixture.coordinator('group');
  const { memberId, generationId } = await accepted(() =>
    group.ask(joinGroup, 3, {
      groupId: name,
      sessionTimeoutMs: TIMEOUT_MS,
      rebalanceTimeoutMs: TIMEOUT_MS,
      protocolType: 'raw',
      protocols: [{ name: 'raw', metadata: Buffer.from('raw') }],
    }),
  );
  const assignments = [{ memberId, assignment: Buffer.from('all') }];
  await accepted(() => group.ask(syncGroup, 3, { groupId: name, memberId, generationId, assignments }));
  const commitOf = (committedOffset: number) => ({
    groupId: name,
    memberId,
    generationIdOrMemberEpoch: generationId,
    topics: [{ name, partitions: [{ partitionIndex: 0, committedOffset }] }],
  });
  const member = {
    async committed(): Promise<number> {
      const request = { groupId: name, topics: [{ name, partitionIndexes: [0] }], requireStable: true };
      const found = await accepted(
        async () => (await group.ask(offsetFetch, 7, request)).topics[0].partitions[0],
      );
      return found.committedOffset;
    },
    /** The topics that a tool lists for the group. */
    async listed(): Promise<string[]> {
      const { topics } = await accepted(() => group.ask(offsetFetch, 7, { groupId: name, topics: null }));
      return topics.map((topic) => topic.name);
    },
    async OffsetCommit(offset: number): Promise<void> {
      await accepted(
        async () => (await group.ask(offsetCommit, 7, commitOf(offset))).topics[0].partitions[0],
      );
    },
    async TxnOffsetCommit(offset: number): Promise<void> {
      const transactions = await fixture.coordinator('transaction');
      const { producerId, producerEpoch } = await accepted(() =>
        transactions.ask(initProducerId, 2, { transactionalId: name, transactionTimeoutMs: TIMEOUT_MS }),
      );
      const producer = { transactionalId: name, producerId, producerEpoch };
      await accepted(() => transactions.ask(addOffsetsToTxn, 3, { ...producer, groupId: name }));
      const request = { ...producer, ...commitOf(offset) };
      await accepted(async () => (await group.ask(txnOffsetCommit, 3, request)).topics[0].partitions[0]);
      await accepted(() => transactions.ask(endTxn, 3, { ...producer, committed: true }));
    },
  };
  assert.is(await member.committed(), -1);
  return member;
}

const commitCheck = (api: 'OffsetCommit' | 'TxnOffsetCommit') => async (fixture: Fixture) => {
  await fixture.create(10);
  const member = await join(fixture);
  await member[api](10);
  await fixture.recreate(10);
  await member[api](7);
  assert.is(await member.committed(), 7);
};

const checks: Record<string, (fixture: Fixture) => Promise<void>> = {
  "a running member's OffsetCommit counts for the new topic": commitCheck('OffsetCommit'),
  "a running member's TxnOffsetCommit counts for the new topic": commitCheck('TxnOffsetCommit'),

  async 'a member finds no offset for the new topic, so that auto.offset.reset applies'(fixture) {
    await fixture.create(10);
    const member = await join(fixture);
    await member.OffsetCommit(5);
    await fixture.recreate(10);
    assert.is(await member.committed(), -1);
  },

  async "a group's offsets no longer list the deleted topic"(fixture) {
    await fixture.create(10);
    const member = await join(fixture);
    await member.OffsetCommit(5);
    assert.equal(await member.listed(), [fixture.name]);
    await fixture.delete();
    assert.equal(await member.listed(), []);
    await fixture.create(10);
    assert.equal(await member.listed(), []);
  },

  async 'a connection that has read the deleted topic gets the offsets that it asks for'(fixture) {
    const { name } = fixture;
    await fixture.create(3);
    const leader = await fixture.connect();
    const read = async (fetchOffset: number) => {
      const topics = [
        { topic: name, partitions: [{ partition: 0, fetchOffset, partitionMaxBytes: 1 << 20 }] },
      ];
      const [found] = (await leader.ask(fetch, 11, { topics })).responses[0].partitions;
      return [errorCode(found.errorCode), Boolean(found.records?.length)];
    };
    const latest = async (): Promise<number> => {
      const topics = [{ name, partitions: [{ partitionIndex: 0, timestamp: TIMESTAMP.latest }] }];
      return (await leader.ask(listOffsets, 5, { replicaId: -1, topics })).topics[0].partitions[0].offset;
    };
    assert.equal(await read(0), ['NONE', true]);
    await fixture.recreate(2);
    assert.equal([await read(3), await latest()], [['OFFSET_OUT_OF_RANGE', false], 2]);
    await fixture.send(3);
    assert.equal([await read(3), await latest()], [['NONE', true], 5]);
  },

  async 'a running KafkaJS consumer resets to the latest offset, and its commits count'(fixture) {
    const { name } = fixture;
    await fixture.create(1);
    const kafka = newKafka(fixture.brokers, { retry: { initialRetryTime: 20, retries: 10 } });
    const consumer = kafka.consumer({ groupId: name, maxWaitTimeInMs: 50, allowAutoTopicCreation: false });
    const admin = kafka.admin();
    fixture.cleanups.push(() => Promise.all([consumer.disconnect(), admin.disconnect()]));
    const offsets: number[] = [];
    let fetches = 0;
    consumer.on('consumer.fetch', () => fetches++);
    await consumer.subscribe({ topic: name });
    await consumer.run({ eachMessage: async ({ message }) => void offsets.push(Number(message.offset)) });
    const isCommitted = async (offset: number): Promise<boolean> => {
      const [found] = await admin.fetchOffsets({ groupId: name });
      return Number(found?.partitions[0].offset) === offset;
    };
    await until('it has fetched', () => fetches > 0);
    await fixture.send(1_000);
    await until('it has committed the old records', () => isCommitted(1_001));

    consumer.pause([{ topic: name }]);
    await fixture.recreate(5);
    offsets.length = 0;
    consumer.resume([{ topic: name }]);
    // Nothing tells when the consumer has looked up the latest offset.
    let end = 5;
    await until('it reads the new topic', async () => {
      if (offsets.length > 0) return true;
      await fixture.send(1);
      end++;
      await sleep(50);
      return false;
    });
    assert.ok(offsets[0] >= 5, `it has started at offset ${offsets[0]}`);
    // Apache Kafka's coordinator may not know the new topic yet, and then rejects the first commit. KafkaJS starts over
    // at the latest offset in that case, and commits again only when another record arrives.
    let polls = 0;
    await until('it has committed the new records', async () => {
      if (await isCommitted(end)) return true;
      if (++polls % 40 === 0) {
        await fixture.send(1);
        end++;
      }
      await sleep(50);
      return false;
    });
  },
};

export const RECREATED_TOPIC_CHECKS = Object.keys(checks);

/** `client` creates the topics and writes to them. `brokers` starts with the address of broker 1. */
export async function checkRecreatedTopic(
  check: string,
  client: AnyClient,
  brokers: readonly string[],
): Promise<void> {
  const fixture = new Fixture(client, brokers, `recreated-${RECREATED_TOPIC_CHECKS.indexOf(check)}`);
  try {
    await checks[check](fixture);
  } finally {
    await Promise.all(fixture.cleanups.map((cleanup) => cleanup()));
  }
}
