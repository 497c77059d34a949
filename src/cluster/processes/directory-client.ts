import { resolve } from 'node:path';
import { type CloseOptions, checkClose } from '../../engine/client/argument-checks.ts';
import type { Session } from '../../engine/client/session.ts';
import { requireInteger, requireOptions, show, TidemarkError } from '../../engine/common/errors.ts';
import {
  DEFAULT_DELIVERY_TIMEOUT_MS,
  DEFAULT_HOST_TIMEOUT_MS,
  REQUEST_GRACE_MS,
} from '../../engine/common/limits.ts';
import type { ClusterStatus } from '../../engine/common/status-types.ts';
import type { Durability } from '../../engine/common/types.ts';
import type { AdminRequest } from '../../engine/shared/admin-requests.ts';
import type { TopicInfo } from '../../engine/shared/client-messages.ts';
import type { Health } from '../../monitor/health.ts';
import type { StorageUse } from '../../monitor/status.ts';
import { Client } from '../client/client.ts';
import { STORE_LIMIT_MS } from '../client/session-users.ts';
import { type ClusterOptions, checkedOptions, directoryPath } from '../cluster-options.ts';
import { type FinderSettings, HostFinder } from './host-finder.ts';

/** Health checks need an answer soon. */
const HEALTH_LIMIT_MS = 2_000;

const HOST_OPTIONS = [
  'brokers',
  'controllers',
  'racks',
  'config',
  'listen',
  'http',
  'logger',
  'registry',
  'onRecovery',
] as const;

/** The options of the cluster, for the time in which this process hosts it. */
export type HostOptions = Pick<
  ClusterOptions,
  'brokers' | 'controllers' | 'racks' | 'config' | 'listen' | 'http' | 'logger' | 'registry' | 'onRecovery'
>;

export interface DirectoryOptions {
  /** The data directory. Any number of processes on one machine can use it. */
  readonly dataDir: string | URL;
  /**
   * Whether this process runs the brokers if no other one does, and takes over when the host has gone. Options of
   * the cluster count as true. Default false.
   */
  readonly host?: boolean | HostOptions;
  /** What an acknowledgement has to mean at least. Default: that of the last host, or 'os' for a new directory. */
  readonly durability?: 'os' | 'fsync';
  /**
   * How long opening waits for a host that is missing or does not answer, and closing for one that is missing.
   * Default 10,000.
   */
  readonly hostTimeoutMs?: number;
  /** How long sends and reads are retried before they fail, also while there is no host. Default 120,000. */
  readonly deliveryTimeoutMs?: number;
}

/** A client of a data directory that several processes may share. It goes on when the host changes. */
export class DirectoryClient extends Client {
  readonly #finder: HostFinder;
  readonly #hostTimeoutMs: number;

  private constructor(finder: HostFinder, { path, hostTimeoutMs }: FinderSettings) {
    super(finder.session, (request) => administer(finder, request));
    this.#finder = finder;
    this.#hostTimeoutMs = hostTimeoutMs;
    finder.session.named = namedIn(path);
  }

  /** @internal */
  static async open(settings: FinderSettings): Promise<DirectoryClient> {
    return new DirectoryClient(await HostFinder.open(settings), settings);
  }

  /** Whether this client runs the brokers at the moment. */
  get isHost(): boolean {
    return this.#finder.isHost;
  }

  /** The brokers, topics and processes, as the host sees them. */
  status(): Promise<ClusterStatus> {
    return this.#ask('status', this.#hostTimeoutMs) as Promise<ClusterStatus>;
  }

