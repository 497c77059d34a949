import type { Socket } from 'node:net';
import type { MetadataCache } from '../../engine/broker/api/handler-host.ts';
import {
  CONNECTION_BUFFER_BYTES,
  ELEMENTS_PER_PARTITION,
  MAX_IN_FLIGHT_REQUESTS,
  MAX_PLAIN_REQUEST_BYTES,
  MAX_REQUEST_BYTES,
  MAX_REQUEST_ELEMENTS,
  PLAIN_BYTES_PER_PARTITION,
} from '../../engine/common/limits.ts';
import { syncGroup } from '../../groups/protocol/groups.ts';
import type { RemoteClient, RemoteContext, RequestLimits } from '../../rpc/broker/context.ts';
import type { Api } from '../../rpc/protocol/schema/message.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import { FrameError, FrameReader, REQUEST_MIN_BYTES } from '../protocol/frames.ts';
import { fetch, produce } from '../protocol/records.ts';
import { createPartitions, createTopics } from '../protocol/topics.ts';
import { FetchSession, type SessionUsage } from './api/fetch-session.ts';
import type { Login } from './api/login.ts';
import type { Guest } from './guests.ts';
import type { ReusedBuffers } from './reused-buffers.ts';

/**
 * The limit before the login, for a request and for what waits in each direction. Strangers must not fill the
 * memory.
 */
const LOGIN_MAX_BYTES = 64 << 10;
/** How long a client may take to read its last answers before the connection is destroyed. */
const LINGER_MS = 500;
const HTTP_ANSWER =
  'HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\n\r\nThis port speaks the protocol of Kafka, not HTTP.\n';

/**
 * How many elements a request may have on top of those for existing partitions. Produce and Fetch need few more, and new
 * topics may bring many partitions.
 */
const EXTRA_ELEMENTS: ReadonlyMap<number, number> = new Map([
  [produce.key, 3_000],
  [fetch.key, 3_000],
  [createTopics.key, 40_000],
  [createPartitions.key, 40_000],
]);

/** Records, and the assignments of a whole group, may be long. */
const MAY_BE_LONG: ReadonlySet<number> = new Set([produce.key, syncGroup.key]);

/** The context of handlers that use the client's login, fetch session or buffers. */
export interface ConnectionContext extends RemoteContext {
  readonly client: Connection;
}

/** What a connection tells its listener. */
export interface ConnectionOwner {
  readonly cluster: MetadataCache;
  readonly buffers: ReusedBuffers;
  /** The connection has requests to take. */
  hasRequests(connection: Connection): void;
  /** The connection has answers to send with the next flush(). */
  hasAnswers(connection: Connection): void;
  /** The bytes that wait in the connection have changed by this number. */
  resized(byBytes: number): void;
  /** The client has sent something that is not a request. The connection closes itself. */
  refused(connection: Connection, error: FrameError): void;
  closed(connection: Connection): void;
  schedule(delayMs: number, callback: () => void): () => void;
}

/** The place of one answer in the order of answers. Undefined until the answer is there. */
interface Slot {
  pieces: readonly Buffer[] | undefined;
}

/**
 * A client's connection: splits what the client sends into requests, and sends the answers in the order of
 * the requests. It stops reading while too much waits in either direction.
 *
 * Each request waits for the answer to the previous one, as clients expect: an OffsetFetch finds what the
 * OffsetCommit before it has written. Only produce requests are served in parallel, because each may wait for
 * the followers.
 */
export class Connection implements RemoteClient {
  /** Cancels the long polls of this client, when its connection ends. */
  readonly waits = new Set<() => void>();
  readonly session: FetchSession;
  /** The client's host, in the form that Kafka uses. */
  readonly clientHost: string;
  /** Undefined if the client does not have to log in. */
  login: Login | undefined;
  /** The place that the connection takes at its port. */
  guest: Guest | undefined;
  /** The subject of the client's certificate. */
  subject: string | undefined;
  /** The number of bytes that wait here, in both directions. */
  heldBytes = 0;
  readonly #socket: Socket;
  readonly #owner: ConnectionOwner;
  readonly #frames: FrameReader;
  #requests: Buffer[] = [];
  #requestBytes = 0;
  readonly #slots: Slot[] = [];
  #unanswered = 0;
  #isProducing = false;
  /** The size of the answers that wait for earlier ones, or for the next flush(). */
  #answerBytes = 0;
  #state: 'open' | 'closing' | 'closed' = 'open';
  /** The number of delays that are running. */
  #delays = 0;

