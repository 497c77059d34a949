import { TidemarkError } from '../../engine/common/errors.ts';
import type { Replica, WaitingRead } from '../../engine/core/replication/replica.ts';
import { nextOffset } from '../../engine/log/batch/record-batch.ts';
import type { RequestClient } from '../../rpc/broker/context.ts';
import type { Message } from '../../rpc/protocol/schema/types.ts';
import { Encoder } from '../core/codec.ts';
import { EVENT_TYPES } from '../core/job.ts';
import type { Task } from '../core/task.ts';
import { EntryReader, hasEntries } from '../protocol/entries.ts';
import type { watchJobs } from '../protocol/requests.ts';
import { type QueueLog, READ_BYTES } from './queue-log.ts';

/** How long a watcher is remembered between two requests. Meanwhile, its unread events are kept in the log. */
const WATCHER_TIMEOUT_MS = 10_000;
/**
 * If a watcher has advanced in the log without finding events, its request returns after at most this time. Its next
 * request then starts at the new offset, which allows the earlier log to be cleaned.
 */
const REPORT_OFFSET_MS = 1_000;

export interface Events {
  readonly offset: number;
  readonly events: Uint8Array;
}

interface Watcher {
  /** The offset at which the watcher's last request started. If that request fails, the client retries from here. */
  readonly from: number;
  offset: number;
  /** When the waiting request times out. If no request is waiting, when the watcher is removed. */
  deadlineMs: number;
  request: { readonly types: number; readonly end: (events: Events | TidemarkError) => void } | undefined;
}

/**
 * Serves job events to subscribed clients (watchers). Events are read from the committed entries of the log, so every
 * process sees the same events in the same order, even across a failover.
 */
export class Watchers {
  readonly #log: QueueLog;
  readonly #replica: Replica;
  readonly #watchers = new Map<string, Watcher>();
  /** Wakes the queue when something is committed. */
  readonly #nextCommit: WaitingRead;

  constructor(log: QueueLog, replica: Replica, wake: () => void) {
    this.#log = log;
    this.#replica = replica;
    this.#nextCommit = {
      offset: 0,
      respond: () => {
        replica.reads.delete(this.#nextCommit);
        wake();
      },
    };
  }

  get isEmpty(): boolean {
    return this.#watchers.size === 0;
  }

  /** The lowest offset that a watcher may still read. Cleaning should keep the log from there on. */
  get oldest(): number {
    let oldest = Number.POSITIVE_INFINITY;
    for (const { from } of this.#watchers.values()) oldest = Math.min(oldest, from);
    return oldest;
  }

  get dueMs(): number {
    let dueMs = Number.POSITIVE_INFINITY;
    for (const { request, offset, deadlineMs } of this.#watchers.values())
      dueMs = Math.min(dueMs, request && offset < this.#replica.hwm ? Number.NEGATIVE_INFINITY : deadlineMs);
    return dueMs;
  }

  /**
   * Registers a request, to which `serve` responds later. A request with the offset -1 gets its response immediately.
   * `client` is undefined if it has already disconnected.
   */
  watch(
    { watcher: id, offset, types, maxWaitMs }: Message<typeof watchJobs.request.fields>,
    client: RequestClient | undefined,
    nowMs: number,
    respond: (events: Events | TidemarkError) => void,
  ): void {
    const { log, hwm } = this.#replica;
    const before = this.#watchers.get(id);
    before?.request?.end({ offset: before.offset, events: new Uint8Array() });
    if (offset === -1) {
      respond({ offset: Math.max(hwm, this.#replica.leaderEpochStart), events: new Uint8Array() });
      return;
    }
    if (offset < log.logStart || offset > log.leo) throw eventsMissed();
    const forget = (): void => {
      client?.waits.delete(forget);
      watcher.request = undefined;
      watcher.deadlineMs = this.#log.nowMs() + WATCHER_TIMEOUT_MS;
    };
    const end = (events: Events | TidemarkError): void => {
      forget();
      respond(events);
    };
    const watcher: Watcher = { from: offset, offset, deadlineMs: nowMs + maxWaitMs, request: { types, end } };
    if (client === undefined) forget();
    else client.waits.add(forget);
    this.#watchers.set(id, watcher);
  }

  /** Responds to the requests that have events or have timed out. */
  *serve(nowMs: number): Task {
    const { hwm, reads } = this.#replica;
    for (const [id, watcher] of this.#watchers) {
      const { request, deadlineMs } = watcher;
      if (request === undefined) {
        if (deadlineMs <= nowMs) this.#watchers.delete(id);
        continue;
      }
      // The start of the log may have been deleted since the request was checked.
      if (watcher.offset < this.#replica.log.logStart) {
        request.end(eventsMissed());
        this.#watchers.delete(id);
        continue;
      }
      const events = watcher.offset < hwm ? yield* this.#read(watcher, request.types, hwm) : new Uint8Array();
      if (watcher.offset > watcher.from) watcher.deadlineMs = Math.min(deadlineMs, nowMs + REPORT_OFFSET_MS);
      if (events.length > 0 || deadlineMs <= nowMs) request.end({ offset: watcher.offset, events });
    }
    this.#nextCommit.offset = hwm;
    reads.add(this.#nextCommit);
  }

  close(error: TidemarkError): void {
    this.#replica.reads.delete(this.#nextCommit);
    for (const { request } of this.#watchers.values()) request?.end(error);
  }

  /** Reads about READ_BYTES of the log from the watcher's offset, advances that offset, and returns the events. */
  *#read(watcher: Watcher, types: number, end: number): Task<Uint8Array> {
    const out = new Encoder();
    for (const batch of this.#log.batches(watcher.offset, end, READ_BYTES)) {
      watcher.offset = Math.min(nextOffset(batch, 0), end);
      if (!hasEntries(batch, 0)) continue;
      for (const reader = new EntryReader(batch, 0); reader.next(); ) {
        const type = reader.event === undefined ? -1 : EVENT_TYPES.indexOf(reader.event);
        if (type === -1 || (types & (1 << type)) === 0) continue;
        out.number(type).data(reader.name()).data(reader.content());
      }
      yield;
    }
    return out.written;
  }
}

function eventsMissed(): TidemarkError {
  return new TidemarkError('OFFSET_OUT_OF_RANGE', 'The events from there on are no longer in the log.');
}
