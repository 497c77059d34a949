import type { Socket } from 'node:net';
import type { MetadataCache } from '../../engine/broker/api/log-services.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import { ITERATION_BYTES, MAX_UNRESERVED_BYTES } from '../../engine/common/limits.ts';
import { syncGroup } from '../../groups/protocol/groups.ts';
import type { RemoteClient, RemoteContext, RequestLimits } from '../../rpc/broker/context.ts';
import type { Api } from '../../rpc/protocol/schema/message.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import {
  CONNECTION_BUFFER_BYTES,
  ELEMENTS_PER_PARTITION,
  MAX_IN_FLIGHT_REQUESTS,
  MAX_PLAIN_REQUEST_BYTES,
  MAX_REQUEST_BYTES,
  MAX_REQUEST_ELEMENTS,
  PLAIN_BYTES_PER_PARTITION,
} from '../limits.ts';
import { FrameError, FrameSplitter, MIN_REQUEST_BYTES } from '../protocol/frames.ts';
import { fetch, produce } from '../protocol/records.ts';
import { createPartitions, createTopics } from '../protocol/topics.ts';
import { FetchSession, type SessionUsage } from './api/fetch-session.ts';
import type { Login } from './api/login.ts';
import type { BufferPool } from './buffer-pool.ts';
import type { TrackedSocket } from './connection-quotas.ts';
import type { BudgetClient, RequestBudget, Reservation } from './request-budget.ts';

/**
 * While a request above this size arrives, its socket is paused regularly so that other clients are served. This is
 * twice the largest request that clients send by default.
 */
const LARGE_REQUEST_BYTES = 2 << 20;

/**
 * Until a client has logged in, this limits the size of its requests, and the bytes buffered in each direction. Such
 * small requests need no reservation, so the client cannot take memory that other clients would have to wait for.
 */
const MAX_UNAUTHENTICATED_BYTES = MAX_UNRESERVED_BYTES;
/** How long a client may take to read its last responses before the connection is destroyed. */
const LINGER_MS = 500;
const HTTP_RESPONSE =
  'HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\n\r\nThis port speaks the protocol of Kafka, not HTTP.\n';

/**
 * Overrides MAX_REQUEST_ELEMENTS for some APIs: the array elements that a request may have on top of the allowance for
 * existing partitions. Produce and Fetch name little besides existing partitions. CreateTopics and CreatePartitions may
 * name many new partitions.
 */
const EXTRA_ELEMENTS: ReadonlyMap<number, number> = new Map([
  [produce.key, 3_000],
  [fetch.key, 3_000],
  [createTopics.key, 40_000],
  [createPartitions.key, 40_000],
]);

/**
 * The APIs that are exempt from MAX_PLAIN_REQUEST_BYTES. Produce carries records, and SyncGroup carries the
 * assignments of a whole group.
 */
const LARGE_REQUEST_APIS: ReadonlySet<number> = new Set([produce.key, syncGroup.key]);

/** The context of handlers that use the client's login, fetch session or buffers. */
export interface ConnectionContext extends RemoteContext {
  readonly client: Connection;
}

/** What a connection needs from its listener. */
export interface ConnectionOwner {
  readonly cluster: MetadataCache;
  readonly buffers: BufferPool;
  readonly budget: RequestBudget;
  readonly sessions: SessionUsage;
  onRequests(connection: Connection): void;
  /** Called when the connection has responses to send with the next flush(). */
  onResponses(connection: Connection): void;
  onBufferChange(deltaBytes: number): void;
  /** Called when the client sent something that is not a request. The connection then closes itself. */
  onFrameError(connection: Connection, error: FrameError): void;
  /**
   * Called when the request budget gives up on the connection, because its large request makes no progress while memory
   * is scarce. The connection then closes itself.
   */
  onStalled(connection: Connection): void;
  onClose(connection: Connection): void;
  schedule(delayMs: number, callback: () => void): () => void;
}

interface QueuedRequest {
  readonly bytes: Buffer;
  /** The request's memory in the RequestBudget. Undefined for a small request, which needs no reservation. */
  readonly reservation: Reservation | undefined;
}

/**
 * A placeholder that keeps responses in the order of their requests. `pieces` is undefined until the response is ready.
 */
interface Slot {
  pieces: readonly Buffer[] | undefined;
}

