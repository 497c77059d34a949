import { SYNCS_MAX } from '../../common/limits.ts';
import type { Replica } from '../../core/replication/replica.ts';

/** A replica in a group, and the offset up to which the group's sync makes it durable. */
interface Synced {
  readonly replica: Replica;
  readonly restarts: number;
  end: number;
}

/**
 * Syncs logs in groups, one group at a time. Logs that are written during a sync join the next group, however
 * many records that is. Nothing here blocks, because syncs end on the event loop. A failed sync is never
 * repeated: the operating system may have dropped the data that it could not write, and a second sync would
 * succeed without it.
 */
export class GroupCommit {
  readonly #settled: (replica: Replica, end: number) => void;
  readonly #finished: () => void;
  readonly #failed: (error: unknown) => void;
  readonly #waiting = new Set<Replica>();
  #state: 'idle' | 'syncing' | 'ended' = 'idle';
  /** The group in progress, or the last one. */
  #group: Promise<unknown> = Promise.resolve();

  /** Calls `settled` for each log of a group, and then `finished` once. */
  constructor(
    settled: (replica: Replica, end: number) => void,
    finished: () => void,
    failed: (error: unknown) => void,
  ) {
    this.#settled = settled;
    this.#finished = finished;
    this.#failed = failed;
  }

  get isSyncing(): boolean {
    return this.#state === 'syncing';
  }

  /** Syncs this replica's log with the next group. */
  add(replica: Replica): void {
    this.#waiting.add(replica);
  }

  /**
   * Begins a group with all logs that wait. Does nothing while a group is in progress, because its end begins
   * the next one.
   */
  begin(): void {
    if (this.#state !== 'idle' || this.#waiting.size === 0) return;
    this.#state = 'syncing';
    const online = [...this.#waiting].filter(({ state }) => state === 'online');
    const group = online.map((replica) => ({ replica, restarts: replica.restarts, end: 0 }));
    this.#waiting.clear();
    const synced = syncAll(group);
    this.#group = synced.catch(() => undefined);
    synced.then(
      () => this.#end(group),
      (error) => {
        this.close();
        this.#failed(error);
      },
    );
  }

  /** Resolves when the group in progress has ended. Later groups leave out replicas that are offline. */
  async rested(): Promise<void> {
    await this.#group;
  }

  /** Stops all notifications. */
  close(): void {
    this.#state = 'ended';
    this.#waiting.clear();
  }

  #end(group: readonly Synced[]): void {
    if (this.#state === 'ended') return;
    this.#state = 'idle';
    for (const { replica, restarts, end } of group) {
      if (replica.restarts === restarts) this.#settled(replica, end);
      // The log was truncated during the sync, which may therefore not cover what was written since.
      else if (replica.state === 'online' && replica.log.written > replica.durableEnd) this.add(replica);
    }
    // The next group begins before the owner handles this one, so that the device is never idle.
    this.begin();
    this.#finished();
  }
}

/** The syncs of a group run in parallel, as many at a time as Node's thread pool has threads. */
async function syncAll(group: Synced[]): Promise<void> {
  let next = 0;
  const work = async (): Promise<void> => {
    while (next < group.length) {
      const each = group[next++];
      try {
        each.end = await each.replica.log.sync();
      } catch (error) {
        // The files of an offline replica may have been removed, so this error says nothing about the disk.
        if (each.replica.state === 'online') throw error;
      }
    }
  };
  await Promise.all(Array.from({ length: Math.min(SYNCS_MAX, group.length) }, work));
}
