import { formatAddress } from '../../engine/common/address.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { BrokerEndpoint } from '../../engine/common/types.ts';
import type { BrokerHandle } from '../../engine/coordinator/broker-handle.ts';
import type { ClusterListener } from '../../engine/coordinator/cluster-listener.ts';
import type { Coordinator } from '../../engine/coordinator/coordinator.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { connectionsPerBroker } from '../../engine/platform/descriptors.ts';
import type { TlsKeys } from '../../engine/platform/tcp-server.ts';
import { timeLimit } from '../../engine/platform/timers.ts';
import type { ListenResult } from '../../engine/shared/control-messages.ts';
import type { Certificates } from '../security/certificates.ts';
import { isForAll, type ListenSettings } from './listen-options.ts';

/** How long to wait for an announcement. */
const ANNOUNCE_LIMIT_MS = 1_000;
const LISTEN_LIMIT_MS = 30_000;
/** How often the files of the certificates are read again. */
const CERTIFICATES_EVERY_MS = 5_000;

/** Lets the brokers serve Kafka's protocol, and tells each where the others serve it. */
export class Listeners implements ClusterListener {
  readonly #coordinator: Coordinator;
  readonly #settings: ListenSettings;
  readonly #directory: string | undefined;
  /** Maps a broker to its port. A broker that starts again gets its port back, because clients know it. */
  readonly #ports = new Map<number, number>();
  /**
   * Maps a broker to the incarnation that was asked to open its port, and to its answer. The broker listens
   * until it ends, even if it hangs meanwhile.
   */
  readonly #asked = new Map<number, { readonly incarnation: number; readonly answered: Promise<void> }>();
  /** The brokers that clients get to know. */
  readonly #open = new Set<number>();
  /**
   * Maps a broker to a promise. It resolves when clients know of the broker's last start, or when that takes
   * too long.
   */
  readonly #opening = new Map<number, Promise<void>>();
  /** Undefined without TLS. */
  #certificates: Certificates | undefined;
  #renewed: (keys: TlsKeys) => void = () => undefined;
  #stopLooking: (() => void) | undefined;
  /** The last warning, so that it is not repeated. */
  #warned: string | undefined;

  /** `directory` holds the certificate, if the cluster makes its own. */
  constructor(coordinator: Coordinator, settings: ListenSettings, directory?: string) {
    this.#coordinator = coordinator;
    this.#settings = settings;
    this.#directory = directory;
  }

  get keys(): TlsKeys | undefined {
    return this.#certificates?.keys;
  }

  /** Calls back with new certificates. */
  onRenewal(renewed: (keys: TlsKeys) => void): void {
    this.#renewed = renewed;
  }

  /** The certificate of the brokers, in PEM. Undefined without TLS. */
  get certificate(): string | undefined {
    return this.#certificates?.keys.cert;
  }

  /** Undefined if the certificate is the user's, or the cluster keeps no files. */
  get certificatePath(): string | undefined {
    return this.#certificates?.ownPath;
  }

