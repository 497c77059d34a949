// Which steps of a transaction wait for the disk, and what happens if the disk is slow or fails.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Broker } from '../../../src/engine/broker/broker.ts';
import { type ErrorCode, responseError } from '../../../src/engine/common/errors.ts';
import { SYNC_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import { isRetried } from '../../../src/engine/common/retry.ts';
import type { Durability } from '../../../src/engine/common/types.ts';
import { TRANSACTIONS_TOPIC } from '../../../src/engine/core/coordinator-partition.ts';
import type { Cluster, Producer } from '../../../src/index.ts';
import {
  addOffsetsToTxn,
  addPartitionsToTxn,
  endTxn,
  initProducerId,
} from '../../../src/transactions/protocol/transactions.ts';
import { partitionOf, stateOf, valuesOf } from '../../cluster/helpers.ts';
import { requestOverTcp, serverOf } from '../cluster/tcp-request.ts';
import { type Simulation, simulate, sleep, takes, until } from './fixtures.ts';

const SYNC_MS = 1;
const FAILED_SYNC = { kind: 'sync', nth: 1, code: 'EIO' } as const;

/** The requests that a producer over TCP sends to its coordinator. Like KafkaJS, it keeps its epoch. */
class RemoteProducer {
  readonly #coordinator: () => Broker;
  readonly #own = { transactionalId: 'remote', producerId: -1, producerEpoch: -1 };

  constructor(coordinator: () => Broker) {
    this.#coordinator = coordinator;
  }

  async init(): Promise<void> {
    const request = { ...this.#own, transactionTimeoutMs: 60_000 };
    const { producerId, producerEpoch } = await requestOverTcp(
      this.#coordinator(),
      initProducerId,
      1,
      request,
    );
    Object.assign(this.#own, { producerId, producerEpoch });
  }

  async add(partition: number): Promise<ErrorCode> {
    const response = await requestOverTcp(this.#coordinator(), addPartitionsToTxn, 3, {
      v3AndBelowTransactionalId: this.#own.transactionalId,
      v3AndBelowProducerId: this.#own.producerId,
      v3AndBelowProducerEpoch: this.#own.producerEpoch,
      v3AndBelowTopics: [{ name: 't', partitions: [partition] }],
    });
    return responseError(response.resultsByTopicV3AndBelow[0].resultsByPartition[0].partitionErrorCode);
  }

  /** Lets a broker add the partition, as the Produce request of a newer client does. */
  async addThroughBroker(partition: number): Promise<ErrorCode> {
    const { transactionalId, ...identity } = this.#own;
    const { transactions } = await serverOf(this.#coordinator());
    return transactions.join(transactionalId, identity, [{ topic: 't', partitions: [partition] }], true);
  }

  async addOffsets(): Promise<ErrorCode> {
    const request = { ...this.#own, groupId: 'g' };
    return responseError((await requestOverTcp(this.#coordinator(), addOffsetsToTxn, 3, request)).errorCode);
  }

  async end(committed: boolean): Promise<ErrorCode> {
    const request = { ...this.#own, committed };
    return responseError((await requestOverTcp(this.#coordinator(), endTxn, 3, request)).errorCode);
  }
}

interface Setup {
  readonly cluster: Cluster;
  readonly storage: Simulation['host']['storage'];
  readonly local: Producer;
  readonly remote: RemoteProducer;
  /** Returns the topic of each log whose sync `work` has requested. */
  syncsOf(work: () => Promise<unknown>): Promise<string[]>;
  /** Counts the topic's logs on the coordinator's broker that are not synced. */
  unsyncedLogsOf(topic: string): number;
}

/** Runs a scenario on three idle brokers. Partition 0 of 't' has the record 'first'. */
function withProducers(durability: Durability, scenario: (setup: Setup) => Promise<void>): Promise<void> {
  const config = { 'transaction.state.log.num.partitions': 1, 'offsets.topic.num.partitions': 1 };
  const run = async (simulation: Simulation): Promise<void> => {
    const cluster = await simulation.start({ brokers: 3, durability, restartBrokers: false, config });
    await cluster.admin.createTopic('t', { partitions: 3 });
    const brokerOf = (id: number) => simulation.threadOf(id).broker as Broker;
    const local = cluster.producer();
    await commit(local, 'first');
    const remote = new RemoteProducer(() => brokerOf(coordinatorOf(cluster)));
    await remote.init();
    await sleep(2_000);
    let synced: string[] = [];
    for (const broker of [1, 2, 3].map(brokerOf)) {
      const sync = broker.syncUrgently.bind(broker);
      broker.syncUrgently = (replica) => {
        synced.push(replica.info.topic);
        return sync(replica);
      };
    }
    const syncsOf: Setup['syncsOf'] = async (work) => {
      synced = [];
      await work();
      return synced;
    };
    const unsyncedLogsOf: Setup['unsyncedLogsOf'] = (topic) =>
      brokerOf(coordinatorOf(cluster)).replicas.filter(
        (replica) => replica?.info.topic === topic && !replica.log.isSynced,
      ).length;
    await scenario({ cluster, storage: simulation.host.storage, local, remote, syncsOf, unsyncedLogsOf });
  };
  return simulate(run, { hardware: { syncMs: [SYNC_MS, SYNC_MS] } });
}

function coordinatorOf(cluster: Cluster): number {
  return partitionOf(cluster, 0, TRANSACTIONS_TOPIC).leader;
}

async function commit(producer: Producer, value: string, partition = 0): Promise<void> {
  await producer.transaction((tx) => tx.send('t', { value, partition }));
}

async function abort(producer: Producer, partition = 0): Promise<void> {
  const reason = new Error('abort');
  const aborted = producer.transaction(async (tx) => {
    await tx.send('t', { value: 'aborted', partition });
    throw reason;
  });
  assert.is(await aborted.catch((error) => error), reason);
}

/** Repeats a request after retriable errors, as a client does. */
function succeeds(request: () => Promise<ErrorCode>): Promise<void> {
  return until('the request succeeds', async () => {
    const error = await request();
    if (error === 'NONE') return true;
    assert.ok(isRetried('coordinator', error), error);
    await sleep(100);
    return false;
  });
}

test('in the process, a commit with offsets takes no sync, and an abort syncs the coordinator and its partition', () =>
  withProducers('os', async ({ cluster, local, syncsOf }) => {
    const consumer = cluster.consumer({ group: 'g', topics: 't' });
    for await (const { records } of consumer.batches()) {
      const commitWithOffsets = () =>
        local.transaction(async (tx) => {
          await tx.send('t', { value: 'second', partition: 1 });
          await tx.commitOffsets(consumer, records);
        });
      assert.equal(await syncsOf(commitWithOffsets), []);
      break;
    }
    assert.equal(await valuesOf(cluster, 1), ['second']);
    assert.equal(await syncsOf(() => abort(local)), [TRANSACTIONS_TOPIC, 't']);
  }));

test('over TCP, each request that adds something takes one sync, and the commit takes none', () =>
  withProducers('os', async ({ remote, syncsOf }) => {
    for (const add of [
      () => remote.add(0),
      () => remote.add(1),
      () => remote.addThroughBroker(2),
      () => remote.addOffsets(),
    ]) {
      assert.equal(await syncsOf(() => succeeds(add)), [TRANSACTIONS_TOPIC]);
      assert.equal(await syncsOf(() => succeeds(add)), [], 'a repetition adds nothing');
    }
    assert.equal(await syncsOf(() => succeeds(() => remote.end(true))), []);
  }));

// The test kit has the durability 'memory'.
for (const durability of ['memory', 'fsync'] as const)
  test(`with ${durability}, no transaction takes an additional sync`, () =>
    withProducers(durability, async ({ local, remote, syncsOf }) => {
      const transactRemotely = async (): Promise<void> => {
        for (const isCommit of [true, false]) {
          await succeeds(() => remote.add(0));
          await succeeds(() => remote.addOffsets());
          await succeeds(() => remote.end(isCommit));
        }
      };
      assert.equal(
        await syncsOf(() => Promise.all([transactRemotely(), commit(local, 'a'), abort(local)])),
        [],
      );
    }));

test('transactions abort and commit although each sync takes 1.5 s', () =>
  withProducers('os', async ({ cluster, storage, local, remote }) => {
    for (const id of [1, 2, 3]) storage.slowDown(id, 1_500 / SYNC_MS);
    await abort(local);
    await commit(local, 'second');
    for (const isCommit of [false, true]) {
      await succeeds(() => remote.add(0));
      await succeeds(() => remote.end(isCommit));
    }
    assert.equal(await valuesOf(cluster), ['first', 'second']);
    storage.healAll();
  }));

test('an abort takes only two syncs although each takes 1.5 s', () =>
  withProducers('os', async ({ storage, local, remote, syncsOf }) => {
    for (const id of [1, 2, 3]) storage.slowDown(id, 1_500 / SYNC_MS);
    await succeeds(() => remote.add(0));
    // An abort can return before its markers are synced. The producer's next request waits for them.
    const abortRemotely = async (): Promise<void> => {
      await succeeds(() => remote.end(false));
      await succeeds(() => remote.end(false));
    };
    const abortLocally = async (): Promise<void> => {
      await abort(local);
      await commit(local, 'second');
    };
    assert.equal(await syncsOf(abortRemotely), [TRANSACTIONS_TOPIC, 't']);
    assert.equal(await syncsOf(abortLocally), [TRANSACTIONS_TOPIC, 't']);
    storage.healAll();
  }));

test('a transaction does not wait for the background syncs of other partitions', () =>
  withProducers('os', async ({ cluster, storage, local, remote, unsyncedLogsOf }) => {
    const partitions = 40;
    await cluster.admin.createTopic('wide', { partitions });
    await sleep(2_000);
    for (const id of [1, 2, 3]) storage.slowDown(id, 100 / SYNC_MS);
    await local.sendBatch(
      'wide',
      Array.from({ length: partitions }, (_, partition) => ({ value: 'x', partition })),
    );
    await sleep(SYNC_INTERVAL_MS + 50);
    await succeeds(() => remote.add(0));
    await succeeds(() => remote.end(false));
    assert.ok(unsyncedLogsOf('wide') > partitions / 2);
    storage.healAll();
  }));

for (const step of ['an addition', 'an abort'])
  test(`if the coordinator cannot sync ${step}, the error is retriable, and another broker takes over`, () =>
    withProducers('os', async ({ cluster, storage, remote }) => {
      const request = () => (step === 'an abort' ? remote.end(false) : remote.add(1));
      await succeeds(() => remote.add(0));
      const failed = coordinatorOf(cluster);
      storage.fail(failed, FAILED_SYNC);
      assert.is(await request(), 'NOT_COORDINATOR');
      await succeeds(request);
      assert.is(stateOf(cluster, failed), 'offline');
      assert.is.not(coordinatorOf(cluster), failed);
    }));

test('if a leader cannot sync an abort marker, the next leader syncs it', () =>
  withProducers('os', async ({ cluster, storage, local, syncsOf }) => {
    const partition = partitionOf(cluster, 1).leader === coordinatorOf(cluster) ? 2 : 1;
    const failed = partitionOf(cluster, partition).leader;
    storage.fail(failed, FAILED_SYNC);
    assert.equal(await syncsOf(() => abort(local, partition)), [TRANSACTIONS_TOPIC, 't', 't']);
    assert.is(stateOf(cluster, failed), 'offline');
    await commit(local, 'second', partition);
    assert.equal(await valuesOf(cluster, partition), ['second']);
  }));

test('if a leader hangs, its abort marker goes to the next leader without waiting for a timeout', () =>
  withProducers('os', async ({ cluster, remote }) => {
    const partition = partitionOf(cluster, 1).leader === coordinatorOf(cluster) ? 2 : 1;
    const state = () => partitionOf(cluster, partition);
    const hung = state().leader;
    await succeeds(() => remote.add(partition));
    await cluster.faults.pause(hung);
    const aborted = succeeds(() => remote.end(false));
    await until('the partition has another leader', () => state().leader !== hung);
    await takes(
      0,
      500,
      until('the marker is committed', () => state().hwm === 1),
    );
    await aborted;
  }));

test.run();
