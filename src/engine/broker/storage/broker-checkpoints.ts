// The files in a broker's directory that say how far its logs are: Kafka's four tables of offsets, the marker
// of a clean end, and a description of the logs that were closed then.
// src/docs/operations/data-directory.md lists them.
import {
  CheckpointError,
  CLEAN_SHUTDOWN_FILE,
  CLEANER_OFFSETS_FILE,
  CLOSED_LOGS_FILE,
  decodeOffsets,
  encodeCleanShutdown,
  encodeOffsets,
  HIGH_WATERMARKS_FILE,
  LOG_STARTS_FILE,
  RECOVERY_POINTS_FILE,
  readDecoded,
  readWhole,
  replaceFile,
  replaceFileNow,
} from '../../log/files/checkpoint-files.ts';
import type { ClosedLog, NamedClosedLog } from '../../log/files/closed-logs.ts';
import type { Disk } from '../../log/files/disk.ts';
import { partitionDirectory, partitionOf } from '../../log/files/file-names.ts';
import type { BrokerHome } from '../../shared/control-messages.ts';

/**
 * The files are written in this order: the high watermarks may lag behind the logs, but must not be ahead of
 * them.
 */
const FILES = {
  highWatermarks: HIGH_WATERMARKS_FILE,
  logStarts: LOG_STARTS_FILE,
  recoveryPoints: RECOVERY_POINTS_FILE,
  cleanedOffsets: CLEANER_OFFSETS_FILE,
} as const;
type TableName = keyof typeof FILES;
const TABLE_NAMES = Object.keys(FILES) as TableName[];

/**
 * Kafka's controller numbers the incarnations of its brokers, and Kafka stores that number here. Tidemark has
 * none.
 */
const BROKER_EPOCH = 0;

/** The modules that read and write the description of closed logs. */
type ClosedLogModules = readonly [
  typeof import('../../log/files/closed-logs.ts'),
  typeof import('../../platform/file-stamps.ts'),
];

/**
 * What a broker's directory says about its logs. It is read before the first log is opened, and written every
 * few seconds.
 */
export class BrokerCheckpoints {
  /** Maps a partition's directory to an offset. */
  readonly recoveryPoints = new Map<string, number>();
  readonly logStarts = new Map<string, number>();
  readonly highWatermarks = new Map<string, number>();
  readonly cleanedOffsets = new Map<string, number>();
  /** Maps the directory of each log that was opened to its topic id. */
  readonly topicIds = new Map<string, string>();
  /** Whether the last run closed all logs, and the tables that prove it are sound. */
  isClean = false;
  readonly #disk: Disk;
  readonly #home: BrokerHome | undefined;
  /** The description that the last run left of each log, until that log is opened. */
  readonly #closed = new Map<string, NamedClosedLog>();
  /** The present contents of each file. */
  readonly #written = new Map<TableName, string>();
  #isRead = false;
  #reading: Promise<void> | undefined;
  #hasForgotten = false;
  #closedLogModules: Promise<ClosedLogModules> | undefined;

  constructor(disk: Disk, home: BrokerHome | undefined) {
    this.#disk = disk;
    this.#home = home;
  }

  /**
   * Whether the files have been read. Until then, nothing may replace them. A broker that has never held a
   * partition has no files.
   */
  get isRead(): boolean {
    return this.#isRead;
  }

  /** Reads the files, once. */
  read(): Promise<void> {
    this.#reading ??= this.#read();
    return this.#reading;
  }

  async #read(): Promise<void> {
    const disk = this.#disk;
    const isMarked = disk.list('').includes(CLEAN_SHUTDOWN_FILE);
    const recoveryPoints = this.#load('recoveryPoints');
    const logStarts = this.#load('logStarts');
    const highWatermarks = this.#load('highWatermarks');
    this.#load('cleanedOffsets');
    // Without sound tables nothing shows how far the logs should go, so they are scanned.
    this.isClean = isMarked && ![recoveryPoints, logStarts, highWatermarks].includes('damaged');
    const closed = this.isClean ? readWhole(disk, CLOSED_LOGS_FILE) : undefined;
    if (closed !== undefined) {
      const [{ decodeClosedLogs }] = await this.#loadClosedLogModules();
      for (const log of decodeClosedLogs(closed)) this.#closed.set(log.directory, log);
    }
    // Both files describe the last end. They must be gone from the device before anything else is written.
    disk.remove(CLEAN_SHUTDOWN_FILE);
    disk.remove(CLOSED_LOGS_FILE);
    if (this.#home?.isTemporary !== true) await disk.syncDirectory('');
    this.#isRead = true;
  }

