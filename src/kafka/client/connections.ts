import type { RequestLink, RequestOptions } from '../../engine/client/link.ts';
import type { TidemarkError } from '../../engine/common/errors.ts';
import { reportUnhandled } from '../../engine/common/errors.ts';
import { afterPendingIo } from '../../engine/platform/timers.ts';
import type { RequestType } from '../../engine/shared/client-requests.ts';
import { apiVersions } from '../protocol/cluster.ts';
import { type BrokerAddress, silenceError } from './address.ts';
import { BrokerConnection } from './connection.ts';
import type { LinkContext } from './link-context.ts';
import { isWrongPassword } from './login-gate.ts';

/**
 * The maximum timeout on the shared connection, which is meant for quick requests. A broker that takes longer
 * is assumed to hang.
 */
const FAST_REQUEST_TIMEOUT_MS = 5_000;
/** After this time without a response, the client sends an extra request to check whether the broker is alive. */
const PROBE_AFTER_MS = 1_000;
/** This many idle connections are kept for reuse. Any further ones are surplus, and close after SURPLUS_IDLE_MS. */
const KEPT_IDLE = 4;
/**
 * How long an idle connection beyond the KEPT_IDLE newest ones stays open. If it closed immediately, a client with many
 * concurrent requests would keep opening new connections.
 */
const SURPLUS_IDLE_MS = 1_000;
/**
 * The maximum number of requests that wait for a disk sync at the broker, each on a connection of its own. Without a
 * limit, a burst of transactions could take all the connections that the broker allows. Further requests queue in the
 * client, because on the shared connection they would delay heartbeats.
 */
const MAX_SYNCING_REQUESTS = 64;

interface IdleConnection {
  readonly connection: BrokerConnection;
  readonly releasedAtMs: number;
}

/** The connections to one broker, opened on demand. */
export class Connections implements RequestLink {
  readonly address: BrokerAddress;
  readonly #context: LinkContext;
  readonly #all = new Set<BrokerConnection>();
  /**
   * The idle connections, in the order of their release. The newest is reused first, so that surplus connections stay
   * idle and can be closed.
   */
  readonly #idle: IdleConnection[] = [];
  #cancelSurplusTimer: (() => void) | undefined;
  /** The connection for all requests that do not get a connection of their own. */
  #shared: BrokerConnection | undefined;
  /** A request that waits for a sync holds one slot until it settles. No slot is free while requests are queued. */
  #freeSyncSlots = MAX_SYNCING_REQUESTS;
  /** The requests that wait for a slot, oldest first. Calling an entry gives its request the slot. */
  readonly #syncQueue = new Set<() => void>();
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

