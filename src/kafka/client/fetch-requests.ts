import type { Patience } from '../../engine/client/link.ts';
import { responseError, TidemarkError } from '../../engine/common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS, FETCH_RESPONSE_BYTES } from '../../engine/common/limits.ts';
import { BATCH_HEADER_BYTES, batchBytes } from '../../engine/log/batch/record-batch.ts';
import { nowMs, queueMicrotask } from '../../engine/platform/clock.ts';
import type { FetchAnswer, FetchRequest } from '../../engine/shared/client-requests.ts';
import { byTopic } from '../../rpc/protocol/by-topic.ts';
import { isolationLevelOf } from '../../rpc/protocol/numbers.ts';
import { ZERO_UUID } from '../../rpc/protocol/schema/fields.ts';
import type { Decoded } from '../../rpc/protocol/schema/message.ts';
import { fetch } from '../protocol/records.ts';
import type { Connections } from './connections.ts';
import type { LinkHost } from './hosts.ts';

/**
 * How long one request waits for records, and so how soon partitions that are asked for separately are
 * combined: Kafka's fetch.max.wait.ms.
 */
const POLL_MS = 500;
/** Requests under way, each on a connection of its own. */
const POLLS_MAX = 8;
/**
 * Later versions have the ids of topics instead of their names. Clusters that have come from old versions may
 * lack ids.
 */
const NAMES_TO = 12;
const NO_BYTES = Buffer.alloc(0);
/** A batch begins with its offset and its length. Both are known after this many bytes. */
const LENGTH_END_BYTES = 12;

type FetchedPartition = Decoded<typeof fetch.response>['responses'][number]['partitions'][number];

/** A read that waits for records of one partition. */
interface Waiting {
  readonly request: FetchRequest;
  /** From this time on, the read takes an answer without records. */
  readonly untilMs: number;
  readonly expiresAtMs: number;
  /** The number of the last request that asks for this read. */
  poll: number;
  take(answer: FetchAnswer): void;
  fail(error: TidemarkError): void;
}

/**
 * Fetches records for the reads of one broker. A new read is asked for at once, on a connection where nothing
 * waits. Those that find no records end up in one request, however many they are.
 */
export class FetchRequests {
  readonly #connections: Connections;
  readonly #host: LinkHost;
  readonly #waiting = new Set<Waiting>();
  /** Reads that no request asks for yet. */
  #new: Waiting[] = [];
  #isAskDue = false;
  #polls = 0;
  #underWay = 0;

  constructor(connections: Connections, host: LinkHost) {
    this.#connections = connections;
    this.#host = host;
  }

  get outstanding(): number {
    return this.#waiting.size;
  }

  /** Calls back as Link.fetch does. */
  fetch(
    request: FetchRequest & Patience,
    take: (answer: FetchAnswer) => void,
    fail: (error: TidemarkError) => void,
  ): () => void {
    const untilMs = nowMs() + request.waitMs;
    const expiresAtMs = untilMs + request.timeoutMs;
    const waiting: Waiting = { request, untilMs, expiresAtMs, poll: 0, take, fail };
    this.#waiting.add(waiting);
    this.#new.push(waiting);
    if (!this.#isAskDue) {
      this.#isAskDue = true;
      // Other partitions may be asked for at the end of this turn too.
      queueMicrotask(() => {
        this.#isAskDue = false;
        this.#askNew();
      });
    }
    return () => this.#waiting.delete(waiting);
  }

