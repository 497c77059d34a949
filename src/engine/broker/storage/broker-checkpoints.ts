import type { Buffer } from 'node:buffer';
import {
  decodeChecked,
  decodeMetaProperties,
  hasDirectory,
  META_PROPERTIES_FILE,
  readDecoded,
  readIfReadable,
  replaceFile,
} from '../../log/files/checkpoint-files.ts';
import type { Disk } from '../../log/files/disk.ts';
import { partitionDirectoriesIn } from '../../log/files/file-names.ts';
import {
  CLOSED_LOGS_FILE,
  type ClosedLog,
  decodeLogsCheckpoint,
  encodeClosedLogs,
  encodeLogsCheckpoint,
  LOGS_CHECKPOINT_FILE,
  type LogCheckpoint,
  loweredTo,
  type NamedClosedLog,
  NO_CHECKPOINT,
  readClosedLogs,
  syncedEndOf,
} from '../../log/files/logs-checkpoint.ts';
import { SAVED_DIRECTORY, syncSaved } from '../../log/recovery/saved-files.ts';
import { fingerprintOf, matchesFingerprint } from '../../platform/file-fingerprints.ts';
import type { BrokerLogDir } from '../../shared/control-messages.ts';

/** One version of `logs-checkpoint`. */
interface Version {
  readonly logs: ReadonlyMap<string, LogCheckpoint>;
  readonly bytes: Buffer;
}

/**
 * Reads and writes a broker's two checkpoint files (see logs-checkpoint.ts). They are read before the first log is
 * opened. A log is identified by the name of its directory. A broker with a temporary directory has neither file.
 */
export class BrokerCheckpoints {
  readonly #disk: Disk;
  /** The path of the broker's directory, unless that is temporary. */
  readonly #root: string | undefined;
  readonly #warn: (message: string) => void;
  readonly #currentBoot: string | undefined;
  #directoryId = '';
  #boot: string | undefined;
  #logs = new Map<string, LogCheckpoint>();
  /** The state of each log as the last clean shutdown recorded it. An entry is removed when its log is opened. */
  #closed: Map<string, NamedClosedLog> | undefined;
  /** The version on disk, and the version being written. After a power failure, the file may hold either of them. */
  #durable: Version | undefined;
  #writing: Version | undefined;
  #lastWrite: Promise<void> = Promise.resolve();
  /** The write that is queued but has not started yet. Further calls of write() share it. */
  #nextWrite: Promise<void> | undefined;
  #reading: Promise<void> | undefined;
  /** The paths that the next write has to sync first: new files in SAVED_DIRECTORY, and that directory if it is new. */
  readonly #unsynced: string[] = [];

  constructor(disk: Disk, logDir: BrokerLogDir | undefined, warn: (message: string) => void) {
    this.#disk = disk;
    this.#root = logDir?.isTemporary === false ? (logDir.root ?? logDir.path) : undefined;
    this.#warn = warn;
    this.#currentBoot = logDir?.boot;
  }

  /** Whether the last run shut down cleanly. */
  get isClean(): boolean {
    return this.#closed !== undefined;
  }

  /**
   * Whether it is certain that the machine has not rebooted since all logs were last recovered. That rules out a power
   * failure.
   */
  get isSameBoot(): boolean {
    return this.#boot !== undefined && this.#boot === this.#currentBoot;
  }

  /**
   * Records the machine's current boot in the checkpoint. Call this only after all logs are recovered. Otherwise, if
   * the process were killed during recovery, the next start would mistake the effects of a power failure for
   * corruption.
   */
  async markRecovered(): Promise<void> {
    if (this.#boot === this.#currentBoot) return;
    this.#boot = this.#currentBoot;
    await this.write();
  }

  /** Reads the checkpoint files on the first call. Until they have been read, write() does not overwrite them. */
  read(): Promise<void> {
    this.#reading ??= this.#read();
    return this.#reading;
  }

  async #read(): Promise<void> {
    if (this.#root === undefined) return;
    const disk = this.#disk;
    const path = disk.locate(LOGS_CHECKPOINT_FILE);
    const bytes = readIfReadable(disk, LOGS_CHECKPOINT_FILE);
    const closed = bytes && readClosedLogs(disk, bytes);
    this.#closed = closed && new Map(closed.map((log) => [log.directory, log]));
    // This file marks a clean shutdown, so its removal must be durable before any log changes.
    disk.remove(CLOSED_LOGS_FILE);
    if (bytes !== undefined && decodeChecked(bytes) !== undefined) {
      const { directoryId, boot, logs } = decodeLogsCheckpoint(path, bytes);
      await disk.syncDirectory('');
      this.#directoryId = directoryId;
      this.#boot = boot;
      this.#logs = new Map(logs);
      this.#durable = { logs, bytes };
      return;
    }
    // The checkpoint file is written before the first log is created. So if logs exist without a valid checkpoint, the
    // cause is not a crash, and the user is warned.
    if (partitionDirectoriesIn(disk.list('')).length > 0)
      this.#warn(
        `${path} is missing or corrupt. All logs beside it are scanned, but records that are missing from their ends cannot be noticed. Check the disk.`,
      );
    else this.#boot = this.#currentBoot;
    this.#directoryId = readDecoded(disk, META_PROPERTIES_FILE, decodeMetaProperties)?.directoryId ?? '';
    await this.#write();
  }

