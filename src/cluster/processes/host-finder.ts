import { cutOffError } from '../../engine/client/common-errors.ts';
import { LocalSession } from '../../engine/client/local/local-session.ts';
import type { ClientMetadata } from '../../engine/client/session.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { findKernels, packageFile, packageVersion } from '../../engine/common/package-files.ts';
import type { Processes } from '../../engine/common/status-types.ts';
import type { Durability } from '../../engine/common/types.ts';
import { isInternalTopic } from '../../engine/core/coordinator-partition.ts';
import {
  openDataDirectory,
  readClusterFile,
  readIfExists,
  requireAccess,
} from '../../engine/data-directory/data-directory.ts';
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
  readHolder,
  unreachableReason,
} from '../../engine/data-directory/directory-lock.ts';
import { readSettings } from '../../engine/data-directory/host-settings.ts';
import { isElsewhere } from '../../engine/data-directory/lock-holder.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { newUuid } from '../../engine/platform/random.ts';
import { pause, withTimeout } from '../../engine/platform/timers.ts';
import type { NewProducer, TopicAnswer, TopicInfo } from '../../engine/shared/client-messages.ts';
import { Cluster } from '../cluster.ts';
import { type ClusterOptions, checkedOptions } from '../cluster-options.ts';
import { describeThisProcess, PROTOCOL } from './host-protocol.ts';
import { type Host, HostEnded, RemoteHost } from './remote-host.ts';

/** The pause between two looks at the lock doubles from the first to the last. */
const LOOK_FIRST_MS = 5;
const LOOK_LAST_MS = 250;
/** The pause after a takeover has failed. Other processes have their turn meanwhile. */
const FAILED_PAUSE_MS = 1_000;
/** After this time without a host, a warning says why calls wait. */
const WARN_AFTER_MS = 3_000;

export interface FinderSettings {
  /** The absolute path of the data directory. */
  readonly path: string;
  /** When this thread may run the brokers. 'at first': if it finds no host, but not after a host has gone. */
  readonly hosts: 'always' | 'at first' | 'never';
  /** The options of its cluster then. */
  readonly cluster: ClusterOptions;
  readonly durability: Durability | undefined;
  readonly hostTimeoutMs: number;
  readonly deliveryTimeoutMs: number;
  readonly rack: string | undefined;
  /** What to do if no process hosts the directory, and this one may not. */
  readonly advice: string;
}

/**
 * Gives a session a host for as long as it is open. It connects to the holder of the directory's lock, or takes the
 * lock and hosts. When the host has gone, it does the same again. Producers, consumers and workers see only what
 * they see when a broker restarts: their links fail, and new ones come.
 */
export class HostFinder implements ClientMetadata {
  readonly session: LocalSession;
  readonly #settings: FinderSettings;
  readonly #name = `${process.pid} ${newUuid()}`;
  #host: Host | undefined;
  /** The topics of the host. Without a host, those of the last one, marked as unavailable. */
  #topics: ReadonlyMap<string, TopicInfo> = new Map();
  /** Undefined until the first host was found. */
  #clusterId: string | undefined;
  /** Why there is no host at the moment. */
  #absence = '';
  /** A host that has not welcomed this process yet. */
  #joining: RemoteHost | undefined;
  /** The present step of the search, which may be the start of a cluster. */
  #attempt: Promise<unknown> = Promise.resolve();
  /** How much longer a closing client waits for a missing host. */
  #patienceMs = Number.POSITIVE_INFINITY;
  #cancelLimit: (() => void) | undefined;
  /** Wakes the questions that wait for a host. */
  readonly #waiting = new Set<() => void>();

  private constructor(settings: FinderSettings) {
    this.#settings = settings;
    this.session = new LocalSession(this, settings, settings.rack);
  }

  /** Resolves when there is a host. */
  static async open(settings: FinderSettings): Promise<HostFinder> {
    findKernels();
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
    return this.#askForTopic('topic', name);
  }

  provide(name: string): Promise<TopicInfo | undefined> {
    return this.#askForTopic('provide', name);
  }

