import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { MAX_PRODUCERS_PER_PARTITION } from '../../../../src/engine/common/limits.ts';
import type { ProducedBatch } from '../../../../src/engine/common/types.ts';
import {
  checkMarker,
  ProducerStates,
  Transactions,
} from '../../../../src/engine/core/replication/producer-states.ts';

test('the last stable offset is the start of the first transaction that has not ended below the HWM', () => {
  const transactions = new Transactions();
  assert.is(transactions.stableEnd(9), 9);
  transactions.addBatch(7, 2);
  transactions.addBatch(8, 4);
  transactions.addBatch(7, 5);
  assert.is(transactions.stableEnd(6), 2);
  assert.is(transactions.stableEnd(1), 1);
  transactions.end(7, 6, true);
  // Another leader may lack the marker until it is committed.
  assert.is(transactions.stableEnd(6), 2);
  assert.is(transactions.stableEnd(7), 4);
  transactions.end(8, 7, false);
  assert.equal([transactions.stableEnd(7), transactions.stableEnd(8)], [4, 8]);
  transactions.dropCommitted(8);
  assert.equal([transactions.ended, transactions.stableEnd(20)], [[], 20]);
});

test('an aborted transaction names what was decided when it ended', () => {
  const transactions = new Transactions();
  transactions.addBatch(7, 2);
  transactions.addBatch(8, 4);
  assert.equal(transactions.end(7, 6, false), {
    producerId: 7,
    firstOffset: 2,
    lastOffset: 6,
    lastStableOffset: 4,
  });
  assert.is(transactions.end(8, 9, false)?.lastStableOffset, 10);
  assert.is(transactions.end(8, 11, false), undefined, 'it has written nothing since');
});

test('a copy does not change with the original', () => {
  const transactions = new Transactions();
  transactions.addBatch(7, 2);
  const copy = transactions.copy();
  transactions.end(7, 3, true);
  assert.equal([copy.stableEnd(9), transactions.stableEnd(9)], [2, 9]);
});

test('a marker is written once for each transaction, and only by the latest coordinator', () => {
  const known = { epoch: 4, batches: [], coordinatorEpoch: 2 };
  const end = { isCommit: true, producerEpoch: 4, coordinatorEpoch: 2, transactionVersion: 1 };
  assert.is(checkMarker(undefined, end), 'next');
  assert.is(checkMarker(known, end), 'next');
  assert.is(checkMarker(known, { ...end, producerEpoch: 3 }), 'INVALID_PRODUCER_EPOCH');
  assert.is(checkMarker(known, { ...end, coordinatorEpoch: 1 }), 'TRANSACTION_COORDINATOR_FENCED');
  // With KIP-890 the next transaction has the epoch of the marker, which must not end it.
  const newer = { ...end, transactionVersion: 2 };
  assert.is(checkMarker(known, newer), 'repeated');
  assert.is(checkMarker(known, { ...newer, producerEpoch: 3 }), 'repeated');
  assert.is(checkMarker(known, { ...newer, producerEpoch: 5 }), 'next');
});

test('a producer with a transaction is not forgotten, however old it is and however many there are', () => {
  const states = new ProducerStates();
  const note = (producerId: number, transaction?: ProducedBatch['transaction']): void => {
    const { end: baseOffset } = states;
    const batch = { producerId, producerEpoch: 0, firstSequence: 0, baseOffset, nextOffset: baseOffset + 1 };
    states.apply({ ...batch, timestamp: 0, ...(transaction && { transaction }) });
  };
  note(7, 'records');
  note(8);
  for (let n = 0; n < MAX_PRODUCERS_PER_PARTITION + 10; n++) note(100 + n);
  assert.equal([states.get(7)?.epoch, states.get(8)], [0, undefined]);
  states.expire(0, 10);
  states.expire(11, 10);
  assert.equal([states.size, states.transactions.open.get(7)], [1, 0]);
  note(7, { isCommit: true, coordinatorEpoch: 5 });
  assert.is(states.get(7)?.coordinatorEpoch, 5);
  states.expire(12, 10);
  states.expire(22, 10);
  assert.is(states.size, 0);
});

test.run();