  constructor(
    socket: Socket,
    owner: ConnectionOwner,
    sessions: SessionUsage = { begun: 0, partitions: 0, positions: 0, waiting: 0 },
  ) {
    this.#socket = socket;
    this.#owner = owner;
    this.session = new FetchSession(sessions);
    this.clientHost = `/${socket.remoteAddress ?? ''}`;
    const take = (frame: Buffer): void => {
      this.#requests.push(frame);
      this.#requestBytes += frame.length;
    };
    this.#frames = new FrameReader(MAX_REQUEST_BYTES, take, REQUEST_MIN_BYTES, owner.buffers);
    socket.on('data', (bytes: Buffer) => this.#receive(bytes));
    socket.on('drain', () => {
      this.#measure();
      this.#owner.hasRequests(this);
    });
    // The 'close' event follows, and is all that matters.
    socket.on('error', () => undefined);
    socket.on('close', () => this.#closed());
  }

  get cluster(): MetadataCache {
    return this.#owner.cluster;
  }

  /** The client's principal, in the form that Kafka uses. */
  get principal(): string {
    return `User:${this.login?.user ?? this.subject ?? 'ANONYMOUS'}`;
  }

  /** The client has to log in within this time, so that strangers cannot use up the connections. */
  expectLogin(login: Login, withinMs: number): void {
    this.login = login;
    const cancel = this.#owner.schedule(withinMs, () => {
      if (login.user === undefined) this.end();
    });
    // Without this, the timer would keep the memory of a closed connection.
    this.#socket.once('close', cancel);
  }

