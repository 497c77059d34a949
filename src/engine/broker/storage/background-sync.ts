import { MAX_CONCURRENT_SYNCS, SYNC_INTERVAL_MS } from '../../common/limits.ts';
import type { Replica } from '../../core/replication/replica.ts';
import type { Clock } from '../../platform/ports.ts';

export interface BackgroundSyncOptions {
  readonly clock: Clock;
  /** The number of brokers in this process, which share Node's thread pool. */
  brokers(): number;
  /** Reports when the oldest write that is not synced was made, or undefined if all are synced. */
  onUnsyncedSince(sinceMs: number | undefined): void;
}

/**
 * Syncs a broker's logs in rounds, one round at a time. A round starts a second after the first write that no round
 * covers, so an idle broker has no timer. The syncs run in Node's thread pool, and no producer waits for them.
 */
export class BackgroundSync {
  readonly #options: BackgroundSyncOptions;
  readonly #onError: (error: unknown) => void;
  /** The logs that wait for the timer. */
  readonly #dirty = new Set<Replica>();
  #cancelTimer: (() => void) | undefined;
  /** The time of the first write of each timed round that has not ended, the oldest first. */
  readonly #sinceMs: number[] = [];
  /** The logs of the next round. Undefined if none is requested. */
  #next: Set<Replica> | undefined;
  /** The logs of the current round whose syncs have not started. */
  #waiting: Replica[] = [];
  /** The round that was requested last. */
  #last: Promise<void> = Promise.resolve();
  #isClosed = false;

  constructor(options: BackgroundSyncOptions, onError: (error: unknown) => void) {
    this.#options = options;
    this.#onError = onError;
  }

  /** Whether logs wait for other syncs to complete, which they do on the event loop. */
  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /** Syncs this replica's log within a second. */
  add(replica: Replica): void {
    if (this.#isClosed) return;
    if (this.#dirty.size === 0) {
      const { clock } = this.#options;
      this.#sinceMs.push(clock.nowMs());
      this.#options.onUnsyncedSince(this.#sinceMs[0]);
      this.#cancelTimer = clock.schedule(SYNC_INTERVAL_MS, () => void this.#syncDirty());
    }
    this.#dirty.add(replica);
  }

  /** Syncs these logs with the next round, which starts as soon as possible. Resolves even if it has failed. */
  run(replicas: Iterable<Replica>): Promise<void> {
    if (this.#next === undefined) this.#last = this.#last.then(() => this.#round());
    this.#next ??= new Set();
    for (const replica of replicas) this.#next.add(replica);
    return this.#last;
  }

  /** Resolves when the requested rounds have ended. */
  whenIdle(): Promise<void> {
    return this.#last;
  }

  /**
   * Starts no more syncs. A failed sync is never retried: the operating system may have dropped the data that it
   * could not write, and a second sync would succeed without it.
   */
  close(): void {
    this.#isClosed = true;
    this.#cancelTimer?.();
    this.#waiting = [];
    this.#sinceMs.length = 0;
    this.#options.onUnsyncedSince(undefined);
  }

  async #syncDirty(): Promise<void> {
    const round = this.run(this.#dirty);
    this.#dirty.clear();
    await round;
    this.#sinceMs.shift();
    this.#options.onUnsyncedSince(this.#sinceMs[0]);
  }

  async #round(): Promise<void> {
    if (!this.#isClosed) this.#waiting = [...(this.#next ?? [])].reverse();
    this.#next = undefined;
    // One thread of the pool stays free for compression, the metadata log and the application.
    const share = Math.max(1, Math.floor((MAX_CONCURRENT_SYNCS - 1) / this.#options.brokers()));
    await Promise.all(Array.from({ length: share }, () => this.#work()));
  }

  async #work(): Promise<void> {
    for (let replica = this.#waiting.pop(); replica !== undefined; replica = this.#waiting.pop()) {
      try {
        if (replica.state === 'online' && !replica.log.isSynced) await replica.log.sync();
      } catch (error) {
        // The files of an offline replica may have been removed, so this error says nothing about the disk.
        if (replica.state !== 'online') continue;
        this.close();
        this.#onError(error);
      }
    }
  }
}
