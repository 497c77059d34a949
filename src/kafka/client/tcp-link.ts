import { crc32c } from '../../../native-free/crc32c/index.ts';
import { produceError } from '../../engine/client/delivery-errors.ts';
import type {
  BatchLink,
  Link,
  OutboundBatch,
  RequestOptions,
  RequestTimeout,
} from '../../engine/client/link.ts';
import { reportUnhandled, responseError, type TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { REQUEST_GRACE_MS } from '../../engine/common/limits.ts';
import { CRC_FROM, writeCrc } from '../../engine/log/batch/record-batch.ts';
import { inMicrotask } from '../../engine/platform/clock.ts';
import { withTimeout } from '../../engine/platform/timers.ts';
import {
  type FetchRequest,
  type FetchResponse,
  type ListOffsetsRequest,
  type ListOffsetsResponse,
  type RequestType,
  TIMESTAMP,
} from '../../engine/shared/client-requests.ts';
import { offsetForLeaderEpoch } from '../../groups/protocol/groups.ts';
import { isolationLevelOf } from '../../rpc/protocol/numbers.ts';
import type { MessageOf } from '../../rpc/protocol/schema/message.ts';
import { listOffsets, produce } from '../protocol/records.ts';
import { type BrokerAddress, silenceError } from './address.ts';
import type { BrokerConnection } from './connection.ts';
import { Connections } from './connections.ts';
import { FetchRequests } from './fetch-requests.ts';
import type { LinkContext } from './link-context.ts';

/**
 * Batches are combined into requests of up to this size, the default of Kafka's max.request.size. A larger
 * batch is sent alone.
 */
const MAX_REQUEST_BYTES = 1 << 20;
/**
 * The maximum number of batches in a request. With this few, a linear search of the response is cheaper than an index.
 */
const MAX_REQUEST_BATCHES = 256;
/** The estimated size of the fixed fields of a request, and of each batch in it. Used to size the request's buffer. */
const OVERHEAD_BYTES = 32;

export class TcpLink implements Link {
  readonly #connections: Connections;
  readonly #context: LinkContext;
  readonly #produces: ProduceRequests;
  readonly #fetches: FetchRequests;

  constructor(address: BrokerAddress, context: LinkContext) {
    this.#context = context;
    this.#connections = new Connections(address, context);
    this.#produces = new ProduceRequests(this.#connections, context);
    this.#fetches = new FetchRequests(this.#connections, context);
  }

  get address(): BrokerAddress {
    return this.#connections.address;
  }

  get outstanding(): number {
    return this.#connections.outstanding + this.#produces.outstanding + this.#fetches.outstanding;
  }

  get isConnecting(): boolean {
    return this.#connections.isConnecting;
  }

  get isReceiving(): boolean {
    return this.#connections.isReceiving;
  }

  produce(batch: OutboundBatch): void {
    this.#produces.produce(batch);
  }

  abandon(batch: OutboundBatch): void {
    this.#produces.abandon(batch);
  }

  fetch(
    request: FetchRequest & RequestTimeout,
    onResponse: (result: FetchResponse) => void,
    fail: (error: TidemarkError) => void,
  ): () => void {
    let isCancelled = false;
    const onFetched = (result: FetchResponse): void => {
      if (result.error !== 'OFFSET_OUT_OF_RANGE' || result.hwm >= 0) {
        onResponse(result);
        return;
      }
      // Apache Kafka does not include the valid offset range with this error, so request both ends of the range.
      Promise.all(
        [TIMESTAMP.earliest, TIMESTAMP.latest].map((timestamp) => this.#find({ ...request, timestamp })),
      ).then(
        ([{ offset: logStart }, { offset: hwm }]) => isCancelled || onResponse({ ...result, logStart, hwm }),
        (error) => isCancelled || fail(error),
      );
    };
    const cancel = this.#fetches.fetch(request, onFetched, fail);
    return () => {
      isCancelled = true;
      cancel();
    };
  }

  offsetForTime(
    request: ListOffsetsRequest & RequestTimeout,
    onResponse: (result: ListOffsetsResponse) => void,
    fail: (error: TidemarkError) => void,
  ): () => void {
    let isCancelled = false;
    // Limit the whole lookup, because the timeouts of its requests do not include the time to connect.
    const limitMs = request.timeoutMs + REQUEST_GRACE_MS;
    const timeoutError = (): Error => this.#context.logins.error ?? silenceError(this.address);
    withTimeout(this.#context.clock, this.#locate(request), limitMs, timeoutError).then(
      (result) => isCancelled || onResponse(result),
      (error) => isCancelled || fail(error),
    );
    return () => {
      isCancelled = true;
    };
  }

  request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A> {
    return this.#connections.request(api, request, options);
  }

  /** Makes sure that a connection to the broker is open. Rejects if none can be opened. */
  async connect(): Promise<void> {
    this.#connections.release(await this.#connections.acquire());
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
   * Finds the offset for a timestamp. If all records are older, the caller needs the end of the log, which
   * takes a separate request in Kafka. The search is then repeated, because a matching record may have arrived
   * between the two requests.
   */
  async #locate(request: ListOffsetsRequest & RequestTimeout): Promise<ListOffsetsResponse> {
    if (request.endOfEpoch !== undefined) return this.#findEndOfEpoch(request, request.endOfEpoch);
    const found = await this.#find(request);
    if (found.error !== 'NONE' || found.offset !== -1) return found;
    const end = await this.#find({ ...request, timestamp: TIMESTAMP.latest });
    if (end.error !== 'NONE') return end;
    const again = await this.#find(request);
    return again.offset === -1 ? { ...again, hwm: end.offset } : again;
  }

  async #findEndOfEpoch(
    { partitionId, epoch: currentLeaderEpoch, timeoutMs }: ListOffsetsRequest & RequestTimeout,
    leaderEpoch: number,
  ): Promise<ListOffsetsResponse> {
    const { topic, partition } = this.#context.partition(partitionId);
    const request = {
      replicaId: -1,
      topics: [{ topic, partitions: [{ partition, currentLeaderEpoch, leaderEpoch }] }],
    };
    const { topics } = await this.#connections.request(offsetForLeaderEpoch, request, { timeoutMs });
    const found = topics[0]?.partitions[0];
    const error = found === undefined ? 'UNKNOWN_SERVER_ERROR' : responseError(found.errorCode);
    this.#context.onError(error);
    return { error, offset: found?.endOffset ?? -1, timestamp: -1, hwm: -1 };
  }

  async #find({
    partitionId,
    timestamp,
    epoch: currentLeaderEpoch,
    isolation,
    timeoutMs,
  }: ListOffsetsRequest & RequestTimeout): Promise<ListOffsetsResponse> {
    const { topic: name, partition: partitionIndex } = this.#context.partition(partitionId);
    const partitions = [{ partitionIndex, timestamp, currentLeaderEpoch }];
    const isolationLevel = isolationLevelOf(isolation);
    const request = { replicaId: -1, isolationLevel, topics: [{ name, partitions }] };
    const { topics } = await this.#connections.request(listOffsets, request, { timeoutMs });
    const found = topics[0]?.partitions[0];
    const error = found === undefined ? 'UNKNOWN_SERVER_ERROR' : responseError(found.errorCode);
    this.#context.onError(error);
    return { error, offset: found?.offset ?? -1, timestamp: found?.timestamp ?? -1, hwm: -1 };
  }
}

