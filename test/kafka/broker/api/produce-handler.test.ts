import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { LogServices } from '../../../../src/engine/broker/api/log-services.ts';
import { type ErrorCode, errorNumber } from '../../../../src/engine/common/errors.ts';
import { BatchAttribute } from '../../../../src/engine/log/batch/record-batch.ts';
import { systemClock } from '../../../../src/engine/platform/clock.ts';
import { SliceScheduler } from '../../../../src/engine/platform/slice-scheduler.ts';
import { BatchChecks } from '../../../../src/kafka/broker/api/batch-checks.ts';
import { produceHandler } from '../../../../src/kafka/broker/api/produce-handler.ts';
import type { RemoteContext, RequestHandler } from '../../../../src/rpc/broker/context.ts';
import type { TransactionCoordinator } from '../../../../src/transactions/broker/transaction-coordinator.ts';
import { replicaOf, TestHost } from '../../../engine/broker/api/fixtures.ts';
import { encodeBatch } from '../../../engine/log/batch/record-batch-fixtures.ts';

const PRODUCER = 7;

/** A leader that has an open transaction of the producer, and has not heard yet whose it is. */
class Leader {
  /** The records of the batches, in the order of their appends. */
  readonly appended: string[] = [];
  /** Decides whether the producer may write. */
  readonly joins: ((error: ErrorCode) => void)[] = [];
  owner: string | undefined;
  readonly #context: RemoteContext;
  readonly #handler: RequestHandler;

  constructor() {
    const log = { producers: { hasOpenTransaction: () => true } } as never;
    const produce: LogServices['produce'] = ({ bytes }, done) => {
      this.appended.push(Buffer.from(bytes).toString('latin1').slice(-2, -1));
      done('NONE', -1);
    };
    const broker = Object.assign(new TestHost(replicaOf({ log })), { produce });
    this.#context = {
      version: 11,
      broker,
      decompressed: { bytes: 0 },
      cluster: { topics: new Map(), brokers: new Map() },
    } as unknown as RemoteContext;
    this.#handler = produceHandler(
      {
        principals: new Map(),
        ownerOf: () => this.owner,
        join: () => new Promise<ErrorCode>((resolve) => this.joins.push(resolve)),
      } as unknown as TransactionCoordinator,
      new BatchChecks(new SliceScheduler(systemClock)),
    );
  }

  /** Returns the error code, once there is one. */
  send(value: string, epoch = 0): { errorCode?: number } {
    const outcome: { errorCode?: number } = {};
    const attributes = BatchAttribute.TRANSACTIONAL;
    const batch = encodeBatch([{ value: Buffer.from(value) }], {
      attributes,
      producer: [PRODUCER, epoch, 0],
    });
    const records = Buffer.from(batch);
    const partitionData = [{ index: 0, records }];
    const topicData = [{ name: 't', topicId: '', partitionData }];
    const request = { transactionalId: 'id', acks: -1, timeoutMs: 1_000, topicData };
    this.#handler.handle(this.#context, request as never, ({ responses }) => {
      outcome.errorCode = (
        responses as { partitionResponses: { errorCode: number }[] }[]
      )[0].partitionResponses[0].errorCode;
    });
    // The connection uses the memory of the request again.
    records.fill(0);
    return outcome;
  }

  async respond(error: ErrorCode): Promise<void> {
    this.joins.shift()?.(error);
    await new Promise(setImmediate);
  }
}

test('a batch does not overtake an earlier one whose producer is being looked up', async () => {
  const leader = new Leader();
  leader.send('1');
  // Another partition of the transaction has brought the response.
  leader.owner = 'id';
  leader.send('2');
  leader.send('3');
  assert.equal(leader.appended, []);
  await leader.respond('NONE');
  assert.equal(leader.appended, ['1', '2', '3']);
  leader.send('4');
  assert.equal(leader.appended, ['1', '2', '3', '4'], 'no broker is asked any more');
});

test('a rejected batch takes with it those behind it, but none of another epoch of the producer', async () => {
  const leader = new Leader();
  const rejected = [leader.send('1'), leader.send('2')];
  leader.owner = 'id';
  const next = leader.send('3', 1);
  await leader.respond('PRODUCER_FENCED');
  const expected = errorNumber('INVALID_PRODUCER_EPOCH');
  assert.equal(rejected, [{ errorCode: expected }, { errorCode: expected }]);
  assert.equal([leader.appended, next], [['3'], { errorCode: 0 }]);
});

test.run();
