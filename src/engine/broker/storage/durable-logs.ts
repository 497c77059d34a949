import { MAX_CONCURRENT_SYNCS } from '../../common/limits.ts';
import type { Durability } from '../../common/types.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { DiskError } from '../../log/files/disk.ts';
import type { PartitionTable } from '../../shared/partition-table.ts';
import { BackgroundSync, type BackgroundSyncOptions } from './background-sync.ts';

type LogOffsets = Pick<PartitionTable, 'storeEnd' | 'storeLogStart' | 'storeLeaderEpoch'>;

export interface LogsListener {
  /** Called when the replica's `storedEnd` has advanced and has been published as its LEO. */
  onStored(replica: Replica): void;
  /** Called after a sync has advanced the `storedEnd` of some replicas. The call comes from outside the broker loop. */
  onSynced(): void;
  /** Called after each background sync, which may raise the result of paceOf(). */
  onBacklogReduced(): void;
  /** Called when the broker starts to hold back LEOs, because its syncs cannot keep up with the writes. */
  onDiskBehind(): void;
  /** Called once, for the first error of the disk. */
  onDiskFailed(error: DiskError): void;
}

/**
 * Makes the batches of all logs of a broker as durable as the cluster promises. A batch is first staged, then written,
 * and finally published by raising the replica's LEO.
 *
 * With the durability `fsync`, the log is synced before the LEO is published. With `os`, the log is synced later in the
 * background. If those syncs fall behind, the Pacer slows the producers down. If that is not enough, LEOs are held back.
 *
 * Only this class writes LEOs and log starts to the partition table.
 */
export class DurableLogs {
  readonly #table: LogOffsets;
  readonly #listener: LogsListener;
  /** Undefined unless the durability is `fsync`. */
  readonly #groupCommit: GroupCommit | undefined;
  readonly #background: BackgroundSync;
  /** Runs the syncs of syncUrgently(), in rounds of their own. */
  readonly #urgent: BackgroundSync;
  readonly #staged: Replica[] = [];
  /** The replicas whose `storedEnd` is held back until their next background sync, because the disk is behind. */
  readonly #delayed = new Set<Replica>();
  /** Maps a replica to the leader epoch in which a leadership transfer began. In that epoch, it is never delayed. */
  readonly #transferEpochs = new WeakMap<Replica, number>();
  #diskError: DiskError | undefined;