  /** Resolves when each broker can tell clients of all others. Rejects if an address is not available. */
  async start(): Promise<void> {
    await this.#loadKeys();
    this.#coordinator.addListener(this);
    await Promise.all(
      this.#coordinator.brokers.alive.map(({ handle: { id } }) => inTime(id, this.#listen(id))),
    );
    await this.#announce();
    if (this.#certificates !== undefined)
      this.#stopLooking = systemClock.every(CERTIFICATES_EVERY_MS, () => this.#renewKeys());
  }

  close(): void {
    this.#stopLooking?.();
  }

  /**
   * Resolves when this broker, which has just started, can be reached. Also resolves if that takes too long.
   */
  async opened(id: number): Promise<void> {
    await this.#opening.get(id);
  }

  /** The brokers' addresses for clients, in the order of the brokers, including those that are down. */
  get addresses(): string[] {
    return this.#coordinator.brokers.ids.flatMap((id) => this.addressOf(id) ?? []);
  }

  addressOf(id: number): string | null {
    const port = this.#advertisedPort(id);
    return port === undefined ? null : formatAddress(this.#settings.advertisedHost, port);
  }

  /** The brokers that clients can connect to. */
  get endpoints(): BrokerEndpoint[] {
    const { advertisedHost: host } = this.#settings;
    return [...this.#open]
      .sort((one, other) => one - other)
      .map((id) => ({
        id,
        host,
        port: this.#advertisedPort(id) as number,
        rack: this.#coordinator.rackOf(id),
      }));
  }

  brokerStarted(id: number): void {
    const told = this.#listen(id).then(() => this.#announce());
    const opened = inTime(id, told).catch((error: Error) => {
      // The broker runs all the same, for the clients in this process.
      if (this.#coordinator.brokers.running(id) !== undefined) this.#coordinator.warn(error.message);
    });
    this.#opening.set(id, opened);
  }

  brokerEnded(id: number): void {
    if (this.#open.delete(id)) this.#announce();
  }

  brokerHangs(id: number): void {
    this.brokerEnded(id);
  }

  async #listen(id: number): Promise<void> {
    const { handle } = this.#coordinator.brokers.get(id);
    const { incarnation } = handle;
    let asked = this.#asked.get(id);
    if (asked?.incarnation !== incarnation) {
      asked = { incarnation, answered: this.#ask(handle) };
      this.#asked.set(id, asked);
    }
    try {
      await asked.answered;
    } catch (error) {
      if (this.#asked.get(id) === asked) this.#asked.delete(id);
      throw error;
    }
    if (this.#coordinator.brokers.find(id)?.handle === handle && handle.isAlive) this.#open.add(id);
  }

  /** Lets a broker open its port. */
  async #ask(handle: BrokerHandle): Promise<void> {
    const { id } = handle;
    const { host, port: first, users } = this.#settings;
    const port = this.#ports.get(id) ?? (first === 0 ? 0 : first + id - 1);
    const address = {
      host,
      port,
      asksForLogin: users !== undefined,
      tls: this.#certificates?.keys,
      connectionsMax: connectionsPerBroker(this.#coordinator.brokers.ids.length),
    };
    // On an overloaded machine, a broker may be fenced while it loads its code, but it answers all the same.
    const answer = await handle.request({ type: 'listen', address }, Number.POSITIVE_INFINITY);
    const result = answer as ListenResult;
    if ('failure' in result) throw unavailable(id, host, port, result.failure);
    this.#ports.set(id, result.port);
  }

  async #loadKeys(): Promise<void> {
    const { tls, host, advertisedHost } = this.#settings;
    if (tls === undefined) return;
    // A start without TLS does not wait for this code.
    const { Certificates } = await import('../security/certificates.ts');
    const names = new Set([advertisedHost, host, 'localhost', '127.0.0.1', '::1']);
    const own = [...names].filter((name) => !isForAll(name));
    this.#certificates = Certificates.open(tls, this.#directory, own);
    this.#warn(this.#certificates.warning);
  }

  /** Gives the new certificates to the brokers. Those that start later get them too. */
  #renewKeys(): void {
    const certificates = this.#certificates as Certificates;
    try {
      const tls = certificates.readAgain();
      this.#warn(certificates.warning);
      if (tls === undefined) return;
      this.#renewed(tls);
      for (const { handle } of this.#coordinator.brokers.alive)
        handle.request({ type: 'renew-keys', tls }).catch(() => undefined);
    } catch (error) {
      // The files may be half replaced.
      this.#warn(`${(error as Error).message} The brokers keep the certificate that they have.`);
    }
  }

  #warn(sentence: string | undefined): void {
    if (sentence !== undefined && sentence !== this.#warned) this.#coordinator.warn(sentence);
    this.#warned = sentence;
  }

  #advertisedPort(id: number): number | undefined {
    const { advertisedPort } = this.#settings;
    return advertisedPort === undefined ? this.#ports.get(id) : advertisedPort + id - 1;
  }

  /**
   * Announces the addresses to all brokers, and resolves when they know them, so that clients of any broker
   * do. A broker that ends needs to know no more, and one that hangs learns it later.
   */
  async #announce(): Promise<void> {
    const request = { type: 'endpoints', endpoints: this.endpoints } as const;
    const brokers = this.#coordinator.brokers.alive;
    await Promise.allSettled(brokers.map(({ handle }) => handle.request(request, ANNOUNCE_LIMIT_MS)));
  }
}

/**
 * Rejects if the broker takes too long to open its port. Once it has, clients get to know of it all the same.
 */
function inTime(broker: number, opened: Promise<void>): Promise<void> {
  const late = () =>
    new TidemarkError(
      'BROKER_FAILED',
      `Broker ${broker} has not opened its port in ${LISTEN_LIMIT_MS} ms. Clients of other processes reach it once it has.`,
    );
  return timeLimit(systemClock, opened, LISTEN_LIMIT_MS, late);
}

function unavailable(broker: number, host: string, port: number, failure: string): TidemarkError {
  const sentence =
    failure === 'EADDRINUSE'
      ? `Port ${port} on ${host} is in use, and broker ${broker} was to listen there. Choose another port, or port 0 for free ones.`
      : `Broker ${broker} cannot listen on ${host}, port ${port}: ${failure}. Check listen.host and listen.port; port 0 takes free ones.`;
  return new TidemarkError('ADDRESS_UNAVAILABLE', sentence);
}
