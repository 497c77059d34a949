import { EventEmitter } from 'node:events';
import { type CloseOptions, checkClose } from '../../engine/client/argument-checks.ts';
import type { Session, SessionListener } from '../../engine/client/session.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import { CoordinatorClient } from '../../rpc/client/coordinator-client.ts';
import type { RecordPosition } from '../../transactions/client/transaction.ts';
import type { TransactionalId } from '../../transactions/client/transactional-id.ts';
import type { TopicPartitions } from '../core/assignors/assignor.ts';
import { assignorsByName } from '../core/assignors/built-in.ts';
import { Assignment } from './assignment.ts';
import { type CheckedOptions, type ConsumerOptions, checkOptions, positionFor } from './consumer-options.ts';
import { Delivery, type DeliveryHost, type RunHandler } from './delivery.ts';
import type { RunOptions } from './failure-policy.ts';
import { type MemberIdentity, Membership } from './membership.ts';
import { OffsetStore, REBALANCING, whileRebalancing } from './offsets.ts';
import type { PartitionFeed } from './partition-feed.ts';
import type { PartitionProgress } from './progress.ts';
import { finished } from './record-runner.ts';
import { TopicWatch } from './topic-watch.ts';
import type {
  ConsumedBatch,
  ConsumedRecord,
  ConsumerEvents,
  NamedPartition,
  PartitionLag,
  StartPosition,
} from './types.ts';

const COMMIT_LIMIT_MS = 10_000;
/** How long the commit for revoked partitions may take. The other members of the group wait meanwhile. */
const REVOKE_LIMIT_MS = 1_000;
/** After this time close() warns that it is still waiting. */
const CLOSE_PATIENCE_MS = 2_000;
/** How long a member of a group may leave fetched records unread before it warns. */
const UNREAD_LIMIT_MS = 10_000;

/**
 * Reads topics, as a member of a group or alone. A record is done once the loop asks for the next one, or
 * once its handler has resolved. What is done is committed in the background, and when the consumer closes or
 * gives a partition up.
 */
export class Consumer<V = Buffer | null> extends EventEmitter<ConsumerEvents> {
  readonly #session: Session;
  readonly #options: CheckedOptions<V>;
  readonly #assignment: Assignment;
  readonly #offsets: OffsetStore | undefined;
  readonly #membership: Membership | undefined;
  readonly #listener: SessionListener;
  readonly #onClosed: () => unknown;
  readonly #abort = (): void => void this.close();
  readonly #topics: TopicWatch;
  #state: 'open' | 'closing' | 'closed' = 'open';
  readonly #delivery: Delivery<V>;
  #error: TidemarkError | undefined;
  #closeLimitMs = 0;
  /** When fetched records began to wait without a reader. */
  #unreadSinceMs: number | undefined;
  #closing: Promise<void> | undefined;
  /** Partitions that are being given up: their last work is not committed yet. */
  #givenUp: PartitionFeed[] = [];

