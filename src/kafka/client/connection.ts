import type { Socket } from 'node:net';
import type { RequestOptions } from '../../engine/client/link.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { MAX_TCP_RESPONSE_BYTES, MAX_UNSENT_BYTES } from '../../engine/common/limits.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { connectToTcp } from '../../engine/platform/tcp-client.ts';
import type { RequestType } from '../../engine/shared/client-requests.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import { apiVersions } from '../protocol/cluster.ts';
import { FrameError, FrameReader } from '../protocol/frames.ts';
import { type Address, NO_TLS, reasonOf } from './address.ts';
import type { ConnectionsHost } from './hosts.ts';
import { logIn } from './security.ts';
import { type ServedVersions, versionFor } from './versions.ts';

const CONNECT_TIMEOUT_MS = 10_000;
/** A response has at least its correlation id. */
const RESPONSE_MIN_BYTES = 4;
/** How long a broker may take to close its side. */
const LINGER_MS = 500;
/** The client logs in again after this part of the time for which a login counts. */
const FRESH_SHARE = 0.8;

/** A request that is not answered yet. */
interface Pending {
  readonly correlationId: number;
  readonly sentAtMs: number;
  readonly expiresAtMs: number;
  /** Decodes the response, and returns the call that hands it over. */
  read(response: Buffer): () => void;
  fail(error: TidemarkError): void;
}

/** What a connection needs of the Connections that it belongs to. */
export interface ConnectionHost extends Omit<ConnectionsHost, 'outdated'> {
  /** All requests of the connection have failed. */
  closed(connection: BrokerConnection): void;
}

/**
 * One connection to a broker. Answers come in the order of the requests, so a request that a broker answers
 * late holds up those behind it.
 */
export class BrokerConnection {
  readonly address: Address;
  /**
   * Resolves when the broker has said what it serves. Rejects if it cannot be reached, or is no Kafka broker.
   */
  readonly opened: Promise<void>;
  /** Called when a connection that was full has room again. */
  onDrain: () => void = () => undefined;
  /** Called when the connection has closed, after all of its requests have failed. */
  onClose: (error: TidemarkError) => void = () => undefined;
  readonly #host: ConnectionHost;
  readonly #socket: Socket;
  #versions: ServedVersions = new Map();
  readonly #pending: Pending[] = [];
  /** How many answers have arrived. The first one says what the broker serves. */
  #answers = 0;
  #freshUntilMs = Number.POSITIVE_INFINITY;
  #correlation = 0;
  /** Why the connection has closed. */
  #failure: TidemarkError | undefined;
  #cause: unknown;

