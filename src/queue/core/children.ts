// Parents and their children are usually in different queues, whose leaders send each other messages:
//
//    parent's queue --- call: add this child, or cancel it ---> child's queue
//                   <-- outcome: how the child has ended ------
//
// A message is stored atomically with the change that causes it. Until a child's outcome arrives, its call is sent
// again whenever either queue gets a new leader. So no parent waits forever, even if a log loses its newest entries.
//
// After the outcome has arrived, the call stays stored for as long as the parent exists. The reason is that a user may
// retry the child, which must then be cancelled when the parent ends. In this file, a parent "ends" when it completes,
// is cancelled or is deleted.

import type { ErrorCode } from '../../engine/common/errors.ts';
import { MAX_ANCESTOR_KEYS, MAX_JOB_RESULT_BYTES, MAX_QUEUE_REQUEST_BYTES } from '../limits.ts';
import { epochRangeStart } from './epoch-ranges.ts';
import {
  type FinishedState,
  type IndexedJob,
  isFinished,
  type Journal,
  Part,
  readText,
  StepEntry,
  type StepEntryIndex,
  type StoredRecord,
} from './job.ts';
import type { NewJob } from './job-options.ts';
import { LargeMap } from './large-map.ts';
import { type ErrorData, queueError } from './outcomes.ts';
import type { QueueSettings } from './settings.ts';
import { SortedSet } from './sorted-set.ts';
import { numberedEvent, parseObject, type StoredEvent } from './steps.ts';
import { compareText, type Task } from './task.ts';

/** The estimated size of a message without its payload. Counting it also limits the number of messages per request. */
const MESSAGE_BYTES = 128;
/** The most messages that `abandon` drops at a time. */
const MAX_ABANDONED = 1_000;
const CHILD_ENTRY = new RegExp(`^(?:${StepEntry.CALL}|${StepEntry.CHILD})(.*)`, 's');
/** Special results of `#endOf`: the parent may still need its children (NO_END), or it no longer exists (DELETED). */
const NO_END = 0;
const DELETED = -1;
/**
 * A prefix for the parent's id and the keys in a stored message, which makes them longer than ten characters.
 * `JSON.parse` interns shorter strings. With a million interned strings, V8 would pause for 100 ms to rehash its string
 * table while the queue loads.
 */
const PADDING = ' '.repeat(10);

/**
 * The queue that a message is sent to. A call includes `topicId`, so that the call fails if the child's queue is
 * deleted and then created again.
 */
export interface QueueAddress {
  readonly queue: string;
  readonly topicId?: string;
}

/** A new child job. The parent's worker submits it together with the `job.call()` step that creates it. */
export interface NewChild {
  readonly to: QueueAddress;
  readonly job: NewJob;
  /** The job and its body, written by writeNewJob(). */
  readonly encoded: Uint8Array;
}

/**
 * The number of a call. Calls are delivered in the order of their numbers, so the receiver can detect duplicates by
 * remembering only the highest number.
 */
interface CallNumber {
  /**
   * The time at which the sending queue made its first call. If that queue is deleted and created again, `sequence`
   * starts over, and the new `series` keeps the receiver from mistaking new calls for duplicates.
   */
  readonly series: number;
  readonly sequence: number;
}

interface ChildCall extends CallNumber {
  readonly parent: string;
  readonly child: string;
  /** The keys of the child's ancestors, each as `QUEUE KEY`. */
  readonly keys?: readonly string[] | undefined;
  /** Set if the parent has cancelled this child and continues without it, because the call lost a `job.race()`. */
  readonly isCancelled?: true;
  readonly hasOutcome?: boolean;
  /**
   * Set when the child's queue confirms a cancellation. The value is not a time: it is the result of `#endOf` when the
   * cancellation was sent. If the parent is retried and ends again, that result changes, and the child is cancelled
   * again.
   */
  readonly cancelledAt?: number;
}

interface ChildOutcome {
  readonly parent: string;
  readonly child: string;
  /** The outcome as a StoredEvent in JSON, which is stored with the parent. */
  readonly event: string;
}

type RoutedCall = ChildCall & { readonly to: QueueAddress };
type RoutedMessage = (ChildCall | ChildOutcome) & { readonly to: QueueAddress };

/**
 * The messages of one request. A call carries the child in `job`, as base64. A call without `job` cancels the child.
 */
export interface ChildDelivery<CallJob = string> {
  readonly calls: readonly (ChildCall & { readonly job?: CallJob | undefined })[];
  readonly outcomes: readonly ChildOutcome[];
}

