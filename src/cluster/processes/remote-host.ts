import type { Socket } from 'node:net';
import { crc32c } from '../../../native-free/crc32c/index.ts';
import { BrokerLink } from '../../engine/client/local/broker-link.ts';
import type { LocalSession } from '../../engine/client/local/local-session.ts';
import { errorCodes, TidemarkError } from '../../engine/common/errors.ts';
import type { Processes } from '../../engine/common/status-types.ts';
import { describeHolder, type HolderConnection } from '../../engine/data-directory/directory-lock.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { connectTo } from '../../engine/platform/local-socket.ts';
import { withTimeout } from '../../engine/platform/timers.ts';
import { type ArgumentOf, type Caller, PendingCalls, type ResultOf } from '../../engine/shared/calls.ts';
import { type TopicInfo, withChange } from '../../engine/shared/client-messages.ts';
import { SocketPipe } from '../../engine/shared/socket-pipe.ts';
import type { ClientCalls } from '../calls.ts';
import {
  encodeLine,
  type Hello,
  type HostMessage,
  type HostResponse,
  type ListeningBroker,
  type ProcessNotification,
  readLines,
} from './host-protocol.ts';

/** The delay before reconnecting to a broker whose socket has closed while the host still lists it. */
const RECONNECT_DELAY_MS = 100;
/** How long a closing client waits for brokers to read its last requests. */
const LINGER_MS = 2_000;

/**
 * The cluster that a session currently uses, in this thread or in another process. A request rejects with HostEnded
 * if it must be retried with the next host.
 */
export interface Host extends Caller<ClientCalls> {
  readonly topics: ReadonlyMap<string, TopicInfo>;
  readonly processes: Processes;
  /**
   * Disconnects from a remote host, or closes the cluster in this thread. Set `isSilent` if a remote host has stopped
   * responding, to disconnect without waiting for it.
   */
  close(isSilent?: boolean): Promise<void>;
}

export class HostEnded extends Error {}

/** A host in another process: one socket to its main thread, and one to each of its brokers. */
export class RemoteHost implements Host {
  readonly topics = new Map<string, TopicInfo>();
  /** Resolves when the connection to the host closes, for example because the host released the directory or died. */
  readonly ended: Promise<void>;
  processes!: Processes;
  clusterId = '';
  readonly #connection: HolderConnection;
  readonly #session: LocalSession;
  /** Identifies this process's workers and consumers to the brokers. */
  readonly #name: string;
  readonly #pending = new PendingCalls();
  readonly #sockets = new Map<number, { readonly incarnation: number; readonly socket: Socket }>();
  #brokers: readonly ListeningBroker[] = [];
  #onWelcome: () => void = () => undefined;
  #greeted: Promise<unknown> | undefined;
  #state: 'joining' | 'used' | 'ended' = 'joining';

  constructor(connection: HolderConnection, session: LocalSession, name: string) {
    const { socket } = connection;
    this.#connection = connection;
    this.#session = session;
    this.#name = name;
    readLines<HostMessage>(socket, (message) => {
      if ('notification' in message) this.#handleNotification(...message.notification);
      else this.#handleResponse(message);
    });
    this.ended = new Promise((resolve) => {
      socket.once('close', () => {
        this.#end();
        resolve();
      });
    });
  }

  /**
   * Sends Hello, and resolves when the host is ready, however long its recovery takes. Rejects if the host does not
   * accept this process, or if the connection closes.
   */
  async join(hello: Omit<Hello, 'secret'>): Promise<void> {
    const welcome = new Promise<true>((resolve) => {
      this.#onWelcome = () => resolve(true);
    });
    this.#greeted = this.#call('hello', { ...hello, secret: this.#connection.holder.secret });
    await this.#greeted;
    if (!(await Promise.race([welcome, this.ended]))) throw new HostEnded();
  }

  /**
   * Pings the host. It first waits for the response to Hello, because the host disconnects a process that sends other
   * requests without having been accepted.
   */
  async ping(): Promise<void> {
    await this.#greeted;
    await this.request('ping');
  }

