import type { RequestTimeout } from '../../engine/client/link.ts';
import { reportUnhandled, responseError, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS, KIB } from '../../engine/common/limits.ts';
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
 * The last version of Fetch that identifies topics by name. It is used if a topic has no id, which can happen in a
 * cluster that was upgraded from an old version of Kafka.
 */
const LAST_VERSION_WITH_NAMES = 12;
const NO_BYTES = Buffer.alloc(0);
/** A batch starts with its offset and its length, which take this many bytes. */
const LENGTH_END_BYTES = 12;
/**
 * When several reads share a response, each read decodes the records again. After this many bytes of such repeated
 * decoding, the client yields to the event loop.
 */
const SHARED_BYTES_PER_YIELD = 256 * KIB;

type PartitionData = MessageOf<typeof fetch.response>['responses'][number]['partitions'][number];

/** A read that waits for records of one partition. */
interface PendingRead {
  readonly request: FetchRequest;
  /** From this time on, the read accepts an empty response. */
  readonly untilMs: number;
  readonly expiresAtMs: number;
  /**
   * The read's offset, leader epoch and isolation level. Reads of a partition that have the same position can share one
   * entry in a request.
   */
  readonly position: string;
  /** The sequence number of the last request that included this read, or 0 while the read is queued. */
  poll: number;
  onResponse(response: FetchResponse): void;
  fail(error: TidemarkError): void;
}

/**
 * A read, with the partition's data from the response that completes it. `bytes` is how much of that data fits the
 * read's `maxBytes`.
 */
interface CompletedRead {
  readonly read: PendingRead;
  readonly response: PartitionData;
  readonly bytes: number;
}

/** The reads of one request, by partition id. A request names each partition once, and has one isolation level. */
type Batch = Map<number, PendingRead[]>;
/** Reads that need a request, by partition id and position. */
type ReadQueue = InFlight<number, Map<string, PendingRead[]>>;

/**
 * The limits for one kind of fetch request: how many more may be in flight, and how long each may wait for records.
 * Each request in flight takes a connection of its own.
 */
interface Slots {
  free: number;
  readonly maxWaitMs: number;
}

/**
 * Fetches records from one broker, and combines the reads of many partitions into few requests.
 *
 * Only a few long polls may be in flight, and they cannot be interrupted. If all are in use, a read does not wait for
 * one to end. Instead, a new read is sent in a request that returns immediately. If it has to wait for records, it is
 * repeated in short polls until a long poll is available.
 */
export class FetchRequests {
  readonly #connections: Connections;
  readonly #context: LinkContext;
  readonly #waiting = new InFlight<PendingRead>();
  readonly #new: ReadQueue = new InFlight();
  /** The reads that have to be sent again, because their last request found no records. */
  readonly #repeated: ReadQueue = new InFlight();
  /** A long poll waits for up to 500 ms, which is the default of Kafka's fetch.max.wait.ms. */
  readonly #longPolls: Slots = { free: 6, maxWaitMs: 500 };
  readonly #shortPolls: Slots = { free: 1, maxWaitMs: 20 };
  readonly #immediate: Slots = { free: 2, maxWaitMs: 0 };
  #isSendScheduled = false;
  #polls = 0;

  constructor(connections: Connections, context: LinkContext) {
    this.#connections = connections;
    this.#context = context;
  }

  get outstanding(): number {
    return this.#waiting.size;
  }

