import { type Closed, closedError, TidemarkError } from '../common/errors.ts';
import { InFlight } from '../common/in-flight.ts';
import type { Processes } from '../common/status-types.ts';
import { queueMicrotask } from '../platform/clock.ts';
import type { Clock, Platform } from '../platform/ports.ts';
import { systemPlatform } from '../platform/system.ts';
import { DeadlineTimer, KeepAlive } from '../platform/timers.ts';
import type { NewProducer, TopicInfo } from '../shared/client-messages.ts';
import { CloseDeadline, Draining } from './close-deadline.ts';
import { requestAbortedError, requireTopicName, unknownTopic } from './common-errors.ts';
import type { HostWatch } from './host-watch.ts';
import type { Link, RequestLink } from './link.ts';

/** The least time between two ticks, and so the precision of timeouts. */
const TICK_INTERVAL_MS = 500;
const INITIAL_BACKOFF_MS = 10;
const MAX_BACKOFF_MS = 1_000;
/** Each backoff varies by up to this fraction, so that clients that failed together do not retry together. */
const BACKOFF_JITTER = 0.2;

export interface SessionListener {
  /** Checks the listener's timeouts. While it has any left, it must call tickSoon() to get another tick. */
  tick(): void;
  /** Called when topics, their leaders or their configurations have changed. */
  topicsChanged(): void;
  /** Called when the session closes. All links fail after this call. */
  ended(error: TidemarkError): void;
}

export type CoordinatedKind = 'group' | 'transactional id';

/** A session's source of topic metadata and producer ids. */
export interface ClientMetadata {
  /** Only remote clients need the id of their cluster. They have it as soon as they know a topic. */
  readonly clusterId?: string | undefined;
  /** Returns the cached topic, if any. */
  known(name: string): TopicInfo | undefined;
  /** Whether a cached topic is too old to send to. That happens while a client that has to poll is idle. */
  isStale?(name: string): boolean;
  /** Fetches the topic from the cluster. Resolves to undefined if it does not exist. */
  find(name: string): Promise<TopicInfo | undefined>;
  /**
   * Like find(), but a cached topic counts as deleted only if it stays missing. For clusters in which the broker
   * that responds may be behind.
   */
  recheck?(name: string): Promise<TopicInfo | undefined>;
  /** Like find(), but creates a missing topic if automatic topic creation is enabled. */
  provide(name: string): Promise<TopicInfo | undefined>;
  names(): Promise<readonly string[]>;
  /** Refreshes the cached topics, for clusters that do not push changes. */
  refresh?(): Promise<void>;
  /** Allocates an id for an idempotent producer. */
  newProducerId(): Promise<NewProducer>;
  /** The processes that share the data directory, if this client knows them. */
  processes?(): Processes | undefined;
}

/**
 * A client's connection to a cluster. It gives producers and reads the topic metadata, a link to each broker,
 * the clock, and retry timers. There is one implementation for the cluster's machine and one for TCP.
 */
export abstract class Session {
  readonly platform: Platform;
  readonly clock: Clock;
  abstract readonly metadata: ClientMetadata;
  /** The in-flight limit per partition: as many batches as brokers can deduplicate on a retry. */
  abstract readonly maxBatchesInFlight: number;
  readonly deliveryTimeoutMs: number;
  /** Reads prefer a replica in this rack, unless they specify another. */
  readonly rack: string | undefined;
  readonly retries: Retries;
  /** The deadline for closing the client or cluster that owns this session. */
  readonly deadline: CloseDeadline;
  readonly draining = new Draining();
  /** Maps a topic to the resource that creates it with its own configuration. A send leaves the creation to that. */
  readonly topicOwners = new Map<string, { ready(): Promise<void> }>();
  /** The generated ids of closed producers. Others reuse them, because the cluster keeps each id for days. */
  readonly freeTransactionalIds: string[] = [];
  /** Bounds the waits for brokers that are silent, or cannot write. */
  watch: HostWatch | undefined;
  /** Counts the changes of the metadata, so that a producer can tell what it has missed while it did not listen. */
  topicsVersion = 0;
  /** The sum of the fetch sizes that readers have reserved for prefetching. They share one limit. */
  prefetchBytes = 0;
  /** The number of readers that have partitions to fetch. They divide the memory for fetches beyond the prefetch limit. */
  activeReaders = 0;
  /** Whether a fetch gets a batch that exceeds its size. Over TCP, only one partition of a request does. */
  readonly servesSmallFetches: boolean = false;
  /** Whether a link fails a fetch by itself when the broker falls silent, whatever the timeout of that fetch. */
  readonly detectsSilence: boolean = false;
  readonly #keepAlive = new KeepAlive();
  readonly #tickTimer: DeadlineTimer;
  readonly #listeners = new InFlight<SessionListener>();
  /** The number of producers and reads with work that no link knows of yet. */
  #holders = 0;
  /** Set from tickSoon() until the tick. It saves each request two readings of the clock. */
  #isTickScheduled = false;
  /** Whether the client or the cluster was closed. Undefined while the session is open. */
  #closed: Closed | undefined;