  /** Asks the host whether the cluster works. Without a host that answers, it is live and not ready. */
  async health(): Promise<Health> {
    try {
      return (await this.#ask('health', HEALTH_LIMIT_MS)) as Health;
    } catch (error) {
      const failed = { ok: false, problems: [(error as Error).message] };
      const live = (error as TidemarkError).code === 'HOST_UNAVAILABLE' ? { ok: true, problems: [] } : failed;
      return { live, ready: failed, processes: this.#finder.processes() };
    }
  }

  /**
   * Waits for handlers, flushes the producers, and disconnects. If this client hosts, another process takes over. It
   * waits for a missing host for no longer than `hostTimeoutMs`.
   */
  override close(options: CloseOptions = {}): Promise<void> {
    this.beginClose(options);
    return super.close(options);
  }

  /**
   * Call it when the last queue begins to close, and close() afterwards.
   *
   * @internal
   */
  beginClose(options: CloseOptions): void {
    const timeoutMs = checkClose(options);
    this.#finder.beginClose(options.timeoutMs === undefined ? undefined : timeoutMs + STORE_LIMIT_MS);
  }

  /** @internal */
  storage(): Promise<StorageUse> {
    return this.#ask('storage', this.#hostTimeoutMs) as Promise<StorageUse>;
  }

  protected override leave(): Promise<void> {
    return this.#finder.close();
  }

  async #ask(name: string, limitMs: number): Promise<unknown> {
    this.#finder.session.requireOpen();
    return this.#finder.ask((host) => host.ask(name), limitMs);
  }
}

/**
 * Checks the options, all of them now: this process may become the host much later.
 *
 * @internal
 */
export function checkDirectoryOptions(options: DirectoryOptions, rack?: string): FinderSettings {
  const { host = false, hostTimeoutMs = DEFAULT_HOST_TIMEOUT_MS } = options;
  const { deliveryTimeoutMs = DEFAULT_DELIVERY_TIMEOUT_MS } = options;
  const path = resolve(directoryPath(options.dataDir));
  if (typeof host !== 'boolean' && (typeof host !== 'object' || host === null)) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `host says whether this process may run the brokers: true, false, or their options, such as { brokers: 3 }; got ${show(host)}.`,
    );
  }
  const cluster = typeof host === 'boolean' ? {} : host;
  requireOptions('host', cluster, HOST_OPTIONS, { durability: 'Give it beside host.' });
  const durability: Durability | undefined = options.durability;
  checkedOptions({ ...cluster, dataDir: path, durability, deliveryTimeoutMs });
  requireInteger('hostTimeoutMs', hostTimeoutMs, 1, 2 ** 31 - 1);
  const hosts = host === false ? 'never' : 'always';
  const advice = 'Start the application that uses it, or let this process host it with host: true.';
  return { path, hosts, cluster, durability, hostTimeoutMs, deliveryTimeoutMs, rack, advice };
}

/** Sends the request again if a host ends before it answers, unless that host has made the change. */
async function administer(finder: HostFinder, request: AdminRequest): Promise<unknown> {
  finder.session.requireOpen();
  const limitMs = 'timeoutMs' in request ? request.timeoutMs + 2 * REQUEST_GRACE_MS : undefined;
  let before: TopicInfo | undefined;
  return finder.ask(async (host, isRepeated) => {
    const topic = 'name' in request ? host.topics.get(request.name) : undefined;
    if (!isRepeated) before = topic;
    else if (isDone(request, before, topic)) return undefined;
    return host.ask('admin', request);
  }, limitMs);
}

/** Whether a topic has changed as a request says. Other requests are always sent again. */
function isDone(request: AdminRequest, before: TopicInfo | undefined, now: TopicInfo | undefined): boolean {
  switch (request.type) {
    case 'create-topic':
      return before === undefined && now !== undefined;
    case 'delete-topic':
      return before !== undefined && now?.topicId !== before.topicId;
    case 'create-partitions':
      return before?.partitions.length !== request.total && now?.partitions.length === request.total;
    default:
      return false;
  }
}

/**
 * Returns the named workers and schedules of this thread in a directory. They are kept on globalThis, because a
 * development server may load Tidemark again together with the application.
 */
function namedIn(path: string): Session['named'] {
  const key = Symbol.for('tidemark.named');
  const holder = globalThis as { [key]?: Map<string, Session['named']> };
  holder[key] ??= new Map();
  const named = holder[key].get(path) ?? new Map();
  holder[key].set(path, named);
  return named;
}
