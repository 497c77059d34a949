// The checkpoint files in a broker's log directory: Kafka's four offset tables, the clean shutdown marker,
// and a description of the logs that were closed then. src/docs/operations/data-directory.md lists them.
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
import type { OffsetRange } from '../../log/segments/segment-log.ts';
import type { BrokerLogDir } from '../../shared/control-messages.ts';

/**
 * The files are written in this order. No offset in them may be ahead of what its log has synced, so recovery
 * takes a high watermark as the end of the synced batches.
 */
const FILES = {
  highWatermarks: HIGH_WATERMARKS_FILE,
  logStarts: LOG_STARTS_FILE,
  recoveryPoints: RECOVERY_POINTS_FILE,
  cleanedOffsets: CLEANER_OFFSETS_FILE,
} as const;
type TableName = keyof typeof FILES;
const TABLE_NAMES = Object.keys(FILES) as TableName[];

/** One version of a table's file. */
interface Version {
  readonly table: ReadonlyMap<string, number>;
  /** The encoded table. Undefined for the version that was read at the start. */
  readonly text?: string;
  readonly written?: Promise<void> | undefined;
}

/** Kafka stores the broker epoch in the clean shutdown marker. Tidemark has none. */
const BROKER_EPOCH = 0;

/** The modules that read and write the description of closed logs. */
type ClosedLogModules = readonly [
  typeof import('../../log/files/closed-logs.ts'),
  typeof import('../../platform/file-stamps.ts'),
];

