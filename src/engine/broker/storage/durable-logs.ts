import { MAX_CONCURRENT_SYNCS } from '../../common/limits.ts';
import type { Durability } from '../../common/types.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { DiskError } from '../../log/files/disk.ts';
import type { PartitionTable } from '../../shared/partition-table.ts';

type LogOffsets = Pick<PartitionTable, 'storeEnd' | 'storeLogStart'>;

/** The broker, which is notified about its logs. */
interface LogsOwner {
  /** The replica's durable end has moved, and its LEO is published. */
  settled(replica: Replica): void;
  /**
   * A group of logs was synced, and their durable ends have moved. Called from the event loop, outside of any
   * pass.
   */
  synced(): void;
  /** Called once, for the first error of the disk. */
  diskFailed(error: DiskError): void;
}

/**
 * Makes appended batches as durable as the cluster promises, for all logs of a broker: they are staged, then
 * written, with `fsync` also synced, and only then published as the replica's LEO. With `memory` and `os`
 * writing is enough. Only this class writes LEOs and log starts to the partition table.
 */
export class DurableLogs {
  readonly #table: LogOffsets;
  readonly #owner: LogsOwner;
  /** Undefined unless the durability is `fsync`. */
  readonly #groups: GroupCommit | undefined;
  readonly #staged: Replica[] = [];
  #isDiskFailed = false;

  constructor(durability: Durability, table: LogOffsets, owner: LogsOwner) {
    this.#table = table;
    this.#owner = owner;
    if (durability !== 'fsync') return;
    this.#groups = new GroupCommit(
      (replica, end) => this.#settle(replica, end),
      () => owner.synced(),
      (error) => this.failed(error),
    );
  }

  /** Whether a sync is in progress. It will end on the event loop. */
  get isSyncing(): boolean {
    return this.#groups?.isSyncing === true;
  }

  get isDiskFailed(): boolean {
    return this.#isDiskFailed;
  }

  /** Call this after an append to the replica's log. */
  add(replica: Replica): void {
    if (replica.isStaged) return;
    replica.isStaged = true;
    this.#staged.push(replica);
  }

  /**
   * Writes the staged batches of all logs. Returns false if the writer of a tail ring has overwritten some of
   * them in the meantime: those logs then drop everything that was staged.
   */
  flush(): boolean {
    if (this.#staged.length === 0) return true;
    let isWhole = true;
    for (const replica of this.#staged) {
      replica.isStaged = false;
      if (replica.state === 'online' && !this.#write(replica)) isWhole = false;
    }
    this.#staged.length = 0;
    this.#groups?.begin();
    return isWhole;
  }

  /** The log was opened, truncated, or restarted at another offset: publishes its start and LEO again. */
  restarted(replica: Replica): void {
    replica.onTruncated();
    // A follower publishes its log start only after the housekeeping has stored it.
    this.publishLogStart(replica, replica.isLeader ? replica.log.logStart : 0);
    this.#table.storeEnd(replica.id, replica.durableEnd, replica.log.lastEpoch);
  }

  /** Publishes where a log starts. A follower must have stored that offset in its checkpoint first. */
  publishLogStart(replica: Replica, logStart: number): void {
    this.#table.storeLogStart(replica.id, logStart);
  }

  /**
   * Handles an error that a log has thrown. A DiskError takes the broker's replicas offline. Anything else is
   * a bug, and ends the thread.
   */
  failed(error: unknown): void {
    if (!(error instanceof DiskError)) throw error;
    this.close();
    if (this.#isDiskFailed) return;
    this.#isDiskFailed = true;
    this.#owner.diskFailed(error);
  }

  /** Resolves when the sync in progress has ended. */
  async rested(): Promise<void> {
    await this.#groups?.rested();
  }

  close(): void {
    this.#groups?.close();
  }

  #write(replica: Replica): boolean {
    const { log } = replica;
    let isWhole = true;
    try {
      isWhole = log.flush();
    } catch (error) {
      this.failed(error);
      return true;
    }
    if (!isWhole) replica.unpublished.truncateTo(log.leo);
    if (this.#groups === undefined) this.#settle(replica, log.written);
    else if (log.written > replica.durableEnd) this.#groups.add(replica);
    return isWhole;
  }

  #settle(replica: Replica, end: number): void {
    if (end === replica.durableEnd || replica.state !== 'online') return;
    replica.markDurable(end);
    // Publishes the batches. They must be durable before other threads can see the LEO.
    this.#table.storeEnd(replica.id, end, replica.log.lastEpoch);
    this.#owner.settled(replica);
  }
}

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
    const group = online.map((replica) => ({ replica, restarts: replica.truncations, end: 0 }));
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
      if (replica.truncations === restarts) this.#settled(replica, end);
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
  await Promise.all(Array.from({ length: Math.min(MAX_CONCURRENT_SYNCS, group.length) }, work));
}
