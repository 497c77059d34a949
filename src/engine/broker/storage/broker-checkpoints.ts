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
 * Owns a broker's two checkpoint files (logs-checkpoint.ts), which are read before the first log is opened. Logs are
 * named by their directories. A temporary directory has neither file.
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
  /** The description that a clean shutdown has left of each log, until that log is opened. */
  #closed: Map<string, NamedClosedLog> | undefined;
  /** A power loss leaves either the durable version, or the one that is being written. */
  #durable: Version | undefined;
  #writing: Version | undefined;
  #lastWrite: Promise<void> = Promise.resolve();
  /** The last write while it has not started, so that further calls can share it. */
  #nextWrite: Promise<void> | undefined;
  #reading: Promise<void> | undefined;
  /** The saved files that the next write syncs first, and their directory if it is new. */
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

  /** Whether no power loss can have happened since all logs were recovered. */
  get isSameBoot(): boolean {
    return this.#boot !== undefined && this.#boot === this.#currentBoot;
  }

  /** Call this once all logs are recovered. Before that, a kill would make a power loss look like corruption. */
  async markRecovered(): Promise<void> {
    if (this.#boot === this.#currentBoot) return;
    this.#boot = this.#currentBoot;
    await this.write();
  }

  /** Reads the files, once. Until then nothing replaces them. */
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
    // The mark of a clean shutdown must be durably gone before any log changes.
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
    // The file is written before the first log, so a crash cannot explain logs without it.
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
   * Lowers the checkpoint of a log that is about to drop its batches from `offset` on. Returns whether no power loss
   * can leave a higher one. If one can, the log has to wait for write().
   */
  lower(directory: string, offset: number): boolean {
    this.set(directory, loweredTo(offset, this.get(directory)));
    return (
      this.#unsynced.length === 0 &&
      [this.#durable, this.#writing].every((version) => syncedEndOf(version?.logs.get(directory)) <= offset)
    );
  }

  /** Returns whether files can be moved to SAVED_DIRECTORY. Otherwise they can after the next write(). */
  prepareSaving(): boolean {
    if (!hasDirectory(this.#disk, SAVED_DIRECTORY)) this.#unsynced.push(SAVED_DIRECTORY);
    return !this.#unsynced.includes(SAVED_DIRECTORY);
  }

  /** Makes this saved file durable before any lower checkpoint is. */
  syncFirst(savedTo: string): void {
    this.#unsynced.push(savedTo);
  }

  remove(directory: string): void {
    this.#logs.delete(directory);
  }

  /** Removes the checkpoints of all other logs, which were deleted shortly before or while the broker was down. */
  async retainOnly(directories: ReadonlySet<string>): Promise<void> {
    await this.read();
    for (const directory of this.#logs.keys()) if (!directories.has(directory)) this.remove(directory);
  }

  /** Makes all changes durable. Calls share a write, because thousands of logs may wait at once. */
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

  /** Returns the description that a clean shutdown has left of a log, at most once, if its files are unchanged. */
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
