import { BUSY_WAIT_MS, LASTING_OVERLOAD_MS, SYNC_INTERVAL_MS } from '../common/limits.ts';
import type { PendingBatch } from '../core/replication/commit-queue.ts';
import type { Replica } from '../core/replication/replica.ts';
import type { Clock } from '../platform/ports.ts';

/** If the pacer's timer fires late, the next acknowledgements are sent sooner to make up for it, by at most this time. */
const MAX_CREDIT_MS = 2 * BUSY_WAIT_MS;

export interface PacerOptions {
  readonly clock: Clock;
  /** Returns the bytes per millisecond at which this log's batches are acknowledged, or Infinity. */
  paceOf(replica: Replica): number;
  acknowledge(batch: PendingBatch, client: number): void;
  /** Requests an iteration of the broker loop, which flushes the responses. */
  wake(): void;
  /** Called after each LASTING_OVERLOAD_MS in which acknowledgements were delayed again and again. */
  onLastingOverload(): void;
}

interface Acknowledgement {
  readonly replica: Replica;
  readonly batch: PendingBatch;
  readonly client: number;
  /** When it is sent whatever the pace, so that neither its request nor a later one times out. */
  latestMs: number;
}

/**
 * Slows down the producers that write faster than the disk, by spacing out their acknowledgements. The batches are
 * stored or committed already, so followers and consumers do not wait. All paced logs of a broker share one queue.
 */
export class Pacer {
  readonly #options: PacerOptions;
  #queue: Acknowledgement[] = [];
  /** The number of queued acknowledgements of each log that has any. */
  readonly #counts = new Map<Replica, number>();
  /** When the last paced acknowledgement was due. */
  #sentAtMs = Number.NEGATIVE_INFINITY;
  #timerAtMs = Number.POSITIVE_INFINITY;
  #cancelTimer: (() => void) | undefined;
  #delayedSinceMs = Number.NEGATIVE_INFINITY;
  #delayedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: PacerOptions) {
    this.#options = options;
  }

  /** Sends the acknowledgement of a batch now, or when it is due. Those of one log keep their order. */
  add(replica: Replica, batch: PendingBatch, client: number): void {
    if (batch.pacedBytes === 0) {
      this.#options.acknowledge(batch, client);
      return;
    }
    // During a leadership transfer, clients are about to resend whatever this broker has not acknowledged.
    if (!Number.isFinite(this.#options.paceOf(replica)) || replica.successor !== undefined) {
      this.release(replica);
      this.#options.acknowledge(batch, client);
      return;
    }
    // The client's timeout began before the batch arrived, so only half of it is used.
    const latestMs = (batch.appendedAtMs + batch.deadlineMs) / 2;
    const queue = this.#queue;
    for (let at = queue.length - 1; at >= 0 && queue[at].latestMs > latestMs; at--)
      queue[at].latestMs = latestMs;
    queue.push({ replica, batch, client, latestMs });
    this.#counts.set(replica, (this.#counts.get(replica) ?? 0) + 1);
    this.sendDue();
  }

  /** Sends the acknowledgements that are due, and sets the timer for the next. Call this when a pace may have risen. */
  sendDue(): void {
    if (this.#queue.length === 0) return;
    const { clock, paceOf } = this.#options;
    const nowMs = clock.nowMs();
    for (let next = this.#queue[0]; next !== undefined; next = this.#queue[0]) {
      const dueMs = Math.min(this.#sentAtMs + next.batch.pacedBytes / paceOf(next.replica), next.latestMs);
      if (dueMs > nowMs) {
        this.#waitUntil(dueMs, nowMs);
        return;
      }
      this.#sentAtMs = Math.max(dueMs, nowMs - MAX_CREDIT_MS);
      this.#queue.shift();
      this.#send(next);
    }
    this.#stopTimer();
  }

  /** Sends the queued acknowledgements of one log now, or those of all logs. */
  release(replica?: Replica): void {
    if (replica !== undefined && !this.#counts.has(replica)) return;
    const isReleased = (each: Acknowledgement): boolean => replica === undefined || each.replica === replica;
    const released = this.#queue.filter(isReleased);
    this.#queue = this.#queue.filter((each) => !isReleased(each));
    if (this.#queue.length === 0) this.#stopTimer();
    for (const each of released) this.#send(each);
  }

  #send({ replica, batch, client }: Acknowledgement): void {
    const count = (this.#counts.get(replica) as number) - 1;
    if (count === 0) this.#counts.delete(replica);
    else this.#counts.set(replica, count);
    this.#options.acknowledge(batch, client);
    this.#options.wake();
  }

  #waitUntil(dueMs: number, nowMs: number): void {
    if (dueMs >= this.#timerAtMs) return;
    this.#stopTimer();
    this.#timerAtMs = dueMs;
    this.#cancelTimer = this.#options.clock.schedule(Math.ceil(dueMs - nowMs), () => {
      this.#stopTimer();
      this.sendDue();
    });
    // Delays count as one overload unless the disk has had time to catch up between them.
    if (nowMs - this.#delayedAtMs > SYNC_INTERVAL_MS) this.#delayedSinceMs = nowMs;
    this.#delayedAtMs = dueMs;
    if (nowMs - this.#delayedSinceMs < LASTING_OVERLOAD_MS) return;
    this.#delayedSinceMs = nowMs;
    this.#options.onLastingOverload();
  }

  #stopTimer(): void {
    this.#cancelTimer?.();
    this.#timerAtMs = Number.POSITIVE_INFINITY;
  }
}
