import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Session } from '../../../src/engine/client/session.ts';
import { errorNumber, TidemarkError } from '../../../src/engine/common/errors.ts';
import { TransactionalId } from '../../../src/transactions/client/transactional-id.ts';
import { initProducerId } from '../../../src/transactions/protocol/transactions.ts';
import { fakePlatform } from '../../engine/coordinator/environment-fixtures.ts';

test('a producer whose transactional id was forgotten, because it was idle for long, can go on', async () => {
  const request = async (api: unknown) =>
    api === initProducerId
      ? { errorCode: 0, producerId: 1, producerEpoch: 0 }
      : { transactionStates: [{ errorCode: errorNumber('TRANSACTIONAL_ID_NOT_FOUND') }] };
  const platform = fakePlatform();
  const session = {
    platform,
    clock: platform.clock,
    isOpen: true,
    coordinatorOf: async () => ({ request }),
  };
  const id = new TransactionalId(session as unknown as Session, 'orders', true, 1_000);
  await id.begin();
  const reason = await id.diagnose(
    new TidemarkError('INVALID_PRODUCER_ID_MAPPING', 'It has no such producer.'),
  );
  assert.is(reason.code, 'TRANSACTION_ABORTABLE');
  assert.ok(reason.retriable);
});

test.run();