  constructor(
    durability: Durability,
    table: LogOffsets,
    listener: LogsListener,
    options: BackgroundSyncOptions,
  ) {
    this.#background = new BackgroundSync(options, {
      onSynced: (replica, end) => {
        this.#advanceDelayed(replica, end);
        listener.onBacklogReduced();
      },
      onError: (error) => this.handleError(error),
    });
    // The urgent syncs need only the error callback. `#background` tracks every write anyway, so it reports the
    // unsynced writes and advances the delayed logs.
    this.#urgent = new BackgroundSync(
      { clock: options.clock, onUnsyncedSince: () => undefined },
      { onSynced: () => undefined, onError: (error) => this.handleError(error) },
    );
    this.#table = table;
    this.#listener = listener;
    if (durability !== 'fsync') return;
    this.#groupCommit = new GroupCommit(
      (replica, end) => this.#markStored(replica, end),
      () => listener.onSynced(),
      (error) => this.handleError(error),
    );
  }

  /** Whether producers or other logs wait for a sync, which completes on the event loop. */
  get isSyncing(): boolean {
    return (
      this.#groupCommit?.isSyncing === true ||
      this.#delayed.size > 0 ||
      this.#background.hasWaiting ||
      this.#urgent.hasWaiting
    );
  }

  /**
   * Returns the maximum number of I/O threads for this broker. The brokers share one disk, so they normally divide
   * MAX_CONCURRENT_SYNCS among themselves. During an urgent sync, the limit is raised to fit both a background round
   * and an urgent round, so that the urgent sync does not queue behind slow background syncs.
   */
  maxIoThreads(brokerCount: number): number {
    return this.#urgent.isRunning ? 2 * MAX_CONCURRENT_SYNCS : Math.ceil(MAX_CONCURRENT_SYNCS / brokerCount);
  }

  /** See BackgroundSync.paceOf. With the durability `fsync`, there is no backlog and so no pace. */
  paceOf(replica: Replica, followersBacklogOf: (replica: Replica) => number): number {
    return this.#background.paceOf(replica, followersBacklogOf);
  }

  get diskError(): DiskError | undefined {
    return this.#diskError;
  }

  /** Call this for each batch that is appended to the replica's log, with its size. */
  add(replica: Replica, bytes: number): void {
    if (replica.stagedBytes === 0) this.#staged.push(replica);
    replica.stagedBytes += bytes;
  }

  /**
   * Writes the staged batches of all logs. Returns false if the writer of a tail ring has overwritten some of
   * them in the meantime: those logs then drop everything that was staged.
   */
  flush(): boolean {
    if (this.#staged.length === 0) return true;
    let isIntact = true;
    for (const replica of this.#staged) {
      const bytes = replica.stagedBytes;
      replica.stagedBytes = 0;
      if (replica.state === 'online' && !this.#write(replica, bytes)) isIntact = false;
    }
    this.#staged.length = 0;
    this.#groupCommit?.start();
    return isIntact;
  }

  /**
   * Publishes the log start and the LEO again, after the log was opened, truncated, or restarted at another
   * offset.
   */
  republish(replica: Replica): void {
    replica.onTruncated();
    // Schedule a sync, because data that a killed process wrote may still be only in the page cache.
    this.#syncLater(replica, 0);
    // A follower publishes its log start only after LogManager has checkpointed it.
    this.publishLogStart(replica, replica.isLeader ? replica.log.logStart : 0);
    this.#table.storeEnd(replica.id, replica.storedEnd, replica.log.lastEpoch);
  }

  /**
   * Lets a follower's published LEO count towards the HWM. Call this only if the leader has every record below that
   * LEO.
   */
  validateLeo(replica: Replica): void {
    this.#table.storeLeaderEpoch(replica.id, replica.info.epoch);
  }

  /** Stops the replica's published LEO from counting for any leader. Call this before its log is truncated. */
  invalidateLeo(replica: Replica): void {
    this.#table.storeLeaderEpoch(replica.id, -1);
  }

  /**
   * Syncs these logs in the next background round. If that fails, their replicas are offline by the time the promise
   * resolves.
   */
  async sync(replicas: readonly Replica[]): Promise<void> {
    const unsynced = replicas.filter(({ log }) => !log.isSynced);
    if (unsynced.length > 0) await this.#background.run(unsynced);
  }

  /** Like sync(), but does not queue behind the current round of background syncs, which can cover hundreds of logs. */
  syncUrgently(replica: Replica): Promise<void> {
    return this.#urgent.run([replica]);
  }

  /**
   * Like sync(), but skips the logs whose sync is already scheduled. Under load, syncing all of those now would cause a
   * burst of disk writes.
   */
  syncUnscheduled(replicas: readonly Replica[]): Promise<void> {
    return this.sync(replicas.filter((replica) => !this.#background.has(replica)));
  }

  /** Publishes where a log starts. A follower must have checkpointed that offset first. */
  publishLogStart(replica: Replica, logStart: number): void {
    this.#table.storeLogStart(replica.id, logStart);
  }

  /**
   * Handles an error that a log has thrown. A DiskError takes the broker's replicas offline. Anything else is
   * a bug, and is rethrown to stop the thread.
   */
  handleError(error: unknown): void {
    if (!(error instanceof DiskError)) throw error;
    this.close();
    if (this.#diskError !== undefined) return;
    this.#diskError = error;
    this.#listener.onDiskFailed(error);
  }

  /** Publishes the LEOs that are held back because the disk is behind. A closing broker has no writers to slow down. */
  publishDelayed(): void {
    for (const replica of this.#delayed) this.#markStored(replica, replica.log.written);
  }

  /** Like publishDelayed(), for one replica until its next leader epoch. A leadership transfer has stopped its writers. */
  stopDelaying(replica: Replica): void {
    this.#transferEpochs.set(replica, replica.info.epoch);
    if (!this.#delayed.delete(replica)) return;
    this.#markStored(replica, replica.log.written);
    this.#listener.onSynced();
  }

  /** Resolves when the syncs in progress have completed. */
  async whenIdle(): Promise<void> {
    await this.#background.whenIdle();
    await this.#urgent.whenIdle();
    await this.#groupCommit?.whenIdle();
  }

  close(): void {
    this.#groupCommit?.close();
    this.#background.close();
    this.#urgent.close();
    this.#delayed.clear();
  }

  #syncLater(replica: Replica, bytes: number): void {
    if (!replica.log.isSynced) this.#background.add(replica, bytes);
  }

  #write(replica: Replica, bytes: number): boolean {
    const { log } = replica;
    let isIntact = true;
    try {
      isIntact = log.flush();
    } catch (error) {
      this.handleError(error);
      return true;
    }
    if (!isIntact) replica.unpublished.truncateTo(log.leo);
    if (this.#groupCommit === undefined) {
      if (this.#background.isBehind(replica) && this.#transferEpochs.get(replica) !== replica.info.epoch)
        this.#delay(replica);
      else this.#markStored(replica, log.written);
      this.#syncLater(replica, bytes);
    } else if (log.written > replica.storedEnd) this.#groupCommit.add(replica);
    return isIntact;
  }

  #delay(replica: Replica): void {
    if (this.#delayed.size === 0) this.#listener.onDiskBehind();
    this.#delayed.add(replica);
  }

  /**
   * Advances the `storedEnd` of a delayed log after a background sync. The log may still be behind, because producers
   * with acks 0 keep writing. In that case `storedEnd` advances only as far as the log is synced.
   */
  #advanceDelayed(replica: Replica, syncedEnd: number): void {
    if (!this.#delayed.has(replica)) return;
    let end = replica.log.written;
    if (this.#background.isBehind(replica)) end = Math.min(end, syncedEnd);
    else this.#delayed.delete(replica);
    if (end <= replica.storedEnd) return;
    this.#markStored(replica, end);
    this.#listener.onSynced();
  }

  #markStored(replica: Replica, end: number): void {
    if (end === replica.storedEnd || replica.state !== 'online') return;
    replica.markStored(end);
    // Publishes the batches. They must be stored before other threads can see the LEO.
    this.#table.storeEnd(replica.id, end, replica.log.lastEpoch);
    this.#listener.onStored(replica);
  }
}

/** A replica in a group, and the offset up to which the group's sync makes it durable. */
interface GroupMember {
  readonly replica: Replica;
  readonly truncations: number;
  end: number;
}

/**
 * Syncs logs in groups for the durability `fsync`, one group at a time. All logs that are written during a sync form
 * the next group. The syncs are asynchronous, and never block the thread.
 *
 * A failed sync is never retried: the operating system may have dropped the data that it could not write, and a second
 * sync would succeed without that data.
 */
export class GroupCommit {
  readonly #onStored: (replica: Replica, end: number) => void;
  readonly #onGroupDone: () => void;
  readonly #onError: (error: unknown) => void;
  readonly #waiting = new Set<Replica>();
  #state: 'idle' | 'syncing' | 'closed' = 'idle';
  /** The group in progress, or the last one. */
  #group: Promise<unknown> = Promise.resolve();

  /**
   * After a group is synced, calls `onStored` for each log that was not truncated meanwhile, and then `onGroupDone`.
   */
  constructor(
    onStored: (replica: Replica, end: number) => void,
    onGroupDone: () => void,
    onError: (error: unknown) => void,
  ) {
    this.#onStored = onStored;
    this.#onGroupDone = onGroupDone;
    this.#onError = onError;
  }

  get isSyncing(): boolean {
    return this.#state === 'syncing';
  }

  /** Syncs this replica's log with the next group. */
  add(replica: Replica): void {
    this.#waiting.add(replica);
  }

  /**
   * Starts syncing all waiting logs as one group. If a group is already in progress, does nothing: the next group
   * starts automatically when that group completes.
   */
  start(): void {
    if (this.#state !== 'idle' || this.#waiting.size === 0) return;
    this.#state = 'syncing';
    const online = [...this.#waiting].filter(({ state }) => state === 'online');
    const group = online.map((replica) => ({ replica, truncations: replica.truncations, end: 0 }));
    this.#waiting.clear();
    const synced = syncEach(group, syncMember);
    this.#group = synced.catch(() => undefined);
    synced.then(
      () => this.#complete(group),
      (error) => {
        this.close();
        this.#onError(error);
      },
    );
  }

  /** Resolves when the group in progress has completed. Later groups leave out offline replicas. */
  async whenIdle(): Promise<void> {
    await this.#group;
  }

  /** Stops all callbacks. */
  close(): void {
    this.#state = 'closed';
    this.#waiting.clear();
  }

  #complete(group: readonly GroupMember[]): void {
    if (this.#state === 'closed') return;
    this.#state = 'idle';
    for (const { replica, truncations, end } of group) {
      if (replica.truncations === truncations) this.#onStored(replica, end);
      // The log was truncated during the sync, so the sync may not cover the records written since. Sync the log again.
      else if (replica.state === 'online' && replica.log.written > replica.storedEnd) this.add(replica);
    }
    // Start the next group before calling the callback, so that the disk does not sit idle meanwhile.
    this.start();
    this.#onGroupDone();
  }
}

async function syncMember(member: GroupMember): Promise<void> {
  try {
    member.end = await member.replica.log.sync();
  } catch (error) {
    // The files of an offline replica may have been removed, so this error says nothing about the disk.
    if (member.replica.state === 'online') throw error;
  }
}

/** Calls `sync` for each item, MAX_CONCURRENT_SYNCS at a time. */
export async function syncEach<T>(items: readonly T[], sync: (item: T) => Promise<void>): Promise<void> {
  let next = 0;
  const work = async (): Promise<void> => {
    while (next < items.length) await sync(items[next++]);
  };
  await Promise.all(Array.from({ length: Math.min(MAX_CONCURRENT_SYNCS, items.length) }, work));
}
