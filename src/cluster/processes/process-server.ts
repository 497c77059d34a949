import type { Socket } from 'node:net';
import { reportUnhandled, TidemarkError } from '../../engine/common/errors.ts';
import { type Logger, log } from '../../engine/common/observers.ts';
import type { Processes, ProcessInfo } from '../../engine/common/status-types.ts';
import type { Durability } from '../../engine/common/types.ts';
import type { ClusterListener } from '../../engine/coordinator/cluster-listener.ts';
import type { Coordinator } from '../../engine/coordinator/coordinator.ts';
import type { DataDirectory } from '../../engine/data-directory/data-directory.ts';
import type { HostSocket } from '../../engine/data-directory/directory-lock.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { UnrefWriter } from '../../engine/platform/local-socket.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { BackupPointRequest } from '../../engine/shared/backup-point.ts';
import { dispatch } from '../../engine/shared/calls.ts';
import type { ClientCalls } from '../calls.ts';
import { MAX_HELLO_BYTES, MAX_HOST_MESSAGE_BYTES } from '../limits.ts';
import {
  describeThisProcess,
  encodeLine,
  type Hello,
  type HostRequest,
  type ListeningBroker,
  PROTOCOL,
  type ProcessNotification,
  readLines,
  type Welcome,
} from './host-protocol.ts';

/**
 * How long the first Welcome waits for the brokers to open their sockets. If a broker takes longer, a later
 * notification announces its socket.
 */
const LISTEN_TIMEOUT_MS = 2_000;
const LISTEN_RETRY_MS = 1_000;

/** A cluster that is ready for other processes. */
interface Served {
  readonly coordinator: Coordinator;
  readonly calls: ClientCalls;
}

/**
 * The host's side of the protocol: accepts other processes, notifies them of topics and brokers, and handles their
 * requests. The server responds even before the brokers have started, so that other processes can tell a long recovery
 * from an unresponsive host.
 */
export class ProcessServer implements ClusterListener {
  /**
   * This process and its version of Tidemark. It is read up front, because a deployment may replace the package later.
   */
  readonly #self = describeThisProcess();
  readonly #hostSocket: HostSocket | undefined;
  readonly #path: string | undefined;
  readonly #durability: Durability;
  readonly #logger: Logger | undefined;
  /** Processes that have sent Hello and wait for Welcome. */
  readonly #waiting = new Map<Socket, ProcessInfo>();
  readonly #connected = new Map<Socket, ProcessInfo>();
  readonly #writers = new Map<Socket, UnrefWriter>();
  readonly #brokers = new Map<number, ListeningBroker>();
  /**
   * Maps the id of each running backup to the socket of the process that makes the backup. If that socket closes, the
   * backup point is released.
   */
  readonly #backups = new Map<string, Socket>();
  #served: Served | undefined;
  /** The wait for the brokers to open their sockets. They open them only when the first process connects. */
  #listening: Promise<unknown> | undefined;
  #isClosed = false;

  /** A temporary or in-memory cluster has no `directory.hostSocket`, so its server accepts no connections. */
  constructor(directory: DataDirectory, logger: Logger | undefined) {
    this.#logger = logger;
    this.#hostSocket = directory.hostSocket;
    this.#path = directory.path;
    this.#durability = directory.durability;
    this.#hostSocket?.serve((socket) => this.#accept(socket));
  }