/**
 * A client's connection: splits its bytes into requests, and sends the responses in request order. It stops reading
 * while its request queue is full, or a large request waits for memory. It stops serving requests while too many
 * responses are unsent.
 *
 * Each request waits for the response to the previous one, as clients expect: an OffsetFetch sees what the OffsetCommit
 * before it has written. Only produce requests are served concurrently, because each may wait for the followers.
 */
export class Connection implements RemoteClient, BudgetClient {
  /** Functions that cancel this client's waiting requests, such as long polls, when the connection closes. */
  readonly waits = new InFlight<() => void>();
  readonly session: FetchSession;
  /** The client's address in Kafka's notation, with a leading slash: '/127.0.0.1'. */
  readonly clientHost: string;
  /** The state of the SASL login, or undefined if the client does not have to log in. */
  login: Login | undefined;
  /** The entry that counts this connection toward the connection limit. */
  tracked: TrackedSocket | undefined;
  /** The subject of the client's certificate. */
  subject: string | undefined;
  /** The bytes buffered in both directions. Large requests are excluded, because the RequestBudget counts them. */
  bufferedBytes = 0;
  progressBytes = 0;
  readonly socket: Socket;
  readonly #owner: ConnectionOwner;
  readonly #frames: FrameSplitter;
  #requests: QueuedRequest[] = [];
  #requestBytes = 0;
  /** The total size of the queued requests that have no reservation in the RequestBudget. */
  #unreservedBytes = 0;
  /** The memory reservation for the large request that is currently arriving, if there is one. */
  #reservation: Reservation | undefined;
  readonly #slots: Slot[] = [];
  #inFlight = 0;
  #isProducing = false;
  /** The size of the responses that wait for earlier ones, or for the next flush(). */
  #responseBytes = 0;
  #state: 'open' | 'closing' | 'closed' = 'open';
  /** The number of hold() calls that have not been released. */
  #holds = 0;
  /** The bytes of large requests that were received since #yieldAfter() last paused the socket. */
  #unyieldedBytes = 0;

