// Parents and their children are usually in different queues, whose leaders send each other messages:
//
//    parent's queue --- call: add this child, or cancel it ---> child's queue
//                   <-- outcome: how the child has ended ------
//
// A message is stored together with the change that causes it. Until its outcome has arrived, a call is sent again
// whenever either queue has a new leader. So a lost tail of either log leaves no parent waiting. The call then stays
// stored for as long as its parent, because the child may be retried, and must be cancelled each time the parent ends.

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

/** An allowance for the fields of a message, which also bounds the number of messages in a request. */
const MESSAGE_BYTES = 128;
/** Bounds the work of one call of `abandon`. */
const MAX_ABANDONED = 1_000;
const CHILD_ENTRY = new RegExp(`^(?:${StepEntry.CALL}|${StepEntry.CHILD})(.*)`, 's');
/** What `#endOf` returns for a parent that still waits for its children, and for one that is deleted. */
const NO_END = 0;
const DELETED = -1;
/**
 * Precedes the ids and keys that users have chosen in a stored message. `JSON.parse` interns strings of up to ten
 * characters, and with a million of them, V8 would pause a restore for 100 ms to rehash its string table.
 */
const PADDING = ' '.repeat(10);

/**
 * Where a message goes. A call also names the topic's id, so that it fails if that queue is deleted and created again.
 */
export interface QueueAddress {
  readonly queue: string;
  readonly topicId?: string;
}

/** A child, which is sent together with the step that calls it. */
export interface NewChild {
  readonly to: QueueAddress;
  readonly job: NewJob;
  /** The job and its body, written by writeNewJob(). */
  readonly encoded: Uint8Array;
}

/** Calls are delivered in the order of their numbers, so their receiver only has to remember the highest. */
interface CallNumber {
  /** The time of the queue's first call. If the queue is created again, its numbers start over in a new series. */
  readonly series: number;
  readonly sequence: number;
}

interface ChildCall extends CallNumber {
  readonly parent: string;
  readonly child: string;
  /** The keys of the child's ancestors, each as `QUEUE KEY`. */
  readonly keys?: readonly string[] | undefined;
  /** Whether the parent has given up the child, and goes on without it. */
  readonly isCancelled?: true;
  readonly hasOutcome?: boolean;
  /** The end of the parent for which the child's queue has confirmed a cancellation. It is no time: see `endOf`. */
  readonly cancelledAt?: number;
}

interface ChildOutcome {
  readonly parent: string;
  readonly child: string;
  /** The content of the event that the parent gets. */
  readonly event: string;
}

type RoutedCall = ChildCall & { readonly to: QueueAddress };
type RoutedMessage = (ChildCall | ChildOutcome) & { readonly to: QueueAddress };

/** The messages of one request. A call has its job in base64. A call without a job cancels its child. */
export interface ChildDelivery<CallJob = string> {
  readonly calls: readonly (ChildCall & { readonly job?: CallJob | undefined })[];
  readonly outcomes: readonly ChildOutcome[];
}

/** A message whose effect is not confirmed yet. */
interface Pending {
  /** The name of its record. */
  readonly name: string;
  readonly message: RoutedMessage;
  readonly route: Route;
  /** Its place in the route. */
  readonly position: number;
}

const byPosition = (one: Pending, other: Pending): number => one.position - other.position;

/** The messages for one queue, in the order in which they are sent. */
export class Route {
  readonly to: QueueAddress;
  readonly #all = new SortedSet(byPosition);
  /** The messages up to this position have been sent. `#again` has those of them that must be sent again. */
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

  /** Call this with `nextUnsent`. */
  markSent(pending: Pending): void {
    if (pending.position > this.#sentUpTo) this.#sentUpTo = pending.position;
    else this.#again.delete(pending);
  }

  repeatOne(pending: Pending): void {
    if (pending.position <= this.#sentUpTo && !this.#again.has(pending)) this.#again.add(pending);
  }

  /** Sends all messages again, in their order. */
  repeat(): void {
    this.#sentUpTo = 0;
    this.#again = new SortedSet(byPosition);
  }
}

/** What Children needs of its queue. */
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
  /** A route without messages is deleted. */
  readonly routes = new Map<string, Route>();
  readonly #pending = new LargeMap<Pending>();
  /** The step entries of parents that have ended or are deleted, until `cancelOrphans` runs. */
  readonly #ended: (readonly [StepEntryIndex, evictedEnd: number])[] = [];
  /** The number of the last call of each queue and series, by the name of its record. */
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

  /** Ends a call whose child cannot be sent, or can no longer be reached. */
  fail(parent: string, child: string, error: ErrorData): void {
    this.#delete(StepEntry.CALL + child);
    this.#onOutcome({ parent, child, event: this.#event('failed', JSON.stringify(error)) });
  }

  /** Ends the calls of a restored job whose messages are corrupt. */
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

  /** Cancels the children of parents that no longer wait, by sending their calls again without a job. */
  *cancelOrphans(): Task {
    for (const [entries, end] of this.#ended.splice(0))
      for (const name of entries.keys()) {
        const call = this.#callOf(CHILD_ENTRY.exec(name)?.[1] ?? '');
        const record = StepEntry.CALL + call?.child;
        // The child was cancelled when its parent ended, so evicting that parent spares it if it was retried since.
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

  /** Whether there is nothing to send for a call, until its parent ends the next time. */
  #isSettled(call: ChildCall): boolean {
    return call.hasOutcome === true && [NO_END, call.cancelledAt].includes(this.#endOf(call));
  }

  /** Stores what the child's queue has reported or confirmed. */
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
    // The first outcome counts, unless the child has been retried with success.
    const counts =
      earlier === undefined ? isPending : isSuccess(event) && !isSuccess(readText(this.#journal, earlier));
    if (counts) this.#journal.putPart(job, StepEntry.CHILD + child, numberedEvent(event, job));
    // The call is deleted after the outcome is stored, so that a replay notices if corruption has cost the outcome.
    if (isPending) this.#journal.deletePart(job, StepEntry.CALL + child);
    if (counts || isPending) this.#jobs.resume(job);
  }

  // Both sides

  /** Whether key order would make a job wait for an ancestor, which waits for it in turn. */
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

  /** Call this when a job has finished, and before it is deleted. */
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

  /** Notes what was delivered, and returns the next messages of a route. */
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

  /** Ends some of the messages for a queue that no longer exists. */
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
      // A call that is repeated also repairs a part that is corrupt.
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

  /** Posts the outcome of a child that has finished, or is gone. */
  #report(queue: string, parent: string, child: string, job: IndexedJob | undefined): void {
    const state = (job?.state as FinishedState) ?? 'removed';
    const part = state === 'completed' ? job?.part(Part.RESULT) : job?.lastError;
    const content = readText(this.#journal, part);
    // Bytes that are not UTF-8 grow when they are decoded, and the parent's queue would reject their message.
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

/** Tells the ends of a parent apart, because it may be retried. For that reason too, a failure is no end. */
const endOf = ({ state, sequence }: IndexedJob): number =>
  state === 'completed' || state === 'cancelled' ? sequence : NO_END;