  get(directory: string): LogCheckpoint {
    return this.#logs.get(directory) ?? NO_CHECKPOINT;
  }

  set(directory: string, checkpoint: LogCheckpoint): void {
    this.#logs.set(directory, checkpoint);
  }

  /**
   * Lowers the checkpoint of a log that is about to be truncated at `offset`. Returns true if the log may be truncated
   * now. Returns false if it has to wait for write(), because a power failure could still leave a higher checkpoint on
   * disk, or lose a saved file.
   */
  lower(directory: string, offset: number): boolean {
    this.set(directory, loweredTo(offset, this.get(directory)));
    return (
      this.#unsynced.length === 0 &&
      [this.#durable, this.#writing].every((version) => syncedEndOf(version?.logs.get(directory)) <= offset)
    );
  }

  /**
   * Returns whether SAVED_DIRECTORY is ready for files to be moved into it. If it is not, the next write() creates it.
   */
  prepareSaving(): boolean {
    if (!hasDirectory(this.#disk, SAVED_DIRECTORY)) this.#unsynced.push(SAVED_DIRECTORY);
    return !this.#unsynced.includes(SAVED_DIRECTORY);
  }

  /** Makes the next write() sync this file of saved batches before it writes the lowered checkpoint. */
  syncFirst(savedTo: string): void {
    this.#unsynced.push(savedTo);
  }

  remove(directory: string): void {
    this.#logs.delete(directory);
  }

  /**
   * Removes the checkpoints of all logs that are not in `directories`. Those logs were deleted while the broker was
   * down, or shortly before it stopped.
   */
  async retainOnly(directories: ReadonlySet<string>): Promise<void> {
    await this.read();
    for (const directory of this.#logs.keys()) if (!directories.has(directory)) this.remove(directory);
  }

  /** Makes all changes durable. Concurrent calls share one write, because thousands of logs may be waiting for it. */
  write(): Promise<void> {
    this.#nextWrite ??= this.#lastWrite.then(async () => {
      while (this.#unsynced.length > 0) {
        const paths = [...this.#unsynced];
        await syncSaved(this.#disk, paths);
        this.#unsynced.splice(0, paths.length);
      }
      this.#nextWrite = undefined;
      return this.#durable && this.#write();
    });
    this.#lastWrite = this.#nextWrite;
    return this.#lastWrite;
  }

  async #write(): Promise<void> {
    const bytes = encodeLogsCheckpoint({
      directoryId: this.#directoryId,
      boot: this.#boot,
      logs: this.#logs,
    });
    if (this.#durable?.bytes.equals(bytes)) return;
    this.#writing = { logs: new Map(this.#logs), bytes };
    await replaceFile(this.#disk, LOGS_CHECKPOINT_FILE, bytes);
    this.#durable = this.#writing;
  }

  /**
   * Returns the state that the last clean shutdown recorded for a log, and forgets it. Returns undefined if there is no
   * such state, or if the log's files have changed since.
   */
  takeClosedLog(directory: string): ClosedLog | undefined {
    const closed = this.#closed?.get(directory);
    this.#closed?.delete(directory);
    return closed && this.#root !== undefined && matchesFingerprint(this.#root, closed) ? closed : undefined;
  }

  /** Marks the shutdown as clean. Neither the checkpoint nor the files of these logs may change afterwards. */
  async writeCleanShutdown(logs: ReadonlyMap<string, ClosedLog>): Promise<void> {
    if (this.#root === undefined || this.#durable === undefined) return;
    const entries: NamedClosedLog[] = [];
    for (const [directory, log] of logs) {
      const fingerprint = fingerprintOf(this.#root, directory, log);
      if (fingerprint !== undefined) entries.push({ directory, fingerprint, ...log });
    }
    await replaceFile(this.#disk, CLOSED_LOGS_FILE, encodeClosedLogs(entries, this.#durable.bytes));
  }
}
