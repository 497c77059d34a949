import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { EXPIRATION_MS, ID, TestTransactions, TIMEOUT_MAX_MS, TIMEOUT_MS } from './transaction-fixtures.ts';

test('a transaction is committed in all of its partitions, and the producer gets a new epoch', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  assert.is(producer.producerEpoch, 0);
  assert.is(coordinator.add(producer, 't', [0, 2]).error, 'NONE');
  assert.is(coordinator.add(producer, 'u', [1]).error, 'NONE');
  assert.equal(coordinator.finish(producer), { error: 'NONE', ...producer, producerEpoch: 1 });
  const topics = [
    { topic: 't', partitions: [0, 2] },
    { topic: 'u', partitions: [1] },
  ];
  assert.equal(coordinator.markers, [{ ...producer, producerEpoch: 1, isCommit: true, version: 2, topics }]);
  assert.is(coordinator.state.state, 'CompleteCommit');
});

test('partitions hear of a decision only once it is committed, and the producer once they have heard', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.add(producer);
  coordinator.commitsAtOnce = coordinator.marksAtOnce = false;
  const outcome = coordinator.finish(producer);
  assert.is(coordinator.markers.length, 0);
  coordinator.settle();
  assert.is(coordinator.markers.length, 1);
  assert.is(outcome.error, undefined);
  coordinator.mark();
  coordinator.settle();
  assert.is(outcome.error, 'NONE');
});

test('a producer does not wait for long for partitions without a leader, but its next transaction does', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.add(producer);
  coordinator.marksAtOnce = false;
  const outcome = coordinator.finish(producer);
  coordinator.advance(2_000);
  assert.equal(outcome, { error: 'NONE', ...producer, producerEpoch: 1 });
  const next = { ...producer, producerEpoch: 1 };
  assert.is(coordinator.add(next).error, 'CONCURRENT_TRANSACTIONS');
  assert.is(coordinator.finish(next, false).error, 'CONCURRENT_TRANSACTIONS');
  coordinator.mark();
  assert.is(coordinator.add(next).error, 'NONE');
});

test('a new producer aborts the transaction of the last one, which is fenced', () => {
  const coordinator = new TestTransactions();
  const zombie = coordinator.begin();
  coordinator.add(zombie);
  assert.is(coordinator.initialize().error, 'CONCURRENT_TRANSACTIONS');
  assert.is(coordinator.markers[0].isCommit, false);
  const next = coordinator.begin();
  assert.is(next.producerId, zombie.producerId);
  for (const isCommit of [true, false]) {
    assert.is(coordinator.finish(zombie, isCommit).error, 'PRODUCER_FENCED');
    assert.is(coordinator.finish(zombie, isCommit, 0).error, 'PRODUCER_FENCED');
  }
  assert.is(coordinator.add(zombie).error, 'PRODUCER_FENCED');
  assert.is(coordinator.initialize(zombie).error, 'PRODUCER_FENCED');
  assert.is(coordinator.add(next).error, 'NONE');
});

test('a zombie cannot abort the transaction of its successor by asking for a new epoch', () => {
  const coordinator = new TestTransactions();
  const zombie = coordinator.begin();
  const next = coordinator.begin();
  coordinator.add(next);
  assert.is(coordinator.initialize(zombie).error, 'PRODUCER_FENCED');
  assert.is(coordinator.finish(next).error, 'NONE');
});

test('a transaction is aborted when its time is up, and can then not be committed', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.add(producer);
  coordinator.advance(TIMEOUT_MS - 1_000);
  assert.is(coordinator.markers.length, 0);
  coordinator.advance(2_000);
  assert.is(coordinator.markers[0].isCommit, false);
  assert.is(coordinator.state.state, 'CompleteAbort');
  assert.is(coordinator.finish(producer).error, 'INVALID_TXN_STATE');
  assert.is(coordinator.add(producer).error, 'PRODUCER_FENCED');
});

test('a timeout fences no producer, nor does a response that was lost in a failover', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.add(producer);
  coordinator.advance(TIMEOUT_MS + 1_000);
  const next = { error: 'NONE', ...producer, producerEpoch: 1 };
  coordinator.failOver();
  assert.equal(coordinator.finish(producer, false), next);
  assert.equal(coordinator.initialize(producer), next);
  coordinator.failOver();
  assert.equal(coordinator.initialize(producer), next);
});

