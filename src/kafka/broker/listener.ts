import type { AddressInfo, Socket } from 'node:net';
import type { ClientConnection } from '../../engine/broker/api/handler-host.ts';
import {
  type BrokerHost,
  type BrokerMetadataCache,
  CONNECTION_NUMBERS,
} from '../../engine/broker/broker-host.ts';
import {
  DECOMPRESSED_BURST_BYTES,
  DECOMPRESSED_BYTES_PER_SECOND,
  ITERATION_BYTES,
  LISTENER_BUFFER_BYTES,
  MAX_CONNECTIONS,
  MAX_FETCH_SESSION_PARTITIONS,
  MAX_WAITING_PARTITIONS,
  MIN_BATCH_COST_BYTES,
} from '../../engine/common/limits.ts';
import { queueMicrotask } from '../../engine/platform/clock.ts';
import { listenOnTcp, type TcpServer, type TlsKeys } from '../../engine/platform/tcp-server.ts';
import type { ListenAddress, ListenResult } from '../../engine/shared/control-messages.ts';
import type { ClientLimits } from '../../engine/shared/measurements.ts';
import { type Services, serveRequest } from '../../rpc/broker/requests.ts';
import { MalformedMessageError } from '../../rpc/protocol/schema/reader.ts';
import type { FrameError } from '../protocol/frames.ts';
import { FailedLogins } from '../security/failed-logins.ts';
import { Login, type LoginHost } from './api/login.ts';
import { remoteHandlers, type SharedServices } from './api/remote-handlers.ts';
import { Connection, type ConnectionOwner, isProduceRequest } from './connection.ts';
import { type Guest, Guests } from './guests.ts';
import { ReusedBuffers } from './reused-buffers.ts';

/** How long a client may stay connected without a login. */
const LOGIN_WITHIN_MS = 30_000;
/**
 * Serves clients in other processes. It takes their requests in the broker's passes, as ClientLink does for
 * threads.
 */
export class Listener implements ClientConnection, ConnectionOwner {
  /** The broker counts all sockets together as one client. */
  readonly client = CONNECTION_NUMBERS.listener;
  readonly buffers = new ReusedBuffers();
  readonly #broker: BrokerHost;
  readonly #services: Services;
  readonly cluster: BrokerMetadataCache;
  readonly #newNonce: () => string;
  /** Wakes the thread for a pass. */
  readonly #wake: () => void;
  #server: TcpServer | undefined;
  #guests: Guests | undefined;
  readonly #connections = new Set<Connection>();
  readonly #sessions = { begun: 0, partitions: 0, positions: 0, waiting: 0 };
  /** The number of bytes that wait in all connections. */
  #heldBytes = 0;
  /** Connections that may have requests to take. */
  readonly #ready = new Set<Connection>();
  /** Connections with answers to send. */
  #answered = new Set<Connection>();
  #isFlushDue = false;
  /** Undefined if clients do not have to log in. */
  #logins: LoginHost | undefined;

  constructor(
    shared: SharedServices,
    cluster: BrokerMetadataCache,
    newNonce: () => string,
    wake: () => void,
  ) {
    this.#broker = shared.host;
    this.#newNonce = newNonce;
    this.#services = { handlers: remoteHandlers(shared), host: shared.host, turns: shared.turns };
    this.cluster = cluster;
    this.#wake = wake;
  }

