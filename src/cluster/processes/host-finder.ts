import { join } from 'node:path';
import { requestAbortedError } from '../../engine/client/common-errors.ts';
import { diskErrorOf, HostWatch } from '../../engine/client/host-watch.ts';
import { LocalSession } from '../../engine/client/local/local-session.ts';
import type { ClientMetadata } from '../../engine/client/session.ts';
import { reportUnhandled, TidemarkError } from '../../engine/common/errors.ts';
import { log } from '../../engine/common/observers.ts';
import type { Processes, ProcessInfo } from '../../engine/common/status-types.ts';
import type { Durability } from '../../engine/common/types.ts';
import { isInternalTopic } from '../../engine/core/coordinator-partition.ts';
import { readClusterFile } from '../../engine/data-directory/cluster-file.ts';
import { requireAccess } from '../../engine/data-directory/data-directory.ts';
import {
  directoryError,
  invalidDirectoryError,
  isDirectory,
} from '../../engine/data-directory/directory-layout.ts';
import {
  connectToHolder,
  describeHolder,
  type HolderConnection,
  LockTakenError,
  lockHolder,
  NotOwnerError,
  readHolder,
  unreachableReason,
} from '../../engine/data-directory/directory-lock.ts';
import {
  isElsewhere,
  LOCK_NAME,
  type LockSnapshot,
  readLock,
} from '../../engine/data-directory/lock-holder.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { requireWorkingDirectory } from '../../engine/platform/deployment.ts';
import { loadKernels } from '../../engine/platform/file-cache.ts';
import { newUuid } from '../../engine/platform/random.ts';
import { pause, withResponseTimeout } from '../../engine/platform/timers.ts';
import type { NewProducer, TopicInfo } from '../../engine/shared/client-messages.ts';
import { logWarning } from '../../monitor/event-log.ts';
import { Cluster } from '../cluster.ts';
import { type ClusterOptions, checkedOptions } from '../cluster-options.ts';
import { keepThreadCode } from '../host-code.ts';
import { describeThisProcess, PROTOCOL } from './host-protocol.ts';
import { type Host, HostEnded, RemoteHost } from './remote-host.ts';

/** The interval for polling the lock doubles from the minimum to the maximum. */
const MIN_POLL_INTERVAL_MS = 5;
const MAX_POLL_INTERVAL_MS = 250;
/** How long to wait after a failed takeover, so that another process has a chance to become the host. */
const TAKEOVER_BACKOFF_MS = 1_000;
/** After this long without a host, a warning explains why calls are waiting. */
const WARN_AFTER_MS = 3_000;
/** Errors suggest stopping a silent host only after this long, because a healthy takeover can take a few seconds. */
const SUGGEST_STOP_AFTER_MS = 5_000;
/**
 * close() stops waiting for an unresponsive host after this fraction of hostTimeoutMs. The rest of the timeout is left
 * for the final steps of the close.
 */
const CLOSE_SILENCE_SHARE = 0.8;

export interface FinderSettings {
  /** The real path of the data directory. */
  readonly path: string;
  /**
   * When this thread may become the host. With 'at first', it may do so only if there is no host when it opens the
   * directory, and it never takes over later.
   */
  readonly hosts: 'always' | 'at first' | 'never';
  /** The cluster options to use as the host. */
  readonly cluster: ClusterOptions;
  readonly durability: Durability | undefined;
  readonly hostTimeoutMs: number;
  readonly deliveryTimeoutMs: number;
  readonly rack: string | undefined;
  /** Tells the user what to do if there is no host and this process may not become one. */
  readonly hint: string;
}

/**
 * Keeps a session connected to a host. It connects to the process that holds the directory's lock, or acquires the lock
 * and becomes the host itself. It repeats this whenever the host exits. To producers, consumers and workers, a takeover
 * looks like a broker restart: their links to the brokers fail and are replaced.
 */
export class HostFinder implements ClientMetadata {
  readonly session: LocalSession;
  readonly #settings: FinderSettings;
  /** Identifies this client's workers and consumers to the brokers. The name stays the same when the host changes. */
  readonly #name = `${process.pid} ${newUuid()}`;
  #host: Host | undefined;
  /** The host's topics. While there is no host, the last known topics, marked as unavailable. */
  #topics: ReadonlyMap<string, TopicInfo> = new Map();
  /** Undefined until the first host is found. */
  #clusterId: string | undefined;
  #noHostReason = '';
  /** A host with which the handshake is still in progress. */
  #joining: RemoteHost | undefined;
  /** The latest attempt of #findNext() to connect or take over, which may still be starting a cluster. */
  #attempt: Promise<unknown> = Promise.resolve();
  /** The callbacks that wake the requests that are waiting for a host. */
  readonly #waiting = new Set<() => void>();