  /** @internal */
  constructor(session: Session, options: ConsumerOptions<V>, onClosed: () => unknown) {
    super();
    this.#session = session;
    this.#options = checkOptions(options);
    this.#onClosed = onClosed;
    const { group, instanceId, clientId, maxBytes, isolation, skipUnreadable, from, signal } = this.#options;
    this.#assignment = new Assignment({
      session,
      maxBytes,
      isolation,
      skipUnreadable,
      from,
      startOf: async (topic, partition) =>
        (await this.#startsOf(new Map([[topic, [partition]]])))(topic, partition),
      reset: ({ topic, partition }, offset) => this.emit('reset', { topic, partition, offset }),
      warn: (error) => this.#warn(error),
      failed: (error) => this.#fail(error),
    });
    const { names, patterns } = this.#options;
    this.#topics = new TopicWatch(session, names, patterns, {
      changed: () => this.#topicsChanged(),
      warn: (error) => this.#warn(error),
    });
    this.#listener = {
      tick: () => undefined,
      topicsChanged: () => void this.#topics.refresh(),
      ended: (error) => this.#fail(error),
    };
    this.#delivery = new Delivery(this.#deliveryHost(), this.#options);
    session.listen(this.#listener);
    session.hold();
    if (group !== undefined) {
      const client = new CoordinatorClient(session, group, clientId);
      this.#offsets = new OffsetStore(client, instanceId);
      const assignors = this.#options.assignors.map((name) => assignorsByName.get(name) as never);
      this.#membership = new Membership(
        client,
        { ...this.#options, assignors, rack: session.rack ?? null },
        {
          topics: () => this.#topics.topics(),
          partitionCounts: (topics) => this.#topics.partitionCounts(topics),
          revoke: (partitions) => this.#revoke(partitions),
          lose: () => this.#lose(),
          assign: (partitions) => this.#assign(partitions),
          failed: (error) => this.#fail(error),
        },
      );
    }
    if (group !== undefined) void this.#commitRegularly();
    signal?.addEventListener('abort', this.#abort, { once: true });
    if (signal?.aborted === true) void this.close();
  }

  /** The partitions that this consumer reads now. */
  get assignment(): NamedPartition[] {
    return namesOf(this.#assignment.feeds);
  }

  /** How far this consumer is behind the end of its partitions, as of the last fetch of each. */
  get lag(): PartitionLag[] {
    return this.#assignment.feeds.map(({ topic, partition, progress, hwm }) => {
      const offset = progress?.done ?? -1;
      return { topic, partition, offset, lag: offset < 0 || hwm < 0 ? 0 : Math.max(0, hwm - offset) };
    });
  }

  /**
   * Records, one after the other. A record is done when the next one is asked for. `break` and a throw leave
   * the present one undone, and the consumer open: the next loop begins with it.
   */
  [Symbol.asyncIterator](): AsyncIterableIterator<ConsumedRecord<V>> {
    return new RecordLoop(this.#delivery.recordsByBatch());
  }

  /** Returns the records in batches. The records of a batch follow each other in one partition. */
  batches(): AsyncGenerator<ConsumedBatch<V>, void, undefined> {
    return this.#delivery.batches();
  }

  /**
   * Calls the handler for each record, up to `concurrency` at a time. Resolves once the consumer has closed,
   * and rejects when a record has failed for good: the consumer stays open, and the next run begins with what
   * is not done.
   */
  run(handler: RunHandler<V>, options: RunOptions & { readonly exactlyOnce: true }): Promise<void>;
  run(handler: (record: ConsumedRecord<V>) => unknown, options?: RunOptions): Promise<void>;
  run(handler: RunHandler<V>, options: RunOptions = {}): Promise<void> {
    return this.#delivery.run(handler, options);
  }

  /** Commits what is done now, without waiting for the next commit in the background. */
  async commit(): Promise<void> {
    await this.#commit(() => this.#assignment.feeds, COMMIT_LIMIT_MS);
  }

  /**
   * Commits the offsets of these records in a transaction. When the transaction has succeeded, call
   * committed() of the result.
   *
   * @internal
   */
  async commitIn(id: TransactionalId, records: readonly RecordPosition[]): Promise<TransactionPart> {
    const { offsets, membership } = this.#requireGroup('commitOffsets');
    const feeds = [...this.#assignment.feeds, ...this.#givenUp];
    const part = new TransactionPart(offsets, records, feeds);
    await whileRebalancing(() => part.commit(id, () => membership.identity), COMMIT_LIMIT_MS);
    return part;
  }

  /** Continues a partition at another position: an offset, 'earliest', 'latest' or a Date. */
  seek(topic: string, partition: number, to: number | 'earliest' | 'latest' | Date): void {
    this.#feedOf(topic, partition).seek(positionFor(to));
  }

  /**
   * Stops fetching and handing out records of these partitions until resume(). Default: all partitions,
   * including those that are assigned meanwhile. A run still processes the records that it has taken before.
   */
  pause(partitions?: readonly NamedPartition[]): void {
    if (partitions === undefined) this.#assignment.pause();
    else
      for (const { topic, partition } of checkPartitions('pause', partitions))
        this.#feedOf(topic, partition).pause();
  }

  resume(partitions?: readonly NamedPartition[]): void {
    if (partitions === undefined) this.#assignment.resume();
    else
      for (const { topic, partition } of checkPartitions('resume', partitions))
        this.#feedOf(topic, partition).resume();
  }

  /**
   * Whether records are being processed.
   *
   * @internal
   */
  get isWorking(): boolean {
    return [...this.#assignment.feeds, ...this.#givenUp].some(({ inHand }) => inHand > 0);
  }

  /**
   * Waits for the records that are being processed, commits, and leaves the group. Do not await it inside a
   * loop or a handler: it would wait for that record.
   */
  close(options: CloseOptions = {}): Promise<void> {
    this.#closeLimitMs = checkClose(options);
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    this.#state = 'closing';
    this.#options.signal?.removeEventListener('abort', this.#abort);
    this.#assignment.wake();
    await this.#membership?.leave();
    await this.#finish(this.#assignment.clear());
    this.#topics.close();
    this.#session.unlisten(this.#listener);
    this.#session.release();
    this.#state = 'closed';
    this.#onClosed();
  }

  #deliveryHost(): DeliveryHost {
    const consumer = this;
    return {
      session: this.#session,
      assignment: this.#assignment,
      get state() {
        return consumer.#state;
      },
      get error() {
        return consumer.#error;
      },
      get closing() {
        return consumer.#closing;
      },
      get group() {
        const offsets = consumer.#offsets;
        const membership = consumer.#membership;
        return offsets && membership && { offsets, member: () => membership.identity };
      },
      attemptFailed: (attempt) => this.emit('failed', attempt),
      warn: (error) => this.#warn(error),
    };
  }

  #feedOf(topic: string, partition: number): PartitionFeed {
    const feed = this.#assignment.find(topic, partition);
    if (feed !== undefined) return feed;
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `This consumer does not read partition ${partition} of '${topic}' now; it reads those in its assignment, which an event 'assigned' announces.`,
    );
  }

  /**
   * Commits the progress of these partitions. During a rebalance it waits for the next generation, and then
   * commits only for partitions that this consumer still has.
   */
  async #commit(feeds: () => readonly PartitionFeed[], limitMs: number): Promise<void> {
    const { offsets, membership } = this.#requireGroup('commit');
    await whileRebalancing(() => offsets.commit(feeds, () => membership.identity), limitMs);
  }

  #requireGroup(call: string): { offsets: OffsetStore; membership: Membership } {
    if (this.#offsets !== undefined && this.#membership !== undefined)
      return { offsets: this.#offsets, membership: this.#membership };
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `${call} needs a group: a consumer without one commits nothing.`,
    );
  }

  #fail(error: TidemarkError): void {
    this.#error ??= error;
    this.#assignment.wake();
  }

  async #commitRegularly(): Promise<void> {
    while (this.#state === 'open' && this.#error === undefined) {
      await pause(systemClock, this.#options.commitEveryMs);
      this.#lookForReader();
      await this.commit().catch((error) => {
        // A member that the group has given up joins again, and an event tells what it has lost.
        const isExpected = error.code === 'UNKNOWN_MEMBER_ID' || REBALANCING.has(error.code);
        if (!isExpected && this.#state === 'open' && this.#error === undefined) this.#warn(error);
      });
    }
  }

  /** Warns if fetched records stay unread for long, because another member could process them. */
  #lookForReader(): void {
    const isUnread = !this.#delivery.isActive && this.#assignment.feeds.some(({ hasRecords }) => hasRecords);
    const nowMs = systemClock.nowMs();
    this.#unreadSinceMs = isUnread ? (this.#unreadSinceMs ?? nowMs) : undefined;
    if (!isUnread || nowMs - (this.#unreadSinceMs ?? nowMs) < UNREAD_LIMIT_MS) return;
    this.#unreadSinceMs = Number.POSITIVE_INFINITY;
    const sentence = `Records of group '${this.#options.group}' wait at a consumer that no loop reads, and no other consumer gets them. Continue its loop, or close it.`;
    this.#warn(new TidemarkError('REQUEST_TIMED_OUT', sentence));
  }

  /**
   * In a group, the leader distributes the partitions again. A consumer without a group takes new partitions
   * itself.
   */
  #topicsChanged(): void {
    if (this.#membership !== undefined) {
      this.#membership.rejoin();
      return;
    }
    void this.#readAll().catch(() => undefined);
  }

  async #readAll(): Promise<void> {
    const counts = await this.#topics.partitionCounts(await this.#topics.topics());
    const added = new Map<string, number[]>();
    for (const [topic, count] of counts) {
      const numbers = Array.from({ length: count }, (_, partition) => partition);
      const isNew = (partition: number): boolean => this.#assignment.find(topic, partition) === undefined;
      added.set(topic, numbers.filter(isNew));
    }
    const deleted = this.#assignment.feeds.filter(({ topic }) => !counts.has(topic));
    this.#assignment.remove(new Map(deleted.map(({ topic }) => [topic, numbersOf(deleted, topic)])));
    await this.#assign(added);
  }

  async #assign(partitions: TopicPartitions): Promise<void> {
    // The ids are taken first: if a topic is replaced meanwhile, its partitions begin again.
    const topicIds = new Map(
      Array.from(partitions.keys(), (topic) => [topic, this.#session.topicId(topic)] as const),
    );
    const startOf = await this.#startsOf(partitions);
    if (this.#state !== 'open') return;
    this.#assignment.add(partitions, topicIds, startOf);
    if (partitions.size > 0) this.emit('assigned', listOf(partitions));
  }

  async #startsOf(partitions: TopicPartitions): Promise<(topic: string, partition: number) => StartPosition> {
    const committed = partitions.size === 0 ? undefined : await this.#offsets?.fetch(partitions);
    return (topic, partition) => {
      const offset = committed?.get(topic)?.get(partition);
      if (offset !== undefined) return { offset };
      // A partition that is newer than this consumer is read from its first record on, even with 'latest'.
      const { from } = this.#options;
      return from === 'latest' && this.#topics.isNew(topic, partition) ? 'earliest' : from;
    };
  }

  async #revoke(partitions: TopicPartitions): Promise<void> {
    const removed = this.#assignment.remove(partitions);
    this.#assignment.wake();
    this.#givenUp.push(...removed);
    // If the consumer closes during a rebalance, it also waits for partitions that the rebalance has begun to
    // revoke.
    const feeds = [...this.#givenUp];
    await this.#finish(feeds);
    await this.#commit(() => feeds, REVOKE_LIMIT_MS).catch((error) => this.#warn(error));
    this.#givenUp = this.#givenUp.filter((feed) => !feeds.includes(feed));
    for (const feed of removed) feed.lose();
    if (removed.length > 0) this.emit('revoked', namesOf(removed));
  }

  #lose(): void {
    const feeds = this.#assignment.clear();
    for (const feed of [...feeds, ...this.#givenUp]) feed.lose();
    this.#givenUp = [];
    if (feeds.length > 0) this.emit('lost', namesOf(feeds));
  }

  /**
   * Waits until the records in hand are done. If a loop or a handler awaits close(), one of these is its own.
   */
  async #finish(feeds: readonly PartitionFeed[]): Promise<void> {
    const { rebalanceTimeoutMs } = this.#options;
    const isClosing = (): boolean => this.#state !== 'open';
    const limitMs = isClosing() ? Math.min(this.#closeLimitMs, rebalanceTimeoutMs) : rebalanceTimeoutMs;
    if (await finished(feeds, Math.min(limitMs, CLOSE_PATIENCE_MS))) return;
    if (isClosing() && limitMs > CLOSE_PATIENCE_MS) {
      const why =
        'close() waits for a record that is still being processed. Do not await it inside a loop or a handler.';
      this.#warn(new TidemarkError('REQUEST_TIMED_OUT', why));
    }
    if (await finished(feeds, limitMs - CLOSE_PATIENCE_MS)) return;
    const sentence = isClosing()
      ? `The consumer closed while a record was still being processed after ${limitMs} ms; the record will come again.`
      : `A record was still being processed after ${limitMs} ms, and its partition was given up; another member may process it too. Raise rebalanceTimeoutMs.`;
    this.#warn(new TidemarkError('REQUEST_TIMED_OUT', sentence));
  }

  #warn(error: TidemarkError): void {
    if (this.listenerCount('warning') > 0) this.emit('warning', error);
    else process.emitWarning(error.message, { code: error.code });
  }
}