  get processes(): Processes {
    return { host: this.#self, connected: [...this.#connected.values()] };
  }

  /** Call this when the cluster is ready. Sends a Welcome to each waiting process, and to processes that join later. */
  serve(coordinator: Coordinator, calls: ClientCalls): void {
    this.#served = { coordinator, calls };
    coordinator.addListener(this);
    this.#welcome().catch(reportUnhandled);
  }

  notify(...notification: ProcessNotification): void {
    if (this.#connected.size === 0 || this.#isClosed) return;
    const line = encodeLine({ notification });
    for (const socket of this.#connected.keys()) this.#send(socket, line);
  }

  /**
   * Stops handling requests other than 'hello' and 'ping', because a closing cluster would fail requests that the next
   * host can serve. The connections close when the lock is released, and the other processes then retry with the next
   * host.
   */
  close(): void {
    this.#isClosed = true;
  }

  brokerStarted(broker: number): void {
    if (this.#listening !== undefined) this.#listen(broker).catch(reportUnhandled);
  }

  brokerEnded(broker: number, incarnation: number): void {
    if (this.#brokers.get(broker)?.incarnation !== incarnation) return;
    this.#brokers.delete(broker);
    this.notify('brokers', [...this.#brokers.values()]);
  }

  #accept(socket: Socket): void {
    const isKnown = (): boolean => this.#waiting.has(socket) || this.#connected.has(socket);
    const onMessage = (request: HostRequest): void => {
      const handle = () => (isKnown() ? this.#handle(socket, request) : this.#handleHello(socket, request));
      this.#respond(socket, request, handle).catch(reportUnhandled);
    };
    this.#writers.set(socket, new UnrefWriter(socket));
    readLines(socket, onMessage, () => (isKnown() ? MAX_HOST_MESSAGE_BYTES : MAX_HELLO_BYTES));
    socket.on('close', () => {
      this.#writers.delete(socket);
      this.#waiting.delete(socket);
      for (const [id, owner] of this.#backups)
        if (owner === socket) this.#handle(socket, { name: 'release-backup-point', argument: id });
      const gone = this.#connected.get(socket);
      if (this.#connected.delete(socket)) this.notify('processes', this.processes);
      if (gone === undefined || this.#isClosed) return;
      log(
        this.#logger,
        'info',
        { event: 'disconnected', processId: gone.pid },
        `The process ${gone.program} (pid ${gone.pid}) has ended, or has disconnected from ${this.#path}.`,
      );
    });
  }

  async #respond(socket: Socket, { sequence, name }: HostRequest, handler: () => unknown): Promise<void> {
    // A closing host still responds to 'hello' and 'ping', so that other processes do not think that it is paused.
    const isServed = (): boolean => !this.#isClosed || name === 'hello' || name === 'ping';
    if (!isServed()) return;
    let line: string;
    try {
      line = encodeLine({ sequence, value: await handler() });
    } catch (cause) {
      const { code = 'UNKNOWN_SERVER_ERROR', message } = cause as TidemarkError;
      line = encodeLine({ sequence, error: { code, message } });
    }
    if (isServed()) this.#send(socket, line);
  }

  #handle(socket: Socket, { name, argument }: Omit<HostRequest, 'sequence'>): unknown {
    if (name === 'take-backup-point') this.#backups.set((argument as BackupPointRequest).id, socket);
    if (name === 'release-backup-point') this.#backups.delete(argument as string);
    return this.#served && dispatch(this.#served.calls, name, argument);
  }

  /** Handles the first request of a connection. Throws if the process needs another protocol or a higher durability. */
  #handleHello(socket: Socket, { name, argument }: HostRequest): void {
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
        `${where} runs with durability '${this.#durability}', and this process requires 'fsync'. Stop all processes, and start them with the same durability.`,
      );
    }
    this.#waiting.set(socket, hello.process);
    this.#welcome().catch(reportUnhandled);
  }

  async #welcome(): Promise<void> {
    if (this.#served === undefined || this.#waiting.size === 0) return;
    const { clusterId, topics, brokers } = this.#served.coordinator;
    this.#listening ??= Promise.race([
      Promise.all(brokers.all.map(({ handle }) => this.#listen(handle.id))),
      pause(systemClock, LISTEN_TIMEOUT_MS),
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
    const line = encodeLine({ notification: ['welcome', welcome] });
    for (const [socket, info] of joined) {
      this.#connected.set(socket, info);
      this.#send(socket, line);
    }
  }

  /**
   * Makes a broker open its socket, and announces the socket to the connected processes. Retries until the broker's
   * thread ends or the server closes.
   */
  async #listen(broker: number): Promise<void> {
    const { coordinator } = this.#served as Served;
    const { secret, brokerSocket } = this.#hostSocket as HostSocket;
    const handle = coordinator.brokers.find(broker)?.handle;
    for (let attempts = 1; handle?.hasEnded === false && !this.#isClosed; attempts++) {
      const { incarnation } = handle;
      const request = { type: 'listen-for-processes', path: brokerSocket(incarnation), secret } as const;
      try {
        await handle.request(request, Number.POSITIVE_INFINITY);
        this.#brokers.set(broker, { broker, incarnation, rack: coordinator.rackOf(broker) });
        this.notify('brokers', [...this.#brokers.values()]);
        return;
      } catch (error) {
        const message = `Broker ${broker} cannot open its socket for other processes, and will keep retrying: ${(error as Error).message}`;
        if (attempts === 1 && !handle.hasEnded) coordinator.warn(message);
        await pause(systemClock, LISTEN_RETRY_MS);
      }
    }
  }

  #send(socket: Socket, line: string): void {
    const writer = this.#writers.get(socket);
    // Disconnect a process that has stopped reading, such as a paused one. It reconnects when it resumes.
    if (writer !== undefined && writer.length > MAX_HOST_MESSAGE_BYTES) socket.destroy();
    else writer?.write(line);
  }
}
