import { OverdueTimer } from '../../engine/client/host-watch.ts';
import type { Session } from '../../engine/client/session.ts';
import { didYouMean } from '../../engine/common/did-you-mean.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { RetryWarning } from '../../engine/common/retry.ts';
import { isInternalTopic } from '../../engine/core/coordinator-partition.ts';

/** How often to poll for topics that do not exist yet, or that a pattern may match. */
const POLL_INTERVAL_MS = 500;
const WARN_AFTER_MS = 2_000;

export interface TopicListener {
  /** Called when topics were created or deleted, or their partition counts have changed. */
  onChange(counts: ReadonlyMap<string, number>): void;
  warn(error: TidemarkError): void;
}

/** Tracks the topics that a consumer subscribes to, and their partition counts. */
export class TopicWatch {
  readonly #session: Session;
  readonly #names: readonly string[];
  readonly #patterns: readonly RegExp[];
  readonly #listener: TopicListener;
  /**
   * The last known partition count of each topic, or 0 if it is missing. On a group's leader this includes
   * the topics of the other members.
   */
  readonly #counts = new Map<string, number>();
  readonly #stopPolling: () => void;
  readonly #outage: RetryWarning;
  readonly #overdue: OverdueTimer;
  /** The topics that existed when the consumer started. */
  readonly #initial = new Map<string, { readonly id: string; readonly partitions: number }>();
  #hasStarted = false;
  #matched: readonly string[] = [];
  readonly #firstRefresh: Promise<void>;
  #isRefreshing = false;
  /** Whether topics have changed since the last refresh started, or that refresh has failed. */
  #isOutdated = false;
  #missingSinceMs: number | undefined;
  #hasWarned = false;
  #isClosed = false;

  constructor(
    session: Session,
    names: readonly string[],
    patterns: readonly RegExp[],
    listener: TopicListener,
  ) {
    this.#session = session;
    this.#names = names;
    this.#patterns = patterns;
    this.#listener = listener;
    for (const name of names) this.#counts.set(name, 0);
    this.#outage = new RetryWarning(session.clock, "The lookup of the consumer's topics", listener.warn);
    this.#overdue = new OverdueTimer(session, (cause) => this.#outage.failed(cause));
    this.#stopPolling = session.clock.every(POLL_INTERVAL_MS, async () => {
      if (this.#isOutdated || this.#patterns.length > 0 || [...this.#counts.values()].includes(0))
        await this.refresh();
    });
    this.#firstRefresh = this.refresh();
  }

  close(): void {
    this.#isClosed = true;
    this.#stopPolling();
    this.#overdue.stop();
  }

  get #isOpen(): boolean {
    return !this.#isClosed && this.#session.isOpen;
  }

  /** Resolves to the names of the consumer's topics, including those that do not exist yet. */
  async topics(): Promise<readonly string[]> {
    await this.#firstRefresh;
    return this.#subscribed;
  }

  get #subscribed(): readonly string[] {
    return [...new Set([...this.#names, ...this.#matched])];
  }

  /** Whether the partition was created after the consumer started. */
  isNew(topic: string, partition: number): boolean {
    const first = this.#initial.get(topic);
    const isOld = first !== undefined && !this.#session.isReplaced(topic, first.id);
    return this.#hasStarted && !(isOld && partition < first.partitions);
  }

  /**
   * Returns the partition count of each given topic that exists. From now on, also watches all given topics for
   * changes.
   */
  async partitionCounts(topics: readonly string[]): Promise<ReadonlyMap<string, number>> {
    const { metadata } = this.#session;
    const counts = new Map<string, number>();
    for (const name of topics) {
      const topic = metadata.known(name) ?? (this.#isClosed ? undefined : await metadata.find(name));
      if (topic !== undefined) counts.set(name, topic.partitions.length);
    }
    // Store the counts only after all lookups have succeeded. Otherwise, the retry after a failed lookup would compare
    // against the new counts, and miss the change.
    for (const name of topics) this.#counts.set(name, counts.get(name) ?? 0);
    return counts;
  }

  async refresh(): Promise<void> {
    this.#isOutdated = true;
    if (this.#isRefreshing) return;
    this.#isRefreshing = true;
    try {
      while (this.#isOutdated && this.#isOpen) {
        this.#isOutdated = false;
        this.#overdue.start();
        await this.#detectChanges();
        this.#outage.reset();
      }
      if (this.#isOpen) await this.#warnIfMissing();
    } catch (thrown) {
      const error = thrown as TidemarkError;
      this.#isOutdated = true;
      if (!this.#isOpen) return;
      if (error.retriable) this.#outage.failed(error);
      else this.#listener.warn(error);
    } finally {
      this.#overdue.stop();
      this.#isRefreshing = false;
    }
  }

  async #detectChanges(): Promise<void> {
    const before = new Map(this.#counts);
    // Cached metadata may be 30 seconds old, and a new consumer should see the current partitions.
    if (!this.#hasStarted) await this.#session.metadata.refresh?.().catch(() => undefined);
    if (this.#patterns.length > 0) {
      const all = await this.#session.metadata.names();
      const isMatched = (name: string): boolean => this.#patterns.some((pattern) => matches(pattern, name));
      this.#matched = all.filter((name) => !isInternalTopic(name) && isMatched(name));
    }
    const counts = await this.partitionCounts([...new Set([...this.#counts.keys(), ...this.#subscribed])]);
    if (!this.#hasStarted) this.#start();
    const isChanged = [...this.#counts].some(([name, count]) => (before.get(name) ?? 0) !== count);
    if (isChanged && this.#isOpen) this.#listener.onChange(counts);
  }

  #start(): void {
    this.#hasStarted = true;
    for (const [name, partitions] of this.#counts) {
      const id = this.#session.topicId(name);
      if (id !== undefined) this.#initial.set(name, { id, partitions });
    }
  }

  async #warnIfMissing(): Promise<void> {
    const missing = this.#names.find((name) => this.#counts.get(name) === 0);
    const nowMs = this.#session.clock.nowMs();
    const sinceMs = this.#missingSinceMs ?? nowMs;
    this.#missingSinceMs = missing === undefined ? undefined : sinceMs;
    if (missing === undefined || this.#hasWarned || nowMs - sinceMs < WARN_AFTER_MS) return;
    this.#hasWarned = true;
    const hint = didYouMean(missing, await this.#session.metadata.names());
    const message = `Topic '${missing}' does not exist yet; the consumer waits for it.${hint}`;
    this.#listener.warn(new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', message));
  }
}

/**
 * Tests a name against a pattern. Resets `lastIndex` first, because a pattern with the g flag keeps it between calls.
 */
export function matches(pattern: RegExp, name: string): boolean {
  pattern.lastIndex = 0;
  return pattern.test(name);
}
