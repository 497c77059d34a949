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
import {
  type BrokerEvent,
  type TopicInfo,
  type TopicNotice,
  withChange,
} from '../../engine/shared/client-messages.ts';
import { SocketPipe } from '../../engine/shared/socket-pipe.ts';
import {
  type Answer,
  encodeLine,
  type Hello,
  type ListeningBroker,
  type Notice,
  readLines,
  type Welcome,
} from './host-protocol.ts';

/** The pause before a broker is called again, if its socket has closed and the host still lists it. */
const CALL_AGAIN_MS = 100;
/** How long a closing client waits for brokers to read its last requests. */
const LINGER_MS = 2_000;

/** The cluster that a session uses at the moment. It runs in this thread, or in another process. */
export interface Host {
  readonly topics: ReadonlyMap<string, TopicInfo>;
  readonly processes: Processes;
  /** Rejects with HostEnded if the next host has to be asked. */
  ask(name: string, argument?: unknown): Promise<unknown>;
  close(): Promise<void>;
}

export class HostEnded extends Error {}

interface Asked {
  resolve(value: unknown): void;
  reject(error: Error): void;
}

/** A host in another process: one socket to its main thread, and one to each of its brokers. */
export class RemoteHost implements Host {
  readonly topics = new Map<string, TopicInfo>();
  /** Resolves when the host has released the directory, or has died. */
  readonly ended: Promise<void>;
  processes!: Processes;
  clusterId = '';
  readonly #connection: HolderConnection;
  readonly #session: LocalSession;
  /** Brokers know the workers and consumers of this process by this name. */
  readonly #name: string;
  readonly #asked = new Map<number, Asked>();
  readonly #sockets = new Map<number, { readonly incarnation: number; readonly socket: Socket }>();
  #brokers: readonly ListeningBroker[] = [];
  #welcomed: () => void = () => undefined;
  #sequence = 0;
  #state: 'joining' | 'used' | 'ended' = 'joining';

  constructor(connection: HolderConnection, session: LocalSession, name: string) {
    const { socket } = connection;
    this.#connection = connection;
    this.#session = session;
    this.#name = name;
    readLines(
      socket,
      (message) => this.#take(message as Answer | Notice),
      () => Number.POSITIVE_INFINITY,
    );
    this.ended = new Promise((resolve) => {
      socket.once('close', () => {
        this.#end();
        resolve();
      });
    });
  }

  /**
   * Resolves when the host is ready, however long it has to check its files. Rejects if it refuses this process,
   * or with the error of `silent` if it does not answer for `silenceMs`.
   */
  async join(hello: Omit<Hello, 'secret'>, silenceMs: number, silent: () => Error): Promise<void> {
    const welcome = new Promise<true>((resolve) => {
      this.#welcomed = () => resolve(true);
    });
    const { secret } = this.#connection.holder;
    const inTime = (answer: Promise<unknown>): Promise<unknown> =>
      // If this thread has stood still, the answer may be in the socket when the time is up.
      withTimeout(systemClock, answer, silenceMs, silent).catch(() =>
        withTimeout(systemClock, answer, 10, silent),
      );
    await inTime(this.ask('hello', { ...hello, secret }));
    for (;;) {
      const next = new Promise<false>((resolve) => systemClock.schedule(silenceMs / 4, () => resolve(false)));
      if (await Promise.race([welcome, this.ended, next])) return;
      await inTime(this.ask('ping'));
    }
  }