/** A broker's checkpoints. They are read before the first log is opened, and written every few seconds. */
export class BrokerCheckpoints {
  /** Maps a partition's directory to an offset. */
  readonly recoveryPoints = new Map<string, number>();
  readonly logStarts = new Map<string, number>();
  readonly highWatermarks = new Map<string, number>();
  readonly cleanedOffsets = new Map<string, number>();
  /** Maps the directory of each log that was opened to its topic id. */
  readonly topicIds = new Map<string, string>();
  /** Whether the last run shut down cleanly, and its tables are intact. */
  isClean = false;
  readonly #disk: Disk;
  readonly #logDir: BrokerLogDir | undefined;
  /** The description that the last run left of each log, until that log is opened. */
  readonly #closed = new Map<string, NamedClosedLog>();
  /** What each file may hold after a power loss: its durable version, and those that are being written. */
  readonly #versions: Record<TableName, Version[]> = {
    highWatermarks: [],
    logStarts: [],
    recoveryPoints: [],
    cleanedOffsets: [],
  };
  /** The last write that writeLowered() has requested. */
  #lastLowering: Promise<void> = Promise.resolve();
  /** The same write while it has not started, so that further calls can share it. */
  #nextLowering: Promise<void> | undefined;
  #isRead = false;
  #reading: Promise<void> | undefined;
  #hasRemovals = false;
  #closedLogModules: Promise<ClosedLogModules> | undefined;

  constructor(disk: Disk, logDir: BrokerLogDir | undefined) {
    this.#disk = disk;
    this.#logDir = logDir;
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
    const areValid = [this.#load('recoveryPoints'), this.#load('logStarts'), this.#load('highWatermarks')];
    this.#load('cleanedOffsets');
    // Without valid tables it is unknown where the logs should end, so they are scanned.
    this.isClean = isMarked && !areValid.includes(false);
    const closed = this.isClean ? readWhole(disk, CLOSED_LOGS_FILE) : undefined;
    if (closed !== undefined) {
      const [{ decodeClosedLogs }] = await this.#loadClosedLogModules();
      for (const log of decodeClosedLogs(closed)) this.#closed.set(log.directory, log);
    }
    // Both files describe the last shutdown. Their removal must be durable before anything else is written.
    disk.remove(CLEAN_SHUTDOWN_FILE);
    disk.remove(CLOSED_LOGS_FILE);
    if (this.#logDir?.isTemporary !== true) await disk.syncDirectory('');
    this.#isRead = true;
  }

  /**
   * Loads a table, and returns false if it is corrupt. It then counts as missing, because tables only save time: the
   * logs contain the same facts.
   */
  #load(name: TableName): boolean {
    try {
      const entries = readDecoded(this.#disk, FILES[name], decodeOffsets);
      for (const { topic, partition, offset } of entries ?? [])
        this[name].set(partitionDirectory(topic, partition), offset);
      this.#versions[name].push({ table: new Map(this[name]) });
      return true;
    } catch (error) {
      if (error instanceof CheckpointError) return false;
      throw error;
    }
  }

  /**
   * Returns the description that the last run left of a log, at most once, and whether the log's files are
   * unchanged.
   */
  async takeClosedLog(
    directory: string,
    topicId: string,
  ): Promise<{ readonly log: ClosedLog; readonly isUnchanged: boolean } | undefined> {
    const closed = this.#closed.get(directory);
    const root = this.#logDir?.root ?? this.#logDir?.path;
    if (closed === undefined || root === undefined) return undefined;
    this.#closed.delete(directory);
    // Tables that were restored from a copy belong to another shutdown.
    if (closed.topicId !== topicId || closed.leo !== this.recoveryPoints.get(directory)) return undefined;
    const [, { matchesStamp }] = await this.#loadClosedLogModules();
    return { log: closed, isUnchanged: matchesStamp(root, closed) };
  }

  /**
   * Writes the description of the closed logs, by directory, and then the clean shutdown marker. The logs'
   * files must not change afterwards.
   */
  async writeCleanShutdown(logs: ReadonlyMap<string, ClosedLog>): Promise<void> {
    const root = this.#logDir?.root ?? this.#logDir?.path;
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
    const { isTemporary = true } = this.#logDir ?? {};
    // In a temporary directory only the log starts matter to a broker that restarts: deleted records must not
    // come back.
    const isNeeded = !isTemporary || (this.#logDir !== undefined && name === 'logStarts');
    if (!isNeeded || !this.#isRead) return;
    const entries = [...this[name]].map(([directory, offset]) => ({ ...partitionOf(directory), offset }));
    const bytes = encodeOffsets(entries);
    const text = bytes.toString('latin1');
    const versions = this.#versions[name];
    if (versions.at(-1)?.text === text) return versions.at(-1)?.written;
    if (isTemporary) replaceFileNow(this.#disk, FILES[name], bytes);
    const written = isTemporary ? undefined : replaceFile(this.#disk, FILES[name], bytes);
    const version = { table: new Map(this[name]), text, written };
    versions.push(version);
    await written;
    versions.splice(0, versions.indexOf(version));
  }

  async writeAll(): Promise<void> {
    for (const name of TABLE_NAMES) await this.write(name);
  }

  /**
   * Lowers the entries of a log that is about to drop batches. Returns whether no file can have higher ones after a
   * power loss. If one can, the log has to wait for writeLowered().
   */
  lower(directory: string, { start, end }: OffsetRange): boolean {
    const lower = (name: TableName, limit: number): boolean => {
      const isHigher = (table: Version['table']): boolean => (table.get(directory) ?? 0) > limit;
      if (isHigher(this[name])) this[name].set(directory, limit);
      return !this.#versions[name].some(({ table }) => isHigher(table));
    };
    return [lower('highWatermarks', end), lower('recoveryPoints', end), lower('logStarts', start)].every(
      Boolean,
    );
  }

  /** Writes the tables. Calls share a write, because thousands of logs may wait at once. */
  writeLowered(): Promise<void> {
    this.#nextLowering ??= this.#lastLowering.then(() => {
      this.#nextLowering = undefined;
      return this.writeAll();
    });
    this.#lastLowering = this.#nextLowering;
    return this.#lastLowering;
  }

  /** Removes the entries of a log that was deleted or replaced. */
  remove(directory: string): void {
    for (const name of TABLE_NAMES) if (this[name].delete(directory)) this.#hasRemovals = true;
  }

  /**
   * Removes the entries of all partitions that the broker does not hold. They are left by a crash between the
   * removal of a log and the next checkpoint, or by partitions that were deleted while the broker was
   * stopped.
   */
  async retainOnly(directories: ReadonlySet<string>): Promise<void> {
    // A broker that holds nothing and has no tables keeps its directory as it is.
    const tableFiles: readonly string[] = Object.values(FILES);
    if (directories.size === 0 && !this.#disk.list('').some((name) => tableFiles.includes(name))) return;
    await this.read();
    for (const name of TABLE_NAMES)
      for (const directory of this[name].keys()) if (!directories.has(directory)) this.remove(directory);
  }

  /** Writes the tables if entries were removed since the last call. */
  async writeRemovals(): Promise<void> {
    if (!this.#hasRemovals) return;
    this.#hasRemovals = false;
    await this.writeAll();
  }

  /**
   * Loads these modules lazily: a first start, or one after a crash, does not need them. The promise is
   * cached because each `import()` takes time.
   */
  #loadClosedLogModules(): Promise<ClosedLogModules> {
    this.#closedLogModules ??= Promise.all([
      import('../../log/files/closed-logs.ts'),
      import('../../platform/file-stamps.ts'),
    ]);
    return this.#closedLogModules;
  }
}
