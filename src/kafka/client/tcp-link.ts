import type { Link, OutboundBatch, Patience, RequestOptions } from '../../engine/client/link.ts';
import { responseError, type TidemarkError } from '../../engine/common/errors.ts';
import type {
  FetchAnswer,
  FetchRequest,
  ListOffsetsAnswer,
  ListOffsetsRequest,
  RequestType,
} from '../../engine/shared/client-requests.ts';
import { TIMESTAMP } from '../../engine/shared/client-requests.ts';
import { isolationLevelOf } from '../../rpc/protocol/numbers.ts';
import { listOffsets } from '../protocol/records.ts';
import type { Address } from './address.ts';
import { Connections } from './connections.ts';
import { FetchRequests } from './fetch-requests.ts';
import type { LinkHost } from './hosts.ts';
import { ProduceRequests } from './produce-requests.ts';

/** The link to a broker that speaks the protocol of Kafka. */
export class TcpLink implements Link {
  readonly #connections: Connections;
  readonly #host: LinkHost;
  readonly #produces: ProduceRequests;
  readonly #fetches: FetchRequests;

  constructor(address: Address, host: LinkHost) {
    this.#host = host;
    this.#connections = new Connections(address, host);
    this.#produces = new ProduceRequests(this.#connections, host);
    this.#fetches = new FetchRequests(this.#connections, host);
  }

  get address(): Address {
    return this.#connections.address;
  }

  get outstanding(): number {
    return this.#connections.outstanding + this.#produces.outstanding + this.#fetches.outstanding;
  }

  produce(batch: OutboundBatch): void {
    this.#produces.produce(batch);
  }

  abandon(batch: OutboundBatch): void {
    this.#produces.abandon(batch);
  }

  fetch(
    request: FetchRequest & Patience,
    take: (answer: FetchAnswer) => void,
    fail: (error: TidemarkError) => void,
  ): () => void {
    let isCancelled = false;
    const takeRange = (answer: FetchAnswer): void => {
      if (answer.error !== 'OFFSET_OUT_OF_RANGE' || answer.hwm >= 0) {
        take(answer);
        return;
      }
      // Apache Kafka does not say which offsets are in range.
      Promise.all(
        [TIMESTAMP.earliest, TIMESTAMP.latest].map((timestamp) => this.#find({ ...request, timestamp })),
      ).then(
        ([{ offset: logStart }, { offset: hwm }]) => isCancelled || take({ ...answer, logStart, hwm }),
        (error) => isCancelled || fail(error),
      );
    };
    const cancel = this.#fetches.fetch(request, takeRange, fail);
    return () => {
      isCancelled = true;
      cancel();
    };
  }

  offsetForTime(
    request: ListOffsetsRequest & Patience,
    take: (answer: ListOffsetsAnswer) => void,
    fail: (error: TidemarkError) => void,
  ): () => void {
    let isCancelled = false;
    this.#locate(request).then(
      (answer) => isCancelled || take(answer),
      (error) => isCancelled || fail(error),
    );
    return () => {
      isCancelled = true;
    };
  }

  request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A> {
    return this.#connections.request(api, request, options);
  }

  /** Rejects if no connection to the broker can be opened. */
  async connect(): Promise<void> {
    this.#connections.giveBack(await this.#connections.take());
  }

  expire(now: number): void {
    this.#fetches.expire(now);
    this.#connections.expire(now);
  }

  fail(error: TidemarkError): void {
    this.#connections.fail(error);
    this.#produces.fail(error);
    this.#fetches.fail(error);
  }

  /**
   * Finds the offset for a timestamp. If all records are older, Kafka does not say where the log ends, so
   * this asks for the end. A record that arrives before that answer is found by the second search.
   */
  async #locate(request: ListOffsetsRequest & Patience): Promise<ListOffsetsAnswer> {
    const found = await this.#find(request);
    if (found.error !== 'NONE' || found.offset !== -1) return found;
    const end = await this.#find({ ...request, timestamp: TIMESTAMP.latest });
    if (end.error !== 'NONE') return end;
    const again = await this.#find(request);
    return again.offset === -1 ? { ...again, hwm: end.offset } : again;
  }

  async #find({
    partitionId,
    timestamp,
    epoch: currentLeaderEpoch,
    isolation,
    timeoutMs,
  }: ListOffsetsRequest & Patience): Promise<ListOffsetsAnswer> {
    const { topic: name, partition: partitionIndex } = this.#host.partition(partitionId);
    const partitions = [{ partitionIndex, timestamp, currentLeaderEpoch }];
    const isolationLevel = isolationLevelOf(isolation);
    const request = { replicaId: -1, isolationLevel, topics: [{ name, partitions }] };
    const { topics } = await this.#connections.request(listOffsets, request, { timeoutMs });
    const found = topics[0]?.partitions[0];
    const error = found === undefined ? 'UNKNOWN_SERVER_ERROR' : responseError(found.errorCode);
    this.#host.refused(error);
    return { error, offset: found?.offset ?? -1, timestamp: found?.timestamp ?? -1, hwm: -1 };
  }
}