/** A message that may have to be sent, or sent again, because the other queue has not confirmed its effect yet. */
interface Pending {
  /** The name of the journal record that stores the message. */
  readonly name: string;
  readonly message: RoutedMessage;
  readonly route: Route;
  /** The message's position in the order in which its route sends messages. */
  readonly position: number;
}

const byPosition = (one: Pending, other: Pending): number => one.position - other.position;

/** The pending messages for one destination queue, in the order in which they are sent. */
export class Route {
  readonly to: QueueAddress;
  readonly #all = new SortedSet(byPosition);
  /** The position of the last message sent. If a message up to this position must be resent, it is also in `#again`. */
  #sentUpTo = 0;
  #again = new SortedSet(byPosition);
  #lastPosition = 0;

  constructor(to: QueueAddress) {
    this.to = to;
  }

  get first(): Pending | undefined {
    return this.#all.first;
  }

  get nextUnsent(): Pending | undefined {
    return this.#again.first ?? this.#all.values(({ position }) => position <= this.#sentUpTo).next().value;
  }

  add(name: string, message: RoutedMessage): Pending {
    const pending = { name, message, route: this, position: ++this.#lastPosition };
    this.#all.add(pending);
    return pending;
  }

  delete(pending: Pending): void {
    this.#all.delete(pending);
    if (this.#again.has(pending)) this.#again.delete(pending);
  }

  /** Marks a message as sent. `pending` must be the current `nextUnsent`. */
  markSent(pending: Pending): void {
    if (pending.position > this.#sentUpTo) this.#sentUpTo = pending.position;
    else this.#again.delete(pending);
  }

  repeatOne(pending: Pending): void {
    if (pending.position <= this.#sentUpTo && !this.#again.has(pending)) this.#again.add(pending);
  }

  /** Marks all messages as unsent, so that they are sent again in their original order. */
  repeat(): void {
    this.#sentUpTo = 0;
    this.#again = new SortedSet(byPosition);
  }
}

/** The part of QueueStateMachine that Children uses. */
export interface FamilyJobs {
  get(id: string): IndexedJob | undefined;
  send(job: NewJob, body: Uint8Array): void;
  change(action: 'cancel', id: string): unknown;
  resume(job: IndexedJob): void;
  reject(job: IndexedJob, code: ErrorCode, message: string): void;
  readonly name: string;
  readonly settings: QueueSettings;
  readonly wallMs: number;
}

export class Children {
  readonly #journal: Journal;
  readonly #jobs: FamilyJobs;
  /** One route for each destination queue that has pending messages. */
  readonly routes = new Map<string, Route>();
  readonly #pending = new LargeMap<Pending>();
  /**
   * The parents whose children `cancelOrphans` has yet to cancel, each represented by its step entries. `evictedEnd` is
   * `endOf(parent)` if the parent was evicted, and otherwise NO_END.
   */
  readonly #ended: (readonly [StepEntryIndex, evictedEnd: number])[] = [];
  /**
   * The highest call number received from each queue and series. The key is the name of the number's journal record.
   */
  readonly #received = new Map<string, number>();
  #series: number | undefined;
  #sequence = 0;

  constructor(journal: Journal, jobs: FamilyJobs) {
    this.#journal = journal;
    this.#jobs = jobs;
  }

  *restore(records: Iterable<readonly [string, StoredRecord]>, epoch: number): Task {
    const calls = new SortedSet<RoutedCall>(
      (one, other) => one.sequence - other.sequence || compareText(one.child, other.child),
    );
    for (const [name, { value }] of records) {
      const [kind] = name.split(' ', 1);
      if (kind === 'call') calls.add(fromStored(value as RoutedCall));
      else if (kind === 'outcome') this.#add(name, fromStored(value as RoutedMessage));
      else if (kind === 'received') this.#received.set(name, value as number);
      yield;
    }
    const last = this.#journal.get('calls')?.value as CallNumber | undefined;
    this.#series = last?.series;
    this.#sequence = Math.max(last?.sequence ?? 0, epochRangeStart(epoch));
    for (const call of calls.values()) {
      if (!this.#isSettled(call)) this.#add(StepEntry.CALL + call.child, call);
      yield;
    }
  }

  // The parent's side

  call(parent: IndexedJob, { to, job: { id: child }, encoded }: NewChild): void {
    const own = parent.key === undefined ? [] : [`${this.#jobs.name} ${parent.key}`];
    const keys = [...new Set([...this.#keysAbove(parent), ...own])].slice(-MAX_ANCESTOR_KEYS);
    this.#series ??= this.#jobs.wallMs;
    const number: CallNumber = { series: this.#series, sequence: ++this.#sequence };
    this.#journal.put('calls', number);
    this.#journal.putPart(parent, StepEntry.CALL + child, encoded);
    this.#post(StepEntry.CALL + child, {
      to,
      parent: parent.id,
      child,
      ...number,
      ...(keys.length > 0 && { keys }),
    });
  }

  #keysAbove(job: IndexedJob): readonly string[] {
    return parseObject<ChildCall>(readText(this.#journal, job.part(Part.PARENT)))?.keys ?? [];
  }

  /** Cancels a child, unless it has finished. */
  cancel(parent: IndexedJob, child: string): void {
    const call = this.#callOf(child);
    if (call?.parent === parent.id) this.#post(StepEntry.CALL + child, { ...call, isCancelled: true });
  }

  /** Deletes a call, and reports `error` to the parent as the child's outcome. Used if the call cannot be delivered. */
  fail(parent: string, child: string, error: ErrorData): void {
    this.#delete(StepEntry.CALL + child);
    this.#onOutcome({ parent, child, event: this.#event('failed', JSON.stringify(error)) });
  }

  /** After a replay, fails each open call of this job whose stored message was lost to corruption. */
  *failLostCalls(job: IndexedJob): Task {
    for (const name of job.history?.entries?.keys() ?? []) {
      if (name.startsWith(StepEntry.CALL) && this.#pending.get(name) === undefined)
        this.fail(job.id, name.slice(StepEntry.CALL.length), corrupt('call'));
      yield;
    }
  }

  get hasOrphans(): boolean {
    return this.#ended.length > 0;
  }

  /**
   * Cancels the children of parents that have completed, were cancelled or were deleted. It marks their calls for
   * resending, and `take` then sends each call without its job, which means "cancel".
   */
  *cancelOrphans(): Task {
    for (const [entries, end] of this.#ended.splice(0))
      for (const name of entries.keys()) {
        const call = this.#callOf(CHILD_ENTRY.exec(name)?.[1] ?? '');
        const record = StepEntry.CALL + call?.child;
        // If the parent was evicted and its child's cancellation is already confirmed, only delete the call. A second
        // cancellation would stop a child that a user has retried in the meantime.
        if (call?.hasOutcome && end !== NO_END && call.cancelledAt === end) this.#delete(record);
        else if (call !== undefined) {
          const pending = this.#pending.get(record) ?? this.#add(record, call);
          pending.route.repeatOne(pending);
        }
        yield;
      }
  }

  #callOf(child: string): RoutedCall | undefined {
    const stored = this.#journal.get(StepEntry.CALL + child)?.value as RoutedCall | undefined;
    return stored && fromStored(stored);
  }

  #endOf({ parent, child }: ChildCall): number {
    const job = this.#jobs.get(parent);
    return job && (job.part(StepEntry.CALL + child) ?? job.part(StepEntry.CHILD + child))
      ? endOf(job)
      : DELETED;
  }

  /**
   * Whether there is currently nothing to send for a call: the child's outcome has arrived, and no cancellation is due.
   */
  #isSettled(call: ChildCall): boolean {
    return call.hasOutcome === true && [NO_END, call.cancelledAt].includes(this.#endOf(call));
  }

  /** Updates a stored call after the child's queue has reported the outcome, or confirmed a cancellation. */
  #confirm(child: string, change: Pick<ChildCall, 'hasOutcome' | 'cancelledAt'>): void {
    const before = this.#callOf(child);
    if (before === undefined) return;
    const [name, call] = [StepEntry.CALL + child, { ...before, ...change }];
    const isSettled = this.#isSettled(call);
    if (isSettled) this.#unroute(name);
    this.#journal.put(name, isSettled && this.#endOf(call) === DELETED ? undefined : toStored(call));
  }

  #onOutcome({ parent, child, event: whole }: ChildOutcome): void {
    const job = this.#jobs.get(parent);
    this.#confirm(child, { hasOutcome: true });
    if (job === undefined) return;
    const event = job.hasRoomFor(whole) ? whole : this.#event('dropped', undefined);
    const earlier = job.part(StepEntry.CHILD + child);
    const isPending = job.part(StepEntry.CALL + child) !== undefined;
    // Keep the child's first outcome. The exception is a retried child, whose success replaces its earlier failure.
    const counts =
      earlier === undefined ? isPending : isSuccess(event) && !isSuccess(readText(this.#journal, earlier));
    if (counts) this.#journal.putPart(job, StepEntry.CHILD + child, numberedEvent(event, job));
    // Delete the call only after storing the outcome. In this order, a replay notices if the outcome is corrupt.
    if (isPending) this.#journal.deletePart(job, StepEntry.CALL + child);
    if (counts || isPending) this.#jobs.resume(job);
  }

  // Both sides

  /**
   * Whether a child is deadlocked by `orderBy: 'key'`. If an ancestor in this queue has the same key, the child waits
   * for that ancestor to finish, while the ancestor waits for the child.
   */
  isBlocked(job: IndexedJob): boolean {
    const { name, settings } = this.#jobs;
    return (
      settings.orderBy === 'key' &&
      job.key !== undefined &&
      this.#keysAbove(job).includes(`${name} ${job.key}`)
    );
  }

  rejectBlocked(job: IndexedJob): void {
    const message = `The queue '${this.#jobs.name}' has orderBy: 'key', so this child would wait for an ancestor with its key. Give it another key.`;
    this.#jobs.reject(job, 'INVALID_STEP', message);
  }

  /**
   * Reports a job's outcome to its parent, and schedules the cancellation of the job's own children if necessary. Call
   * this after a job has finished, and also before a job is deleted.
   */
  onEnded(job: IndexedJob, how: 'finished' | 'removed' | 'evicted'): void {
    const isDeleted = how !== 'finished';
    const { entries } = job.history ?? {};
    const end = endOf(job);
    if ((entries?.calls || entries?.events) && (isDeleted || end !== NO_END))
      this.#ended.push([entries, how === 'evicted' ? end : NO_END]);
    const part = isDeleted && isFinished(job.state) ? undefined : job.part(Part.PARENT);
    const parent = readText(this.#journal, part);
    if (!parent) return;
    const { queue, id } = JSON.parse(parent);
    this.#report(queue, id, job.id, isDeleted ? undefined : job);
  }

  /** Returns the messages for a route's next request. First records that the messages in `delivered` have arrived. */
  *take(route: Route, delivered: ChildDelivery | undefined): Task<ChildDelivery> {
    for (const outcome of delivered?.outcomes ?? []) {
      const name = `outcome ${outcome.child}`;
      if (this.#pending.get(name)?.message === outcome) this.#delete(name);
      yield;
    }
    for (const { child, job, cancelledAt = NO_END } of delivered?.calls ?? []) {
      if (job === undefined) this.#confirm(child, { cancelledAt });
      yield;
    }
    const calls: ChildDelivery['calls'][number][] = [];
    const outcomes: ChildOutcome[] = [];
    let bytes = 0;
    for (let next = route.nextUnsent; next && bytes < MAX_QUEUE_REQUEST_BYTES; next = route.nextUnsent) {
      const { name, message } = next;
      route.markSent(next);
      if ('event' in message) outcomes.push(message);
      else {
        const call = this.#callOf(message.child) as RoutedCall;
        const end = this.#endOf(call);
        const part =
          end === NO_END && !call.isCancelled ? this.#jobs.get(call.parent)?.part(name) : undefined;
        const job = readText(this.#journal, part, 'base64');
        if (part !== undefined && job === undefined) this.fail(call.parent, call.child, corrupt('call'));
        else calls.push({ ...call, job, cancelledAt: end });
      }
      bytes += ('keys' in message && message.keys?.join().length) || 0;
      bytes += MESSAGE_BYTES + (('event' in message ? message.event : calls.at(-1)?.job)?.length ?? 0);
      yield;
    }
    return { calls, outcomes };
  }

  /** Drops up to MAX_ABANDONED messages whose destination queue no longer exists. Each dropped call fails. */
  *abandon(route: Route): Task {
    const message = `The child's queue '${route.to.queue}' was deleted, or is in another cluster than that of its parent.`;
    for (let count = 0; count < MAX_ABANDONED && route.first !== undefined; count++) {
      const { name } = route.first;
      const { parent, child } = route.first.message;
      if (name.startsWith(StepEntry.CALL)) this.fail(parent, child, queueError('QUEUE_NOT_FOUND', message));
      else this.#delete(name);
      yield;
    }
  }

  /** Applies the messages of another queue. They may arrive more than once. */
  *receive(from: string, { calls, outcomes }: ChildDelivery<NewJob & { readonly body: Uint8Array }>): Task {
    const jobs = this.#jobs;
    for (const { parent, child, series, sequence, keys, hasOutcome, job: sent } of calls) {
      const record = `received ${from} ${series}`;
      const isNew = sequence > (this.#received.get(record) ?? 0);
      if (isNew) {
        this.#received.set(record, sequence);
        this.#journal.put(record, sequence);
      }
      const isAdded = sent !== undefined && isNew && jobs.get(child) === undefined;
      if (isAdded) jobs.send(sent, sent.body);
      const found = jobs.get(child);
      const part = found?.part(Part.PARENT);
      const job = isAdded || part !== undefined ? found : undefined;
      // Store the link from a new child to its parent. If an existing link is corrupt, a repeated call repairs it.
      if (job !== undefined && (part === undefined || readText(this.#journal, part) === undefined))
        this.#journal.putPart(job, Part.PARENT, JSON.stringify({ queue: from, id: parent, keys }));
      if (job !== undefined && !isFinished(job.state)) {
        if (sent === undefined) jobs.change('cancel', child);
        else if (isAdded && this.isBlocked(job)) this.rejectBlocked(job);
      } else if (!hasOutcome && (isNew || this.#pending.get(`outcome ${child}`) === undefined))
        this.#report(from, parent, child, job);
      yield;
    }
    for (const outcome of outcomes) {
      this.#onOutcome(outcome);
      yield;
    }
  }

  /** Queues a message that tells the parent how its child ended. `job` is undefined if the child was removed. */
  #report(queue: string, parent: string, child: string, job: IndexedJob | undefined): void {
    const state = (job?.state as FinishedState) ?? 'removed';
    const part = state === 'completed' ? job?.part(Part.RESULT) : job?.lastError;
    const content = readText(this.#journal, part);
    // Content can exceed the limit if it is invalid UTF-8, which grows when it is decoded. Treat such content as
    // corrupt, because the parent's queue would reject the message.
    const isCorrupt =
      part !== undefined && (content === undefined || Buffer.byteLength(content) > MAX_JOB_RESULT_BYTES);
    this.#post(`outcome ${child}`, {
      to: { queue },
      parent,
      child,
      event: isCorrupt
        ? this.#event('failed', JSON.stringify(corrupt('outcome')))
        : this.#event(state, content),
    });
  }

  #event(state: StoredEvent['state'], content: string | undefined): string {
    return `{"state":"${state}","time":${this.#jobs.wallMs}${content ? `,"content":${content}` : ''}}`;
  }

  #post(name: string, message: RoutedMessage): void {
    this.#unroute(name);
    this.#journal.put(name, toStored(message));
    this.#add(name, message);
  }

  #add(name: string, message: RoutedMessage): Pending {
    const key = keyOf(message.to);
    const route = this.routes.get(key) ?? new Route(message.to);
    this.routes.set(key, route);
    const pending = route.add(name, message);
    this.#pending.set(name, pending);
    return pending;
  }

  #delete(name: string): void {
    this.#unroute(name);
    if (this.#journal.get(name) !== undefined) this.#journal.put(name, undefined);
  }

  #unroute(name: string): void {
    const pending = this.#pending.get(name);
    if (pending === undefined) return;
    const { route } = pending;
    this.#pending.delete(name);
    route.delete(pending);
    if (route.first === undefined) this.routes.delete(keyOf(route.to));
  }
}

function mapNames<Message extends RoutedMessage>(message: Message, map: (name: string) => string): Message {
  const keys = 'keys' in message && { keys: message.keys?.map(map) };
  return { ...message, parent: map(message.parent), ...keys };
}

const toStored = (message: RoutedMessage): RoutedMessage => mapNames(message, (name) => PADDING + name);

const fromStored = <Message extends RoutedMessage>(stored: Message): Message =>
  mapNames(stored, (name) => name.slice(PADDING.length));

const corrupt = (what: string): ErrorData => queueError('CORRUPT_MESSAGE', `The stored ${what} is corrupt.`);

const keyOf = ({ queue, topicId = '' }: QueueAddress): string => `${queue} ${topicId}`;

export const isSuccess = (event: string | undefined): boolean =>
  event?.startsWith('{"state":"completed"') === true;

/**
 * Returns a number that identifies a parent's completion or cancellation. If the parent is retried and ends again, the
 * number is different. Returns NO_END for an unfinished parent, and also for a failed parent, which still needs its
 * children if it is retried.
 */
const endOf = ({ state, sequence }: IndexedJob): number =>
  state === 'completed' || state === 'cancelled' ? sequence : NO_END;