  /** Starts a read of one partition, and later calls `onResponse` or `fail`. The returned function cancels the read. */
  fetch(
    request: FetchRequest & RequestTimeout,
    onResponse: (response: FetchResponse) => void,
    fail: (error: TidemarkError) => void,
  ): () => void {
    const untilMs = this.#context.clock.nowMs() + request.waitMs;
    const expiresAtMs = untilMs + request.timeoutMs;
    const position = `${request.offset} ${request.epoch} ${request.isolation}`;
    const waiting: PendingRead = { request, position, untilMs, expiresAtMs, poll: 0, onResponse, fail };
    this.#waiting.add(waiting);
    enqueue(this.#new, waiting);
    if (!this.#isSendScheduled) {
      this.#isSendScheduled = true;
      // Send in a microtask, so that reads that start in the same tick can share a request.
      queueMicrotask(() => {
        this.#isSendScheduled = false;
        this.#send();
      });
    }
    return () => this.#waiting.delete(waiting);
  }

  expire(now: number): void {
    const late = [...this.#waiting].filter(({ expiresAtMs }) => expiresAtMs <= now);
    const message = `${this.#connections.address.name} has not completed a fetch within the timeout of the read.`;
    for (const read of late)
      this.#fail(read, this.#context.logins.error ?? new TidemarkError('REQUEST_TIMED_OUT', message));
  }

  fail(error: TidemarkError): void {
    for (const read of [...this.#waiting]) this.#fail(read, error);
  }

  #send(): void {
    for (const slots of [this.#longPolls, this.#shortPolls])
      while (slots.free > 0 && this.#repeated.size > 0)
        this.#poll(this.#repeated, slots).catch(reportUnhandled);
    for (const slots of [this.#longPolls, this.#immediate])
      while (slots.free > 0 && this.#new.size > 0) this.#poll(this.#new, slots).catch(reportUnhandled);
  }

  async #poll(queue: ReadQueue, slots: Slots): Promise<void> {
    const batch = this.#take(queue);
    if (batch.size === 0) return;
    const poll = ++this.#polls;
    const reads = [...batch.values()].flat();
    for (const read of reads) read.poll = poll;
    // A long poll for repeated reads also takes over the reads that are waiting in earlier requests. That way, the
    // reads of all idle partitions end up in one request.
    if (queue === this.#repeated && slots === this.#longPolls)
      for (const read of this.#waiting)
        if (read.poll > 0 && read.poll < poll && read.request.waitMs > 0 && addTo(batch, read)) {
          read.poll = poll;
          reads.push(read);
        }
    slots.free--;
    try {
      const request = this.#requestFor(batch, reads, slots);
      const timeoutMs = request.maxWaitMs + DEFAULT_REQUEST_TIMEOUT_MS;
      const hasIds = request.topics.every(({ topicId }) => topicId !== ZERO_UUID);
      const version = hasIds ? fetch.maxVersion : LAST_VERSION_WITH_NAMES;
      const response = await this.#connections.request(fetch, request, { timeoutMs, version });
      await this.#deliver(this.#completedReads(response, reads));
    } catch (error) {
      for (const read of reads) if (read.poll === poll) this.#fail(read, error as TidemarkError);
    }
    slots.free++;
    for (const read of reads)
      if (read.poll === poll && this.#waiting.has(read)) enqueue(this.#repeated, read);
    this.#send();
  }

  /**
   * Removes the reads for one request from the queue. For each partition, these are the reads at the position
   * that was queued first.
   */
  #take(queue: ReadQueue): Batch {
    const batch: Batch = new Map();
    for (const [partitionId, positions] of [...queue.entries()]) {
      const [[position, reads]] = positions;
      if (!reads.every((read) => !this.#waiting.has(read) || addTo(batch, read))) continue;
      positions.delete(position);
      // Move the partition to the end of the queue. Partitions that were skipped because of their isolation level then
      // come first in the next request.
      queue.delete(partitionId);
      if (positions.size > 0) queue.set(partitionId, positions);
    }
    return batch;
  }

  #requestFor(batch: Batch, reads: readonly PendingRead[], { maxWaitMs }: Slots) {
    const now = this.#context.clock.nowMs();
    const waitMs = reads.reduce((least, { untilMs }) => Math.min(least, untilMs - now), maxWaitMs);
    const requested = Array.from(batch, ([partitionId, sharing]) => {
      const { offset, epoch } = sharing[0].request;
      const maxBytes = sharing.reduce((most, { request }) => Math.max(most, request.maxBytes), 0);
      const { topic: name, topicId, partition } = this.#context.partition(partitionId);
      // Group by name and id. If a topic was deleted and recreated, some reads may still use its old id.
      const topic = `${name} ${topicId}`;
      const wanted = { fetchOffset: offset, partitionMaxBytes: maxBytes, currentLeaderEpoch: epoch };
      return { topic, name, topicId, partition, ...wanted };
    });
    return {
      maxWaitMs: Math.max(0, Math.ceil(waitMs)),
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

  #completedReads(
    { errorCode, responses }: MessageOf<typeof fetch.response>,
    reads: readonly PendingRead[],
  ): CompletedRead[] {
    const error = responseError(errorCode);
    if (error !== 'NONE') throw new TidemarkError(error, `A fetch was rejected: ${error}.`);
    const now = this.#context.clock.nowMs();
    const byPartition = new Map<string, PartitionData>();
    // Depending on the version, either the name or the id identifies the topic.
    for (const { topic, topicId, partitions } of responses)
      for (const each of partitions) byPartition.set(`${topic || topicId} ${each.partitionIndex}`, each);
    const completed: CompletedRead[] = [];
    for (const read of reads) {
      const { topic, topicId, partition } = this.#context.partition(read.request.partitionId);
      const response = byPartition.get(`${topicId} ${partition}`) ?? byPartition.get(`${topic} ${partition}`);
      if (response !== undefined && isFinal(response, read, now) && this.#waiting.has(read))
        completed.push({
          read,
          response,
          bytes: Math.min(read.request.maxBytes, response.records?.length ?? 0),
        });
    }
    return completed;
  }

  /**
   * Completes the reads with their records. Each read decodes its own copy, so FETCH_RESPONSE_BYTES is divided among
   * the reads to limit the total work. The total can still be large, because each read gets at least one batch. So this
   * method yields to the event loop regularly, which keeps heartbeats on time.
   */
  async #deliver(completed: readonly CompletedRead[]): Promise<void> {
    const wantedBytes = completed.reduce((sum, { bytes }) => sum + bytes, 0);
    const share = Math.min(1, FETCH_RESPONSE_BYTES / wantedBytes);
    const delivered = new Set<PartitionData>();
    let sharedBytes = 0;
    for (const { read, response, bytes } of completed) {
      if (sharedBytes > SHARED_BYTES_PER_YIELD) {
        await this.#context.clock.yieldToEventLoop();
        sharedBytes = 0;
      }
      if (!this.#waiting.delete(read)) continue;
      const found = toFetchResponse(response, read.request, share * bytes);
      if (delivered.has(response)) sharedBytes += found.to;
      delivered.add(response);
      this.#context.onError(found.error);
      read.onResponse(found);
    }
  }

  #fail(read: PendingRead, error: TidemarkError): void {
    if (this.#waiting.delete(read)) read.fail(error);
  }
}

function enqueue(queue: ReadQueue, read: PendingRead): void {
  const positions = queue.get(read.request.partitionId) ?? new Map<string, PendingRead[]>();
  const reads = positions.get(read.position) ?? [];
  reads.push(read);
  read.poll = 0;
  queue.set(read.request.partitionId, positions.set(read.position, reads));
}

/**
 * Adds a read to the reads of a request. Returns false if the request has a different isolation level, or already reads
 * this partition at a different position.
 */
function addTo(batch: Batch, read: PendingRead): boolean {
  const { partitionId, isolation } = read.request;
  const [[first] = [read]] = batch.values();
  const sharing = batch.get(partitionId) ?? [];
  if (first.request.isolation !== isolation || (sharing[0] ?? read).position !== read.position) return false;
  sharing.push(read);
  batch.set(partitionId, sharing);
  return true;
}

/**
 * Whether this response completes the read. An empty response does not prove that the partition has no new records,
 * because other partitions may have used up the response's size limit.
 */
function isFinal(response: PartitionData, { request, untilMs }: PendingRead, now: number): boolean {
  if (response.errorCode !== 0 || (response.records?.length ?? 0) > 0) return true;
  // The requested offset lies before the log start, so repeating the request is pointless. Complete the read, so that
  // its caller can continue at the log start.
  if (response.logStartOffset > request.offset) return true;
  return now >= untilMs && readableEnd(response, request) <= request.offset;
}

function readableEnd(
  { highWatermark, lastStableOffset }: PartitionData,
  { isolation }: Pick<FetchRequest, 'isolation'>,
): number {
  return isolation === 'read_committed' && lastStableOffset >= 0 ? lastStableOffset : highWatermark;
}

function toFetchResponse(response: PartitionData, request: FetchRequest, maxBytes: number): FetchResponse {
  const { errorCode, logStartOffset, abortedTransactions, records } = response;
  const bytes = records ?? NO_BYTES;
  return {
    error: responseError(errorCode),
    hwm: readableEnd(response, request),
    logStart: logStartOffset,
    aborted: abortedTransactions ?? [],
    bytes,
    from: 0,
    to: endOfBatches(bytes, maxBytes),
  };
}

/**
 * Returns the byte position after the last complete batch within `maxBytes`. The first batch may exceed `maxBytes`. An
 * incomplete batch, which Kafka may send at the end of a response, is excluded.
 */
function endOfBatches(bytes: Uint8Array, maxBytes: number): number {
  let end = 0;
  while (end + LENGTH_END_BYTES <= bytes.length) {
    const size = batchBytes(bytes, end);
    // The batch's length is corrupt. Pass on all bytes, so that the decoder reports the corruption.
    if (size < BATCH_HEADER_BYTES) return bytes.length;
    if (end + size > bytes.length || (end > 0 && end + size > maxBytes)) break;
    end += size;
  }
  return end;
}
