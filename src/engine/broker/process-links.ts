import type { Server, Socket } from 'node:net';
import { listenAt } from '../platform/local-socket.ts';
import { SocketPipe } from '../shared/socket-pipe.ts';
import { type BrokerServices, CONNECTION_NUMBERS } from './broker-services.ts';
import { ClientLink } from './client-link.ts';

/**
 * Serves the processes that share the data directory. Each has one socket to this broker, which carries the
 * same frames as a thread's channels. The socket stays open as long as both sides run, so its closing means
 * that the process is gone.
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

  /** A process first sends the secret of the directory's lock, and its name. */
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

  /** Returns undefined for clients in this process. */
  nameOf(client: number): string | undefined {
    return this.#names.get(client);
  }

  /** Closes the sockets without detaching their clients, which keep their sessions with the next leader. */
  close(): void {
    this.#isClosed = true;
    this.#server?.close();
    for (const socket of this.#sockets) socket.destroy();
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
    const pipe = new SocketPipe(socket, { onChange, onClose });
    this.#sockets.add(socket);
  }

  /** Returns undefined until the process has sent the secret. */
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
