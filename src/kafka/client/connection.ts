import type { Socket } from 'node:net';
import type { RequestOptions } from '../../engine/client/link.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { connectToTcp } from '../../engine/platform/tcp-client.ts';
import type { RequestType } from '../../engine/shared/client-requests.ts';
import { MAX_TCP_RESPONSE_BYTES } from '../../rpc/limits.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import { MAX_UNSENT_BYTES } from '../limits.ts';
import { apiVersions } from '../protocol/cluster.ts';
import { FrameError, FrameSplitter } from '../protocol/frames.ts';
import { type BrokerAddress, NO_TLS, reasonOf } from './address.ts';
import type { LinkContext } from './link-context.ts';
import { logIn } from './security.ts';
import { type SupportedVersions, versionFor } from './versions.ts';

const CONNECT_TIMEOUT_MS = 10_000;
/** A response has at least its correlation id. */
const MIN_RESPONSE_BYTES = 4;
/** How long a broker may take to close its side. */
const LINGER_MS = 500;
/** The client logs in again after this fraction of the SASL session's lifetime. */
const REAUTH_FRACTION = 0.8;

/** The hint for a broker that closes the connection after ApiVersions, as one does that requires a login. */
export const LOGIN_HINT = 'It may ask for a user and a password: then set the option sasl.';

interface PendingRequest {
  readonly correlationId: number;
  readonly sentAtMs: number;
  readonly expiresAtMs: number;
  readonly api: RequestType<never, unknown>;
  readonly version: number;
  onResponse(response: unknown): void;
  fail(error: TidemarkError): void;
}

/**
 * One connection to a broker. Responses come in request order, so a delayed request blocks those after it.
 */
export class BrokerConnection {
  readonly address: BrokerAddress;
  /**
   * Resolves once the broker's API versions are known. Rejects if it is unreachable, or is not a Kafka
   * broker.
   */
  readonly opened: Promise<void>;
  onDrain: () => void = () => undefined;
  /** Called when the connection has closed, after all of its requests have failed. */
  onClose: (error: TidemarkError) => void = () => undefined;
  readonly #context: LinkContext;
  readonly #onClosed: () => void;
  readonly #socket: Socket;
  #versions: SupportedVersions = new Map();
  readonly #pending: PendingRequest[] = [];
  /** Tells how far a connection got: its first response is that to ApiVersions. */
  #responseCount = 0;
  #reauthAtMs = Number.POSITIVE_INFINITY;
  #correlationId = 0;
  #failure: TidemarkError | undefined;
  #cause: unknown;

