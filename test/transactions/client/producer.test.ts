// What a transactional producer makes of responses that only another coordinator gives, or only rarely.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type ErrorCode, errorNumber } from '../../../src/engine/common/errors.ts';
import { readBaseSequence } from '../../../src/engine/log/batch/record-batch.ts';
import { findCoordinator } from '../../../src/groups/protocol/groups.ts';
import type { Producer } from '../../../src/index.ts';
import { produce } from '../../../src/kafka/protocol/records.ts';
import {
  addPartitionsToTxn,
  endTxn,
  initProducerId,
} from '../../../src/transactions/protocol/transactions.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { type FakeBroker, withFakeBroker } from '../../kafka/client/fake-broker.ts';

/** The errors with which a coordinator responds, in order. After the last one, requests succeed. */
type Script = { readonly [request in 'init' | 'add' | 'commit' | 'abort']?: ErrorCode[] };

/** `requests` gets each request with its epoch. A response to EndTxn or InitProducerId has the next epoch. */
function coordinator(script: Script, requests: string[] = []) {
  const respond = (request: keyof Script, epoch: number) => {
    requests.push(`${request} ${epoch}`);
    const errorCode = errorNumber(script[request]?.shift() ?? 'NONE');
    return { errorCode, producerId: 7, producerEpoch: epoch + 1 };
  };
  return (broker: FakeBroker): void => {
    broker.serve(findCoordinator, () => ({ coordinators: [{ nodeId: 1 }] }));
    broker.serve(produce, () => ({ responses: [{ name: 't', partitionResponses: [{ index: 0 }] }] }));
    broker.serve(initProducerId, ({ transactionalId, producerEpoch }) =>
      transactionalId === null ? { producerId: 1 } : respond('init', producerEpoch),
    );
    broker.serve(endTxn, ({ committed, producerEpoch }) =>
      respond(committed ? 'commit' : 'abort', producerEpoch),
    );
    broker.serve(addPartitionsToTxn, ({ v3AndBelowProducerEpoch }) => {
      const partitionErrorCode = respond('add', v3AndBelowProducerEpoch).errorCode;
      return { resultsByTopicV3AndBelow: [{ name: 't', resultsByPartition: [{ partitionErrorCode }] }] };
    });
  };
}

const transact = (producer: Producer): Promise<unknown> =>
  producer.transaction((tx) => tx.send('t', { value: 'v' }));
const named = { transactionalId: 'orders' };

test('a producer whose transactional id was forgotten, because it was idle for long, can go on', () =>
  withFakeBroker(
    coordinator({ add: ['INVALID_PRODUCER_ID_MAPPING'], abort: ['INVALID_PRODUCER_ID_MAPPING'] }),
    async (client) => {
      const producer = client.producer(named);
      await assertRejected(transact(producer), 'TRANSACTION_ABORTABLE');
      await transact(producer);
    },
  ));

test('an abort that Apache Kafka takes for a retry does not give a fenced producer the epoch of its successor', () => {
  const requests: string[] = [];
  const script: Script = { add: ['PRODUCER_FENCED'], init: ['NONE', 'PRODUCER_FENCED'] };
  return withFakeBroker(coordinator(script, requests), async (client) => {
    const producer = client.producer(named);
    await assertRejected(transact(producer), 'PRODUCER_FENCED');
    await assertRejected(transact(producer), 'PRODUCER_FENCED');
    assert.equal(requests, ['init -1', 'add 0', 'abort 0', 'init 0']);
  });
});

test('a generated id is not fenced by a cluster before Apache Kafka 4.0, which fences after each timeout', () => {
  const requests: string[] = [];
  const script: Script = { commit: ['PRODUCER_FENCED'], abort: ['PRODUCER_FENCED'] };
  return withFakeBroker(coordinator(script, requests), async (client) => {
    const producer = client.producer();
    await assertRejected(transact(producer), 'TRANSACTION_ABORTABLE');
    await transact(producer);
    assert.equal(requests.slice(3), ['abort 0', 'init -1', 'add 0', 'commit 0']);
  });
});

test('a cluster before Apache Kafka 4.0 keeps the epoch, so the sequence goes on after an empty transaction fails', () => {
  const sequences: number[] = [];
  const older = (broker: FakeBroker): void => {
    coordinator({})(broker);
    broker.serve(endTxn, () => ({ producerId: -1 }));
    broker.serve(produce, ({ topicData }) => {
      sequences.push(readBaseSequence(topicData[0].partitionData[0].records as Uint8Array, 0));
      return { responses: [{ name: 't', partitionResponses: [{ index: 0 }] }] };
    });
  };
  return withFakeBroker(older, async (client) => {
    const producer = client.producer();
    await transact(producer);
    await producer.transaction(() => Promise.reject(new Error('no'))).catch(() => undefined);
    await transact(producer);
    assert.equal(sequences, [0, 1]);
  });
});

test('the outcome of a commit is unknown if only its repetition is rejected', () =>
  withFakeBroker(coordinator({ commit: ['NOT_COORDINATOR', 'PRODUCER_FENCED'] }), (client) =>
    assertRejected(transact(client.producer()), 'REQUEST_TIMED_OUT').then(() => undefined),
  ));

test('a commit that has only waited for the abort by a successor is fenced, and not unknown', () =>
  withFakeBroker(coordinator({ commit: ['CONCURRENT_TRANSACTIONS', 'PRODUCER_FENCED'] }), async (client) => {
    await assertRejected(transact(client.producer(named)), 'PRODUCER_FENCED');
  }));

for (const [abort, outcome] of [
  ['NONE', 'TRANSACTION_ABORTABLE'],
  ['INVALID_TXN_STATE', 'committed'],
  ['NOT_COORDINATOR', 'REQUEST_TIMED_OUT'],
] as const)
  test(`a commit that is never confirmed ends as ${outcome} if its abort gets ${abort}`, () => {
    const always = (error: ErrorCode): ErrorCode[] => Array.from({ length: 1_000 }, () => error);
    return withFakeBroker(
      coordinator({ commit: always('NOT_COORDINATOR'), abort: always(abort) }),
      async (client) => {
        const committed = transact(client.producer({ transactionTimeoutMs: 1_000 })).then(() => 'committed');
        assert.is(await committed.catch(({ code }) => code), outcome);
      },
    );
  });

test.run();