  private constructor(settings: FinderSettings) {
    this.#settings = settings;
    this.session = new LocalSession(this, settings.deliveryTimeoutMs, settings.rack);
    const maxSilenceMs = Math.ceil(settings.hostTimeoutMs * CLOSE_SILENCE_SHARE);
    this.session.watch = this.#watch(maxSilenceMs, (forMs) => this.#timeoutError(forMs));
  }

  /** Creates a finder. Resolves once it has connected to a host, or has become the host. */
  static async open(settings: FinderSettings): Promise<HostFinder> {
    loadKernels();
    if (settings.hosts === 'always') {
      keepThreadCode();
      if (settings.cluster.http) await Cluster.loadHttpServer();
    }
    const finder = new HostFinder(settings);
    finder.session.hold();
    try {
      await finder.#findFirst();
      return finder;
    } catch (error) {
      await finder.session.close('client');
      throw error;
    } finally {
      finder.session.release();
    }
  }

  get isHost(): boolean {
    return this.#host !== undefined && !(this.#host instanceof RemoteHost);
  }

  processes(): Processes | undefined {
    return this.#host?.processes;
  }

  known(name: string): TopicInfo | undefined {
    return this.#topics.get(name);
  }

  find(name: string): Promise<TopicInfo | undefined> {
    return this.#requestTopic('topic', name);
  }

  provide(name: string): Promise<TopicInfo | undefined> {
    return this.#requestTopic('provide', name);
  }

