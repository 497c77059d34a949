// What a transactional id goes through, request by request, and what holds for any sequence of requests.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ErrorCode } from '../../../src/engine/common/errors.ts';
import {
  addPartitions,
  completeEnd,
  initProducer,
  isEnding,
  isExhausted,
  newTransaction,
  type ProducerIdentity,
  prepareAbort,
  prepareEnd,
  successorOf,
  type TransactionMetadata,
  type TransactionState,
  type Transition,
  verifyPartitions,
} from '../../../src/transactions/core/transaction.ts';
import { Dice } from '../../sim/dice.ts';

const NOW_MS = 1_000;
const LAST_EPOCH = 32_766;
const [topic, partitions] = ['t', [0]];
const topics = [{ topic, partitions }];

function at(state: TransactionState, fields: Partial<TransactionMetadata> = {}): TransactionMetadata {
  const isOpen = state === 'Ongoing' || state.startsWith('Prepare');
  const common = {
    state,
    producerEpoch: 5,
    topics: isOpen ? topics : [],
    startedAtMs: isOpen ? 1 : -1,
    version: 2,
  };
  return { ...newTransaction(7, 60_000, 1), ...common, ...fields };
}

const errorOf = (decision: Transition): ErrorCode | 'next' => ('error' in decision ? decision.error : 'next');
const nextOf = (decision: Transition): TransactionMetadata =>
  (decision as { next: TransactionMetadata }).next;
const by = (producerEpoch: number, producerId = 7): ProducerIdentity => ({ producerId, producerEpoch });

/** From KIP-890. `last`: the producer repeats the request that ended its last transaction. */
const ENDS: readonly [TransactionState, 'commit' | 'abort', present: ErrorCode | 'next', last: ErrorCode][] =
  [
    ['Empty', 'abort', 'next', 'PRODUCER_FENCED'],
    ['Empty', 'commit', 'INVALID_TXN_STATE', 'PRODUCER_FENCED'],
    ['Ongoing', 'abort', 'next', 'PRODUCER_FENCED'],
    ['Ongoing', 'commit', 'next', 'PRODUCER_FENCED'],
    ['CompleteAbort', 'abort', 'next', 'NONE'],
    ['CompleteAbort', 'commit', 'INVALID_TXN_STATE', 'INVALID_TXN_STATE'],
    ['CompleteCommit', 'abort', 'next', 'INVALID_TXN_STATE'],
    ['CompleteCommit', 'commit', 'INVALID_TXN_STATE', 'NONE'],
    ['PrepareCommit', 'commit', 'CONCURRENT_TRANSACTIONS', 'CONCURRENT_TRANSACTIONS'],
    ['PrepareCommit', 'abort', 'CONCURRENT_TRANSACTIONS', 'INVALID_TXN_STATE'],
    ['PrepareAbort', 'abort', 'CONCURRENT_TRANSACTIONS', 'CONCURRENT_TRANSACTIONS'],
    ['PrepareAbort', 'commit', 'CONCURRENT_TRANSACTIONS', 'INVALID_TXN_STATE'],
  ];

test('a producer with a new epoch for each transaction can end it once, and repeat that', () => {
  for (const [state, end, present, last] of ENDS) {
    const isCommit = end === 'commit';
    const what = `${end} in ${state}`;
    assert.is(errorOf(prepareEnd(at(state), by(5), isCommit, 2, -1, NOW_MS)), present, what);
    assert.is(errorOf(prepareEnd(at(state), by(4), isCommit, 2, -1, NOW_MS)), last, `${what}, repeated`);
    assert.is(
      errorOf(prepareEnd(at(state), by(3), isCommit, 2, -1, NOW_MS)),
      'PRODUCER_FENCED',
      `${what}, late`,
    );
  }
});

test('a producer that keeps its epoch can repeat the end of its transaction, too', () => {
  const end = (state: TransactionState, isCommit: boolean): ErrorCode | 'next' =>
    errorOf(prepareEnd(at(state), by(5), isCommit, 0, -1, NOW_MS));
  assert.is(end('CompleteCommit', true), 'NONE');
  assert.is(end('CompleteCommit', false), 'INVALID_TXN_STATE');
  assert.is(end('PrepareAbort', false), 'CONCURRENT_TRANSACTIONS');
  assert.is(end('PrepareAbort', true), 'INVALID_TXN_STATE');
  assert.is(end('Empty', false), 'INVALID_TXN_STATE');
  assert.is(nextOf(prepareEnd(at('Ongoing'), by(5), true, 0, -1, NOW_MS)).producerEpoch, 5);
});

test('when epochs run out, the producer goes on with another id', () => {
  const last = at('Ongoing', { producerEpoch: LAST_EPOCH });
  const ending = nextOf(prepareEnd(last, by(LAST_EPOCH), true, 2, 8, NOW_MS));
  assert.equal([ending.producerId, ending.producerEpoch], [7, LAST_EPOCH + 1]);
  const done = completeEnd(ending, NOW_MS);
  assert.equal([done.producerId, done.producerEpoch], [8, 0]);
  assert.is(
    errorOf(prepareEnd(done, by(LAST_EPOCH), true, 2, -1, NOW_MS)),
    'NONE',
    'it has missed the response',
  );
  const begun = nextOf(initProducer(at('Empty', { producerEpoch: LAST_EPOCH }), undefined, 1, 8, NOW_MS));
  assert.equal([begun.producerId, begun.producerEpoch], [8, 0]);
});

