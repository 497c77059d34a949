// A TCP proxy that stands for a bad network: it drops connections, lets them fall silent, or slows them down.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

const HOST = '127.0.0.1';
/** A slow connection passes on its bytes in this many pieces per second. */
const PIECES_PER_SECOND = 20;

/** One client's connection through the proxy. */
export class ProxiedConnection {
  /** Applies to each direction. */
  bytesPerSecond = Infinity;
  readonly #sockets: Socket[];
  /** While the connection is silent, a promise that `#endSilence` resolves. */
  #silence: Promise<void> | undefined;
  #endSilence: (() => void) | undefined;

  constructor(client: Socket, server: Socket, losesResponse: (bytes: Buffer) => boolean) {
    this.#sockets = [client, server];
    void this.#forward(client, server, () => false);
    void this.#forward(server, client, losesResponse);
  }

  /** Closes the connection at both ends. Bytes on their way are lost. */
  drop(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Passes nothing on until `restore()`, not even that one end has closed the connection. */
  silence(): void {
    this.#silence ??= new Promise((resolve) => {
      this.#endSilence = resolve;
    });
  }

  /** Returns to full speed, and delivers what a silence has held back, as TCP's retransmission does. */
  restore(): void {
    this.bytesPerSecond = Infinity;
    this.#endSilence?.();
    this.#silence = undefined;
  }

  async #forward(from: Socket, to: Socket, isLost: (bytes: Buffer) => boolean): Promise<void> {
    from.on('error', () => undefined);
    try {
      for await (const bytes of from.iterator({ destroyOnReturn: false })) {
        if (isLost(bytes)) return this.drop();
        await this.#write(to, bytes);
      }
      await this.#silence;
      to.end();
    } catch {
      await this.#silence;
      this.drop();
    }
  }

  async #write(to: Socket, bytes: Buffer): Promise<void> {
    for (let start = 0; start < bytes.length && !to.destroyed; ) {
      const piece = bytes.subarray(start, start + Math.ceil(this.bytesPerSecond / PIECES_PER_SECOND));
      if (this.bytesPerSecond < Infinity) await sleep((1_000 * piece.length) / this.bytesPerSecond);
      await this.#silence;
      to.write(piece);
      start += piece.length;
    }
  }
}

/** Listens on a free port of 127.0.0.1, and forwards each connection to a server on the same host. */
export class TcpProxy implements AsyncDisposable {
  /** Is asked for each piece of a response. If it returns true, the piece is lost and its connection is dropped. */
  losesResponse: (bytes: Buffer) => boolean = () => false;
  /** Where new connections go. Changing it is like moving a DNS name to another server. */
  serverPort: number;
  readonly #listener = createServer({ allowHalfOpen: true, noDelay: true }, (client) => this.#accept(client));
  readonly #connections = new Set<ProxiedConnection>();
  /** What happens to each new connection until `restore()`. */
  #fault: ((connection: ProxiedConnection) => void) | undefined;

  private constructor(serverPort: number) {
    this.serverPort = serverPort;
  }

  static async start(serverPort: number): Promise<TcpProxy> {
    const proxy = new TcpProxy(serverPort);
    await once(proxy.#listener.listen(0, HOST), 'listening');
    return proxy;
  }

  get port(): number {
    return (this.#listener.address() as AddressInfo).port;
  }

  get address(): string {
    return `${HOST}:${this.port}`;
  }

  /** The open connections, oldest first. Use them for a fault of a single connection. */
  get connections(): ProxiedConnection[] {
    return [...this.#connections];
  }

  /** Drops every connection, and each new one until `restore()`. */
  drop(): void {
    this.#inject((connection) => connection.drop());
  }

  /** Lets every connection fall silent, and each new one, until `restore()`. */
  silence(): void {
    this.#inject((connection) => connection.silence());
  }

  /** Slows down every connection, and each new one, until `restore()`. */
  slowDown(bytesPerSecond: number): void {
    this.#inject((connection) => {
      connection.bytesPerSecond = bytesPerSecond;
    });
  }

  /** Ends every outage, silence and slowdown, also those of single connections. */
  restore(): void {
    this.#fault = undefined;
    for (const connection of this.#connections) connection.restore();
  }

  async close(): Promise<void> {
    this.drop();
    await once(this.#listener.close(), 'close');
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #inject(fault: (connection: ProxiedConnection) => void): void {
    this.#fault = fault;
    for (const connection of this.#connections) fault(connection);
  }

  #accept(client: Socket): void {
    const server = connect({ host: HOST, port: this.serverPort, allowHalfOpen: true, noDelay: true });
    const connection = new ProxiedConnection(client, server, (bytes) => this.losesResponse(bytes));
    const forgetIfClosed = (): void => {
      if (client.destroyed && server.destroyed) this.#connections.delete(connection);
    };
    for (const socket of [client, server]) socket.on('close', forgetIfClosed);
    this.#connections.add(connection);
    this.#fault?.(connection);
  }
}
