import type { Socket } from 'node:net';
import { TidemarkError } from '../../engine/common/errors.ts';
import { MAX_HELLO_BYTES, MAX_HOST_MESSAGE_BYTES } from '../../engine/common/limits.ts';
import type { Processes, ProcessInfo } from '../../engine/common/status-types.ts';
import type { Durability } from '../../engine/common/types.ts';
import type { ClusterListener } from '../../engine/coordinator/cluster-listener.ts';
import type { Coordinator } from '../../engine/coordinator/coordinator.ts';
import type { DataDirectory } from '../../engine/data-directory/data-directory.ts';
import type { HostSocket } from '../../engine/data-directory/directory-lock.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import {
  describeThisProcess,
  encodeLine,
  type Hello,
  type ListeningBroker,
  PROTOCOL,
  type Question,
  readLines,
  type Welcome,
} from './host-protocol.ts';

/** How long the first process waits for a broker that hangs. It gets that broker's socket later. */
const LISTEN_PATIENCE_MS = 2_000;
const LISTEN_AGAIN_MS = 1_000;

/** A cluster that is ready for other processes. */
interface Served {
  readonly coordinator: Coordinator;
  answer(name: string, argument: unknown): unknown;
}

/**
 * The host's side: lets other processes in, tells them of topics and brokers, and answers their questions. It
 * begins as soon as the lock is taken, so that they can tell a long recovery from a host that does not answer.
 */
export class ProcessServer implements ClusterListener {
  /** Read at the start, because a deploy may replace the package's files later. */
  readonly #self = describeThisProcess();
  readonly #hostSocket: HostSocket | undefined;
  readonly #path: string | undefined;
  readonly #durability: Durability;
  /** Processes that have said hello, and wait for their welcome. */
  readonly #waiting = new Map<Socket, ProcessInfo>();
  readonly #connected = new Map<Socket, ProcessInfo>();
  readonly #brokers = new Map<number, ListeningBroker>();
  #served: Served | undefined;
  /** Set when the first process comes. Until then the brokers open no socket. */
  #listening: Promise<unknown> | undefined;
  #isClosed = false;

  /** Without a host socket, the cluster has no directory that others could share. */
  constructor(directory: Pick<DataDirectory, 'hostSocket' | 'path'>, durability: Durability) {
    this.#hostSocket = directory.hostSocket;
    this.#path = directory.path;
    this.#durability = durability;
    this.#hostSocket?.serve((socket) => this.#accept(socket));
  }

