import type { RequestLink, RequestOptions } from '../../engine/client/link.ts';
import type { TidemarkError } from '../../engine/common/errors.ts';
import { setImmediate } from '../../engine/platform/clock.ts';
import type { RequestType } from '../../engine/shared/client-requests.ts';
import { apiVersions } from '../protocol/cluster.ts';
import { type BrokerAddress, silenceError } from './address.ts';
import { BrokerConnection } from './connection.ts';
import type { LinkContext } from './link-context.ts';

/** A broker that takes longer for a request that is not delayed is hanging. */
const FAST_REQUEST_TIMEOUT_MS = 5_000;
/** After this time without a response, the broker is probed. */
const PROBE_AFTER_MS = 1_000;
const MAX_IDLE = 4;

/** The connections to one broker, opened on demand. */
export class Connections implements RequestLink {
  readonly address: BrokerAddress;
  readonly #context: LinkContext;
  readonly #all = new Set<BrokerConnection>();
  readonly #idle: BrokerConnection[] = [];
  /** Carries all requests that are not delayed. */
  #shared: BrokerConnection | undefined;
  #failure: TidemarkError | undefined;

  constructor(address: BrokerAddress, context: LinkContext) {
    this.address = address;
    this.#context = context;
  }

  get outstanding(): number {
    let outstanding = 0;
    for (const connection of this.#all) outstanding += connection.outstanding;
    return outstanding;
  }

  get isConnecting(): boolean {
    return [...this.#all].some((connection) => connection.isConnecting);
  }

  get isReceiving(): boolean {
    return [...this.#all].some((connection) => connection.isReceiving);
  }

  async request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A> {
    if (!api.isDelayed) {
      if (this.#shared?.isOpen !== true) this.#shared = this.#connect();
      const connection = this.#shared;
      await connection.opened;
      const timeoutMs = Math.min(options.timeoutMs, FAST_REQUEST_TIMEOUT_MS);
      return connection.request(api, request, { ...options, timeoutMs });
    }
    const connection = await this.acquire();
    try {
      return await connection.request(api, request, options);
    } finally {
      this.release(connection);
    }
  }

  /** Resolves to a connection for the caller's exclusive use. */
  async acquire(): Promise<BrokerConnection> {
    const idle = this.#idle.pop();
    if (idle?.isOpen === true) return idle;
    const connection = this.#connect();
    await connection.opened;
    return connection;
  }

  release(connection: BrokerConnection): void {
    if (!connection.isOpen) return;
    if (this.#idle.length < MAX_IDLE) this.#idle.push(connection);
    else this.#discard(connection);
  }

  /** Closes connections with a timed-out request, because the responses after it could not arrive either. */
  expire(nowMs: number): void {
    for (const connection of this.#all) {
      if (!connection.hasTimedOut(nowMs)) continue;
      // If this thread was blocked, the response may be unread. So check again after the sockets have been polled.
      setImmediate(() => {
        if (connection.hasTimedOut(nowMs)) this.#timeOut(connection);
      });
    }
    this.#discardExpired();
    const silentSinceMs = Math.min(...Array.from(this.#all, (connection) => connection.silentSinceMs));
    if (silentSinceMs < nowMs - PROBE_AFTER_MS) this.#probe();
  }

  /** Closes all connections. Future requests fail too. */
  fail(error: TidemarkError): void {
    this.#failure = error;
    for (const connection of this.#all) connection.close(error);
  }

  /**
   * Checks whether a silent broker is alive. If it hangs, this request times out too, and another broker may
   * have taken over from it.
   */
  #probe(): void {
    this.#context.outdated();
    if (this.#shared !== undefined && this.#shared.outstanding > 0) return;
    this.request(apiVersions, {}, { timeoutMs: FAST_REQUEST_TIMEOUT_MS }).catch(() => undefined);
  }

  /**
   * Closes a silent connection. The idle connections close too: whatever has dropped this connection may have dropped
   * them, and each would cost a retry another timeout. If the shared connection is silent, the broker probably hangs,
   * so only connections that are receiving a response stay open.
   */
  #timeOut(connection: BrokerConnection): void {
    const error = silenceError(this.address);
    const hangs = connection === this.#shared;
    // A request that fails may be retried at once. It must find no idle connection, and keep the one that it opens.
    for (const each of this.#all) if (each.isIdle) this.#discard(each);
    const silent = [...this.#all].filter((each) => each === connection || (hangs && !each.isReceiving));
    for (const each of silent) each.close(error);
  }

  #discardExpired(): void {
    for (const connection of this.#all) if (!connection.isOpen) this.#discard(connection);
  }

  /** Closes a connection that awaits no response. This is no sign that the broker has stopped. */
  #discard(connection: BrokerConnection): void {
    this.#all.delete(connection);
    connection.close();
  }

  #onClose(connection: BrokerConnection): void {
    const isLost = this.#all.delete(connection) && this.#failure === undefined;
    const index = this.#idle.indexOf(connection);
    if (index !== -1) this.#idle.splice(index, 1);
    // The broker may have stopped.
    if (isLost) this.#context.outdated();
    this.#context.onSettled();
  }

  #connect(): BrokerConnection {
    if (this.#failure !== undefined) throw this.#failure;
    // expire() runs only while the client is busy, so a client that rarely sends would collect expired connections.
    this.#discardExpired();
    const connection: BrokerConnection = new BrokerConnection(this.address, this.#context, () =>
      this.#onClose(connection),
    );
    this.#all.add(connection);
    return connection;
  }
}