  expire(now: number): void {
    const late = [...this.#waiting].filter(({ expiresAtMs }) => expiresAtMs <= now);
    const sentence = `${this.#connections.address.name} has not answered a fetch in time.`;
    for (const read of late) this.#fail(read, new TidemarkError('REQUEST_TIMED_OUT', sentence));
  }

  fail(error: TidemarkError): void {
    for (const read of [...this.#waiting]) this.#fail(read, error);
  }

  #askNew(): void {
    while (this.#new.length > 0 && this.#underWay < POLLS_MAX)
      void this.#poll(this.#new.filter((each) => this.#waiting.has(each)));
  }

  async #poll(wanted: readonly Waiting[]): Promise<void> {
    const reads = this.#choose(wanted);
    if (reads.length === 0) return;
    const poll = ++this.#polls;
    for (const read of reads) read.poll = poll;
    this.#underWay++;
    try {
      const request = this.#requestFor(reads);
      const options = { timeoutMs: request.maxWaitMs + DEFAULT_REQUEST_TIMEOUT_MS };
      const hasIds = request.topics.every(({ topicId }) => topicId !== ZERO_UUID);
      const version = hasIds ? fetch.maxVersion : NAMES_TO;
      const response = await this.#connections.request(fetch, request, { ...options, version });
      this.#take(reads, response);
    } catch (error) {
      for (const read of reads) if (read.poll === poll) this.#fail(read, error as TidemarkError);
    }
    this.#underWay--;
    // A later request may ask for them already.
    const hasLeft = reads.some((read) => read.poll === poll && this.#waiting.has(read));
    // The next one takes over from all others, which end when their time is up.
    if (hasLeft) void this.#poll([...this.#waiting]);
    this.#askNew();
  }

  /**
   * Chooses the reads for one request. It can name each partition only once, and has one isolation level. The
   * other reads need another request.
   */
  #choose(wanted: readonly Waiting[]): Waiting[] {
    const chosen = new Map<number, Waiting>();
    this.#new = [];
    for (const read of wanted) {
      const { partitionId, isolation } = read.request;
      if (chosen.has(partitionId) || isolation !== wanted[0].request.isolation) this.#new.push(read);
      else chosen.set(partitionId, read);
    }
    return [...chosen.values()];
  }

  #requestFor(reads: readonly Waiting[]) {
    const now = nowMs();
    const leftMs = reads.map(({ untilMs }) => Math.max(0, Math.ceil(untilMs - now)));
    const asked = reads.map(({ request: { partitionId, offset, maxBytes, epoch } }) => {
      const { topic: name, topicId, partition } = this.#host.partition(partitionId);
      // Some reads may not know yet that their topic was deleted and created again.
      const topic = `${name} ${topicId}`;
      const wanted = { fetchOffset: offset, partitionMaxBytes: maxBytes, currentLeaderEpoch: epoch };
      return { topic, name, topicId, partition, ...wanted };
    });
    return {
      maxWaitMs: Math.min(POLL_MS, ...leftMs),
      minBytes: 1,
      maxBytes: FETCH_RESPONSE_BYTES,
      isolationLevel: isolationLevelOf(reads[0].request.isolation),
      topics: Array.from(byTopic(asked).values(), (partitions) => ({
        topic: partitions[0].name,
        topicId: partitions[0].topicId,
        partitions,
      })),
    };
  }

  #take(reads: readonly Waiting[], { errorCode, responses }: Decoded<typeof fetch.response>): void {
    const error = responseError(errorCode);
    if (error !== 'NONE') throw new TidemarkError(error, `A fetch was refused: ${error}.`);
    const now = nowMs();
    const answers = new Map<string, FetchedPartition>();
    // Depending on the version, either the name or the id says which topic it is.
    for (const { topic, topicId, partitions } of responses)
      for (const each of partitions) answers.set(`${topic || topicId} ${each.partitionIndex}`, each);
    for (const read of reads) {
      const { topic, topicId, partition } = this.#host.partition(read.request.partitionId);
      const answer = answers.get(`${topicId} ${partition}`) ?? answers.get(`${topic} ${partition}`);
      if (answer !== undefined && isFinal(answer, read, now) && this.#waiting.delete(read)) {
        const found = answerOf(answer, read.request);
        this.#host.refused(found.error);
        read.take(found);
      }
    }
  }

  #fail(read: Waiting, error: TidemarkError): void {
    if (this.#waiting.delete(read)) read.fail(error);
  }
}

/**
 * Whether the read takes this answer. If it has no records, others of the same response may have taken all
 * the room.
 */
function isFinal(answer: FetchedPartition, { request, untilMs }: Waiting, now: number): boolean {
  if (answer.errorCode !== 0 || (answer.records?.length ?? 0) > 0) return true;
  return now >= untilMs && endOf(answer, request) <= request.offset;
}

/** The offset up to which the reader may have records. */
function endOf(
  { highWatermark, lastStableOffset }: FetchedPartition,
  { isolation }: Pick<FetchRequest, 'isolation'>,
): number {
  return isolation === 'read_committed' && lastStableOffset >= 0 ? lastStableOffset : highWatermark;
}

function answerOf(answer: FetchedPartition, request: FetchRequest): FetchAnswer {
  const { errorCode, logStartOffset, abortedTransactions, records } = answer;
  const bytes = records ?? NO_BYTES;
  return {
    error: responseError(errorCode),
    hwm: endOf(answer, request),
    logStart: logStartOffset,
    aborted: abortedTransactions ?? [],
    bytes,
    from: 0,
    to: endOfBatches(bytes),
  };
}

/** Returns where the last complete batch ends. Kafka may cut off the one after it. */
function endOfBatches(bytes: Uint8Array): number {
  let end = 0;
  while (end + LENGTH_END_BYTES <= bytes.length) {
    const size = batchBytes(bytes, end);
    // The decoder finds the damage.
    if (size < BATCH_HEADER_BYTES) return bytes.length;
    if (end + size > bytes.length) break;
    end += size;
  }
  return end;
}