  async listen(address: ListenAddress): Promise<ListenResult> {
    const { host, port, asksForLogin, tls, connectionsMax = MAX_CONNECTIONS } = address;
    if (asksForLogin)
      this.#logins = {
        clock: this.#broker.clock,
        credentialOf: (user, mechanism) => this.cluster.credentialOf({ user, mechanism }),
        newNonce: this.#newNonce,
        sessionMs: Number(this.cluster.config['connections.max.reauth.ms']?.value ?? 0),
        failures: new FailedLogins(),
        refused: (clientHost, sentence) => this.#complain(`login ${clientHost}`, clientHost, sentence),
      };
    try {
      const secure = tls && {
        keys: tls,
        refused: (client: string, code: string) =>
          this.#complain(`TLS ${code}`, `/${client}`, whyNoTls(code)),
      };
      const guests = new Guests(connectionsMax, (client) =>
        this.#complain(
          'connections',
          `/${client}`,
          `It has the most of the ${connectionsMax} connections that this broker can have, and others need room.`,
        ),
      );
      this.#guests = guests;
      const admit = (socket: Socket): boolean => this.#admit(guests, socket);
      const accept = (socket: Socket, subject?: string): void =>
        this.#accept(socket, guests.of(socket), subject);
      this.#server = await listenOnTcp(host, port, accept, { admit, tls: secure });
    } catch (error) {
      return { failure: (error as NodeJS.ErrnoException).code ?? (error as Error).message };
    }
    return { port: (this.#server.server.address() as AddressInfo).port };
  }

  /** Clients that connect from now on get these certificates. */
  renewKeys(keys: TlsKeys): void {
    this.#server?.renewKeys(keys);
  }

  /**
   * Whether clients are connected. The thread must not block then, because it would not notice their
   * requests.
   */
  get hasConnections(): boolean {
    return this.#connections.size > 0;
  }

  get limits(): Omit<ClientLimits, 'groups'> {
    const { partitions, waiting } = this.#sessions;
    return {
      connections: this.#guests?.fullness ?? 0,
      buffers: this.#heldBytes / LISTENER_BUFFER_BYTES,
      'fetch sessions': partitions / MAX_FETCH_SESSION_PARTITIONS,
      'waiting fetches': waiting / MAX_WAITING_PARTITIONS,
    };
  }

  hasWork(): boolean {
    return this.#ready.size > 0;
  }

  serve(): boolean {
    let taken = 0;
    for (const connection of this.#ready) {
      this.#ready.delete(connection);
      for (let request = connection.take(); request !== undefined; request = connection.take()) {
        const before = this.#heldBytes;
        const unpackedBytes = this.#serve(connection, request);
        // The memory of answers is free again only after the pass.
        const answerBytes = this.#heldBytes - before;
        taken += Math.max(request.length + unpackedBytes, answerBytes, MIN_BATCH_COST_BYTES);
        if (taken < ITERATION_BYTES) continue;
        // The connections that were not served come first in the next pass.
        this.#ready.add(connection);
        return true;
      }
    }
    return taken > 0;
  }

  /** Sends what was answered since the last call. */
  flush(): void {
    if (this.#answered.size === 0) return;
    const answered = this.#answered;
    this.#answered = new Set();
    for (const connection of answered) connection.flush();
  }

  /** Accepts no more connections, and ends the existing ones once their answers are sent. */
  close(): void {
    this.#server?.server.close();
    for (const connection of this.#connections) connection.end();
  }

  hasRequests(connection: Connection): void {
    this.#ready.add(connection);
    this.#wake();
  }

  /**
   * Every pass ends with a flush(). Answers that are given between two passes need a flush() of their own.
   */
  hasAnswers(connection: Connection): void {
    this.#answered.add(connection);
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    queueMicrotask(() => {
      this.#isFlushDue = false;
      this.flush();
    });
  }

  /**
   * If too much waits in all connections together, ends the connection with the most: its client is slow, or
   * requests more than it reads.
   */
  resized(byBytes: number): void {
    this.#heldBytes += byBytes;
    // Runs again after a connection has ended, because one may not have been enough.
    if (this.#heldBytes <= LISTENER_BUFFER_BYTES) return;
    let largest: Connection | undefined;
    for (const each of this.#connections)
      if (largest === undefined || each.heldBytes > largest.heldBytes) largest = each;
    if (largest === undefined) return;
    this.#complain(
      'memory',
      largest.clientHost,
      `All connections together had more than ${LISTENER_BUFFER_BYTES} bytes waiting, and this one the most.`,
    );
    largest.destroy();
  }

  refused({ clientHost }: Connection, { speaks, message }: FrameError): void {
    this.#complain(speaks, clientHost, message);
  }

  closed(connection: Connection): void {
    this.#connections.delete(connection);
    this.#ready.delete(connection);
    this.#answered.delete(connection);
  }

  schedule(delayMs: number, callback: () => void): () => void {
    return this.#broker.clock.schedule(delayMs, callback);
  }

  /** Returns false if there is no place for the socket, which is then closed. */
  #admit(guests: Guests, socket: Socket): boolean {
    const why = guests.admit(socket, Number(this.cluster.config['max.connections.per.ip']?.value));
    if (why === undefined) return true;
    this.#complain('address', `/${socket.remoteAddress}`, why);
    socket.destroy();
    return false;
  }

  #accept(socket: Socket, guest: Guest | undefined, subject: string | undefined): void {
    const connection = new Connection(socket, this, this.#sessions);
    connection.guest = guest;
    connection.subject = subject;
    if (this.#logins !== undefined)
      connection.expectLogin(new Login(this.#logins, connection.clientHost), LOGIN_WITHIN_MS);
    this.#connections.add(connection);
  }

  /** Returns how many bytes the batches of the request have decompressed to. */
  #serve(connection: Connection, request: Buffer): number {
    const { guest, isStranger } = connection;
    if (guest !== undefined && !isStranger) guest.usedAtMs = this.#broker.clock.nowMs();
    try {
      const unpackedBytes = serveRequest(request, this.#services, connection, connection.expectAnswer());
      // Its records have been copied. Handlers of other requests may still read theirs.
      if (isProduceRequest(request)) this.buffers.giveBack(request);
      // A small request can take long to decompress, and this thread serves no other client meanwhile.
      if (unpackedBytes > DECOMPRESSED_BURST_BYTES)
        connection.holdUp(
          (1_000 * (unpackedBytes - DECOMPRESSED_BURST_BYTES)) / DECOMPRESSED_BYTES_PER_SECOND,
        );
      return unpackedBytes;
    } catch (error) {
      if (!(error instanceof MalformedMessageError)) throw error;
      this.#broker.metrics.count('corruptRequests');
      this.#complain(request.toString('latin1', 0, 4), connection.clientHost, error.message);
      connection.end();
      return 0;
    }
  }

  #complain(kind: string, clientHost: string, why: string): void {
    const sentence = `Broker ${this.#broker.id} has closed a connection from ${clientHost.slice(1)}. ${why}`;
    this.#broker.complain(kind, sentence);
  }
}

/** Explains why a connection has ended before its first request. */
function whyNoTls(code: string): string {
  if (/^ERR_SSL_(WRONG_VERSION_NUMBER|HTTP_REQUEST|PACKET_LENGTH_TOO_LONG|UNKNOWN_PROTOCOL)$/.test(code))
    return 'It does not speak TLS, and this port does. Set security.protocol to SSL, or to SASL_SSL with a user.';
  if (code === 'ERR_SSL_PEER_DID_NOT_RETURN_A_CERTIFICATE')
    return 'It has no certificate, and this port asks clients for one.';
  if (code === 'CERT_HAS_EXPIRED') return 'Its certificate has expired.';
  if (code.endsWith('ALERT_CERTIFICATE_EXPIRED'))
    return 'The certificate of this broker has expired. Replace the file; no restart is needed.';
  if (/ALERT|CERT/.test(code) && code.startsWith('ERR_SSL_'))
    return `It does not trust the certificate of this broker (${code}). Give it the certificate of the authority.`;
  return `The TLS connection has failed: ${code}.`;
}