  /**
   * Loads a table. A damaged one counts as missing, because tables only save time: the logs contain the same
   * facts.
   */
  #load(name: TableName): 'sound' | 'damaged' | 'missing' {
    try {
      const entries = readDecoded(this.#disk, FILES[name], decodeOffsets);
      for (const { topic, partition, offset } of entries ?? [])
        this[name].set(partitionDirectory(topic, partition), offset);
      return entries === undefined ? 'missing' : 'sound';
    } catch (error) {
      if (error instanceof CheckpointError) return 'damaged';
      throw error;
    }
  }

  /**
   * Returns the description that the last run left of a log, if the log's files are unchanged. Each
   * description is only returned once.
   */
  async takeClosedLog(
    directory: string,
    topicId: string,
  ): Promise<{ readonly log: ClosedLog; readonly isUnchanged: boolean } | undefined> {
    const closed = this.#closed.get(directory);
    const root = this.#home?.root ?? this.#home?.path;
    if (closed === undefined || root === undefined) return undefined;
    this.#closed.delete(directory);
    // Tables that were restored from a copy belong to another shutdown.
    if (closed.topicId !== topicId || closed.leo !== this.recoveryPoints.get(directory)) return undefined;
    const [, { matchesStamp: isUntouched }] = await this.#loadClosedLogModules();
    return { log: closed, isUnchanged: isUntouched(root, closed) };
  }

  /**
   * Writes the description of the closed logs, by directory, and then the marker of a clean end. The logs'
   * files must not change any more.
   */
  async writeCleanEnd(logs: ReadonlyMap<string, ClosedLog>): Promise<void> {
    const root = this.#home?.root ?? this.#home?.path;
    if (root === undefined) return;
    const [{ encodeClosedLogs }, { stampOf }] = await this.#loadClosedLogModules();
    const stamped: NamedClosedLog[] = [];
    for (const [directory, log] of logs) {
      const topicId = this.topicIds.get(directory);
      const stamp = stampOf(root, directory, log);
      if (topicId !== undefined && stamp !== undefined) stamped.push({ directory, topicId, stamp, ...log });
    }
    await replaceFile(this.#disk, CLOSED_LOGS_FILE, encodeClosedLogs(stamped));
    await replaceFile(this.#disk, CLEAN_SHUTDOWN_FILE, encodeCleanShutdown(BROKER_EPOCH));
  }

  /** Writes a table's file, if the table has changed. */
  async write(name: TableName): Promise<void> {
    const { isTemporary = true } = this.#home ?? {};
    // In a temporary directory only the log starts matter to a broker that restarts: deleted records must not
    // come back.
    const isNeeded = !isTemporary || (this.#home !== undefined && name === 'logStarts');
    if (!isNeeded || !this.#isRead) return;
    const entries = [...this[name]].map(([directory, offset]) => ({ ...partitionOf(directory), offset }));
    const bytes = encodeOffsets(entries);
    const text = bytes.toString('latin1');
    if (this.#written.get(name) === text) return;
    if (isTemporary) replaceFileNow(this.#disk, FILES[name], bytes);
    else await replaceFile(this.#disk, FILES[name], bytes);
    this.#written.set(name, text);
  }

  async writeAll(): Promise<void> {
    for (const name of TABLE_NAMES) await this.write(name);
  }

  /** The log in this directory is gone, or another one takes its place. */
  forget(directory: string): void {
    for (const name of TABLE_NAMES) if (this[name].delete(directory)) this.#hasForgotten = true;
  }

  /**
   * Removes the entries of all partitions that the broker does not hold. There may be some after a crash
   * between the removal of a log and the next write of the tables, or if partitions were deleted while the
   * broker was stopped.
   */
  async forgetAllBut(directories: ReadonlySet<string>): Promise<void> {
    // A broker that holds nothing and has no tables keeps its directory as it is.
    const tableFiles: readonly string[] = Object.values(FILES);
    if (directories.size === 0 && !this.#disk.list('').some((name) => tableFiles.includes(name))) return;
    await this.read();
    for (const name of TABLE_NAMES)
      for (const directory of this[name].keys()) if (!directories.has(directory)) this.forget(directory);
  }

  /** Writes the tables if logs were forgotten since the last call. */
  async writeForgotten(): Promise<void> {
    if (!this.#hasForgotten) return;
    this.#hasForgotten = false;
    await this.writeAll();
  }

  /**
   * Loads these modules only when they are needed: a first start, or one after a crash, does without them.
   * The promise is kept because each `import()` takes time.
   */
  #loadClosedLogModules(): Promise<ClosedLogModules> {
    this.#closedLogModules ??= Promise.all([
      import('../../log/files/closed-logs.ts'),
      import('../../platform/file-stamps.ts'),
    ]);
    return this.#closedLogModules;
  }
}