  request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A> {
    if (api.waitsForSync) return this.#requestInSyncSlot(api, request, options);
    if (api.isDelayed) return this.#requestExclusive(api, request, options);
    return this.#requestShared(api, request, options);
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

  /**
   * Closes each connection whose oldest request has timed out, because its later responses cannot arrive either. Also
   * discards expired idle connections, and probes the broker if a response is slow.
   */
  expire(nowMs: number): void {
    for (const connection of this.#all) {
      if (!connection.hasTimedOut(nowMs)) continue;
      afterPendingIo(this.#context.clock)
        .then(() => connection.hasTimedOut(nowMs) && this.#timeOut(connection))
        .catch(reportUnhandled);
    }
    this.#discardExpired();
    const silentSinceMs = Math.min(...Array.from(this.#all, (connection) => connection.silentSinceMs));
    if (silentSinceMs < nowMs - PROBE_AFTER_MS) this.#probe();
  }

  /** Closes all connections. Queued and future requests fail too. */
  fail(error: TidemarkError): void {
    this.#failure = error;
    this.#cancelSurplusTimer?.();
    for (const connection of this.#all) connection.close(error);
  }

  async #requestShared<Q, A>(api: RequestType<Q, A>, request: Q, options: RequestOptions): Promise<A> {
    if (this.#shared?.isOpen !== true || this.#shared.isExpiring) this.#shared = this.#connect();
    const connection = this.#shared;
    await connection.opened;
    const timeoutMs = Math.min(options.timeoutMs, FAST_REQUEST_TIMEOUT_MS);
    return connection.request(api, request, { ...options, timeoutMs });
  }

  async #requestExclusive<Q, A>(api: RequestType<Q, A>, request: Q, options: RequestOptions): Promise<A> {
    const connection = await this.acquire();
    try {
      // The caller may have closed while the connection was opening. A late JoinGroup would fence its successor.
      // A transaction's requests are still sent, because a late abort is better than none.
      if (!api.waitsForSync) options.requireWanted?.();
      return await connection.request(api, request, options);
    } finally {
      this.release(connection);
    }
  }

  async #requestInSyncSlot<Q, A>(api: RequestType<Q, A>, request: Q, options: RequestOptions): Promise<A> {
    if (this.#freeSyncSlots > 0) this.#freeSyncSlots--;
    else await this.#waitForSyncSlot(options.timeoutMs);
    try {
      options.requireWanted?.();
      return await this.#requestExclusive(api, request, options);
    } finally {
      const [grantToOldest] = this.#syncQueue;
      if (grantToOldest === undefined) this.#freeSyncSlots++;
      else grantToOldest();
    }
  }

  /**
   * Resolves when another request passes its slot on. The wait has a timeout of its own. If the wait counted toward the
   * timeout for the response, a request could be sent with too little time left for its sync.
   */
  #waitForSyncSlot(timeoutMs: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const cancelTimeout = this.#context.clock.schedule(timeoutMs, () => {
        this.#syncQueue.delete(grant);
        reject(silenceError(this.address));
      });
      const grant = (): void => {
        this.#syncQueue.delete(grant);
        cancelTimeout();
        resolve();
      };
      this.#syncQueue.add(grant);
    });
  }

  /**
   * Checks whether a silent broker is alive, with a quick request that times out if the broker hangs. Also refreshes
   * the metadata, because another broker may have taken over its partitions.
   */
  #probe(): void {
    this.#context.outdated();
    if (this.#shared !== undefined && this.#shared.outstanding > 0) return;
    this.request(apiVersions, {}, { timeoutMs: FAST_REQUEST_TIMEOUT_MS }).catch(() => undefined);
  }

  /**
   * Closes a connection that has timed out. The idle connections are closed too: the network may have dropped them as
   * well, and a retry on each of them would wait for another timeout.
   *
   * If the shared connection timed out, the broker probably hangs. All other connections are then closed, except those
   * that are receiving a response.
   */
  #timeOut(connection: BrokerConnection): void {
    const error = silenceError(this.address);
    const hangs = connection === this.#shared;
    // Closing a connection fails its requests, which may be retried synchronously. So discard the idle
    // connections first, or a retry could pick one. List the connections to close in advance, so that a retry's
    // new connection stays open.
    for (const each of this.#all) if (each.isIdle) this.#discard(each);
    const silent = [...this.#all].filter((each) => each === connection || (hangs && !each.isReceiving));
    for (const each of silent) each.close(error);
  }

  /**
   * Closes the surplus connections that have been idle for SURPLUS_IDLE_MS, and sets a timer for the next one. expire()
   * cannot do this, because it runs only while the client is busy.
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

  /**
   * Closes a connection that awaits no response. Unlike a lost connection, this does not trigger a metadata refresh.
   */
  #discard(connection: BrokerConnection): void {
    this.#all.delete(connection);
    connection.close();
  }

  #onClose(connection: BrokerConnection, error: TidemarkError): void {
    const isLost = this.#all.delete(connection) && this.#failure === undefined && !isWrongPassword(error);
    const index = this.#idle.findIndex((idle) => idle.connection === connection);
    if (index !== -1) this.#idle.splice(index, 1);
    // The connection closed unexpectedly, so the broker may have stopped. Refresh the metadata.
    if (isLost) this.#context.outdated();
    this.#context.onSettled();
  }

  #connect(): BrokerConnection {
    if (this.#failure !== undefined) throw this.#failure;
    // Clean up here too. expire() runs only while the client is busy, so a client that rarely sends would otherwise
    // accumulate expired connections.
    this.#discardExpired();
    const connection: BrokerConnection = new BrokerConnection(this.address, this.#context, (error) =>
      this.#onClose(connection, error),
    );
    this.#all.add(connection);
    return connection;
  }
}