  constructor(deliveryTimeoutMs: number, rack: string | undefined, platform = systemPlatform) {
    this.platform = platform;
    this.clock = platform.clock;
    this.retries = new Retries(platform);
    this.deadline = new CloseDeadline(platform.clock);
    this.#tickTimer = new DeadlineTimer(platform.clock, () => this.#tick());
    this.deliveryTimeoutMs = deliveryTimeoutMs;
    this.rack = rack;
  }

  /**
   * The in-flight limit until a partition has acknowledged a batch of the producer. The Kafka protocol lets a
   * new producer start at any sequence number, so later batches could overtake the first.
   */
  get maxInitialBatchesInFlight(): number {
    return this.maxBatchesInFlight;
  }

  /**
   * Schedules the sending of batches that are not full. The microtask runs after the continuations of callers
   * that were just acknowledged, so their next records still join these batches.
   */
  scheduleSend(send: () => void): void {
    queueMicrotask(send);
  }

  /**
   * Refreshes the cached metadata if a connection was lost since the last refresh. Never rejects.
   * Only clients that poll for metadata have this method.
   */
  refreshAfterDisconnect?(): Promise<void>;

  /** Whether the brokers support this API. Some APIs exist only in Tidemark. */
  serves(_api: { readonly key: number }): boolean {
    return true;
  }

  /** Undefined if the broker is not running. */
  abstract link(broker: number): Link | undefined;

  /** The 'host:port' of a running broker, if this client reaches it over a network. */
  endpointOf(_broker: number): string | undefined {
    return undefined;
  }

  /** The rack of a running broker, if it has one. */
  abstract rackOf(broker: number): string | null;

  /**
   * Finds the coordinator of a consumer group or transactional id. `hasFailed` means that the previously
   * returned coordinator could not serve it.
   */
  abstract coordinatorOf(key: string, hasFailed: boolean, kind?: CoordinatedKind): Promise<RequestLink>;

  /** Returns all group coordinators; none if no group has existed yet. */
  abstract coordinators(): Promise<readonly RequestLink[]>;

  /** The number of requests that await a response. */
  protected abstract get outstanding(): number;

  /** Fails the requests that have timed out. Returns when to check again, if no new request is sent. */
  protected abstract expire(nowMs: number): number;

  /** Fails all pending and future requests. */
  protected abstract fail(error: TidemarkError): void;

  /** Called after fail(). */
  protected async disconnect(): Promise<void> {}

  get isOpen(): boolean {
    return this.#closed === undefined;
  }