  async names(): Promise<readonly string[]> {
    return [...this.#topics.keys()].filter((name) => !isInternalTopic(name)).sort();
  }

  newProducerId(): Promise<NewProducer> {
    return this.request((host) => host.request('producer-id'));
  }

  /** Sends a request to the host, and retries with the next host if this one exits before it responds. */
  request<T>(
    send: (host: Host, isRetry: boolean) => Promise<T>,
    limitMs = this.#settings.deliveryTimeoutMs,
  ): Promise<T> {
    let isTimedOut = false;
    const retry = async (): Promise<T> => {
      for (let isRetry = false; ; ) {
        if (!this.session.isOpen || isTimedOut) throw requestAbortedError('client');
        const host = this.#host;
        try {
          if (host !== undefined) return await send(host, isRetry);
        } catch (error) {
          if (!(error instanceof HostEnded)) throw error;
          isRetry = true;
        }
        if (this.#host === host && this.session.isOpen)
          await new Promise<void>((wake) => this.#waiting.add(wake));
      }
    };
    return withResponseTimeout(systemClock, retry(), limitMs, () => {
      isTimedOut = true;
      this.#wake();
      return this.#timeoutError(limitMs);
    });
  }

  /**
   * Disconnects from the host. If this thread is the host, stops the brokers instead, so that another process can take
   * over. Call this after the session has closed.
   */
  async close(): Promise<void> {
    this.#wake();
    await this.#joining?.close();
    // A takeover in progress cannot be interrupted, so wait for it, and then close the cluster that it started. If the
    // deadline passes first, that cluster is still closed in the background.
    const closed = this.#attempt.then(() => this.#host?.close(this.session.watch?.isSilent));
    await this.session.deadline.waitForFiles(closed);
  }

  #watch(maxSilenceMs: number, error: (forMs: number) => TidemarkError): HostWatch {
    const ping = async (): Promise<TidemarkError | undefined> => {
      // During the handshake, ignore a disk problem in the response. A host with a full disk still accepts processes.
      if (this.#joining !== undefined) return void (await this.#joining.ping());
      if (this.#host === undefined) throw new HostEnded();
      return diskErrorOf(await this.#host.request('ping'));
    };
    const { path, deliveryTimeoutMs } = this.#settings;
    const host = { ping, isRunning: watchTouches(path), error };
    return new HostWatch(systemClock, host, maxSilenceMs, deliveryTimeoutMs);
  }

  #timeoutError(forMs: number): TidemarkError {
    if (this.#host === undefined) return unavailable(this.#noHostReason);
    const name = `the process with pid ${this.#host.processes.host.pid}`;
    return unavailable(unresponsiveMessage(this.#settings.path, name, forMs));
  }

  async #requestTopic(method: 'topic' | 'provide', name: string): Promise<TopicInfo | undefined> {
    const { topic } = await this.request((host) => host.request(method, name));
    // Prefer the cached topic: a notification that arrived together with the response may be newer.
    return topic && (this.known(name) ?? topic);
  }

  async #findFirst(): Promise<void> {
    // Only the pauses between attempts count toward the timeout. An attempt itself may take longer, because it waits
    // for a host that is starting or closing for as long as that host responds.
    let remainingMs = this.#settings.hostTimeoutMs;
    for (let pauseMs = MIN_POLL_INTERVAL_MS; ; pauseMs = Math.min(2 * pauseMs, MAX_POLL_INTERVAL_MS)) {
      const reason = await this.#tryOnce();
      if (reason === undefined) return;
      if (remainingMs <= 0) throw reason;
      remainingMs -= pauseMs;
      await pause(systemClock, pauseMs);
    }
  }

  /**
   * Looks for a new host after the previous host has exited, until it finds one or the client closes. Meanwhile, each
   * of the client's calls waits until its own timeout.
   */
  async #findNext(previous: ProcessInfo): Promise<void> {
    this.#host = undefined;
    if (!this.session.isOpen) return;
    this.#noHostReason = '';
    this.#markUnavailable(
      `The host of ${this.#settings.path} has exited, and no process has taken over yet.`,
    );
    let warned = '';
    let waitedMs = 0;
    let hasFailed = false;
    for (
      let pauseMs = MIN_POLL_INTERVAL_MS;
      this.session.isOpen;
      pauseMs = Math.min(2 * pauseMs, MAX_POLL_INTERVAL_MS)
    ) {
      const attempt = this.#tryOnce().catch((error: Error) => {
        pauseMs = TAKEOVER_BACKOFF_MS;
        hasFailed = true;
        return error;
      });
      this.#attempt = attempt;
      const message = (await attempt)?.message;
      if (this.isHost)
        log(
          this.#settings.cluster.logger,
          'info',
          { event: 'takeover', processId: previous.pid },
          `This process has taken over ${this.#settings.path} from ${previous.program} (pid ${previous.pid}).`,
        );
      if (message === undefined || !this.session.isOpen) return;
      this.#markUnavailable(message);
      if ((hasFailed || waitedMs >= WARN_AFTER_MS) && message !== warned) {
        warned = message;
        logWarning(this.#settings.cluster.logger, `${message} Calls are waiting for a host.`);
      }
      await pause(systemClock, pauseMs);
      waitedMs += pauseMs;
    }
  }

  /**
   * Makes one attempt to connect to the host or to become the host. Resolves to undefined on success, or to an error if
   * it makes sense to try again soon. Rejects with any other error.
   */
  async #tryOnce(): Promise<TidemarkError | undefined> {
    const { path, hosts, hint } = this.#settings;
    const isFirst = this.#clusterId === undefined;
    const mayHost = hosts === 'always' || (hosts === 'at first' && isFirst);
    if (isDirectory(path)) {
      requireAccess(path);
      const origin = readClusterFile(path);
      if (!isFirst) this.#requireSameCluster(origin?.isBackup ? undefined : origin?.clusterId);
      const connection = await connectToHolder(path).catch((cause) => {
        throw directoryError('used', path, cause);
      });
      if (connection !== undefined) return this.#join(connection);
    } else if (!isFirst) this.#requireSameCluster(undefined);
    else if (!mayHost)
      throw invalidDirectoryError(`The path ${path} is not a directory, or does not exist. ${hint}`);
    if (!this.session.isOpen) return undefined;
    return mayHost ? this.#takeOver(isFirst) : noHost(path, hint);
  }

  /**
   * Throws if the directory no longer holds the cluster that this client first used. The session caches that cluster's
   * topics and producer ids, so it cannot continue with a different cluster.
   */
  #requireSameCluster(clusterId: string | undefined): void {
    if (clusterId === this.#clusterId) return;
    const { path } = this.#settings;
    throw invalidDirectoryError(
      `The directory ${path} was deleted or replaced. Put it back, or restart this process.`,
    );
  }

  async #join(connection: HolderConnection): Promise<TidemarkError | undefined> {
    const { path, durability, hostTimeoutMs } = this.#settings;
    const name = describeHolder(connection.holder);
    const host = new RemoteHost(connection, this.session, this.#name);
    this.#joining = host;
    try {
      this.session.requireOpen();
      const hello = { protocol: PROTOCOL, process: describeThisProcess(), durability };
      const timeoutError = (forMs: number) => unavailable(unresponsiveMessage(path, name, forMs));
      const error = await this.#watch(hostTimeoutMs, timeoutError).wait(host.join(hello));
      if (error !== undefined) throw error;
      if (this.#clusterId !== undefined) this.#requireSameCluster(host.clusterId);
    } catch (error) {
      await host.close();
      if (!(error instanceof HostEnded)) throw error;
      const again = await connectToHolder(path).catch(() => undefined);
      again?.socket.destroy();
      if (again?.holder.token !== connection.holder.token)
        return unavailable(
          `The host of ${path}, ${name}, has exited while this process was connecting to it.`,
        );
      const message = `The data directory ${path} is in use by ${name}, which does not serve other processes. If it is repairing a log, wait until it is done.`;
      return new TidemarkError('DATA_DIRECTORY_LOCKED', message);
    } finally {
      this.#joining = undefined;
    }
    this.#use(host, host.clusterId);
    host.use();
    host.ended.then(() => this.#findNext(host.processes.host)).catch(reportUnhandled);
    return undefined;
  }

  async #takeOver(isFirst: boolean): Promise<TidemarkError | undefined> {
    // A process whose working directory was deleted cannot start brokers, so it must leave the lock to other processes.
    requireWorkingDirectory();
    const options = this.#optionsToHost(isFirst);
    try {
      await this.#startCluster(options, isFirst).catch(async (error) => {
        if (isFirst || error.code !== 'ADDRESS_UNAVAILABLE') throw error;
        // A port is unavailable, so take over without TCP and HTTP. Connected processes need only the local sockets.
        await this.#startCluster({ ...options, listen: false, http: false }, isFirst);
        logWarning(
          this.#settings.cluster.logger,
          `${error.message} This process hosts ${this.#settings.path} without its ports.`,
        );
      });
      return undefined;
    } catch (error) {
      if (error instanceof NotOwnerError) return noHost(this.#settings.path, error.message);
      if (!(error instanceof LockTakenError)) throw error;
      return unavailable(
        `The directory ${this.#settings.path} is locked by ${error.holder}, which does not respond. If it is paused, resume or stop it.`,
      );
    }
  }

  #optionsToHost(isFirst: boolean): ClusterOptions {
    const { path, cluster, durability, deliveryTimeoutMs } = this.#settings;
    return {
      ...cluster,
      dataDir: path,
      // A takeover never lowers the durability, because connected processes may rely on it.
      durability: isFirst || durability === 'fsync' ? durability : undefined,
      deliveryTimeoutMs,
      ref: false,
    };
  }

