import type { Session } from '../../engine/client/session.ts';
import { didYouMean } from '../../engine/common/did-you-mean.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { isInternalTopic } from '../../engine/core/coordinator-partition.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';

/** How often to look for topics that do not exist yet, or that a pattern may match. */
const LOOK_EVERY_MS = 500;
const WARN_AFTER_MS = 2_000;

export interface TopicWatchHost {
  /** Topics have appeared or gone, or have other partitions. */
  changed(): void;
  warn(error: TidemarkError): void;
}

/** Knows which topics a consumer means, and how many partitions they have. */
export class TopicWatch {
  readonly #session: Session;
  readonly #names: readonly string[];
  readonly #patterns: readonly RegExp[];
  readonly #host: TopicWatchHost;
  /**
   * Maps each topic to its number of partitions at the last look, or to 0 if it is missing. The leader of a
   * group also has the topics of other members here.
   */
  readonly #counts = new Map<string, number>();
  readonly #sinceMs = nowMs();
  readonly #stop: () => void;
  /** The topics that existed when the consumer began. */
  readonly #first = new Map<string, { readonly id: string; readonly partitions: number }>();
  #hasBegun = false;
  #matched: readonly string[] = [];
  readonly #firstRefresh: Promise<void>;
  #isLooking = false;
  /** Topics have changed since the last look began. */
  #isOutdated = false;
  #hasWarned = false;

  constructor(session: Session, names: readonly string[], patterns: readonly RegExp[], host: TopicWatchHost) {
    this.#session = session;
    this.#names = names;
    this.#patterns = patterns;
    this.#host = host;
    for (const name of names) this.#counts.set(name, 0);
    this.#stop = systemClock.every(LOOK_EVERY_MS, () => {
      if (this.#patterns.length > 0 || [...this.#counts.values()].includes(0)) void this.refresh();
    });
    this.#firstRefresh = this.refresh();
  }

  /** Resolves to the names of the consumer's topics, including those that do not exist yet. */
  async topics(): Promise<readonly string[]> {
    await this.#firstRefresh;
    return this.#wanted;
  }

  get #wanted(): readonly string[] {
    return [...new Set([...this.#names, ...this.#matched])];
  }

  /** Whether the partition was created after the consumer began. */
  isNew(topic: string, partition: number): boolean {
    const first = this.#first.get(topic);
    const isOld = first !== undefined && !this.#session.isReplaced(topic, first.id);
    return this.#hasBegun && !(isOld && partition < first.partitions);
  }

  /** How many partitions these topics have, without those that do not exist. They are watched from now on. */
  async partitionCounts(topics: readonly string[]): Promise<ReadonlyMap<string, number>> {
    const { metadata } = this.#session;
    const counts = new Map<string, number>();
    for (const name of topics) {
      const topic = metadata.known(name) ?? (await metadata.find(name));
      this.#counts.set(name, topic?.partitions.length ?? 0);
      if (topic !== undefined) counts.set(name, topic.partitions.length);
    }
    return counts;
  }

  async refresh(): Promise<void> {
    this.#isOutdated = true;
    if (this.#isLooking) return;
    this.#isLooking = true;
    try {
      while (this.#isOutdated && this.#session.isOpen) {
        this.#isOutdated = false;
        await this.#compare();
      }
      await this.#warn();
    } catch {
      // The cluster is closing, or does not answer now: the next look tries again.
    } finally {
      this.#isLooking = false;
    }
  }

  close(): void {
    this.#stop();
  }

  async #compare(): Promise<void> {
    const before = new Map(this.#counts);
    // What this client knows may be half a minute old. A new consumer should see the partitions of today.
    if (!this.#hasBegun) await this.#session.metadata.refresh?.().catch(() => undefined);
    if (this.#patterns.length > 0) {
      const all = await this.#session.metadata.names();
      const isMatched = (name: string): boolean => this.#patterns.some((pattern) => matches(pattern, name));
      this.#matched = all.filter((name) => !isInternalTopic(name) && isMatched(name));
    }
    await this.partitionCounts([...new Set([...this.#counts.keys(), ...this.#wanted])]);
    for (const [name, partitions] of this.#hasBegun ? [] : this.#counts) {
      const id = this.#session.topicId(name);
      if (id !== undefined) this.#first.set(name, { id, partitions });
    }
    this.#hasBegun = true;
    const isChanged = [...this.#counts].some(([name, count]) => (before.get(name) ?? 0) !== count);
    if (isChanged) this.#host.changed();
  }

  async #warn(): Promise<void> {
    const missing = this.#names.find((name) => this.#counts.get(name) === 0);
    if (missing === undefined || this.#hasWarned || nowMs() - this.#sinceMs < WARN_AFTER_MS) return;
    this.#hasWarned = true;
    const hint = didYouMean(missing, await this.#session.metadata.names());
    const sentence = `Topic '${missing}' does not exist yet; the consumer waits for it.${hint}`;
    this.#host.warn(new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', sentence));
  }
}

/** Resets the pattern first, because one with the flag g remembers where its last match ended. */
export function matches(pattern: RegExp, name: string): boolean {
  pattern.lastIndex = 0;
  return pattern.test(name);
}