test('no producer gets the last epoch, which fences its predecessor', () => {
  const fence = initProducer(at('Ongoing', { producerEpoch: LAST_EPOCH }), undefined, 1, 8, NOW_MS);
  const aborted = completeEnd(nextOf(fence), NOW_MS);
  assert.is(aborted.producerEpoch, LAST_EPOCH + 1);
  const stolen = by(LAST_EPOCH + 1);
  assert.is(errorOf(addPartitions(aborted, stolen, topics, NOW_MS)), 'PRODUCER_FENCED');
  assert.is(errorOf(prepareEnd(aborted, stolen, false, 2, -1, NOW_MS)), 'PRODUCER_FENCED');
  const begun = nextOf(initProducer(aborted, undefined, 1, 8, NOW_MS));
  assert.equal([begun.producerId, begun.producerEpoch], [8, 0]);
});

test('a producer that goes on after an error keeps its place, also if it has missed the response', () => {
  const before = at('CompleteAbort');
  const first = nextOf(initProducer(before, by(5), 1, -1, NOW_MS));
  assert.is(first.producerEpoch, 6);
  assert.is(nextOf(initProducer(first, by(5), 1, -1, NOW_MS)).producerEpoch, 6);
  assert.is(errorOf(initProducer(first, by(4), 1, -1, NOW_MS)), 'PRODUCER_FENCED');
  const other = nextOf(initProducer(first, undefined, 1, -1, NOW_MS));
  assert.is(errorOf(initProducer(other, by(5), 1, -1, NOW_MS)), 'PRODUCER_FENCED');
  // It aborts its own transaction first.
  const aborting = nextOf(initProducer(at('Ongoing'), by(5), 1, -1, NOW_MS));
  const again = nextOf(initProducer(completeEnd(aborting, NOW_MS), by(5), 1, -1, NOW_MS));
  assert.is(again.producerEpoch, aborting.producerEpoch);
});

test('a partition belongs to the transaction of its producer once it was added', () => {
  const open = at('Ongoing');
  assert.is(verifyPartitions(open, by(5), { topic, partitions: [0] }), 'NONE');
  assert.is(verifyPartitions(open, by(5), { topic, partitions: [1] }), 'TRANSACTION_ABORTABLE');
  assert.is(verifyPartitions(open, by(4), { topic, partitions: [0] }), 'PRODUCER_FENCED');
  assert.is(
    verifyPartitions(at('PrepareAbort'), by(5), { topic, partitions: [0] }),
    'CONCURRENT_TRANSACTIONS',
  );
  assert.is(
    verifyPartitions(at('CompleteAbort'), by(5), { topic, partitions: [0] }),
    'TRANSACTION_ABORTABLE',
  );
  assert.is(errorOf(addPartitions(open, by(5), topics, NOW_MS)), 'NONE', 'nothing has to be stored');
});

/** One step of a random history: what a producer, another one, or the clock may do. */
function step(
  transaction: TransactionMetadata,
  dice: Dice,
  identities: readonly ProducerIdentity[],
): Transition {
  const producer = dice.pick(identities);
  const newId = 100 + dice.below(1_000_000);
  if (isEnding(transaction) && dice.percent(60)) return { next: completeEnd(transaction, NOW_MS) };
  switch (dice.below(5)) {
    case 0:
      return initProducer(
        transaction,
        dice.percent(50) ? producer : undefined,
        1,
        isExhausted(transaction) ? newId : -1,
        NOW_MS,
      );
    case 1:
      return transaction.state === 'Ongoing' ? prepareAbort(transaction, newId, NOW_MS) : { error: 'NONE' };
    case 2:
      return prepareEnd(transaction, producer, dice.percent(50), dice.pick([0, 2]), newId, NOW_MS);
    default:
      return addPartitions(transaction, producer, [{ topic, partitions: [dice.below(3)] }], NOW_MS);
  }
}

test('whatever producers do, an identity is never given twice, and no decision is taken back', () => {
  for (let seed = 1; seed <= 200; seed++) {
    const dice = new Dice(seed);
    let state = at('Empty', { producerEpoch: dice.pick([0, LAST_EPOCH - 5]) });
    const identities = [by(state.producerEpoch)];
    for (let steps = 0; steps < 300; steps++) {
      const decision = step(state, dice, identities);
      if ('error' in decision) continue;
      const { next } = decision;
      const what = `seed ${seed}: ${JSON.stringify(state)} -> ${JSON.stringify(next)}`;
      if (next.producerId === state.producerId) assert.ok(next.producerEpoch >= state.producerEpoch, what);
      else assert.is(next.producerEpoch, 0, what);
      if (isEnding(state)) assert.is(next.state, state.state.replace('Prepare', 'Complete'), what);
      if (isEnding(next)) assert.is(state.state === 'Ongoing' || next.state === 'PrepareAbort', true, what);
      if (next.state.endsWith('Commit')) assert.ok(state.topics.length > 0, what);
      state = next;
      identities.push({ producerId: state.producerId, producerEpoch: state.producerEpoch });
    }
  }
});

test('a producer whose epochs are used up goes on with its next id, in epoch 0', () => {
  assert.equal(successorOf(at('PrepareCommit', { nextProducerId: 8 })), by(0, 8));
});

test.run();