  /** Links the session to the brokers. */
  use(): void {
    if (this.#state === 'joining') this.#state = 'used';
    this.#callBrokers();
  }

  ask(name: string, argument?: unknown): Promise<unknown> {
    if (this.#state === 'ended') return Promise.reject(new HostEnded());
    const sequence = ++this.#sequence;
    this.#connection.socket.write(encodeLine({ sequence, name, argument }));
    return new Promise((resolve, reject) => this.#asked.set(sequence, { resolve, reject }));
  }

  /** Lets the brokers read what was sent, which matters for records with acks 0. Then disconnects. */
  async close(): Promise<void> {
    this.#brokers = [];
    const closed = Array.from(this.#sockets.values(), ({ socket }) => {
      return new Promise((resolve) => socket.end().once('close', resolve));
    });
    await withTimeout(systemClock, Promise.all(closed), LINGER_MS, () => new HostEnded()).catch(
      () => undefined,
    );
    this.#connection.socket.destroy();
    this.#end();
  }

  #take(message: Answer | Notice): void {
    if ('notice' in message) {
      this.#notice(message);
      return;
    }
    const { sequence, value, error } = message;
    const asked = this.#asked.get(sequence);
    this.#asked.delete(sequence);
    if (error === undefined) {
      asked?.resolve(value);
      return;
    }
    // The code may be one of Node.js, or of a later version.
    const code = Object.hasOwn(errorCodes, error.code) ? error.code : 'UNKNOWN_SERVER_ERROR';
    asked?.reject(new TidemarkError(code, error.message));
  }

  /** Ignores unknown notices, so that a later version may add some. */
  #notice({ notice, argument }: Notice): void {
    if (notice === 'welcome') {
      const { clusterId, topics, brokers, processes } = argument as Welcome;
      for (const topic of topics) this.topics.set(topic.name, topic);
      this.clusterId = clusterId;
      this.#brokers = brokers;
      this.processes = processes;
      this.#welcomed();
    } else if (notice === 'topics') {
      const { changed, removed } = argument as TopicNotice;
      for (const change of changed)
        this.topics.set(change.name, withChange(this.topics.get(change.name), change));
      for (const name of removed) this.topics.delete(name);
      if (this.#state === 'used') this.#session.topicsChanged();
    } else if (notice === 'brokers') {
      this.#brokers = argument as ListeningBroker[];
      this.#callBrokers();
    } else if (notice === 'broker') {
      const { what, broker, incarnation, message } = argument as BrokerEvent;
      if (what === 'hangs' && this.#sockets.get(broker)?.incarnation === incarnation)
        this.#session.giveUpOn(broker, new Error(message));
    } else if (notice === 'processes') this.processes = argument as Processes;
  }

  /** Never closes a socket: the broker would take this process for dead, and give its jobs to others. */
  readonly #callBrokers = (): void => {
    if (this.#state !== 'used') return;
    for (const broker of this.#brokers) if (!this.#sockets.has(broker.broker)) this.#call(broker);
  };

  #call({ broker, incarnation, rack }: ListeningBroker): void {
    const session = this.#session;
    const { holder, brokerSocket } = this.#connection;
    const socket = connectTo(brokerSocket(incarnation));
    const pipe = new SocketPipe(socket, {
      changed: () => session.pump(link),
      sent: () => session.engaged(),
      closed: () => {
        if (this.#state === 'ended') return;
        this.#sockets.delete(broker);
        session.dropLink(broker);
        const isReplaced = this.#brokers.some(
          (each) => each.broker === broker && each.incarnation !== incarnation,
        );
        systemClock.schedule(isReplaced ? 0 : CALL_AGAIN_MS, this.#callBrokers);
      },
    });
    const checksums = {
      crc32c: (at: number, length: number) => crc32c(pipe.outgoing.bytes.subarray(at, at + length)),
    };
    const link = new BrokerLink(broker, pipe, checksums, nowMs);
    this.#sockets.set(broker, { incarnation, socket });
    pipe.greet(`${holder.secret} ${this.#name}`);
    session.addLink(link, rack, ` It runs in ${describeHolder(holder)}. Is that paused?`);
  }

  #end(): void {
    if (this.#state === 'ended') return;
    this.#state = 'ended';
    for (const [broker, { socket }] of this.#sockets) {
      socket.destroy();
      this.#session.dropLink(broker);
    }
    this.#sockets.clear();
    for (const { reject } of this.#asked.values()) reject(new HostEnded());
    this.#asked.clear();
  }
}
