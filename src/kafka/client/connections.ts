import type { RequestLink, RequestOptions } from '../../engine/client/link.ts';
import type { TidemarkError } from '../../engine/common/errors.ts';
import { setImmediate } from '../../engine/platform/clock.ts';
import type { RequestType } from '../../engine/shared/client-requests.ts';
import { apiVersions } from '../protocol/cluster.ts';
import { type BrokerAddress, silenceError } from './address.ts';
import { BrokerConnection } from './connection.ts';
import type { LinkContext } from './link-context.ts';

/** A broker that takes longer for a request on the shared connection is hanging. */
const FAST_REQUEST_TIMEOUT_MS = 5_000;
/** After this time without a response, the broker is probed. */
const PROBE_AFTER_MS = 1_000;
/** This many idle connections stay open. Any others are surplus. */
const KEPT_IDLE = 4;
/**
 * A surplus connection closes once it has been unused for this long. If it closed at once, a client with many
 * concurrent requests would keep opening new connections.
 */
const SURPLUS_IDLE_MS = 1_000;
/**
 * While this many connections are in use, requests that wait for a sync go over the shared connection. Otherwise a
 * burst of transactions could take all the connections that the broker allows.
 */
const MAX_IN_USE_FOR_SYNCS = 64;

interface IdleConnection {
  readonly connection: BrokerConnection;
  readonly releasedAtMs: number;
}

/** The connections to one broker, opened on demand. */
export class Connections implements RequestLink {
  readonly address: BrokerAddress;
  readonly #context: LinkContext;
  readonly #all = new Set<BrokerConnection>();
  /** In the order of their release. The newest is reused first, so that connections that are not needed stay unused. */
  readonly #idle: IdleConnection[] = [];
  #cancelSurplusTimer: (() => void) | undefined;
  /** Carries all requests that get no connection of their own. */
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
    if (!this.#getsOwnConnection(api)) {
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
    const idle = this.#idle.pop()?.connection;
    if (idle?.isOpen === true) return idle;
    const connection = this.#connect();
    await connection.opened;
    return connection;
  }

  release(connection: BrokerConnection): void {
    if (!connection.isOpen) return;
    this.#idle.push({ connection, releasedAtMs: this.#context.clock.nowMs() });
    if (this.#cancelSurplusTimer === undefined) this.#closeSurplus();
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
    this.#cancelSurplusTimer?.();
    for (const connection of this.#all) connection.close(error);
  }

  #getsOwnConnection<Q, A>({ isDelayed, waitsForSync }: RequestType<Q, A>): boolean {
    const inUse = this.#all.size - this.#idle.length;
    return isDelayed || (waitsForSync && inUse < MAX_IN_USE_FOR_SYNCS);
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

  /**
   * Closes the surplus connections that are due, and sets a timer for the next one. expire() cannot do this, because
   * it runs only while the client is busy.
   */
  #closeSurplus(): void {
    const { clock } = this.#context;
    this.#cancelSurplusTimer = undefined;
    for (const { connection, releasedAtMs } of this.#idle.slice(0, -KEPT_IDLE)) {
      const leftMs = releasedAtMs + SURPLUS_IDLE_MS - clock.nowMs();
      if (leftMs > 0) {
        this.#cancelSurplusTimer = clock.schedule(leftMs, () => this.#closeSurplus());
        return;
      }
      this.#discard(connection);
    }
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
    const index = this.#idle.findIndex((idle) => idle.connection === connection);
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