  constructor(socket: Socket, owner: ConnectionOwner) {
    this.socket = socket;
    this.#owner = owner;
    this.session = new FetchSession(owner.sessions);
    this.clientHost = `/${socket.remoteAddress ?? ''}`;
    const { buffers } = owner;
    this.#frames = new FrameSplitter(MAX_REQUEST_BYTES, (frame) => this.#enqueue(frame), MIN_REQUEST_BYTES, {
      acquire: (bytes) => buffers.acquire(bytes),
      release: (buffer) => buffers.release(buffer),
      reserve: (length) => this.#reserve(length),
    });
    socket.on('data', (bytes: Buffer) => this.#receive(bytes));
    socket.on('drain', () => {
      this.#updateBufferedBytes();
      this.#owner.onRequests(this);
    });
    // Ignore socket errors. A 'close' event always follows, and its handler cleans up.
    socket.on('error', () => undefined);
    socket.on('close', () => this.#onClose());
  }

  get cluster(): MetadataCache {
    return this.#owner.cluster;
  }

  get principal(): string {
    return `User:${this.login?.user ?? this.subject ?? 'ANONYMOUS'}`;
  }

  /** How many bytes of the current large request have yet to arrive. 0 unless its memory reservation is granted. */
  get reservedBytes(): number {
    return this.#reservation?.isGranted === true ? this.#frames.missingBytes : 0;
  }

  /**
   * Whether a complete request is queued, and only the broker delays it. False if the client causes the delay, with a
   * long poll or by not reading its responses.
   */
  get isWaitingForBroker(): boolean {
    return (
      this.#requests.length > 0 && !this.#hasUnreadResponses && (this.#inFlight === 0 || this.#isProducing)
    );
  }

  onGranted(): void {
    this.#resume();
  }

  onStalled(): void {
    this.#owner.onStalled(this);
    this.destroy();
  }

  /** Requires a login within `withinMs`, so that unauthenticated clients cannot use up the connections. */
  expectLogin(login: Login, withinMs: number): void {
    this.login = login;
    const cancel = this.#owner.schedule(withinMs, () => {
      if (login.user === undefined) this.end();
    });
    // Cancel the timer on close, or it would keep the closed connection in memory.
    this.socket.once('close', cancel);
  }

  /**
   * Removes the next request from the queue, and returns it. Returns undefined if there is none, or if it has to wait.
   */
  nextRequest(): Buffer | undefined {
    const next = this.#requests[0];
    if (next === undefined || this.#state === 'closing' || this.#isOutputFull || this.#holds > 0)
      return undefined;
    const isProduce = isProduceRequest(next.bytes);
    if (this.#inFlight > 0 && !(isProduce && this.#isProducing)) return undefined;
    this.#isProducing = isProduce;
    this.#requests.shift();
    this.#release(next);
    this.progressBytes += next.bytes.length;
    this.#resume();
    this.#updateBufferedBytes();
    return next.bytes;
  }

  /**
   * Returns the size limits for a request of this API, or throws if the client has to log in first. The limits grow
   * with the number of partitions, so that a request can always name all existing partitions.
   */
  admit(api: Api): RequestLimits {
    const reason = this.login?.rejectionReason(api);
    if (reason !== undefined) throw new MalformedMessageError(reason);
    const { partitionCount } = this.cluster;
    return {
      maxBytes: LARGE_REQUEST_APIS.has(api.key)
        ? Number.POSITIVE_INFINITY
        : MAX_PLAIN_REQUEST_BYTES + PLAIN_BYTES_PER_PARTITION * partitionCount,
      maxElements:
        (EXTRA_ELEMENTS.get(api.key) ?? MAX_REQUEST_ELEMENTS) + ELEMENTS_PER_PARTITION * partitionCount,
    };
  }

  /** Returns memory for a large part of a response. It may be reused once the response is sent. */
  bufferFor(bytes: number): Buffer {
    return this.#owner.buffers.acquire(bytes);
  }

  /** Serves no further requests of this connection for `delayMs`. */
  mute(delayMs: number): void {
    this.#owner.schedule(delayMs, this.hold());
  }

  /** Serves no further requests of this connection until the returned function is called. */
  hold(): () => void {
    this.#holds++;
    return () => {
      if (--this.#holds === 0) this.#owner.onRequests(this);
    };
  }

  /**
   * Reserves a response's position in the request order. Call the returned function once, with the response.
   */
  reserveResponse(): (pieces: readonly Buffer[]) => void {
    const slot: Slot = { pieces: undefined };
    this.#slots.push(slot);
    this.#inFlight++;
    return (pieces) => {
      this.#inFlight--;
      if (this.#state === 'closed') return;
      slot.pieces = pieces;
      for (const { length } of pieces) this.#responseBytes += length;
      this.#updateBufferedBytes();
      if (this.#slots[0] === slot) this.#owner.onResponses(this);
    };
  }

  /** Writes the responses to the socket, up to the first one that is not ready. */
  flush(): void {
    // Corking the socket combines several writes. For a single buffer, it costs more than it saves.
    const isCorked = this.#slots.length > 1 || this.#slots[0]?.pieces?.length !== 1;
    if (isCorked) this.socket.cork();
    while (this.#slots[0]?.pieces !== undefined) {
      for (const piece of this.#slots.shift()?.pieces ?? []) {
        this.#responseBytes -= piece.length;
        // A write after end() would destroy the socket, along with its unsent data.
        if (this.socket.writable) this.#send(piece);
      }
    }
    if (isCorked) this.socket.uncork();
    this.#updateBufferedBytes();
    if (this.#requests.length > 0) this.#owner.onRequests(this);
  }

  /**
   * Reserves memory for an incomplete request of this length, if it is large. Returns false while the request has to
   * wait for that memory.
   */
  #reserve(length: number): boolean {
    if (length <= MAX_UNRESERVED_BYTES) return true;
    this.#reservation ??= this.#owner.budget.reserve(this, length);
    return this.#reservation.isGranted;
  }

  #enqueue(bytes: Buffer): void {
    const reservation = this.#reservation;
    this.#reservation = undefined;
    this.#requests.push({ bytes, reservation });
    this.#requestBytes += bytes.length;
    if (reservation === undefined) this.#unreservedBytes += bytes.length;
  }

  /** Releases a request's reservation, and removes it from the byte counts. Call this when it leaves the queue. */
  #release({ bytes, reservation }: QueuedRequest): void {
    this.#requestBytes -= bytes.length;
    if (reservation === undefined) this.#unreservedBytes -= bytes.length;
    else this.#owner.budget.release(reservation);
  }

  #resume(): void {
    if (!this.#isInputFull && this.socket.isPaused()) this.socket.resume();
  }

  /**
   * Counts the received bytes of a large request, and briefly pauses the socket after every ITERATION_BYTES. Node.js
   * would otherwise read up to 8 MiB from this socket in a row, while other clients wait.
   */
  #yieldAfter(bytes: number): void {
    this.#unyieldedBytes += bytes;
    if (this.#unyieldedBytes < ITERATION_BYTES) return;
    this.#unyieldedBytes = 0;
    this.socket.pause();
    this.#owner.schedule(0, () => this.#resume());
  }

  #send(piece: Buffer): void {
    const { buffers } = this.#owner;
    if (buffers.owns(piece)) this.socket.write(piece, () => buffers.release(piece));
    else this.socket.write(piece);
  }

  /** Sends the responses up to the first one that is not ready, and then closes the connection. */
  end(last = ''): void {
    if (this.#state !== 'open') return;
    this.#state = 'closing';
    this.flush();
    this.socket.end(last);
    this.socket.resume();
    const cancel = this.#owner.schedule(LINGER_MS, () => this.socket.destroy());
    this.socket.once('close', cancel);
  }

  destroy(): void {
    this.socket.destroy();
  }

  /** Whether so many responses are pending or unread that no further request may be served. */
  get #isOutputFull(): boolean {
    return (
      this.#state !== 'closed' && (this.#slots.length >= MAX_IN_FLIGHT_REQUESTS || this.#hasUnreadResponses)
    );
  }

  get #hasUnreadResponses(): boolean {
    return this.#responseBytes + this.socket.writableLength >= this.#maxBufferBytes;
  }

  get #isInputFull(): boolean {
    return (
      this.#requestBytes >= this.#maxBufferBytes ||
      this.#requests.length >= MAX_IN_FLIGHT_REQUESTS ||
      this.#reservation?.isGranted === false
    );
  }

  /** How many bytes the connection may buffer in each direction. */
  get #maxBufferBytes(): number {
    return this.isUnauthenticated ? MAX_UNAUTHENTICATED_BYTES : CONNECTION_BUFFER_BYTES;
  }

  get isUnauthenticated(): boolean {
    return this.login !== undefined && this.login.user === undefined;
  }

  #receive(bytes: Buffer): void {
    if (this.#state !== 'open') return;
    this.progressBytes += bytes.length;
    this.#frames.maxBytes = this.isUnauthenticated ? MAX_UNAUTHENTICATED_BYTES : MAX_REQUEST_BYTES;
    try {
      this.#frames.push(bytes);
    } catch (error) {
      if (!(error instanceof FrameError)) throw error;
      this.#owner.onFrameError(this, error);
      this.end(error.speaks === 'HTTP' ? HTTP_RESPONSE : '');
      return;
    }
    if (this.#isInputFull) this.socket.pause();
    else if (this.#frames.bufferedBytes > LARGE_REQUEST_BYTES) this.#yieldAfter(bytes.length);
    this.#updateBufferedBytes();
    if (this.#requests.length > 0) this.#owner.onRequests(this);
  }

  #updateBufferedBytes(): void {
    const isClosed = this.#state === 'closed';
    const incompleteBytes = this.#reservation === undefined ? this.#frames.bufferedBytes : 0;
    const bufferedBytes =
      this.#unreservedBytes +
      (isClosed ? 0 : incompleteBytes + this.#responseBytes + this.socket.writableLength);
    const deltaBytes = bufferedBytes - this.bufferedBytes;
    this.bufferedBytes = bufferedBytes;
    if (deltaBytes !== 0) this.#owner.onBufferChange(deltaBytes);
  }

  /**
   * Cleans up after the socket has closed. Queued produce requests are still served, unless end() closed the
   * connection, because a client with acks 0 may disconnect right after sending them.
   */
  #onClose(): void {
    const wasOpen = this.#state === 'open';
    this.#state = 'closed';
    for (const cancel of this.waits) cancel();
    this.session.close();
    // A cancelled long poll never responds, and so stays in `#inFlight`. This flag lets the queued produce
    // requests run anyway.
    this.#isProducing = true;
    this.#owner.onClose(this);
    if (this.#reservation !== undefined) this.#owner.budget.release(this.#reservation);
    const requests = this.#requests;
    this.#requests = [];
    for (const request of requests) {
      if (wasOpen && isProduceRequest(request.bytes)) this.#requests.push(request);
      else this.#release(request);
    }
    this.#updateBufferedBytes();
    if (this.#requests.length > 0) this.#owner.onRequests(this);
  }
}

export function isProduceRequest(request: Buffer): boolean {
  return request.readInt16BE(0) === produce.key;
}