test('a producer whose epochs were lost in a power failure is not fenced, and gets a new id', () => {
  const coordinator = new TestTransactions();
  const ahead = { ...coordinator.begin(), producerEpoch: 2 };
  coordinator.failOver();
  assert.is(coordinator.add(ahead).error, 'INVALID_PRODUCER_ID_MAPPING');
  assert.is(coordinator.finish(ahead, false).error, 'INVALID_PRODUCER_ID_MAPPING');
  assert.equal(coordinator.initialize(ahead), { error: 'NONE', producerId: 2, producerEpoch: 0 });
});

test('a timeout in the last epoch gives the producer a new id', () => {
  const coordinator = new TestTransactions();
  const producer = { ...coordinator.begin(), producerEpoch: 32_766 };
  coordinator.shard.replay(ID, { ...coordinator.state, ...producer });
  coordinator.add(producer);
  coordinator.advance(TIMEOUT_MS + 1_000);
  assert.equal(coordinator.finish(producer, false), { error: 'NONE', producerId: 2, producerEpoch: 0 });
});

test('a zombie does not get the epoch that follows its own from a successor', () => {
  const coordinator = new TestTransactions();
  const zombie = coordinator.begin();
  const next = coordinator.begin();
  coordinator.add(next);
  coordinator.finish(next, false, 0);
  assert.is(coordinator.finish(zombie, false).error, 'PRODUCER_FENCED');
  assert.is(coordinator.initialize(zombie).error, 'PRODUCER_FENCED');
});

test('a zombie is not taken for a successor that has another id, and had the same epoch', () => {
  const coordinator = new TestTransactions();
  const zombie = coordinator.begin();
  coordinator.failOver();
  const next = coordinator.begin();
  coordinator.add(next);
  coordinator.finish(next);
  assert.is(coordinator.initialize(zombie).error, 'PRODUCER_FENCED');
});

test('a producer without a transaction is not aborted', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.advance(10 * TIMEOUT_MS);
  assert.is(coordinator.add(producer).error, 'NONE');
});

test('the next coordinator goes on with what was decided, and keeps what was not', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.add(producer);
  coordinator.failOver();
  assert.is(coordinator.markers.length, 0);
  coordinator.marksAtOnce = false;
  const outcome = coordinator.finish(producer);
  coordinator.failOver();
  assert.is(outcome.error, 'NOT_COORDINATOR');
  assert.is(coordinator.markers.length, 2);
  assert.equal(coordinator.markers[1], coordinator.markers[0]);
  // The producer asks again, and hears that its transaction was committed.
  assert.is(coordinator.finish(producer).error, 'CONCURRENT_TRANSACTIONS');
  coordinator.mark();
  assert.equal(coordinator.finish(producer), { error: 'NONE', ...producer, producerEpoch: 1 });
});

test('a decision that was not committed changes nothing', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.add(producer);
  coordinator.commitsAtOnce = false;
  const outcome = coordinator.finish(producer);
  assert.is(coordinator.add(producer).error, 'CONCURRENT_TRANSACTIONS');
  coordinator.settle('COORDINATOR_NOT_AVAILABLE');
  assert.is(outcome.error, 'COORDINATOR_NOT_AVAILABLE');
  assert.is(coordinator.markers.length, 0);
  coordinator.commitsAtOnce = true;
  assert.is(coordinator.finish(producer).error, 'NONE');
});

test('an end that cannot be stored at once is stored later', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.add(producer);
  coordinator.marksAtOnce = false;
  const outcome = coordinator.finish(producer);
  coordinator.commitsAtOnce = false;
  coordinator.mark();
  coordinator.settle('COORDINATOR_NOT_AVAILABLE');
  assert.is(coordinator.state.state, 'PrepareCommit');
  coordinator.commitsAtOnce = true;
  coordinator.advance(1_000);
  assert.is(coordinator.state.state, 'CompleteCommit');
  assert.is(outcome.error, 'NONE');
  assert.is(coordinator.markers.length, 1);
});

test('an id without a stored state is as if it had never been used', () => {
  const coordinator = new TestTransactions();
  coordinator.hasIds = false;
  assert.is(coordinator.initialize().error, 'COORDINATOR_NOT_AVAILABLE');
  coordinator.hasIds = true;
  coordinator.commitsAtOnce = false;
  const outcome = coordinator.initialize();
  coordinator.settle('COORDINATOR_NOT_AVAILABLE');
  assert.is(outcome.error, 'COORDINATOR_NOT_AVAILABLE');
  assert.is(coordinator.shard.get(ID), undefined);
  const unknown = { producerId: 1, producerEpoch: 0 };
  assert.is(coordinator.add(unknown).error, 'INVALID_PRODUCER_ID_MAPPING');
  assert.is(coordinator.finish(unknown).error, 'INVALID_PRODUCER_ID_MAPPING');
});