/**
 * Sends the batches for one broker. Whenever the connection can take more, the queued batches of different
 * partitions are combined into one request. Kafka accepts one batch per partition in a request, and serves
 * requests in order.
 */
class ProduceRequests implements BatchLink {
  readonly #connections: Connections;
  readonly #context: LinkContext;
  #queue: OutboundBatch[] = [];
  /** Batches in flight, with the number of the last request that carried them. */
  readonly #sent = new InFlight<OutboundBatch, number>();
  #requests = 0;
  #connection: BrokerConnection | undefined;
  #state: 'idle' | 'scheduled' | 'connecting' = 'idle';

  constructor(connections: Connections, context: LinkContext) {
    this.#connections = connections;
    this.#context = context;
  }

  get outstanding(): number {
    return this.#queue.length + this.#sent.size;
  }

  produce(batch: OutboundBatch): void {
    this.#queue.push(batch);
    if (this.#state !== 'idle') return;
    this.#state = 'scheduled';
    // Send in a microtask, so that batches that are produced in the same tick can share a request.
    inMicrotask(this.#flushScheduled);
  }

  readonly #flushScheduled = (): void => {
    this.#state = 'idle';
    this.#flush();
  };

  abandon(batch: OutboundBatch): void {
    this.#sent.delete(batch);
    const index = this.#queue.indexOf(batch);
    if (index !== -1) this.#queue.splice(index, 1);
  }

  /** Fails the queued batches. Batches that were already sent fail when their connection closes. */
  fail(error: TidemarkError): void {
    for (const batch of this.#queue.splice(0)) batch.fail(error);
  }

  #flush(): void {
    if (this.#state !== 'idle') return;
    const connection = this.#connection;
    while (this.#queue.length > 0 && connection?.isOpen === true && !connection.isFull)
      this.#send(connection, this.#nextBatches());
    // An expiring connection stays open until its last response, so no batch can overtake another on the new connection.
    if (this.#state !== 'idle' || this.#queue.length === 0 || connection?.isOpen === true) return;
    this.#state = 'connecting';
    this.#connect().catch(reportUnhandled);
  }

  async #connect(): Promise<void> {
    // Detach the old connection. If it has merely expired, it closes later, and that must not fail the batches that are
    // queued for the new connection.
    if (this.#connection !== undefined) this.#connection.onClose = () => undefined;
    try {
      const connection = await this.#connections.acquire();
      connection.onDrain = () => this.#flush();
      // When the connection closes, fail the queued batches too. They must not overtake a batch that failed in flight.
      connection.onClose = (error) => this.fail(error);
      this.#connection = connection;
      this.#state = 'idle';
      this.#flush();
    } catch (error) {
      this.#state = 'idle';
      this.fail(error as TidemarkError);
    }
  }

  #nextBatches(): OutboundBatch[] {
    const queue = this.#queue;
    if (queue.length === 1) return queue.splice(0);
    const [{ acks, timeoutMs, transactionalId }] = queue;
    const partitions = new Set<number>();
    let bytes = 0;
    for (const batch of queue) {
      bytes += batch.bytes.length;
      const fits =
        partitions.size === 0 || (bytes <= MAX_REQUEST_BYTES && partitions.size < MAX_REQUEST_BATCHES);
      const isCompatible =
        batch.acks === acks && batch.timeoutMs === timeoutMs && batch.transactionalId === transactionalId;
      if (!fits || !isCompatible || partitions.has(batch.partitionId)) break;
      partitions.add(batch.partitionId);
    }
    return queue.splice(0, partitions.size);
  }

  #send(connection: BrokerConnection, batches: readonly OutboundBatch[]): void {
    const number = ++this.#requests;
    const { acks, timeoutMs, transactionalId } = batches[0];
    const topicData: { name: string; partitionData: { index: number; records: Uint8Array }[] }[] = [];
    let bytes = OVERHEAD_BYTES + (transactionalId?.length ?? 0);
    for (const batch of batches) {
      const { topic: name, partition: index } = this.#context.partition(batch.partitionId);
      const { bytes: records } = batch;
      writeCrc(records, 0, crc32c(records.subarray(CRC_FROM)));
      bytes += OVERHEAD_BYTES + name.length + records.length;
      this.#sent.set(batch, number);
      const known = topicData.findLast((topic) => topic.name === name);
      if (known === undefined) topicData.push({ name, partitionData: [{ index, records }] });
      else known.partitionData.push({ index, records });
    }
    const fail = (error: TidemarkError): void => {
      for (const batch of batches) this.#fail(batch, number, error);
    };
    const options = { timeoutMs: timeoutMs + REQUEST_GRACE_MS };
    const onResponse = (response: MessageOf<typeof produce.response>): void =>
      this.#onResponse(batches, number, response);
    try {
      connection.send(
        produce,
        { transactionalId, acks, timeoutMs, topicData },
        options,
        acks === 0 ? undefined : onResponse,
        fail,
        bytes,
      );
    } catch (error) {
      fail(error as TidemarkError);
      return;
    }
    for (const batch of batches) {
      batch.sent();
      if (acks !== 0) continue;
      this.#sent.delete(batch);
      batch.settle(-1);
    }
  }

  #onResponse(
    batches: readonly OutboundBatch[],
    number: number,
    { responses }: MessageOf<typeof produce.response>,
  ): void {
    for (const batch of batches) {
      const { topic, partition } = this.#context.partition(batch.partitionId);
      const results = responses.find(({ name }) => name === topic)?.partitionResponses;
      const result = results?.find(({ index }) => index === partition);
      const code = result === undefined ? 'UNKNOWN_SERVER_ERROR' : responseError(result.errorCode);
      if (code !== 'NONE' && code !== 'DUPLICATE_SEQUENCE_NUMBER') {
        this.#context.onError(code);
        this.#fail(batch, number, produceError(code, result?.errorMessage));
      } else if (this.#sent.get(batch) === number) {
        this.#sent.delete(batch);
        // For DUPLICATE_SEQUENCE_NUMBER, report the offset -1: the broker may no longer know the offset of the
        // original.
        batch.settle(code === 'NONE' ? (result?.baseOffset ?? -1) : -1);
      }
    }
  }

  /** Fails a batch, unless it was abandoned or resent meanwhile. */
  #fail(batch: OutboundBatch, number: number, error: TidemarkError): void {
    if (this.#sent.get(batch) !== number) return;
    this.#sent.delete(batch);
    batch.fail(error);
  }
}