  /** Links the session to the brokers. */
  use(): void {
    if (this.#state === 'joining') this.#state = 'used';
    this.#connectBrokers();
  }

  request<Name extends keyof ClientCalls>(
    name: Name,
    ...[argument]: ArgumentOf<ClientCalls[Name]>
  ): Promise<ResultOf<ClientCalls[Name]>> {
    return this.#call(name, argument);
  }

  /**
   * Disconnects. It first gives the brokers up to LINGER_MS to read what was sent, because a producer with `acks: 0`
   * does not wait for that itself.
   */
  async close(isSilent = false): Promise<void> {
    this.#brokers = [];
    const closed = Array.from(this.#sockets.values(), ({ socket }) => {
      return new Promise((resolve) => socket.end().once('close', resolve));
    });
    await withTimeout(
      systemClock,
      Promise.all(closed),
      isSilent ? 0 : LINGER_MS,
      () => new HostEnded(),
    ).catch(() => undefined);
    this.#connection.socket.destroy();
    this.#end();
  }

  #call<Result>(name: string, argument: unknown): Promise<Result> {
    if (this.#state === 'ended') return Promise.reject(new HostEnded());
    const { socket } = this.#connection;
    return this.#pending.call(undefined, (sequence) =>
      socket.write(encodeLine({ sequence, name, argument })),
    );
  }

  #handleResponse({ sequence, value, error }: HostResponse): void {
    const call = this.#pending.get(sequence);
    if (error === undefined) call?.resolve(value);
    else {
      // Replace an unknown error code, which may come from Node.js or from a host with a newer version of Tidemark.
      const code = Object.hasOwn(errorCodes, error.code) ? error.code : 'UNKNOWN_SERVER_ERROR';
      call?.reject(new TidemarkError(code, error.message));
    }
  }

  /** Applies a notification from the host. Unknown kinds are ignored, so that newer versions can add notifications. */
  #handleNotification(...[name, argument]: ProcessNotification): void {
    if (name === 'welcome') {
      const { clusterId, topics, brokers, processes } = argument;
      for (const topic of topics) this.topics.set(topic.name, topic);
      this.clusterId = clusterId;
      this.#brokers = brokers;
      this.processes = processes;
      this.#onWelcome();
    } else if (name === 'topics') {
      const { changed, removed } = argument;
      for (const change of changed)
        this.topics.set(change.name, withChange(this.topics.get(change.name), change));
      for (const name of removed) this.topics.delete(name);
      if (this.#state === 'used') this.#session.topicsChanged();
    } else if (name === 'brokers') {
      this.#brokers = argument;
      this.#connectBrokers();
    } else if (name === 'broker') {
      const { what, broker, incarnation, message } = argument;
      if (what === 'hangs' && this.#sockets.get(broker)?.incarnation === incarnation)
        this.#session.failPending(broker, new Error(message));
    } else if (name === 'processes') this.processes = argument;
  }

  /**
   * Connects to each listed broker to which there is no socket yet. It never closes an existing socket, because the
   * broker would consider this process dead and redeliver its jobs.
   */
  readonly #connectBrokers = (): void => {
    if (this.#state !== 'used') return;
    for (const broker of this.#brokers) if (!this.#sockets.has(broker.broker)) this.#connect(broker);
  };

  #connect({ broker, incarnation, rack }: ListeningBroker): void {
    const session = this.#session;
    const { holder, brokerSocket } = this.#connection;
    const socket = connectTo(brokerSocket(incarnation));
    const pipe = new SocketPipe(socket, {
      onChange: () => session.pump(link),
      onSent: () => session.ref(),
      onClose: () => {
        if (this.#state === 'ended') return;
        this.#sockets.delete(broker);
        session.dropLink(broker);
        const isReplaced = this.#brokers.some(
          (each) => each.broker === broker && each.incarnation !== incarnation,
        );
        systemClock.schedule(isReplaced ? 0 : RECONNECT_DELAY_MS, this.#connectBrokers);
      },
    });
    const checksums = {
      crc32c: (at: number, length: number) => crc32c(pipe.outgoing.bytes.subarray(at, at + length)),
    };
    const link = new BrokerLink(broker, pipe, checksums, nowMs);
    this.#sockets.set(broker, { incarnation, socket });
    pipe.greet(`${holder.secret} ${this.#name}`);
    session.addLink(link, rack, ` It runs in ${describeHolder(holder)}. Is that process paused?`);
  }

  #end(): void {
    if (this.#state === 'ended') return;
    this.#state = 'ended';
    for (const [broker, { socket }] of this.#sockets) {
      socket.destroy();
      this.#session.dropLink(broker);
    }
    this.#sockets.clear();
    this.#pending.rejectAll(new HostEnded());
  }
}