  requireOpen(): void {
    if (this.#closed !== undefined) throw closedError(this.#closed);
  }

  /** Like link(), but throws if the broker is not running. */
  requireLink(broker: number): Link {
    const link = this.link(broker);
    if (link !== undefined) return link;
    throw new TidemarkError('BROKER_FAILED', `Broker ${broker} is not running.`);
  }

  /** Returns the id of a cached topic. A recreated or restored topic has a different id. */
  topicId(name: string): string | undefined {
    return this.metadata.known(name)?.topicId || undefined;
  }

  /** Whether the topic with this id was deleted and recreated. */
  isReplaced(name: string, id: string): boolean {
    const topic = this.metadata.known(name);
    return topic !== undefined && topic.topicId !== id;
  }

  /** Rejects if the topic does not exist and was not created. */
  async topic(name: string, mayCreate = false): Promise<TopicInfo> {
    requireTopicName(name);
    this.requireOpen();
    const { metadata } = this;
    const known = metadata.known(name);
    if (known !== undefined && !(mayCreate && metadata.isStale?.(name))) return known;
    this.hold();
    try {
      // The owner fails if the topic exists with another configuration. That topic still accepts records.
      if (mayCreate)
        await this.topicOwners
          .get(name)
          ?.ready()
          .catch(() => undefined);
      const found = await (mayCreate ? metadata.provide(name) : metadata.find(name));
      if (found !== undefined) return found;
    } catch (error) {
      // If the lookup fails, the cached topic is used, so that the send is retried as usual.
      if (known !== undefined && (error as TidemarkError).retriable) return known;
      throw error;
    } finally {
      this.release();
    }
    throw unknownTopic(name);
  }

  listen(listener: SessionListener): void {
    this.#listeners.add(listener);
  }

  unlisten(listener: SessionListener): void {
    this.#listeners.delete(listener);
  }

  /** Keeps the event loop alive until release(). */
  hold(): void {
    this.#holders++;
    this.ref();
  }

  release(): void {
    if (--this.#holders === 0) this.tickSoon();
  }

  /** Call after sending a request, to keep the event loop alive until its response. */
  ref(): void {
    this.#keepAlive.hold(true);
    this.tickSoon();
  }

  /** Schedules one tick. Without this call, the session sleeps until a request times out. */
  readonly tickSoon = (): void => {
    if (this.#isTickScheduled) return;
    this.#isTickScheduled = true;
    this.#tickTimer.set(this.clock.nowMs() + TICK_INTERVAL_MS);
  };

  /** Call when the metadata has changed. */
  topicsChanged(): void {
    this.topicsVersion++;
    for (const listener of this.#listeners) listener.topicsChanged();
  }

  /** Fails pending requests with `error`. Resolves when the connection has closed. */
  async close(what: Closed, error = requestAbortedError(what)): Promise<void> {
    if (this.isOpen) {
      this.#closed = what;
      for (const listener of this.#listeners) listener.ended(error);
      this.fail(error);
      this.retries.end();
    }
    await this.disconnect();
    this.#keepAlive.stop();
    this.#tickTimer.clear();
  }

  protected get isBusy(): boolean {
    return this.#holders > 0 || this.outstanding > 0;
  }

  /** Lets the process exit if nothing is waiting for the cluster. */
  protected unrefIfIdle(): void {
    if (!this.isBusy) this.#keepAlive.hold(false);
  }

  #tick(): void {
    this.#isTickScheduled = false;
    if (!this.isOpen || !this.#keepAlive.isHeld) return;
    for (const listener of this.#listeners) listener.tick();
    const dueMs = this.expire(this.clock.nowMs());
    this.unrefIfIdle();
    // Requests can be cancelled without notice. If only they keep the process alive, poll to see when they are gone.
    if (this.#holders === 0) this.tickSoon();
    else this.#tickTimer.set(Math.max(dueMs, this.clock.nowMs() + TICK_INTERVAL_MS));
  }
}

interface Retryable {
  resume(): void;
}

/** Schedules the retries of sends and reads. */
export class Retries {
  readonly #dueMs = new Map<Retryable, number>();
  readonly #platform: Platform;
  readonly #timer: DeadlineTimer;

  constructor(platform: Platform) {
    this.#platform = platform;
    this.#timer = new DeadlineTimer(platform.clock, () => this.#resumeDue());
  }

  /** Calls `resume` once, after an exponential backoff, or earlier if a broker starts. */
  waitAfter(failures: number, retryable: Retryable): void {
    const atMs = this.#platform.clock.nowMs() + backoffMs(failures, this.#platform.random());
    this.#dueMs.set(retryable, atMs);
    this.#timer.set(atMs);
  }

  cancel(retryable: Retryable): void {
    this.#dueMs.delete(retryable);
  }

  resumeAll(): void {
    this.#resume([...this.#dueMs.keys()]);
  }

  /** Resumes all retries immediately, so that they detect that the session has closed. */
  end(): void {
    this.#timer.clear();
    this.resumeAll();
  }

  #resumeDue(): void {
    const now = this.#platform.clock.nowMs();
    const due: Retryable[] = [];
    let nextMs = Number.POSITIVE_INFINITY;
    for (const [retryable, atMs] of this.#dueMs) {
      if (atMs <= now) due.push(retryable);
      else nextMs = Math.min(nextMs, atMs);
    }
    if (nextMs < Number.POSITIVE_INFINITY) this.#timer.set(nextMs);
    this.#resume(due);
  }

  /** Rechecks each entry, because one that resumes may cancel another. */
  #resume(due: readonly Retryable[]): void {
    for (const retryable of due) if (this.#dueMs.delete(retryable)) retryable.resume();
  }
}

/** `random` is in [0, 1). */
export function backoffMs(failures: number, random: number): number {
  const doubled = INITIAL_BACKOFF_MS * 2 ** Math.min(failures - 1, 10);
  return Math.min(doubled, MAX_BACKOFF_MS) * (1 + BACKOFF_JITTER * (2 * random - 1));
}
