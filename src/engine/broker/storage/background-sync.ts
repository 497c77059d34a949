import { MAX_CONCURRENT_SYNCS, SYNC_INTERVAL_MS } from '../../common/limits.ts';
import type { Replica } from '../../core/replication/replica.ts';
import type { Clock } from '../../platform/ports.ts';

export interface BackgroundSyncHost {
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
  readonly #host: BackgroundSyncHost;
  readonly #onError: (error: unknown) => void;
  readonly #dirty = new Set<Replica>();
  /** When the first of the dirty logs was added. */
  #dirtySinceMs: number | undefined;
  #cancelTimer: (() => void) | undefined;
  /** The logs of the current round whose syncs have not started. */
  #waiting: Replica[] = [];
  #isRunning = false;
  /** The round that was requested last. */
  #last: Promise<void> = Promise.resolve();
  /** Whether that round has yet to start, so that it covers everything written until now. */
  #isRequested = false;
  #isClosed = false;

  constructor(host: BackgroundSyncHost, onError: (error: unknown) => void) {
    this.#host = host;
    this.#onError = onError;
  }

  /** Whether logs wait for other syncs to complete, which they do on the event loop. */
  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /** Syncs this replica's log with the next round. */
  add(replica: Replica): void {
    if (this.#isClosed) return;
    this.#dirty.add(replica);
    if (this.#dirtySinceMs !== undefined) return;
    const { clock } = this.#host;
    this.#dirtySinceMs = clock.nowMs();
    if (!this.#isRunning) this.#host.onUnsyncedSince(this.#dirtySinceMs);
    this.#cancelTimer = clock.schedule(SYNC_INTERVAL_MS, () => void this.run());
  }

  /** Starts the next round as soon as possible. Resolves when it has ended, even if it has failed. */
  run(): Promise<void> {
    if (!this.#isRequested) this.#last = this.#last.then(() => this.#round());
    this.#isRequested = true;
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
    this.#dirty.clear();
    this.#waiting = [];
  }

  async #round(): Promise<void> {
    this.#isRequested = false;
    this.#cancelTimer?.();
    this.#dirtySinceMs = undefined;
    this.#waiting = [...this.#dirty].reverse();
    this.#dirty.clear();
    // One thread of the pool stays free for compression, the metadata log and the application.
    const share = Math.max(1, Math.floor((MAX_CONCURRENT_SYNCS - 1) / this.#host.brokers()));
    this.#isRunning = true;
    await Promise.all(Array.from({ length: share }, () => this.#work()));
    this.#isRunning = false;
    this.#host.onUnsyncedSince(this.#dirtySinceMs);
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