function checkPartitions(call: string, partitions: unknown): readonly NamedPartition[] {
  const isNamed = (each: Partial<NamedPartition> | null): boolean =>
    typeof each?.topic === 'string' && typeof each.partition === 'number';
  if (Array.isArray(partitions) && partitions.every(isNamed)) return partitions;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `${call} takes an array of partitions, such as [{ topic: 'orders', partition: 0 }], or nothing for all; got ${show(partitions)}.`,
  );
}

function namesOf(feeds: readonly PartitionFeed[]): NamedPartition[] {
  return feeds.map(({ topic, partition }) => ({ topic, partition }));
}

function numbersOf(feeds: readonly PartitionFeed[], ofTopic: string): number[] {
  return feeds.filter(({ topic }) => topic === ofTopic).map(({ partition }) => partition);
}

function listOf(partitions: TopicPartitions): NamedPartition[] {
  return [...partitions].flatMap(([topic, numbers]) => numbers.map((partition) => ({ topic, partition })));
}

/**
 * Hands out the records of one batch after the other. An async generator with `yield*` would do the same, at
 * four times the cost: it makes several promises for each record, and this makes one.
 */
export class RecordLoop<T> implements AsyncIterableIterator<T, void, undefined> {
  readonly #batches: AsyncGenerator<Generator<T, void, undefined>, void, undefined>;
  #records: Generator<T, void, undefined> | undefined;
  /** Set while a call waits for a batch: later calls come after it. */
  #waiting: Promise<IteratorResult<T, void>> | undefined;