  /** `onClosed` is called last when the connection has closed. */
  constructor(address: BrokerAddress, context: LinkContext, onClosed: () => void) {
    this.address = address;
    this.#context = context;
    this.#onClosed = onClosed;
    this.#socket = connectToTcp(address.host, address.port, context.security.tls);
    const frames = new FrameSplitter(
      MAX_TCP_RESPONSE_BYTES,
      (frame) => this.#onFrame(frame),
      MIN_RESPONSE_BYTES,
    );
    this.#socket.on('data', (bytes: Buffer) => {
      if (!this.isOpen) return;
      try {
        frames.push(bytes);
      } catch (cause) {
        if (!(cause instanceof FrameError || cause instanceof MalformedMessageError)) throw cause;
        this.#cause = cause;
        this.#socket.destroy();
      }
      this.#context.onSettled();
    });
    this.#socket.on('drain', () => this.onDrain());
    let isSecure = context.security.tls === undefined;
    this.#socket.on('secureConnect', () => {
      isSecure = true;
    });
    this.#socket.on('error', (cause: NodeJS.ErrnoException) => {
      // A server that does not expect TLS closes the connection during the handshake.
      if (!isSecure && cause.code === 'ECONNRESET') cause.code = NO_TLS;
      this.#cause ??= cause;
    });
    this.#socket.on('close', () => this.close());
    this.opened = this.#open();
  }

  /**
   * Whether the connection accepts requests. An idle one whose SASL session expires soon does not: a new
   * connection logs in instead.
   */
  get isOpen(): boolean {
    const isExpiring = this.#pending.length === 0 && this.#context.clock.nowMs() > this.#reauthAtMs;
    return this.#failure === undefined && !isExpiring;
  }

  /** Whether so much is unsent that more requests would only use memory. */
  get isFull(): boolean {
    return this.#socket.writableLength >= MAX_UNSENT_BYTES;
  }

  get outstanding(): number {
    return this.#pending.length;
  }

  /** When the oldest pending request was sent. */
  get waitingSinceMs(): number {
    return this.#pending[0]?.sentAtMs ?? Number.POSITIVE_INFINITY;
  }

  /** Rejects if the connection closes before the response, or if the broker does not support the API. */
  request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A> {
    return new Promise((resolve, reject) => this.send(api, request, options, resolve, reject));
  }

  /**
   * Sends a request without creating a promise. Without `onResponse`, the broker sends no response. Throws if
   * the request cannot be sent.
   */
  send<Q, A>(
    api: RequestType<Q, A>,
    request: NoInfer<Q>,
    { clientId, timeoutMs, version: newest }: RequestOptions,
    onResponse: ((response: A) => void) | undefined,
    fail: (error: TidemarkError) => void,
    expectedBytes?: number,
  ): void {
    if (this.#failure !== undefined) throw this.#failure;
    const version =
      api.key === apiVersions.key ? 0 : versionFor(api, newest, this.#versions.get(api.key), this.address);
    this.#correlationId = (this.#correlationId + 1) & 0x7fffffff;
    const correlationId = this.#correlationId;
    const options = { clientId, correlationId, expectedBytes, isFramed: true };
    this.#socket.write(api.encodeRequest(request, version, options));
    if (onResponse === undefined) return;
    const sentAtMs = this.#context.clock.nowMs();
    const expiresAtMs = sentAtMs + timeoutMs;
    this.#pending.push({ correlationId, sentAtMs, expiresAtMs, api, version, onResponse, fail });
    this.#context.onRequestSent();
  }

  /** Whether the oldest request has timed out. */
  hasTimedOut(now: number): boolean {
    return this.#pending.length > 0 && this.#pending[0].expiresAtMs <= now;
  }

  close(error?: TidemarkError): void {
    if (this.#failure !== undefined) return;
    const failure = error ?? new TidemarkError('BROKER_FAILED', this.#reason(), { cause: this.#cause });
    this.#failure = failure;
    // What was written still arrives, unless the broker does not read it.
    this.#socket.end();
    const cancel = this.#context.clock.schedule(LINGER_MS, () => this.#socket.destroy());
    this.#socket.once('close', cancel);
    for (const { fail } of this.#pending.splice(0)) fail(failure);
    this.onClose(failure);
    this.#onClosed();
  }

  async #open(): Promise<void> {
    const { apiKeys } = await this.request(apiVersions, {}, { timeoutMs: CONNECT_TIMEOUT_MS });
    this.#versions = new Map(apiKeys.map(({ apiKey, ...versions }) => [apiKey, versions]));
    this.#context.onApiVersions(this.#versions);
    const { sasl } = this.#context.security;
    if (sasl === undefined) return;
    try {
      const lifetimeMs = await logIn(this, this.address, sasl);
      if (lifetimeMs > 0) this.#reauthAtMs = this.#context.clock.nowMs() + REAUTH_FRACTION * lifetimeMs;
    } catch (error) {
      this.close(error as TidemarkError);
      throw error;
    }
  }

  #reason(): string {
    const reason = reasonOf(this.address, this.#cause);
    const { tls, sasl } = this.#context.security;
    const isEnded = this.#cause === undefined || (this.#cause as NodeJS.ErrnoException).code === 'ECONNRESET';
    // Brokers that expect TLS close such connections silently.
    if (isEnded && this.#responseCount === 0 && tls === undefined)
      return `${reason} It may speak TLS: then set the option tls, or --ca FILE on the command line.`;
    if (isEnded && this.#responseCount === 1 && sasl === undefined) return `${reason} ${LOGIN_HINT}`;
    return reason;
  }

  #onFrame(frame: Buffer): void {
    const oldest = this.#pending[0];
    const correlationId = frame.readInt32BE(0);
    if (oldest?.correlationId !== correlationId)
      throw new MalformedMessageError(`It has responded to request ${correlationId} out of order.`);
    const response = oldest.api.decodeResponse(frame, oldest.version);
    this.#pending.shift();
    this.#responseCount++;
    oldest.onResponse(response);
  }
}