  constructor(address: Address, host: ConnectionHost) {
    this.address = address;
    this.#host = host;
    this.#socket = connectToTcp(address.host, address.port, host.security.tls);
    const frames = new FrameReader(MAX_TCP_RESPONSE_BYTES, (frame) => this.#take(frame), RESPONSE_MIN_BYTES);
    this.#socket.on('data', (bytes: Buffer) => {
      if (!this.isOpen) return;
      try {
        frames.push(bytes);
      } catch (cause) {
        if (!(cause instanceof FrameError || cause instanceof MalformedMessageError)) throw cause;
        this.#cause = cause;
        this.#socket.destroy();
      }
      this.#host.answered();
    });
    this.#socket.on('drain', () => this.onDrain());
    let isSecure = host.security.tls === undefined;
    this.#socket.on('secureConnect', () => {
      isSecure = true;
    });
    this.#socket.on('error', (cause: NodeJS.ErrnoException) => {
      // Where nobody expects TLS, the connection ends in the middle of the hand-shake.
      if (!isSecure && cause.code === 'ECONNRESET') cause.code = NO_TLS;
      this.#cause ??= cause;
    });
    this.#socket.on('close', () => this.close());
    this.opened = this.#open();
  }

  /**
   * Whether the connection takes requests. If its login ends soon and nothing waits here, it does not:
   * another connection logs in instead.
   */
  get isOpen(): boolean {
    const isOver = this.#pending.length === 0 && nowMs() > this.#freshUntilMs;
    return this.#failure === undefined && !isOver;
  }

  /** Whether so much waits to be sent that more requests would only take memory. */
  get isFull(): boolean {
    return this.#socket.writableLength >= MAX_UNSENT_BYTES;
  }

  get outstanding(): number {
    return this.#pending.length;
  }

  /** Since when the oldest request waits for its answer. */
  get waitingSinceMs(): number {
    return this.#pending[0]?.sentAtMs ?? Number.POSITIVE_INFINITY;
  }

  /** Rejects if the connection ends before the answer, or if the broker does not serve such requests. */
  request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A> {
    return new Promise((resolve, reject) => this.send(api, request, options, resolve, reject));
  }

  /**
   * Sends a request without making a promise. Without `take`, the broker sends no response. Throws if the
   * request cannot be sent.
   */
  send<Q, A>(
    api: RequestType<Q, A>,
    request: NoInfer<Q>,
    { clientId, timeoutMs, version: newest }: RequestOptions,
    take: ((response: A) => void) | undefined,
    fail: (error: TidemarkError) => void,
    expectedBytes?: number,
  ): void {
    if (this.#failure !== undefined) throw this.#failure;
    const version =
      api.key === apiVersions.key ? 0 : versionFor(api, newest, this.#versions.get(api.key), this.address);
    this.#correlation = (this.#correlation + 1) & 0x7fffffff;
    const correlationId = this.#correlation;
    const frame = api.encodeRequest(request, version, { clientId, correlationId, expectedBytes });
    const length = Buffer.allocUnsafe(4);
    length.writeInt32BE(frame.length);
    this.#socket.cork();
    this.#socket.write(length);
    this.#socket.write(frame);
    this.#socket.uncork();
    if (take === undefined) return;
    const sentAtMs = nowMs();
    this.#pending.push({
      correlationId,
      sentAtMs,
      expiresAtMs: sentAtMs + timeoutMs,
      read: (bytes) => {
        const response = api.decodeResponse(bytes, version);
        return () => take(response);
      },
      fail,
    });
    this.#host.engaged();
  }

  /** Whether the oldest request was not answered in time. */
  isLate(now: number): boolean {
    return this.#pending.length > 0 && this.#pending[0].expiresAtMs <= now;
  }

  close(error?: TidemarkError): void {
    if (this.#failure !== undefined) return;
    const failure = error ?? new TidemarkError('BROKER_FAILED', this.#reason(), { cause: this.#cause });
    this.#failure = failure;
    // What was written still arrives, unless the broker does not read it.
    this.#socket.end();
    const cancel = systemClock.schedule(LINGER_MS, () => this.#socket.destroy());
    this.#socket.once('close', cancel);
    for (const { fail } of this.#pending.splice(0)) fail(failure);
    this.onClose(failure);
    this.#host.closed(this);
  }

  async #open(): Promise<void> {
    const { apiKeys } = await this.request(apiVersions, {}, { timeoutMs: CONNECT_TIMEOUT_MS });
    this.#versions = new Map(apiKeys.map(({ apiKey, ...versions }) => [apiKey, versions]));
    this.#host.serves(this.#versions);
    const { sasl } = this.#host.security;
    if (sasl === undefined) return;
    try {
      const lifetimeMs = await logIn(this, this.address, sasl);
      if (lifetimeMs > 0) this.#freshUntilMs = nowMs() + FRESH_SHARE * lifetimeMs;
    } catch (error) {
      this.close(error as TidemarkError);
      throw error;
    }
  }

  #reason(): string {
    const reason = reasonOf(this.address, this.#cause);
    const { tls, sasl } = this.#host.security;
    const isEnded = this.#cause === undefined || (this.#cause as NodeJS.ErrnoException).code === 'ECONNRESET';
    // Brokers that expect TLS end such connections without a word.
    if (isEnded && this.#answers === 0 && tls === undefined)
      return `${reason} It may speak TLS: then set the option tls, or --ca FILE on the command line.`;
    if (isEnded && this.#answers === 1 && sasl === undefined)
      return `${reason} It may ask for a user and a password: then set the option sasl, or --login USER on the command line.`;
    return reason;
  }

  #take(frame: Buffer): void {
    const oldest = this.#pending[0];
    const correlationId = frame.readInt32BE(0);
    if (oldest?.correlationId !== correlationId)
      throw new MalformedMessageError(`It has answered the request ${correlationId} out of turn.`);
    const handOver = oldest.read(frame);
    this.#pending.shift();
    this.#answers++;
    handOver();
  }
}
