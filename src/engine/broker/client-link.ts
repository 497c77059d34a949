import { CorruptFrameError } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import type { ErrorCode } from '../common/errors.ts';
import { ITERATION_BYTES, MAX_READ_BYTES, MIN_BATCH_COST_BYTES } from '../common/limits.ts';
import {
  coordinatorPartitionOf,
  copyOfMessage,
  correlationOf,
  decodeFetch,
  decodeListOffsets,
  decodeProduce,
  encodeFetchResponse,
  encodeListOffsetsResponse,
  encodeMessage,
  encodeProduceResponse,
  FETCH_BYTES,
  fetchHeaderBytes,
  LIST_OFFSETS_BYTES,
  LIST_OFFSETS_RESPONSE_BYTES,
  MESSAGE_HEADER_BYTES,
  PRODUCE_HEADER_BYTES,
  PRODUCE_RESPONSE_BYTES,
  REQUEST_FETCH,
  REQUEST_LIST_OFFSETS,
  REQUEST_MESSAGE,
  REQUEST_PRODUCE,
  RESPONSE_FETCH,
  RESPONSE_LIST_OFFSETS,
  RESPONSE_MESSAGE,
  RESPONSE_PRODUCE,
} from '../shared/client-frames.ts';
import type { FetchAnswer, InboundBatch, ListOffsetsAnswer } from '../shared/client-requests.ts';
import type { FramePipe, FrameReader, FrameWriter } from '../shared/frame-pipe.ts';
import { countServed, type FetchedPartition, fetch, listOffsets, readRecords } from './api/fetch.ts';
import type { ClientConnection, FetchClient } from './api/handler-host.ts';
import { produce } from './api/produce.ts';
import type { BrokerHost } from './broker-host.ts';

/**
 * Serves a client on this machine. It takes requests from the client's pipe, lets the handlers in api/ serve
 * them, and writes the answers to the pipe.
 */
export class ClientLink implements ClientConnection, FetchClient {
  readonly client: number;
  readonly waits = new Set<() => void>();
  readonly #broker: BrokerHost;
  readonly #pipe: FramePipe;
  readonly #requests: FrameReader;
  readonly #responses: FrameWriter;
  /** The batch that is being handled. The object is reused for all of them. */
  readonly #batch: InboundBatch;
  /** Answers that found no room in the channel, in order. No request is taken while there are any. */
  readonly #backlog: (() => boolean)[] = [];
  /** Once the link is closed, the memory of its channels may belong to another one. */
  #isClosed = false;
  /** Maps a partition id to the offset of the last fetch that was answered with records. */
  readonly #served = new Map<number, number>();
  /** Whether answers have been written since the last flush. */
  #hasAnswered = false;

  constructor(broker: BrokerHost, client: number, pipe: FramePipe) {
    this.client = client;
    this.#broker = broker;
    this.#pipe = pipe;
    this.#requests = pipe.reader;
    this.#responses = pipe.writer;
    const { bytes } = pipe.incoming;
    this.#batch = { partitionId: 0, epoch: 0, acks: 0, timeoutMs: 0, bytes, at: 0, length: 0 };
  }