  get processes(): Processes {
    return { host: this.#self, connected: [...this.#connected.values()] };
  }

  /** Welcomes the processes, now and later. */
  serve(served: Served): void {
    this.#served = served;
    served.coordinator.addListener(this);
    void this.#welcome();
  }

  notify(notice: string, argument: unknown): void {
    if (this.#connected.size === 0 || this.#isClosed) return;
    const line = encodeLine({ notice, argument });
    for (const socket of this.#connected.keys()) send(socket, line);
  }

  /**
   * Answers no more questions, because the errors of a closing cluster are of no use to the others. Their
   * connections end with the lock, and they ask the next host.
   */
  close(): void {
    this.#isClosed = true;
  }

  brokerStarted(broker: number): void {
    if (this.#listening !== undefined) void this.#listen(broker);
  }

  brokerEnded(broker: number, incarnation: number): void {
    if (this.#brokers.get(broker)?.incarnation !== incarnation) return;
    this.#brokers.delete(broker);
    this.notify('brokers', [...this.#brokers.values()]);
  }

  #accept(socket: Socket): void {
    const isKnown = (): boolean => this.#waiting.has(socket) || this.#connected.has(socket);
    const take = (message: object): void => {
      const question = message as Question;
      if (isKnown()) void this.#answer(socket, question, () => this.#ask(question));
      else void this.#answer(socket, question, () => this.#greet(socket, question));
    };
    readLines(socket, take, () => (isKnown() ? MAX_HOST_MESSAGE_BYTES : MAX_HELLO_BYTES));
    socket.on('close', () => {
      this.#waiting.delete(socket);
      if (this.#connected.delete(socket)) this.notify('processes', this.processes);
    });
  }

  async #answer(socket: Socket, { sequence, name }: Question, answer: () => unknown): Promise<void> {
    // A host that takes long to close its files still shows that it is alive.
    const isServed = (): boolean => !this.#isClosed || name === 'hello' || name === 'ping';
    if (!isServed()) return;
    let line: string;
    try {
      line = encodeLine({ sequence, value: await answer() });
    } catch (cause) {
      const { code = 'UNKNOWN_SERVER_ERROR', message } = cause as TidemarkError;
      line = encodeLine({ sequence, error: { code, message } });
    }
    if (isServed()) send(socket, line);
  }

  #ask({ name, argument }: Question): unknown {
    return name === 'ping' ? undefined : this.#served?.answer(name, argument);
  }

  /** Throws if the process cannot use this host. */
  #greet(socket: Socket, { name, argument }: Question): void {
    const hello = argument as Hello | undefined;
    if (name !== 'hello' || hello === undefined || hello.secret !== this.#hostSocket?.secret) {
      socket.destroy();
      return;
    }
    const host = this.#self;
    const where = `The host of ${this.#path} (${host.program}, pid ${host.pid})`;
    if (hello.protocol !== PROTOCOL) {
      throw new TidemarkError(
        'UNSUPPORTED',
        `${where} runs Tidemark ${host.version}, and cannot serve version ${hello.process.version}. Stop all processes of the older version, and start them with the newer one.`,
      );
    }
    if (hello.durability === 'fsync' && this.#durability !== 'fsync') {
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `${where} runs with durability '${this.#durability}', and this process asks for 'fsync'. Stop all processes, and start them with the same durability.`,
      );
    }
    this.#waiting.set(socket, hello.process);
    void this.#welcome();
  }

  async #welcome(): Promise<void> {
    if (this.#served === undefined || this.#waiting.size === 0) return;
    const { clusterId, topics, brokers } = this.#served.coordinator;
    this.#listening ??= Promise.race([
      Promise.all(brokers.all.map(({ handle }) => this.#listen(handle.id))),
      pause(systemClock, LISTEN_PATIENCE_MS),
    ]);
    await this.#listening;
    if (this.#waiting.size === 0 || this.#isClosed) return;
    const joined = [...this.#waiting];
    this.#waiting.clear();
    const processes = this.processes;
    const all = { ...processes, connected: [...processes.connected, ...joined.map(([, info]) => info)] };
    this.notify('processes', all);
    const welcome: Welcome = {
      clusterId,
      topics: [...topics.values()],
      brokers: [...this.#brokers.values()],
      processes: all,
    };
    const line = encodeLine({ notice: 'welcome', argument: welcome });
    for (const [socket, info] of joined) {
      this.#connected.set(socket, info);
      send(socket, line);
    }
  }

  /** Lets a broker open its socket, and announces it. Tries again for as long as this incarnation runs. */
  async #listen(broker: number): Promise<void> {
    const { coordinator } = this.#served as Served;
    const { secret, brokerSocket } = this.#hostSocket as HostSocket;
    const handle = coordinator.brokers.find(broker)?.handle;
    for (let tries = 1; handle?.hasEnded === false && !this.#isClosed; tries++) {
      const { incarnation } = handle;
      const request = { type: 'listen-for-processes', path: brokerSocket(incarnation), secret } as const;
      try {
        await handle.request(request, Number.POSITIVE_INFINITY);
        this.#brokers.set(broker, { broker, incarnation, rack: coordinator.rackOf(broker) });
        this.notify('brokers', [...this.#brokers.values()]);
        return;
      } catch (error) {
        const sentence = `Broker ${broker} cannot open its socket for other processes, and goes on trying: ${(error as Error).message}`;
        if (tries === 1 && !handle.hasEnded) coordinator.warn(sentence);
        await pause(systemClock, LISTEN_AGAIN_MS);
      }
    }
  }
}

function send(socket: Socket, line: string): void {
  // A process that is paused reads nothing. It connects again when it wakes up.
  if (socket.writableLength > MAX_HOST_MESSAGE_BYTES) socket.destroy();
  else if (socket.writable) socket.write(line);
}
