import { type Closed, closedError, TidemarkError } from '../common/errors.ts';
import type { Processes } from '../common/status-types.ts';
import { nowMs, systemClock } from '../platform/clock.ts';
import { randomFraction } from '../platform/random.ts';
import { DeadlineTimer, KeepAlive } from '../platform/timers.ts';
import type { NewProducer, TopicInfo } from '../shared/client-messages.ts';
import { cutOffError, requireTopicName, unknownTopic } from './common-errors.ts';
import type { Link, RequestLink } from './link.ts';

const TICK_EVERY_MS = 500;
const BACKOFF_FIRST_MS = 10;
const BACKOFF_MAX_MS = 1_000;
/**
 * Each pause is up to this much shorter or longer, so that clients that failed together do not retry
 * together.
 */
const BACKOFF_SPREAD = 0.2;

/** Producers and reads listen to their session. */
export interface SessionListener {
  /** Called about twice a second while requests are unanswered or the session is held. */
  tick(): void;
  /** Topics, their leaders or their configurations have changed. */
  topicsChanged(): void;
  /** The connection has ended. All links fail after this call. */
  ended(error: TidemarkError): void;
}

export type CoordinatedKind = 'group' | 'transactional id';

/** What a session can ask the cluster about topics and producers. */
export interface ClientMetadata {
  /** The topic, if this client knows it. */
  known(name: string): TopicInfo | undefined;
  /** Asks the cluster for the topic; undefined if it does not exist. */
  find(name: string): Promise<TopicInfo | undefined>;
  /**
   * Does the same as find(), but creates the topic if it does not exist, unless the cluster leaves that to
   * its users.
   */
  provide(name: string): Promise<TopicInfo | undefined>;
  names(): Promise<readonly string[]>;
  /** Learns what has changed of the known topics, if the cluster does not announce it. */
  refresh?(): Promise<void>;
  /** A new id for an idempotent producer. */
  newProducerId(): Promise<NewProducer>;
  /** The processes that share the data directory, if this client knows them. */
  processes?(): Processes | undefined;
}

/**
 * A client's connection to a cluster. Producers and reads find here all that they need of it: topics, a link
 * to each broker, and retries. There is one implementation for the cluster's machine, and one for
 * TCP.
 */
export abstract class Session {
  abstract readonly metadata: ClientMetadata;
  /**
   * How many batches of a partition may be unanswered: those that brokers recognise when they are sent again.
   */
  abstract readonly batchesInFlightMax: number;
  readonly deliveryTimeoutMs: number;
  /** Reads prefer a replica in this rack, unless they name another. */
  readonly rack: string | undefined;
  readonly retries = new Retries();
  /** The queues that this client has opened, by name. Whoever sends to one first creates it as a queue. */
  readonly queues = new Map<string, { ready(): Promise<void> }>();
  /** Maps a name to the workers or schedules that have it: see claim(). */
  named = new Map<string, Set<{ readonly content: string | undefined; end(): void }>>();
  readonly #keepAlive = new KeepAlive(TICK_EVERY_MS, () => this.#tick());
  readonly #listeners = new Set<SessionListener>();
  /** Producers and reads with work that no link knows of yet. */
  #holders = 0;
  /** What was closed, once the session is. */
  #closed: Closed = 'cluster';
  #state: 'open' | 'closed' = 'open';

  constructor(deliveryTimeoutMs: number, rack: string | undefined) {
    this.deliveryTimeoutMs = deliveryTimeoutMs;
    this.rack = rack;
  }

  /**
   * How many batches may be unanswered before a partition has got a batch of the producer. Over the protocol
   * of Kafka, new producers may begin with any sequence number, so that others could overtake the first
   * batch.
   */
  get firstBatchesInFlightMax(): number {
    return this.batchesInFlightMax;
  }

  /** Whether the brokers serve this API. Some APIs exist only in Tidemark. */
  serves(_api: { readonly key: number }): boolean {
    return true;
  }

  /** Undefined if the broker is not running. */
  abstract link(broker: number): Link | undefined;

  /** The rack of a running broker, if it has one. */
  abstract rackOf(broker: number): string | null;

  /**
   * The broker that coordinates a consumer group or a transactional id. `hasFailed`: the one that this call
   * has returned before could not serve it.
   */
  abstract coordinatorOf(key: string, hasFailed: boolean, kind?: CoordinatedKind): Promise<RequestLink>;

  /** All brokers that coordinate groups; none if there was no group yet. */
  abstract coordinators(): Promise<readonly RequestLink[]>;

  /** How many requests have not been answered. */
  protected abstract get outstanding(): number;

  /** Fails the requests whose time is up. */
  protected abstract expire(nowMs: number): void;

  /** Fails all requests, and those that are still to come. */
  protected abstract fail(error: TidemarkError): void;

  /** Called after fail(). */
  protected async disconnect(): Promise<void> {}

  get isOpen(): boolean {
    return this.#state === 'open';
  }

