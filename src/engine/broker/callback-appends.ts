import type { ErrorCode } from '../common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../common/limits.ts';
import { leadershipError } from '../core/replication/partition-leader.ts';
import type { Replica } from '../core/replication/replica.ts';
import { readProducerEpoch, readProducerId } from '../log/batch/record-batch.ts';
import { readLog } from './api/fetch.ts';
import type { AppendClient, HandlerHost } from './api/handler-host.ts';
import { produce } from './api/produce.ts';
import { type BrokerHost, CONNECTION_NUMBERS } from './broker-host.ts';

type Done = (error: ErrorCode, baseOffset: number) => void;

/**
 * Appends batches, and calls a function with the outcome: batches of clients in other processes, and the broker's own,
 * such as transaction markers.
 */
export class CallbackAppends implements AppendClient, Pick<HandlerHost, 'appendOwn' | 'produce'> {
  readonly client = CONNECTION_NUMBERS.ownAppends;
  readonly #broker: BrokerHost;
  /** Requests a pass, which writes the batch. */
  readonly #wake: () => void;
  /** Maps a batch's correlation number to what to call when it is written or committed. */
  readonly #appending = new Map<number, Done>();
  #correlation = 0;

  constructor(broker: BrokerHost, wake: () => void) {
    this.#broker = broker;
    this.#wake = wake;
  }

  readonly produce: HandlerHost['produce'] = (batch, done) => {
    produce(this.#broker, this, batch.acks === 0 ? 0 : this.#expect(done), batch);
  };

  readonly appendOwn: HandlerHost['appendOwn'] = (replica, batch, done, isForced = false) => {
    const refusal = isForced ? 'NONE' : this.#refusalOf(replica, batch);
    if (refusal !== 'NONE') {
      done(refusal);
      return;
    }
    this.#broker.prepare(batch, 0, batch.length);
    // Staging may have to write earlier batches first, and find that the disk has failed.
    if (replica.state !== 'online') {
      done('KAFKA_STORAGE_ERROR');
      return;
    }
    const correlation = this.#expect(done);
    const timeoutMs = DEFAULT_REQUEST_TIMEOUT_MS;
    this.#broker.append(replica, batch.length, this.client, correlation, 'committed', timeoutMs);
    this.#wake();
  };

  respondProduced(correlation: number, error: ErrorCode, baseOffset: number): void {
    const done = this.#appending.get(correlation);
    this.#appending.delete(correlation);
    done?.(error, baseOffset);
  }

  #expect(done: Done): number {
    this.#correlation = (this.#correlation + 1) & 0x7fffffff;
    this.#appending.set(this.#correlation, done);
    return this.#correlation;
  }

  #refusalOf(replica: Replica, batch: Uint8Array): ErrorCode {
    const error = leadershipError(replica, replica.info.epoch);
    if (error !== 'NONE') return error;
    // This broker hands the partition over, and leads it only for a few more milliseconds.
    if (replica.successor !== undefined) return 'NOT_LEADER_OR_FOLLOWER';
    if (!replica.hasMinIsr) return 'NOT_ENOUGH_REPLICAS';
    const producerId = readProducerId(batch, 0);
    let epoch = -1;
    const failure = readLog(this.#broker, replica, ({ producers }) => {
      if (producerId >= 0) epoch = producers.get(producerId)?.epoch ?? -1;
    });
    if (failure !== 'NONE') return failure;
    return epoch > readProducerEpoch(batch, 0) ? 'INVALID_PRODUCER_EPOCH' : 'NONE';
  }
}
