import type { ErrorCode } from '../common/errors.ts';
import { InFlight } from '../common/in-flight.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../common/limits.ts';
import { leadershipError } from '../core/replication/partition-leader.ts';
import type { Replica } from '../core/replication/replica.ts';
import { readProducerEpoch, readProducerId } from '../log/batch/record-batch.ts';
import { readLog } from './api/fetch.ts';
import type { AppendClient, LogServices } from './api/log-services.ts';
import { produce } from './api/produce.ts';
import { type BrokerServices, CONNECTION_NUMBERS } from './broker-services.ts';

type Done = (error: ErrorCode, baseOffset: number) => void;

/**
 * Appends batches and reports each result to a callback. Used for batches that arrive over TCP, and for the broker's
 * own batches, such as transaction markers.
 */
export class CallbackAppends implements AppendClient, Pick<LogServices, 'appendOwn' | 'produce'> {
  readonly client = CONNECTION_NUMBERS.ownAppends;
  readonly #broker: BrokerServices;
  /**
   * The callbacks of pending appends, by correlation id. Ids are never reused, so a repeated response finds no
   * callback.
   */
  readonly #callbacks = new InFlight<number, Done>();
  #correlation = 0;

  constructor(broker: BrokerServices) {
    this.#broker = broker;
  }

  readonly produce: LogServices['produce'] = (batch, done) => {
    produce(this.#broker, this, batch.acks === 0 ? 0 : this.#register(done), batch);
    // This call may come from outside the broker loop, so request an iteration that writes the batch.
    this.#broker.wake();
  };

  readonly appendOwn: LogServices['appendOwn'] = (replica, batch, done, isForced = false) => {
    const error = isForced ? 'NONE' : this.#validate(replica, batch);
    if (error !== 'NONE') {
      done(error);
      return;
    }
    this.#broker.stage(batch, 0, batch.length);
    // Staging may write earlier batches to disk. If that write failed, the replica is now offline.
    if (replica.state !== 'online') {
      done('KAFKA_STORAGE_ERROR');
      return;
    }
    const correlation = this.#register(done);
    const timeoutMs = DEFAULT_REQUEST_TIMEOUT_MS;
    this.#broker.append(replica, {
      length: batch.length,
      client: this.client,
      correlation,
      waitsFor: 'committed',
      timeoutMs,
      isOwn: true,
    });
    this.#broker.wake();
  };

  respondProduced(correlation: number, error: ErrorCode, baseOffset: number): void {
    const done = this.#callbacks.get(correlation);
    this.#callbacks.delete(correlation);
    done?.(error, baseOffset);
  }

  #register(done: Done): number {
    this.#callbacks.set(++this.#correlation, done);
    return this.#correlation;
  }

  #validate(replica: Replica, batch: Uint8Array): ErrorCode {
    const error = leadershipError(replica, replica.info.epoch);
    if (error !== 'NONE') return error;
    // A leadership transfer is in progress, so this broker leads only for a few more milliseconds.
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