  requireOpen(): void {
    if (!this.isOpen) throw closedError(this.#closed);
  }

  /** Does the same as link(), but throws if the broker is not running. */
  requireLink(broker: number): Link {
    const link = this.link(broker);
    if (link !== undefined) return link;
    throw new TidemarkError('BROKER_FAILED', `Broker ${broker} is not running.`);
  }

  /** The id of a topic, if this client knows it. A topic that is created again has another one. */
  topicId(name: string): string | undefined {
    return this.metadata.known(name)?.topicId || undefined;
  }

  /** Whether another topic has taken the place of the one with this id, because that was deleted. */
  isReplaced(name: string, id: string): boolean {
    const topic = this.metadata.known(name);
    return topic !== undefined && topic.topicId !== id;
  }

  /** Rejects if the topic does not exist, and was not created either. */
  async topic(name: string, mayCreate = false): Promise<TopicInfo> {
    requireTopicName(name);
    this.requireOpen();
    const { metadata } = this;
    const known = metadata.known(name);
    if (known !== undefined) return known;
    this.hold();
    try {
      // If this fails, the topic may be an ordinary one, and takes records all the same.
      if (mayCreate)
        await this.queues
          .get(name)
          ?.ready()
          .catch(() => undefined);
      const found = await (mayCreate ? metadata.provide(name) : metadata.find(name));
      if (found !== undefined) return found;
    } finally {
      this.release();
    }
    throw unknownTopic(name);
  }

  /**
   * Gives a name to a worker or a schedule, and ends the others with this name, such as those of a module that was
   * reloaded since. Those with the same `content` go on. The returned function frees the name.
   */
  claim(name: string, end: () => void, content?: string): () => void {
    for (const other of [...(this.named.get(name) ?? [])])
      if (content === undefined || other.content !== content) other.end();
    const claim = { content, end };
    const claims = this.named.get(name) ?? new Set();
    this.named.set(name, claims.add(claim));
    return () => {
      if (claims.delete(claim) && claims.size === 0) this.named.delete(name);
    };
  }

  listen(listener: SessionListener): void {
    this.#listeners.add(listener);
  }

  unlisten(listener: SessionListener): void {
    this.#listeners.delete(listener);
  }

  protected get holders(): number {
    return this.#holders;
  }

  /** Keeps the event loop alive until release(). */
  hold(): void {
    this.#holders++;
    this.#keepAlive.hold(true);
  }

  release(): void {
    this.#holders--;
  }

  /** Call after making a request: keeps the event loop alive while one is unanswered. */
  engaged(): void {
    this.#keepAlive.hold(true);
  }

  /** Call when the metadata has changed. */
  topicsChanged(): void {
    for (const listener of this.#listeners) listener.topicsChanged();
  }

  /**
   * Fails unanswered requests, with `error` or because of the close. Resolves when the connection has ended.
   */
  async close(what: Closed, error = cutOffError(what)): Promise<void> {
    if (this.#state === 'open') {
      this.#state = 'closed';
      this.#closed = what;
      for (const listener of this.#listeners) listener.ended(error);
      this.fail(error);
      this.retries.end();
    }
    await this.disconnect();
    this.#keepAlive.stop();
  }

  /** Whether somebody waits for the cluster. */
  protected get isBusy(): boolean {
    return this.#holders > 0 || this.outstanding > 0;
  }

  /** Lets the process end if nobody waits for the cluster. */
  protected rest(): void {
    if (!this.isBusy) this.#keepAlive.hold(false);
  }

  #tick(): void {
    for (const listener of this.#listeners) listener.tick();
    this.expire(nowMs());
    this.rest();
  }
}

interface Retried {
  resume(): void;
}

/** Sends and reads that pause before they try again. */
export class Retries {
  readonly #dueMs = new Map<Retried, number>();
  readonly #alarm = new DeadlineTimer(systemClock, () => this.#resumeDue());

  /**
   * Calls `resume` once, after a pause that grows with the number of failures, or earlier if a broker starts.
   */
  waitAfter(failures: number, retried: Retried): void {
    const atMs = nowMs() + backoffMs(failures, randomFraction());
    this.#dueMs.set(retried, atMs);
    this.#alarm.set(atMs);
  }

  cancel(retried: Retried): void {
    this.#dueMs.delete(retried);
  }

  resumeAll(): void {
    this.#resume([...this.#dueMs.keys()]);
  }

  /** Resumes all at once when the session has ended, so that they find that out. */
  end(): void {
    this.#alarm.clear();
    this.resumeAll();
  }

  #resumeDue(): void {
    const now = nowMs();
    const due: Retried[] = [];
    let nextMs = Number.POSITIVE_INFINITY;
    for (const [retried, atMs] of this.#dueMs) {
      if (atMs <= now) due.push(retried);
      else nextMs = Math.min(nextMs, atMs);
    }
    if (nextMs < Number.POSITIVE_INFINITY) this.#alarm.set(nextMs);
    this.#resume(due);
  }

  /** Looks again whether each one still waits, because one that resumes may cancel another. */
  #resume(due: readonly Retried[]): void {
    for (const retried of due) if (this.#dueMs.delete(retried)) retried.resume();
  }
}

/** `random` is from 0 up to 1. */
export function backoffMs(failures: number, random: number): number {
  const doubled = BACKOFF_FIRST_MS * 2 ** Math.min(failures - 1, 10);
  return Math.min(doubled, BACKOFF_MAX_MS) * (1 + BACKOFF_SPREAD * (2 * random - 1));
}
