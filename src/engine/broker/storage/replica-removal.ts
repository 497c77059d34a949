import type { Replica } from '../../core/replication/replica.ts';
import {
  decodePartitionMetadata,
  PARTITION_METADATA_FILE,
  readDecoded,
  renameIfExists,
} from '../../log/files/checkpoint-files.ts';
import { DiskError } from '../../log/files/disk.ts';
import { partitionDirectory, partitionOf, REMOVED_SUFFIX } from '../../log/files/file-names.ts';
import type { ObsoleteLogs } from '../../shared/control-messages.ts';
import type { DurableLogs } from './durable-logs.ts';
import type { LogManager } from './log-manager.ts';
import { type ReplicaLoader, segmentLogOf } from './replica-loader.ts';

/**
 * Removes the files of deleted replicas. The directory is renamed to `...-delete` at once, so that a new
 * topic can use the name, and is emptied in the background. After a crash, the next start empties it.
 */
export class ReplicaRemoval {
  readonly #logs: DurableLogs;
  readonly #logManager: LogManager;
  readonly #loader: ReplicaLoader;
  /** Directories to empty, one after the other. */
  readonly #waiting: string[] = [];
  #emptying: Promise<void> | undefined;
  #isClosed = false;

  constructor(logs: DurableLogs, logManager: LogManager, loader: ReplicaLoader) {
    this.#logs = logs;
    this.#logManager = logManager;
    this.#loader = loader;
  }

  /** Empties the directories that an earlier run has left behind. */
  sweep(): void {
    const { disk } = this.#loader;
    if (disk.isVolatile) return;
    try {
      for (const name of disk.list(''))
        if (name.endsWith(`${REMOVED_SUFFIX}/`)) this.#empty(name.slice(0, -1));
    } catch (error) {
      // Opening a log on the same disk fails too, and reports it with more detail.
      if (!(error instanceof DiskError)) throw error;
    }
  }

  /**
   * Removes the directories of topics that were deleted, or of partitions that have moved to other brokers. One that
   * the metadata does not know at all stays, because the metadata may have been restored from an older copy.
   */
  discard({ directories, topics }: ObsoleteLogs): void {
    const { disk } = this.#loader;
    if (disk.isVolatile) return;
    const names = new Set(topics.map(({ name }) => name));
    const ids = new Set(topics.map(({ topicId }) => topicId));
    for (const directory of disk.list('').flatMap((name) => (name.endsWith('/') ? name.slice(0, -1) : []))) {
      if (!directories.has(directory) && !names.has(partitionOf(directory).topic)) continue;
      try {
        const id = readDecoded(disk, `${directory}/${PARTITION_METADATA_FILE}`, decodePartitionMetadata);
        if (id !== undefined && (ids.has(id) || id === directories.get(directory))) this.#rename(directory);
      } catch {
        // The next start tries again, and a new partition of that name renames the directory to `...-stray`.
      }
    }
  }

  /**
   * Removes the files of replicas that are offline. Resolves when their directories are renamed and no
   * checkpoint names them. `faulty` maps the directories of replicas that could not be opened to their
   * topic ids.
   */
  async remove(replicas: readonly Replica[], faulty: ReadonlyMap<string, string>): Promise<void> {
    // First stop everything that works on the files: a missing file would be mistaken for a disk failure.
    for (const replica of replicas) {
      const log = segmentLogOf(replica);
      if (log !== undefined) await this.#logManager.maintenance.release(log);
    }
    await this.#logManager.whenIdle();
    await this.#logs.whenIdle();
    if (this.#logs.isDiskFailed) return;
    try {
      if (faulty.size > 0) this.discard({ directories: faulty, topics: [] });
      for (const { info } of replicas) this.#rename(partitionDirectory(info.topic, info.partition));
      // A power loss must not bring the records back under the name of a new topic.
      if (this.#loader.disk.isPersistent) await this.#loader.disk.syncDirectory('');
      await this.#logManager.saveRemovals();
    } catch (error) {
      this.#logs.handleError(error);
    }
  }

  /** Stops the removal, and leaves the rest to the next start. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#emptying;
  }

  #rename(directory: string): void {
    const { disk } = this.#loader;
    this.#loader.checkpoints.remove(directory);
    const removed = `${this.#loader.environment.newUuid()}${REMOVED_SUFFIX}`;
    if (renameIfExists(disk, directory, removed)) this.#empty(removed);
  }

  #empty(directory: string): void {
    this.#waiting.push(directory);
    this.#emptying ??= this.#run().finally(() => {
      this.#emptying = undefined;
    });
  }

  /** Removes one file at a time, because a large one takes milliseconds. */
  async #run(): Promise<void> {
    const { disk } = this.#loader;
    for (let next = this.#waiting.shift(); next !== undefined; next = this.#waiting.shift()) {
      try {
        for (const name of disk.list(next)) {
          await this.#loader.environment.clock.yieldToEventLoop();
          if (this.#isClosed) return;
          disk.remove(`${next}/${name.replace(/\/$/, '')}`);
        }
        disk.remove(next);
      } catch (error) {
        // The next start retries.
        if (!(error instanceof DiskError)) throw error;
      }
    }
  }
}