  async names(): Promise<readonly string[]> {
    return [...this.#topics.keys()].filter((name) => !isInternalTopic(name)).sort();
  }

  newProducerId(): Promise<NewProducer> {
    return this.ask((host) => host.ask('producer-id')) as Promise<NewProducer>;
  }

  /** Asks the host, and the next one if that ends before it answers. `isRepeated`: an earlier host was asked. */
  ask<T>(
    question: (host: Host, isRepeated: boolean) => Promise<T>,
    limitMs = this.#settings.deliveryTimeoutMs,
  ): Promise<T> {
    let isLate = false;
    const ask = async (): Promise<T> => {
      for (let isRepeated = false; ; ) {
        if (!this.session.isOpen || isLate) throw cutOffError('client');
        const host = this.#host;
        try {
          if (host !== undefined) return await question(host, isRepeated);
        } catch (error) {
          if (!(error instanceof HostEnded)) throw error;
          isRepeated = true;
        }
        if (this.#host === host && this.session.isOpen)
          await new Promise<void>((wake) => this.#waiting.add(wake));
      }
    };
    return withTimeout(systemClock, ask(), limitMs, () => {
      isLate = true;
      this.#wake();
      if (this.#host === undefined) return unavailable(this.#absence);
      const name = `the process with pid ${this.#host.processes.host.pid}`;
      return unavailable(silence(this.#settings.path, name, limitMs));
    });
  }

  /**
   * Limits how long a close waits for another process: for a missing host as long as opening does, and for any host
   * no longer than `limitMs`. Then the session ends, and fails what is not stored.
   */
  beginClose(limitMs: number | undefined): void {
    this.#patienceMs = Math.min(this.#patienceMs, this.#settings.hostTimeoutMs);
    if (limitMs === undefined) return;
    this.#cancelLimit ??= systemClock.schedule(limitMs, () => this.isHost || this.session.close('client'));
  }

  /** Call it after the session has closed. If this thread hosts, another process takes over afterwards. */
  async close(): Promise<void> {
    this.#cancelLimit?.();
    this.#wake();
    await this.#joining?.close();
    await this.#attempt;
    await this.#host?.close();
  }

  async #askForTopic(question: string, name: string): Promise<TopicInfo | undefined> {
    const { topic } = (await this.ask((host) => host.ask(question, name))) as TopicAnswer;
    // Notices that arrive together with the answer may be newer.
    return topic && (this.known(name) ?? topic);
  }

  async #findFirst(): Promise<void> {
    // Only the pauses count. A host that answers may take longer to start, or to close.
    let leftMs = this.#settings.hostTimeoutMs;
    for (let pauseMs = LOOK_FIRST_MS; ; pauseMs = Math.min(2 * pauseMs, LOOK_LAST_MS)) {
      const reason = await this.#tryOnce();
      if (reason === undefined) return;
      if (leftMs <= 0) throw reason;
      leftMs -= pauseMs;
      await pause(systemClock, pauseMs);
    }
  }

  /** Gives up only when the client closes. Calls wait meanwhile, each for as long as its own time limit allows. */
  async #findNext(): Promise<void> {
    this.#host = undefined;
    if (!this.session.isOpen) return;
    this.#absence = '';
    this.#showAbsence(`The host of ${this.#settings.path} has gone, and no process has taken over yet.`);
    let warned = '';
    let waitedMs = 0;
    for (let pauseMs = LOOK_FIRST_MS; this.session.isOpen; pauseMs = Math.min(2 * pauseMs, LOOK_LAST_MS)) {
      const attempt = this.#tryOnce().catch((error: Error) => {
        pauseMs = FAILED_PAUSE_MS;
        waitedMs += WARN_AFTER_MS;
        return error;
      });
      this.#attempt = attempt;
      const sentence = (await attempt)?.message;
      if (sentence === undefined || !this.session.isOpen) return;
      this.#showAbsence(sentence);
      if (waitedMs >= WARN_AFTER_MS && sentence !== warned) {
        warned = sentence;
        this.#warn(`${sentence} Calls wait meanwhile.`);
      }
      if (this.#patienceMs <= 0) return this.session.close('client', unavailable(sentence));
      await pause(systemClock, pauseMs);
      waitedMs += pauseMs;
      this.#patienceMs -= pauseMs;
    }
  }

  /** Connects or hosts. Resolves to the reason if that may succeed in a moment, and rejects with any other. */
  async #tryOnce(): Promise<TidemarkError | undefined> {
    const { path, hosts, advice } = this.#settings;
    const isFirst = this.#clusterId === undefined;
    const mayHost = hosts === 'always' || (hosts === 'at first' && isFirst);
    if (isDirectory(path)) {
      requireAccess(path);
      const origin = readClusterFile(path);
      if (!isFirst) this.#requireSame(origin?.clusterId);
      const connection = await connectToHolder(path).catch((cause) => {
        throw directoryError('used', path, cause);
      });
      if (connection !== undefined) return this.#join(connection);
    } else if (!isFirst) this.#requireSame(undefined);
    else if (!mayHost)
      throw invalidDirectoryError(`The path ${path} is no directory, or does not exist. ${advice}`);
    if (!this.session.isOpen) return undefined;
    if (!mayHost) return noHost(path, advice);
    if (isFirst || isPackageUnchanged()) return this.#takeOver(isFirst);
    return noHost(
      path,
      'This process cannot, because its files of Tidemark were replaced or removed. Restart it.',
    );
  }

  /** A session knows the topics and producers of one cluster, and cannot go on with another. */
  #requireSame(clusterId: string | undefined): void {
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
      if (connection.holder.secret === '') {
        const sentence = `The data directory ${path} is in use by ${name}, which runs an older Tidemark that does not share it. End that process first.`;
        throw new TidemarkError('DATA_DIRECTORY_LOCKED', sentence);
      }
      const hello = { protocol: PROTOCOL, process: describeThisProcess(), durability };
      await host.join(hello, hostTimeoutMs, () => unavailable(silence(path, name, hostTimeoutMs)));
      if (this.#clusterId !== undefined) this.#requireSame(host.clusterId);
    } catch (error) {
      await host.close();
      if (!(error instanceof HostEnded)) throw error;
      const sentence = `The data directory ${path} is in use by ${name}, which does not serve other processes. If it repairs a log, wait until it is done.`;
      return new TidemarkError('DATA_DIRECTORY_LOCKED', sentence);
    } finally {
      this.#joining = undefined;
    }
    this.#use(host, host.clusterId);
    host.use();
    void host.ended.then(() => this.#findNext());
    return undefined;
  }

  async #takeOver(isFirst: boolean): Promise<TidemarkError | undefined> {
    const options = this.#optionsToHost(isFirst);
    try {
      await this.#startCluster(options).catch(async (error) => {
        if (isFirst || error.code !== 'ADDRESS_UNAVAILABLE') throw error;
        // The processes that share the directory need no port.
        await this.#startCluster({ ...options, listen: false, http: false });
        this.#warn(`${error.message} This process hosts ${this.#settings.path} without its ports.`);
      });
      return undefined;
    } catch (error) {
      if (!(error instanceof LockTakenError)) throw error;
      return unavailable(
        `The directory ${this.#settings.path} is locked by ${error.holder}, which does not answer. If that is paused, let it go on or end it.`,
      );
    }
  }

  /** Options that are not given stay as the last host had them. */
  #optionsToHost(isFirst: boolean): ClusterOptions {
    const { path, cluster, durability, deliveryTimeoutMs } = this.#settings;
    const stored = (isDirectory(path) ? readSettings(path) : {}) as ClusterOptions;
    return {
      ...cluster,
      dataDir: path,
      // Connected processes may rely on the durability of the last host.
      durability: isFirst ? (durability ?? stored.durability) : (stored.durability ?? durability),
      config: cluster.config ?? stored.config,
      controllers: cluster.controllers ?? stored.controllers,
      // Brokers may have been added or removed since this process began.
      ...(!isFirst && { brokers: undefined, racks: undefined }),
      deliveryTimeoutMs,
      ref: false,
      restartBrokers: true,
    };
  }

  async #startCluster(options: ClusterOptions): Promise<void> {
    const checked = checkedOptions(options);
    const { durability, brokers, controllers } = checked.coordinator;
    // The lock comes before any port, because only its winner may have the ports.
    const directory = await openDataDirectory(checked.dataDir, durability, brokers, controllers);
    this.#use(await Cluster.host(checked, directory, this.session), directory.clusterId);
  }

  #use(host: Host, clusterId: string): void {
    this.#host = host;
    this.#clusterId = clusterId;
    this.#topics = host.topics;
    this.session.topicsChanged();
    this.#wake();
  }

  #showAbsence(sentence: string): void {
    if (sentence === this.#absence) return;
    this.#absence = sentence;
    const topics = new Map<string, TopicInfo>();
    for (const [name, topic] of this.#topics) {
      // Without `failure`, calls wait for the next host. It may find room on the disk, for example.
      const partitions = topic.partitions.map(({ failure: _, ...info }) => ({
        ...info,
        unavailable: sentence,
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

  #warn(sentence: string): void {
    const { logger } = this.#settings.cluster;
    if (logger === undefined) process.emitWarning(sentence);
    else logger.warn({ event: 'warning' }, sentence);
  }
}

/** Brokers load their code from the package's files. After a deploy, these may not fit the code that runs here. */
function isPackageUnchanged(): boolean {
  try {
    return JSON.parse(readIfExists(packageFile('tidemark/package.json')) ?? '').version === packageVersion();
  } catch {
    return false;
  }
}

function noHost(path: string, advice: string): TidemarkError {
  const holder = readHolder(path);
  if (holder === undefined || !isElsewhere(holder))
    return unavailable(`No process hosts the directory ${path}. ${advice}`);
  return unavailable(
    `The directory ${path} is locked by ${describeHolder(holder)}. ${unreachableReason(holder)}`,
  );
}

function silence(path: string, host: string, forMs: number): string {
  return `The host of ${path}, ${host}, has not answered for ${forMs} ms. It may be paused, or its main thread may be blocked. Let it go on or end it: no process takes over from a host that is alive.`;
}

function unavailable(sentence: string): TidemarkError {
  return new TidemarkError('HOST_UNAVAILABLE', sentence);
}
