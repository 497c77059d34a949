import type { RequestLink, RequestOptions } from '../../engine/client/link.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { RequestType } from '../../engine/shared/client-requests.ts';
import { apiVersions } from '../protocol/cluster.ts';
import type { Address } from './address.ts';
import { BrokerConnection, type ConnectionHost } from './connection.ts';
import type { ConnectionsHost } from './hosts.ts';
import type { Security } from './security.ts';
import type { ServedVersions } from './versions.ts';

/** A request that is not delayed gets its response within this time, or the broker hangs. */
const SOON_MS = 5_000;
/** After this time without an answer the broker is asked whether it still runs. */
const SILENCE_MS = 1_000;
const IDLE_MAX = 4;

/** The connections to one broker. They are opened when they are needed. */
export class Connections implements RequestLink, ConnectionHost {
  readonly address: Address;
  readonly #host: ConnectionsHost;
  readonly #all = new Set<BrokerConnection>();
  /** Connections without any request. */
  readonly #idle: BrokerConnection[] = [];
  /** Carries all requests that are answered soon. */
  #shared: BrokerConnection | undefined;
  #failure: TidemarkError | undefined;

  constructor(address: Address, host: ConnectionsHost) {
    this.address = address;
    this.#host = host;
  }

  get security(): Security {
    return this.#host.security;
  }

  get outstanding(): number {
    let outstanding = 0;
    for (const connection of this.#all) outstanding += connection.outstanding;
    return outstanding;
  }

  async request<Q, A>(api: RequestType<Q, A>, request: NoInfer<Q>, options: RequestOptions): Promise<A> {
    if (!api.isDelayed) {
      if (this.#shared?.isOpen !== true) this.#shared = this.#connect();
      const connection = this.#shared;
      await connection.opened;
      const timeoutMs = Math.min(options.timeoutMs, SOON_MS);
      return connection.request(api, request, { ...options, timeoutMs });
    }
    const connection = await this.take();
    try {
      return await connection.request(api, request, options);
    } finally {
      this.giveBack(connection);
    }
  }

  /** A connection for the caller alone. */
  async take(): Promise<BrokerConnection> {
    const idle = this.#idle.pop();
    if (idle?.isOpen === true) return idle;
    const connection = this.#connect();
    await connection.opened;
    return connection;
  }

  giveBack(connection: BrokerConnection): void {
    if (!connection.isOpen) return;
    if (this.#idle.length < IDLE_MAX) {
      this.#idle.push(connection);
      return;
    }
    this.#all.delete(connection);
    connection.close();
  }

  engaged(): void {
    this.#host.engaged();
  }

  serves(versions: ServedVersions): void {
    this.#host.serves(versions);
  }

  answered(): void {
    this.#host.answered();
  }

  closed(connection: BrokerConnection): void {
    const isLost = this.#all.delete(connection) && this.#failure === undefined;
    const index = this.#idle.indexOf(connection);
    if (index !== -1) this.#idle.splice(index, 1);
    // The broker may have stopped.
    if (isLost) this.#host.outdated();
    this.#host.answered();
  }

  /** Gives up connections on which an answer is late: those behind it could not arrive either. */
  expire(nowMs: number): void {
    for (const connection of this.#all) if (connection.isLate(nowMs)) this.#giveUp(connection, nowMs);
    for (const connection of this.#all) if (!connection.isOpen) connection.close();
    const waitingSinceMs = Math.min(...Array.from(this.#all, (connection) => connection.waitingSinceMs));
    if (waitingSinceMs < nowMs - SILENCE_MS) this.#probe();
  }

  /** Closes all connections. Requests that are still to come fail too. */
  fail(error: TidemarkError): void {
    this.#failure = error;
    for (const connection of this.#all) connection.close(error);
  }

  /**
   * Asks a silent broker whether it still runs. If it hangs, this request is not answered either, and another
   * broker may have taken over from it.
   */
  #probe(): void {
    this.#host.outdated();
    if (this.#shared !== undefined && this.#shared.outstanding > 0) return;
    this.request(apiVersions, {}, { timeoutMs: SOON_MS }).catch(() => undefined);
  }

  #giveUp(connection: BrokerConnection, nowMs: number): void {
    const seconds = Math.round((nowMs - connection.waitingSinceMs) / 1_000);
    const sentence = `${this.address.name} has not answered for ${seconds} seconds.`;
    const error = new TidemarkError('BROKER_FAILED', sentence);
    const hangs = connection === this.#shared;
    for (const each of hangs ? this.#all : [connection]) each.close(error);
  }

  #connect(): BrokerConnection {
    if (this.#failure !== undefined) throw this.#failure;
    const connection = new BrokerConnection(this.address, this);
    this.#all.add(connection);
    return connection;
  }
}