test('an id needs a name, and a time that the cluster allows', () => {
  const coordinator = new TestTransactions();
  assert.is(coordinator.initialize(undefined, '').error, 'INVALID_ARGUMENT');
  for (const timeoutMs of [0, -1, TIMEOUT_MAX_MS + 1])
    assert.is(coordinator.initialize(undefined, ID, timeoutMs).error, 'INVALID_TRANSACTION_TIMEOUT');
  assert.is(coordinator.initialize(undefined, ID, TIMEOUT_MAX_MS).error, 'NONE');
});

test('an id that is no longer used is forgotten, unless its transaction is open', () => {
  const coordinator = new TestTransactions();
  const producer = coordinator.begin();
  coordinator.nowMs += EXPIRATION_MS - 1;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.ok(coordinator.shard.get(ID));
  coordinator.add(producer);
  coordinator.nowMs += 2 * EXPIRATION_MS;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.ok(coordinator.shard.get(ID));
  coordinator.finish(producer);
  coordinator.nowMs += EXPIRATION_MS;
  coordinator.shard.expire(coordinator.nowMs, coordinator.shard.ids());
  assert.is(coordinator.shard.get(ID), undefined);
  coordinator.failOver();
  assert.is(coordinator.shard.get(ID), undefined);
});

test('the first producer after a coordinator has loaded gets a new id, and fences the last one', () => {
  const coordinator = new TestTransactions();
  const zombie = coordinator.begin();
  coordinator.failOver();
  const next = coordinator.begin();
  assert.is.not(next.producerId, zombie.producerId);
  assert.is(coordinator.add(zombie).error, 'PRODUCER_FENCED');
  assert.is(coordinator.finish(zombie).error, 'PRODUCER_FENCED');
  assert.is(coordinator.begin().producerId, next.producerId);
});

test('a producer id that arrives late does not overwrite the transaction of another producer', () => {
  const transactions = new TestTransactions();
  const first = transactions.begin();
  transactions.add(first);
  transactions.marksAtOnce = false;
  transactions.finish(first);
  transactions.failOver();
  transactions.allocations = [];
  transactions.initialize();
  const late = transactions.allocations.splice(0);
  transactions.allocations = undefined;
  transactions.mark();

  const producer = transactions.begin();
  transactions.commitsAtOnce = false;
  const added = transactions.add(producer);
  for (const allocate of late) allocate();
  while (transactions.uncommitted > 0) transactions.settle();
  assert.equal([added.error, transactions.state.state], ['NONE', 'Ongoing']);
});

test('a partition that is added over TCP accepts no records until the addition is synced', () => {
  const coordinator = new TestTransactions();
  coordinator.isOverTcp = true;
  coordinator.syncs = [];
  const producer = coordinator.begin();
  for (const topic of ['first', 'second']) {
    const verify = () => coordinator.shard.verify(ID, producer, { topic, partitions: [0] });
    const added = coordinator.add(producer, topic);
    assert.equal([added.error, verify()], [undefined, 'TRANSACTION_ABORTABLE']);
    assert.is(coordinator.add(producer, topic).error, 'CONCURRENT_TRANSACTIONS');
    coordinator.syncs.shift()?.('NONE');
    assert.equal([added.error, verify()], ['NONE', 'NONE']);
  }
});

for (const cause of ['its producer', 'a timeout', 'a new producer'])
  test(`an abort by ${cause} is synced before its markers are written`, () => {
    const coordinator = new TestTransactions();
    coordinator.syncs = [];
    const producer = coordinator.begin();
    coordinator.add(producer);
    if (cause === 'its producer') coordinator.finish(producer, false);
    else if (cause === 'a timeout') coordinator.advance(TIMEOUT_MS);
    else coordinator.initialize();
    assert.equal([coordinator.state.state, coordinator.markers.length], ['Ongoing', 0]);
    coordinator.syncs.shift()?.('NONE');
    assert.equal([coordinator.state.state, coordinator.markers.length], ['CompleteAbort', 1]);
  });

test.run();
