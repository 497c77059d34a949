import type { RequestTimeout } from '../../engine/client/link.ts';
import { reportUnhandled, responseError, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../engine/common/limits.ts';
import { BATCH_HEADER_BYTES, batchBytes } from '../../engine/log/batch/record-batch.ts';
import { queueMicrotask } from '../../engine/platform/clock.ts';
import type { FetchRequest, FetchResponse } from '../../engine/shared/client-requests.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import { isolationLevelOf } from '../../rpc/protocol/numbers.ts';
import { ZERO_UUID } from '../../rpc/protocol/schema/fields.ts';
import type { MessageOf } from '../../rpc/protocol/schema/message.ts';
import { FETCH_RESPONSE_BYTES } from '../limits.ts';
import { fetch } from '../protocol/records.ts';
import type { Connections } from './connections.ts';
import type { LinkContext } from './link-context.ts';

/**
 * Kafka's fetch.max.wait.ms: how long one request waits for records, and so how soon separately fetched
 * partitions are merged into one request.
 */
const MAX_WAIT_MS = 500;
/** Each request in flight has a connection of its own. */
const MAX_IN_FLIGHT = 8;
/** A request stops looking for reads after skipping this many, so that a burst for one partition takes linear time. */
const MAX_SKIPPED_READS = 1_000;
/** Later versions identify topics by id. Clusters upgraded from old versions may lack topic ids. */
const LAST_VERSION_WITH_NAMES = 12;
const NO_BYTES = Buffer.alloc(0);
/** A batch starts with its offset and its length, which take this many bytes. */
const LENGTH_END_BYTES = 12;

type PartitionData = MessageOf<typeof fetch.response>['responses'][number]['partitions'][number];

/** A read that waits for records of one partition. */
interface PendingRead {
  readonly request: FetchRequest;
  /** From this time on, the read accepts an empty response. */
  readonly untilMs: number;
  readonly expiresAtMs: number;
  /** The number of the last request that included this read. */
  poll: number;
  onResponse(response: FetchResponse): void;
  fail(error: TidemarkError): void;
}

/**
 * Fetches records from one broker. A new read is sent at once, on an idle connection. Reads that find no
 * records are merged into one request, however many there are.
 */
export class FetchRequests {
  readonly #connections: Connections;
  readonly #context: LinkContext;
  readonly #waiting = new InFlight<PendingRead>();
  /** Reads that no request includes yet. */
  readonly #new = new InFlight<PendingRead>();
  #isSendScheduled = false;
  #polls = 0;
  #inFlight = 0;

  constructor(connections: Connections, context: LinkContext) {
    this.#connections = connections;
    this.#context = context;
  }

  get outstanding(): number {
    return this.#waiting.size;
  }

  /** Calls back as Link.fetch does. */
  fetch(
    request: FetchRequest & RequestTimeout,
    onResponse: (response: FetchResponse) => void,
    fail: (error: TidemarkError) => void,
  ): () => void {
    const untilMs = this.#context.clock.nowMs() + request.waitMs;
    const expiresAtMs = untilMs + request.timeoutMs;
    const waiting: PendingRead = { request, untilMs, expiresAtMs, poll: 0, onResponse, fail };
    this.#waiting.add(waiting);
    this.#new.add(waiting);
    if (!this.#isSendScheduled) {
      this.#isSendScheduled = true;
      // Other partitions may be fetched in the same tick.
      queueMicrotask(() => {
        this.#isSendScheduled = false;
        this.#sendNew();
      });
    }
    return () => this.#waiting.delete(waiting);
  }

  expire(now: number): void {
    const late = [...this.#waiting].filter(({ expiresAtMs }) => expiresAtMs <= now);
    const message = `${this.#connections.address.name} has not responded to a fetch in time.`;
    for (const read of late) this.#fail(read, new TidemarkError('REQUEST_TIMED_OUT', message));
  }

  fail(error: TidemarkError): void {
    for (const read of [...this.#waiting]) this.#fail(read, error);
  }

  #sendNew(): void {
    while (this.#new.size > 0 && this.#inFlight < MAX_IN_FLIGHT) this.#poll().catch(reportUnhandled);
  }

  async #poll(): Promise<void> {
    const reads = this.#choose();
    if (reads.length === 0) return;
    const poll = ++this.#polls;
    for (const read of reads) read.poll = poll;
    this.#inFlight++;
    try {
      const request = this.#requestFor(reads);
      const timeoutMs = request.maxWaitMs + DEFAULT_REQUEST_TIMEOUT_MS;
      const hasIds = request.topics.every(({ topicId }) => topicId !== ZERO_UUID);
      const version = hasIds ? fetch.maxVersion : LAST_VERSION_WITH_NAMES;
      const response = await this.#connections.request(fetch, request, { timeoutMs, version });
      this.#onResponse(reads, response);
    } catch (error) {
      for (const read of reads) if (read.poll === poll) this.#fail(read, error as TidemarkError);
    }
    this.#inFlight--;
    // A later request may already include them.
    const hasLeft = reads.some((read) => read.poll === poll && this.#waiting.has(read));
    // The next request takes over from all others, which end when they time out.
    if (hasLeft) {
      this.#new.clear();
      for (const read of this.#waiting) this.#new.add(read);
    }
    this.#sendNew();
  }

  /**
   * Chooses the reads for one request, which can name each partition only once and has one isolation level.
   * The other reads need another request.
   */
  #choose(): PendingRead[] {
    const chosen = new Map<number, PendingRead>();
    let firstIsolation: FetchRequest['isolation'] | undefined;
    let skipped = 0;
    for (const read of this.#new) {
      if (this.#waiting.has(read)) {
        const { partitionId, isolation } = read.request;
        firstIsolation ??= isolation;
        if (chosen.has(partitionId) || isolation !== firstIsolation) {
          if (++skipped === MAX_SKIPPED_READS) break;
          continue;
        }
        chosen.set(partitionId, read);
      }
      this.#new.delete(read);
    }
    return [...chosen.values()];
  }

  #requestFor(reads: readonly PendingRead[]) {
    const now = this.#context.clock.nowMs();
    const remainingMs = reads.map(({ untilMs }) => Math.max(0, Math.ceil(untilMs - now)));
    const requested = reads.map(({ request: { partitionId, offset, maxBytes, epoch } }) => {
      const { topic: name, topicId, partition } = this.#context.partition(partitionId);
      // Some reads may not know yet that their topic was deleted and recreated.
      const topic = `${name} ${topicId}`;
      const wanted = { fetchOffset: offset, partitionMaxBytes: maxBytes, currentLeaderEpoch: epoch };
      return { topic, name, topicId, partition, ...wanted };
    });
    return {
      maxWaitMs: Math.min(MAX_WAIT_MS, ...remainingMs),
      minBytes: 1,
      maxBytes: FETCH_RESPONSE_BYTES,
      isolationLevel: isolationLevelOf(reads[0].request.isolation),
      topics: Array.from(byTopic(requested).values(), (partitions) => ({
        topic: partitions[0].name,
        topicId: partitions[0].topicId,
        partitions,
      })),
    };
  }

  #onResponse(
    reads: readonly PendingRead[],
    { errorCode, responses }: MessageOf<typeof fetch.response>,
  ): void {
    const error = responseError(errorCode);
    if (error !== 'NONE') throw new TidemarkError(error, `A fetch was rejected: ${error}.`);
    const now = this.#context.clock.nowMs();
    const byPartition = new Map<string, PartitionData>();
    // Depending on the version, either the name or the id identifies the topic.
    for (const { topic, topicId, partitions } of responses)
      for (const each of partitions) byPartition.set(`${topic || topicId} ${each.partitionIndex}`, each);
    for (const read of reads) {
      const { topic, topicId, partition } = this.#context.partition(read.request.partitionId);
      const response = byPartition.get(`${topicId} ${partition}`) ?? byPartition.get(`${topic} ${partition}`);
      if (response !== undefined && isFinal(response, read, now) && this.#waiting.delete(read)) {
        const found = toFetchResponse(response, read.request);
        this.#context.onError(found.error);
        read.onResponse(found);
      }
    }
  }

  #fail(read: PendingRead, error: TidemarkError): void {
    if (this.#waiting.delete(read)) read.fail(error);
  }
}

/**
 * Whether this response completes the read. If it has no records, other partitions may have used up the size
 * limit.
 */
function isFinal(response: PartitionData, { request, untilMs }: PendingRead, now: number): boolean {
  if (response.errorCode !== 0 || (response.records?.length ?? 0) > 0) return true;
  // The read continues at the log start. Repeating this request would never get there.
  if (response.logStartOffset > request.offset) return true;
  return now >= untilMs && readableEnd(response, request) <= request.offset;
}

function readableEnd(
  { highWatermark, lastStableOffset }: PartitionData,
  { isolation }: Pick<FetchRequest, 'isolation'>,
): number {
  return isolation === 'read_committed' && lastStableOffset >= 0 ? lastStableOffset : highWatermark;
}

function toFetchResponse(response: PartitionData, request: FetchRequest): FetchResponse {
  const { errorCode, logStartOffset, abortedTransactions, records } = response;
  const bytes = records ?? NO_BYTES;
  return {
    error: responseError(errorCode),
    hwm: readableEnd(response, request),
    logStart: logStartOffset,
    aborted: abortedTransactions ?? [],
    bytes,
    from: 0,
    to: endOfBatches(bytes),
  };
}

/** Returns where the last complete batch ends. Kafka may truncate the one after it. */
function endOfBatches(bytes: Uint8Array): number {
  let end = 0;
  while (end + LENGTH_END_BYTES <= bytes.length) {
    const size = batchBytes(bytes, end);
    // The decoder reports the corruption.
    if (size < BATCH_HEADER_BYTES) return bytes.length;
    if (end + size > bytes.length) break;
    end += size;
  }
  return end;
}