  /** Returns the next request, or undefined if there is none or it has to wait. */
  take(): Buffer | undefined {
    const next = this.#requests[0];
    if (next === undefined || this.#state === 'closing' || this.#isBehind || this.#delays > 0)
      return undefined;
    const isProduce = isProduceRequest(next);
    if (this.#unanswered > 0 && !(isProduce && this.#isProducing)) return undefined;
    this.#isProducing = isProduce;
    this.#requests.shift();
    this.#requestBytes -= next.length;
    if (!this.#hasTooMuch && this.#socket.isPaused()) this.#socket.resume();
    this.#measure();
    return next;
  }

  /** The limits grow with the cluster, so that requests that name only what exists stay far below them. */
  admit(api: Api): RequestLimits {
    const fault = this.login?.faultOf(api);
    if (fault !== undefined) throw new MalformedMessageError(fault);
    const { partitionCount } = this.cluster;
    return {
      maxBytes: MAY_BE_LONG.has(api.key)
        ? Number.POSITIVE_INFINITY
        : MAX_PLAIN_REQUEST_BYTES + PLAIN_BYTES_PER_PARTITION * partitionCount,
      maxElements:
        (EXTRA_ELEMENTS.get(api.key) ?? MAX_REQUEST_ELEMENTS) + ELEMENTS_PER_PARTITION * partitionCount,
    };
  }

  /** Returns memory for a large part of a response. It is reused once the response is sent. */
  bufferFor(bytes: number): Buffer {
    return this.#owner.buffers.take(bytes);
  }

  /** Stops reading requests from this connection for `delayMs`. */
  holdUp(delayMs: number): void {
    this.#delays++;
    this.#owner.schedule(delayMs, () => {
      if (--this.#delays === 0) this.#owner.hasRequests(this);
    });
  }

  /**
   * Reserves the place of an answer in the order of answers. Call the returned function once, with the
   * answer.
   */
  expectAnswer(): (pieces: readonly Buffer[]) => void {
    const slot: Slot = { pieces: undefined };
    this.#slots.push(slot);
    this.#unanswered++;
    return (pieces) => {
      slot.pieces = pieces;
      this.#unanswered--;
      for (const { length } of pieces) this.#answerBytes += length;
      this.#measure();
      if (this.#slots[0] === slot) this.#owner.hasAnswers(this);
    };
  }

  /** Sends all answers that do not have to wait for an earlier one, with one system call. */
  flush(): void {
    this.#socket.cork();
    while (this.#slots[0]?.pieces !== undefined) {
      for (const piece of this.#slots.shift()?.pieces ?? []) {
        this.#answerBytes -= piece.length;
        // A write after end() would destroy the socket, and with it what is still to be sent.
        if (this.#socket.writable) this.#send(piece);
      }
    }
    this.#socket.uncork();
    this.#measure();
    if (this.#requests.length > 0) this.#owner.hasRequests(this);
  }

  #send(piece: Buffer): void {
    const { buffers } = this.#owner;
    if (buffers.owns(piece)) this.#socket.write(piece, () => buffers.giveBack(piece));
    else this.#socket.write(piece);
  }

  /** Sends the finished answers, and then closes the connection. */
  end(last = ''): void {
    if (this.#state !== 'open') return;
    this.#state = 'closing';
    this.flush();
    this.#socket.end(last);
    this.#socket.resume();
    const cancel = this.#owner.schedule(LINGER_MS, () => this.#socket.destroy());
    this.#socket.once('close', cancel);
  }

  /** Closes the connection at once. */
  destroy(): void {
    this.#socket.destroy();
  }

  /** Whether the client has to read answers before it gets more. */
  get #isBehind(): boolean {
    return (
      this.#slots.length >= MAX_IN_FLIGHT_REQUESTS ||
      this.#answerBytes + this.#socket.writableLength >= this.#bufferBytes
    );
  }

  get #hasTooMuch(): boolean {
    return this.#requestBytes >= this.#bufferBytes || this.#requests.length >= MAX_IN_FLIGHT_REQUESTS;
  }

  /** How many bytes may wait in each direction. */
  get #bufferBytes(): number {
    return this.isStranger ? LOGIN_MAX_BYTES : CONNECTION_BUFFER_BYTES;
  }

  /** Whether the client still has to log in. */
  get isStranger(): boolean {
    return this.login !== undefined && this.login.user === undefined;
  }

  #receive(bytes: Buffer): void {
    if (this.#state !== 'open') return;
    this.#frames.maxBytes = this.isStranger ? LOGIN_MAX_BYTES : MAX_REQUEST_BYTES;
    try {
      this.#frames.push(bytes);
    } catch (error) {
      if (!(error instanceof FrameError)) throw error;
      this.#owner.refused(this, error);
      this.end(error.speaks === 'HTTP' ? HTTP_ANSWER : '');
      return;
    }
    if (this.#hasTooMuch) this.#socket.pause();
    this.#measure();
    if (this.#requests.length > 0) this.#owner.hasRequests(this);
  }

  #measure(): void {
    const isClosed = this.#state === 'closed';
    const heldBytes =
      this.#requestBytes +
      this.#answerBytes +
      (isClosed ? 0 : this.#frames.heldBytes + this.#socket.writableLength);
    const byBytes = heldBytes - this.heldBytes;
    this.heldBytes = heldBytes;
    if (byBytes !== 0) this.#owner.resized(byBytes);
  }

  /**
   * Still takes the remaining records: a client that wants no acknowledgements may close its connection right
   * after sending them.
   */
  #closed(): void {
    const wasOpen = this.#state === 'open';
    this.#state = 'closed';
    // Cancel the latest first: the end of a session frees records, and a long poll of the same client must
    // not take them.
    for (const cancel of [...this.waits].reverse()) cancel();
    this.session.close();
    this.session.positions.clear();
    // A cancelled long poll is never answered, so the records must not wait for it.
    this.#isProducing = true;
    this.#owner.closed(this);
    this.#requests = wasOpen ? this.#requests.filter(isProduceRequest) : [];
    this.#requestBytes = this.#requests.reduce((sum, { length }) => sum + length, 0);
    this.#measure();
    if (this.#requests.length > 0) this.#owner.hasRequests(this);
  }
}

export function isProduceRequest(request: Buffer): boolean {
  return request.readInt16BE(0) === produce.key;
}