  async #startCluster(options: ClusterOptions, isFirst: boolean): Promise<void> {
    const checked = checkedOptions(options);
    // In a takeover, ignore the configured brokers and racks, and use those stored in the directory. Brokers may have
    // been added or removed since this process started.
    const coordinator = { ...checked.coordinator, ...(!isFirst && { brokers: undefined, racks: undefined }) };
    const host = await Cluster.host({ ...checked, coordinator }, this.session);
    this.#use(host, host.clusterId);
  }

  #use(host: Host, clusterId: string): void {
    this.#host = host;
    this.#clusterId = clusterId;
    this.#topics = host.topics;
    this.session.topicsChanged();
    this.#wake();
  }

  #markUnavailable(message: string): void {
    if (message === this.#noHostReason) return;
    this.#noHostReason = message;
    const topics = new Map<string, TopicInfo>();
    for (const [name, topic] of this.#topics) {
      // Drop each partition's `failure`, such as a full disk, because it would make calls fail immediately. Calls
      // should wait for the next host, which may not have that problem.
      const partitions = topic.partitions.map(({ failure: _, ...info }) => ({
        ...info,
        unavailable: message,
      }));
      topics.set(name, { ...topic, partitions });
    }
    this.#topics = topics;
    this.session.topicsChanged();
  }

  #wake(): void {
    for (const wake of this.#waiting) wake();
    this.#waiting.clear();
  }
}

/**
 * Returns a function that tells whether the host has updated the lock file's timestamp since the previous call. The
 * broker threads update it even while the host's main thread is busy, but not while the whole process is paused.
 */
function watchTouches(path: string): () => boolean {
  let last: LockSnapshot | undefined;
  return () => {
    const before = last;
    try {
      last = readLock(join(path, LOCK_NAME));
    } catch {
      return false;
    }
    return last?.text === before?.text && last?.touchedMs !== before?.touchedMs;
  };
}

/** Explains why this process, which may not become the host itself, has found no host. */
async function noHost(path: string, hint: string): Promise<TidemarkError> {
  const holder = readHolder(path);
  // A holder on this machine has exited if its socket does not respond. One without a socket may still be running.
  const mayBeRunning =
    holder !== undefined &&
    (isElsewhere(holder) || (holder.socket === '' && (await lockHolder(path).catch(() => holder))));
  if (!mayBeRunning) return unavailable(`No process hosts the directory ${path}. ${hint}`);
  return unavailable(
    `The directory ${path} is locked by ${describeHolder(holder)}. ${unreachableReason(holder)}`,
  );
}

function unresponsiveMessage(path: string, host: string, forMs: number): string {
  const message = `The host of ${path}, ${host}, has not responded for ${forMs} ms.`;
  if (forMs < SUGGEST_STOP_AFTER_MS) return `${message} It may be busy, or still starting.`;
  return `${message} It may be paused, or its main thread may be blocked. Resume or stop it: no process takes over from a host that is alive.`;
}

function unavailable(message: string): TidemarkError {
  return new TidemarkError('HOST_UNAVAILABLE', message);
}