  constructor(batches: AsyncGenerator<Generator<T, void, undefined>, void, undefined>) {
    this.#batches = batches;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<T, void>> {
    if (this.#waiting !== undefined) return this.#waiting.then(() => this.next());
    try {
      const next = this.#records?.next();
      if (next !== undefined && next.done !== true) return Promise.resolve(next);
    } catch (error) {
      return this.#batches.throw(error) as Promise<never>;
    }
    this.#waiting = this.#nextBatch();
    return this.#waiting;
  }

  async return(): Promise<IteratorResult<T, void>> {
    await this.#waiting?.catch(() => undefined);
    this.#records?.return();
    await this.#batches.return();
    return { done: true, value: undefined };
  }

  async #nextBatch(): Promise<IteratorResult<T, void>> {
    try {
      const next = await this.#batches.next();
      if (next.done === true) return next;
      this.#records = next.value;
    } finally {
      this.#waiting = undefined;
    }
    return this.next();
  }
}

interface End {
  readonly feed: PartitionFeed;
  /**
   * The feed's progress when the records were named. The feed gets a new one once the partition is lost, or
   * continues at another offset.
   */
  readonly progress: PartitionProgress | undefined;
  /** The offset after the last record. */
  readonly offset: number;
}

/**
 * A consumer's part in a transaction of the user's: the offsets of records that the consumer's loop has
 * handed out.
 *
 * @internal
 */
