import type { Server, Socket } from 'node:net';
import { listenAt } from '../platform/local-socket.ts';
import { SocketPipe } from '../shared/socket-pipe.ts';
import { type BrokerServices, CONNECTION_NUMBERS } from './broker-services.ts';
import { ClientLink } from './client-link.ts';

/** How long a process may take to read its last responses before its socket is destroyed. */
const LINGER_MS = 500;

/**
 * Serves the other processes that share the data directory. Each process has one socket to this broker, which carries
 * the same frames as a thread's channels. When a socket closes, the broker detaches its client.
 */
export class ProcessLinks {
  readonly #broker: BrokerServices;
  readonly #sockets = new Set<Socket>();
  /** Maps a client to the name of its process, which stays the same when another process becomes the host. */
  readonly #names = new Map<number, string>();
  #server: Server | undefined;
  #nextClient: number = CONNECTION_NUMBERS.firstProcess;
  #isClosed = false;

  constructor(broker: BrokerServices) {
    this.#broker = broker;
  }

  /**
   * Listens on the socket at `path`. A process that connects must first send `secret`, which comes from the lock of the
   * data directory, and its own name.
   */
  async listen(path: string, secret: string): Promise<void> {
    this.#server ??= await listenAt(path, (socket) => this.#accept(socket, secret));
    if (this.#isClosed) this.close();
  }

  /**
   * Whether processes are connected. The thread must not block then, or their sockets would not be polled.
   */
  get hasSockets(): boolean {
    return this.#sockets.size > 0;
  }

  /** Returns the name of a client's process, or undefined for a client in this process. */
  nameOf(client: number): string | undefined {
    return this.#names.get(client);
  }

  /** Closes the sockets. The clients are not detached, so that their sessions can continue at the next leader. */
  close(): void {
    this.#isClosed = true;
    this.#server?.close();
    for (const socket of this.#sockets) this.#end(socket);
  }

  /**
   * Closes a socket, but discards further requests for a while instead of rejecting them. After a failed write, Node.js
   * would drop the acknowledgements that the process has not read yet, and the process would send those records again.
   */
  #end(socket: Socket): void {
    if (!socket.writable) return;
    socket.removeAllListeners('data').resume().end();
    socket.once(
      'close',
      this.#broker.clock.schedule(LINGER_MS, () => socket.destroy()),
    );
  }

  #accept(socket: Socket, secret: string): void {
    const client = this.#nextClient++;
    let link: ClientLink | undefined;
    const onChange = (): void => {
      link ??= this.#authenticate(client, socket, pipe, secret);
      this.#broker.wake();
    };
    // A producer with acks 0 may close right after its last batch, so serve the remaining requests first.
    const onClose = (): void => {
      if (this.#isClosed) return;
      if (link?.hasWork() === true) {
        this.#broker.wake();
        this.#broker.clock.schedule(1, onClose);
        return;
      }
      if (link !== undefined) this.#broker.detach(client);
      this.#names.delete(client);
      this.#sockets.delete(socket);
    };
    const pipe = new SocketPipe(socket, { onChange, onClose, close: () => this.#end(socket) });
    this.#sockets.add(socket);
  }

  /**
   * Checks the secret that a process sends first, and attaches a link for the process. Returns undefined if the secret
   * has not arrived yet or is wrong.
   */
  #authenticate(client: number, socket: Socket, pipe: SocketPipe, secret: string): ClientLink | undefined {
    const greeting = pipe.readGreeting();
    if (greeting === undefined) return undefined;
    if (this.#isClosed || !greeting.startsWith(`${secret} `)) {
      socket.destroy();
      return undefined;
    }
    this.#names.set(client, `process${greeting.slice(secret.length)}`);
    const link = new ClientLink(this.#broker, client, pipe);
    this.#broker.attach(link);
    return link;
  }
}