  hasWork(): boolean {
    if (this.#isClosed) return false;
    return this.#backlog.length > 0 ? this.#responses.hasMoreRoom : this.#requests.hasWork();
  }

  /** Takes requests up to the limit of a pass. Returns whether there were any. */
  serve(): boolean {
    if (this.#backlog.length > 0 && !this.#drainBacklog()) return false;
    let taken = 0;
    try {
      while (taken < ITERATION_BYTES && this.#backlog.length === 0 && this.#requests.next()) {
        taken += Math.max(this.#requests.length, MIN_BATCH_COST_BYTES);
        this.#handle(this.#requests);
      }
    } catch (error) {
      if (!(error instanceof CorruptFrameError)) throw error;
      // Nothing says where the next request would begin, so the link cannot go on.
      this.#broker.metrics.count('corruptRequests');
      this.#broker.cut(this.client, error.message);
      return true;
    }
    if (taken === 0) return false;
    this.#pipe.release();
    return true;
  }

  /** Publishes the answers of a pass, and rings the client once for all of them. */
  flush(): void {
    if (!this.#hasAnswered) return;
    this.#hasAnswered = false;
    this.#pipe.flush();
  }

  respondProduced(correlation: number, error: ErrorCode, baseOffset: number): void {
    // No closure unless the channel is full: this runs for every batch.
    if (this.#backlog.length === 0 && this.#writeProduced(correlation, error, baseOffset)) return;
    this.#backlog.push(() => this.#writeProduced(correlation, error, baseOffset));
  }

  close(): void {
    this.#isClosed = true;
    for (const cancel of this.waits) cancel();
    this.#pipe.close?.();
  }

  /** Checks the frame's length first: nothing is read beyond its end. */
  #handle({ kind, offset: at, length }: FrameReader): void {
    const { incoming } = this.#pipe;
    if (kind === REQUEST_PRODUCE && length >= PRODUCE_HEADER_BYTES) {
      decodeProduce(incoming, at, length, this.#batch);
      this.#broker.metrics.requests.arrived('Produce');
      produce(this.#broker, this, correlationOf(incoming, at), this.#batch);
    } else if (kind === REQUEST_FETCH && length === FETCH_BYTES) {
      this.#fetch(at);
    } else if (kind === REQUEST_LIST_OFFSETS && length === LIST_OFFSETS_BYTES) {
      const answered = this.#broker.metrics.requests.begin('ListOffsets');
      const correlation = correlationOf(incoming, at);
      const answer = listOffsets(this.#broker, decodeListOffsets(incoming, at));
      this.#respond(() => this.#writeOffsets(correlation, answer));
      answered();
    } else if (kind === REQUEST_MESSAGE && length > MESSAGE_HEADER_BYTES) {
      this.#serveMessage(at, length);
    } else throw new CorruptFrameError(`A request of kind ${kind} cannot have ${length} bytes.`);
  }

  #fetch(at: number): void {
    const { incoming } = this.#pipe;
    const correlation = correlationOf(incoming, at);
    const asked = decodeFetch(incoming, at);
    // Limit the answer so that it fits the channel. Only a first batch that is too large may exceed it.
    const request = { ...asked, maxBytes: Math.min(asked.maxBytes, MAX_READ_BYTES) };
    const answered = this.#broker.metrics.requests.begin('Fetch');
    fetch(this.#broker, this, [request], request.waitMs, ([partition]) => {
      this.#respond(() => this.#writeFetched(correlation, partition));
      answered();
    });
  }

  #serveMessage(at: number, length: number): void {
    const { incoming } = this.#pipe;
    const correlation = correlationOf(incoming, at);
    const message = {
      client: this.client,
      bytes: copyOfMessage(incoming, at, length),
      coordinatorPartition: coordinatorPartitionOf(incoming, at),
      waits: this.waits,
    };
    this.#broker.serveMessage(message, (response) => {
      // The client may have ended while a member of a group still waited.
      if (this.#isClosed) return;
      if (MESSAGE_HEADER_BYTES + response.length > this.#responses.maxMessageBytes) {
        // Cut the link later, because a group may be in the middle of answering its members.
        const why = `An answer of ${response.length} bytes is too long for its channel.`;
        void this.#broker.clock.yieldToEventLoop().then(() => this.#broker.cut(this.client, why));
      } else this.#respond(() => this.#writeMessage(correlation, response));
    });
  }

  #respond(write: () => boolean): void {
    if (this.#backlog.length > 0 || !write()) this.#backlog.push(write);
  }

  #drainBacklog(): boolean {
    let written = 0;
    while (written < this.#backlog.length && this.#backlog[written]()) written++;
    this.#backlog.splice(0, written);
    this.flush();
    return this.#backlog.length === 0;
  }

  #writeProduced(correlation: number, error: ErrorCode, baseOffset: number): boolean {
    const at = this.#responses.reserve(PRODUCE_RESPONSE_BYTES, RESPONSE_PRODUCE);
    if (at === -1) return false;
    encodeProduceResponse(this.#pipe.outgoing, at, correlation, error, baseOffset);
    return this.#commit();
  }

  /** Reads the records again on every attempt, because those of an earlier read are no longer valid. */
  #writeFetched(correlation: number, partition: FetchedPartition): boolean {
    const { partitionId, offset, maxBytes } = partition.request;
    const wasServed = this.#served.get(partitionId) === offset;
    const answer = readRecords(this.#broker, partition, maxBytes, wasServed);
    const { bytes, from, to } = answer;
    const headerBytes = fetchHeaderBytes(answer);
    if (headerBytes + to - from > this.#responses.maxMessageBytes) {
      const copy = new Uint8Array(bytes.subarray(from, to));
      const isBegun = this.#writeInPieces(correlation, { ...answer, bytes: copy, from: 0, to: copy.length });
      if (isBegun) this.#count(partition, answer);
      return isBegun;
    }
    const at = this.#responses.reserve(headerBytes + to - from, RESPONSE_FETCH);
    if (at === -1) return false;
    encodeFetchResponse(this.#pipe.outgoing, at, correlation, answer);
    this.#count(partition, answer);
    return this.#commit();
  }

  #count({ request, replica }: FetchedPartition, answer: FetchAnswer): void {
    if (answer.to > answer.from) this.#served.set(request.partitionId, request.offset);
    countServed(replica, answer);
  }

  /**
   * Writes the first piece of an answer whose batch is too large for one response. The others follow through
   * the backlog.
   */
  #writeInPieces(correlation: number, answer: FetchAnswer): boolean {
    const headerBytes = fetchHeaderBytes(answer);
    const to = Math.min(answer.to, answer.from + this.#responses.maxMessageBytes - headerBytes);
    const at = this.#responses.reserve(headerBytes + to - answer.from, RESPONSE_FETCH);
    if (at === -1) return false;
    encodeFetchResponse(this.#pipe.outgoing, at, correlation, { ...answer, to }, answer.to - to);
    if (to < answer.to) {
      this.#backlog.push(() => this.#writeInPieces(correlation, { ...answer, from: to }));
      this.#responses.expectRoom();
    }
    return this.#commit();
  }

  #writeMessage(correlation: number, response: Buffer): boolean {
    const at = this.#responses.reserve(MESSAGE_HEADER_BYTES + response.length, RESPONSE_MESSAGE);
    if (at === -1) return false;
    encodeMessage(this.#pipe.outgoing, at, correlation, -1, response);
    return this.#commit();
  }

  #writeOffsets(correlation: number, answer: ListOffsetsAnswer): boolean {
    const at = this.#responses.reserve(LIST_OFFSETS_RESPONSE_BYTES, RESPONSE_LIST_OFFSETS);
    if (at === -1) return false;
    encodeListOffsetsResponse(this.#pipe.outgoing, at, correlation, answer);
    return this.#commit();
  }

  #commit(): true {
    this.#responses.commit();
    this.#hasAnswered = true;
    return true;
  }
}