class TransactionPart {
  readonly #offsets: OffsetStore;
  readonly #ends = new Map<PartitionFeed, End>();

  /** `feeds` are all partitions for which the consumer may still commit. */
  constructor(offsets: OffsetStore, records: readonly RecordPosition[], feeds: readonly PartitionFeed[]) {
    this.#offsets = offsets;
    if (!isPositions(records)) {
      const sentence = `commitOffsets takes an array of records that the consumer has handed out, such as [record] or batch.records; got ${show(records)}.`;
      throw new TidemarkError('INVALID_ARGUMENT', sentence);
    }
    for (const { topic, partition, offset } of records) {
      const feed = feeds.find((each) => each.partition === partition && each.topic === topic);
      if (feed === undefined) throw lost(topic, partition);
      const known = this.#ends.get(feed)?.offset ?? 0;
      this.#ends.set(feed, { feed, progress: feed.progress, offset: Math.max(known, offset + 1) });
    }
    for (const { topic, partition, progress } of this.#ends.keys()) {
      if (progress === undefined || progress.unfinished === 0) continue;
      const sentence = `Handlers of run() have records of partition ${partition} of '${topic}' in any order, so none of them can commit an offset. Use the option exactlyOnce of run(), or a loop over batches().`;
      throw new TidemarkError('INVALID_ARGUMENT', sentence);
    }
  }

  /**
   * Commits the offsets in the transaction. From now on only transactions may commit for these partitions,
   * until one has succeeded: an earlier offset that arrived later would bring the records again.
   */
  async commit(id: TransactionalId, member: () => MemberIdentity): Promise<void> {
    const ends = [...this.#ends.values()];
    if (ends.length === 0) return;
    for (const { feed } of ends) feed.isInTransaction = true;
    const offsets = () =>
      ends.map(({ feed: { topic, partition, topicId, progress }, offset, progress: before }) => {
        if (progress === undefined || progress !== before) throw lost(topic, partition);
        return { topic, partition, topicId, offset };
      });
    await this.#offsets.commitIn(id, offsets, member);
  }

  committed(): void {
    for (const { feed, progress, offset } of this.#ends.values()) {
      if (feed.progress !== progress) continue;
      progress?.advance(offset);
      feed.committed = offset;
      feed.isInTransaction = false;
    }
  }
}

function isPositions(records: unknown): records is readonly RecordPosition[] {
  const isPosition = ({ topic, partition, offset }: Partial<RecordPosition>): boolean =>
    typeof topic === 'string' && Number.isSafeInteger(partition) && Number.isSafeInteger(offset);
  return Array.isArray(records) && records.every((each) => isPosition(each ?? {}));
}

function lost(topic: string, partition: number): TidemarkError {
  const sentence = `The consumer does not read partition ${partition} of '${topic}' any more: whoever has it now gets these records again.`;
  return new TidemarkError('UNKNOWN_MEMBER_ID', sentence);
}
