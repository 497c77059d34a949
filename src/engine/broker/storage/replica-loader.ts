import { MAX_OPEN_FILES } from '../../common/limits.ts';
import type { DiskCondition } from '../../common/status-types.ts';
import type { Durability } from '../../common/types.ts';
import { Replica } from '../../core/replication/replica.ts';
import { hasDirectory } from '../../log/files/checkpoint-files.ts';
import {
  baseOffsetsIn,
  LOG_SUFFIX,
  partitionDirectoriesIn,
  partitionDirectory,
} from '../../log/files/file-names.ts';
import { OpenFiles } from '../../log/files/open-files.ts';
import { keepsCorruptBatches, newLog, resumeLog } from '../../log/recovery/known-log.ts';
import type { LogCorruption, LogSettings, RecoveryCut } from '../../log/recovery/open-log.ts';
import { SegmentLog } from '../../log/segments/segment-log.ts';
import type { BackgroundClient } from '../../pool/background-client.ts';
import type {
  BrokerLogDir,
  BrokerNotification,
  BrokerThreadData,
  OpenedReplica,
  PartitionAssignment,
} from '../../shared/control-messages.ts';
import type { BrokerEnvironment } from '../broker-services.ts';
import { BrokerCheckpoints } from './broker-checkpoints.ts';

/** Why a partition's log was not opened. */
interface Fault {
  readonly assignment: PartitionAssignment;
  readonly message: string;
  /** Undefined if the whole directory is missing. */
  readonly corruption: LogCorruption | undefined;
}

/** The replica, if its log could be opened, and the report for the main thread. */
export interface OpenResult {
  readonly opened: OpenedReplica;
  readonly replica: Replica | undefined;
}

/** How many logs to open before yielding to the event loop. */
const OPENS_PER_YIELD = 32;

/** Opens a broker's logs: those that were on its disk when it started, and new ones. */
export class ReplicaLoader {
  readonly environment: BrokerEnvironment;
  readonly disk: OpenFiles;
  readonly checkpoints: BrokerCheckpoints;
  readonly #brokerId: number;
  readonly #durability: Durability;
  readonly #logDir: BrokerLogDir | undefined;
  readonly #notify: (notification: BrokerNotification) => void;
  readonly #background: BackgroundClient | undefined;
  /** Keyed by partition id. */
  readonly #faults = new Map<number, Fault>();
  #openCount = 0;
  /**
   * The number of requested logs that are neither open nor known to be faulty. A log whose opening hit a disk
   * error stays counted.
   */
  #unsettled = 0;
  #hasNewDirectories = false;

  constructor(
    data: Pick<BrokerThreadData, 'id' | 'durability' | 'logDir' | 'maxOpenFiles'>,
    environment: BrokerEnvironment,
    notify: (notification: BrokerNotification) => void,
    background: BackgroundClient | undefined,
  ) {
    this.#brokerId = data.id;
    this.environment = environment;
    this.#durability = data.durability;
    this.#logDir = data.logDir;
    this.#notify = notify;
    this.#background = background;
    this.disk = new OpenFiles(environment.openDisk(data.logDir), data.maxOpenFiles ?? MAX_OPEN_FILES);
    this.checkpoints = new BrokerCheckpoints(this.disk, data.logDir, this.#warn);
  }

  readonly #warn = (message: string): void => this.#notify({ type: 'bad-file', message });

  /** Sets the disk's condition until the next call, or until this thread exits. */
  async injectDiskFault(condition: DiskCondition): Promise<void> {
    const { injectDiskFault } = await import('./disk-faults.ts');
    injectDiskFault(this.disk, this.environment.clock, condition);
    // Open files do not have the fault. Close them, so that their next use reopens them.
    this.disk.closeAll();
  }

  /** Whether a log on the disk could not be opened, so that the next start has to check again. */
  get hasFaults(): boolean {
    return this.#faults.size > 0;
  }

  /**
   * Whether every requested log is open or known to be faulty. Only then may a clean shutdown be recorded.
   */
  get isSettled(): boolean {
    return this.#unsettled === 0;
  }

  /** Announces that this many logs will be opened or repaired. settle() counts them down. */
  expect(logs: number): void {
    this.#unsettled += logs;
  }

  /** Opens an in-memory log, which is always new. Returns undefined if the disk is persistent. */
  openInMemory(assignment: PartitionAssignment): OpenResult | undefined {
    if (!this.disk.isVolatile) return undefined;
    return this.#createReplica(assignment, newLog(this.disk, directoryOf(assignment), assignment.config), []);
  }

  /** Recovers a log and opens it. A corrupt log is left as it is, and reported. Throws a DiskError. */
  async open(assignment: PartitionAssignment): Promise<OpenResult> {
    const { checkpoints } = this;
    await checkpoints.read();
    // Creating files may take a millisecond each. A thread that creates thousands has to send heartbeats
    // meanwhile.
    if (++this.#openCount % OPENS_PER_YIELD === 0) await this.environment.clock.yieldToEventLoop();
    const { info, config, isKept } = assignment;
    const directory = directoryOf(assignment);
    const closed = checkpoints.takeClosedLog(directory);
    if (!isKept) return this.#create(assignment);
    if (closed !== undefined) {
      const { start } = checkpoints.get(directory);
      return this.#finishOpen(assignment, resumeLog(this.disk, directory, config, start, closed));
    }
    if (hasDirectory(this.disk, directory)) return this.#openLog(assignment, directory, []);
    // A crash may have interrupted the creation of a new partition.
    if (info.isNew === true) return this.#create(assignment);
    return this.#reject({
      assignment,
      message: `${this.disk.locate(directory)} is missing.`,
      corruption: undefined,
    });
  }

  /**
   * Call this when this many of the expected logs are open or faulty. Resolves when the directories of new
   * logs are durable.
   */
  async settle(logs: number): Promise<void> {
    if (this.#hasNewDirectories && this.#logDir?.isTemporary !== true) {
      this.#hasNewDirectories = false;
      await this.disk.syncDirectory('');
    }
    this.#unsettled -= logs;
  }

  /** Whether this replica's log was found corrupt or missing. */
  isFaulty(id: number): boolean {
    return this.#faults.has(id);
  }

  /** Clears the fault of a deleted replica. Returns its directory if it had one. */
  clearFault(id: number): string[] {
    const fault = this.#faults.get(id);
    this.#faults.delete(id);
    return fault === undefined ? [] : [directoryOf(fault.assignment)];
  }

  /** Warns of logs that are not in `held`, which lists everything that the broker holds, and drops their checkpoints. */
  async retainOnly(held: readonly PartitionAssignment[]): Promise<void> {
    const directories = new Set(held.map(directoryOf));
    await this.checkpoints.retainOnly(directories);
    const [first, ...others] = partitionDirectoriesIn(this.disk.list('')).filter(
      (name) => !directories.has(name),
    );
    if (first === undefined) return;
    const more = others.length > 0 ? ` and ${others.length} more beside it` : '';
    this.#warn(
      `The cluster's metadata does not know the log ${this.disk.locate(first)}${more}. Such logs are kept, but not used. Check them with \`npx tidemark log dump\`, and then delete them.`,
    );
  }

  /**
   * Sets a corrupt segment aside, and opens the log before it. Another replica leads and has all records, so
   * the rest is fetched from there.
   */
  async repair(id: number): Promise<OpenResult> {
    const { assignment, corruption } = this.#faults.get(id) as Fault;
    this.#faults.delete(id);
    if (corruption === undefined) return this.#create(assignment);
    const directory = directoryOf(assignment);
    const { setAside } = await import('../../log/recovery/open-log.ts');
    const bases = baseOffsetsIn(this.disk.list(directory), LOG_SUFFIX);
    await this.#lowerCheckpoint(directory, bases.findLast((base) => base < corruption.baseOffset) ?? 0);
    return this.#openLog(assignment, directory, setAside(this.disk, directory, corruption));
  }

  /** Creates an empty log. An earlier replica of the same partition may have left its checkpoint or its directory. */
  async #create(assignment: PartitionAssignment): Promise<OpenResult> {
    const directory = directoryOf(assignment);
    await this.#lowerCheckpoint(directory, 0);
    if (hasDirectory(this.disk, directory))
      this.disk.rename(directory, `${this.environment.newUuid()}-stray`);
    this.#hasNewDirectories = true;
    return this.#finishOpen(assignment, newLog(this.disk, directory, assignment.config));
  }

  /** Durably lowers the checkpoint of a closed log. Call this before its files lose batches. */
  async #lowerCheckpoint(directory: string, offset: number): Promise<void> {
    if (!this.checkpoints.lower(directory, offset)) await this.checkpoints.write();
  }

  /** Recovers a log. The code for that is loaded lazily: a start after a clean shutdown does not need it. */
  async #openLog(
    assignment: PartitionAssignment,
    directory: string,
    before: readonly RecoveryCut[],
  ): Promise<OpenResult> {
    const [{ openLog }, { LogScans }] = await Promise.all([
      import('../../log/recovery/open-log.ts'),
      import('./log-scans.ts'),
    ]);
    const { topic, partition } = assignment.info;
    const root = this.#logDir?.root ?? this.#logDir?.path;
    const background = this.#background;
    const scans = new LogScans(
      this.disk,
      root === undefined || background === undefined ? undefined : { root, background },
      this.environment.clock,
      (doneBytes, totalBytes) =>
        this.#notify({ type: 'recovering', topic, partition, doneBytes, totalBytes }),
    );
    // A kill of the process is treated like a power loss, because nothing tells them apart on every system.
    const hasAllWrites = !this.disk.isPersistent || this.#logDir?.isRecovered === true;
    const crash = hasAllWrites ? 'kill' : 'unknown';
    const settings: LogSettings = {
      directory,
      config: assignment.config,
      checkpoint: this.checkpoints.get(directory),
      shutdown: this.checkpoints.isClean ? 'clean' : crash,
      leaderEpoch: assignment.info.epoch,
      keepsCorruptBatches: keepsCorruptBatches(assignment.config, assignment.info, this.#brokerId),
    };
    const { log, corruption, cuts } = await openLog(this.disk, settings, (...file) => scans.scan(...file));
    if (log !== undefined) return this.#finishOpen(assignment, log, [...before, ...cuts]);
    const message = `${this.disk.locate(corruption.file)} is corrupt at byte ${corruption.position}, from offset ${corruption.fromOffset} on: ${corruption.message}`;
    return this.#reject({ assignment, message, corruption });
  }

  async #finishOpen(
    assignment: PartitionAssignment,
    log: SegmentLog,
    cuts: readonly RecoveryCut[] = [],
  ): Promise<OpenResult> {
    const { isClean } = this.checkpoints;
    log.lowerCheckpoint = (limit) => this.checkpoints.lower(log.directory, limit);
    // After an unclean shutdown the log may have been truncated and rewritten below its cleaner checkpoint.
    if (isClean) log.cleanedTo = this.checkpoints.get(log.directory).cleanedTo;
    // Data that a killed process has written may still be in the page cache only, and is about to count as
    // durable.
    if (this.#durability === 'fsync' && !isClean) await log.sync();
    return this.#createReplica(assignment, log, cuts);
  }

  #createReplica(
    { info, config, hwm: announced = 0 }: PartitionAssignment,
    log: SegmentLog,
    cuts: readonly RecoveryCut[],
  ): OpenResult {
    const replica = new Replica(info, config, log, this.#brokerId);
    const { leo, lastEpoch, logStart } = log;
    // The coordinator gets the announced HWM even if this log ends below it: other replicas may reach it.
    const hwm = Math.max(this.checkpoints.get(log.directory).end, announced, logStart);
    replica.raiseHwm(Math.min(hwm, leo));
    return { replica, opened: { id: info.id, state: 'online', leo, lastEpoch, logStart, hwm, cuts } };
  }

  #reject(fault: Fault): OpenResult {
    const { id, adding } = fault.assignment.info;
    this.#faults.set(id, fault);
    // A missing directory is no loss if this replica never had records. One that is being added may still have the
    // checkpoint of an earlier replica, which was moved away.
    const { end } = this.checkpoints.get(directoryOf(fault.assignment));
    if (fault.corruption !== undefined || (end > 0 && !adding?.includes(this.#brokerId)))
      this.#warn(
        `${fault.message} This replica is offline. If another one has the records, it fetches them again. Otherwise see \`npx tidemark log repair --help\`.`,
      );
    return { replica: undefined, opened: unopened(id, 'corrupt', fault.message) };
  }
}

function directoryOf({ info, topicId }: PartitionAssignment): string {
  return partitionDirectory(info, topicId);
}

/** Returns the result for a replica whose log could not be opened because of a disk error. */
export function offlineResult(id: number, error: unknown): OpenResult {
  return { replica: undefined, opened: unopened(id, 'offline', (error as Error).message) };
}

function unopened(id: number, state: 'corrupt' | 'offline', error: string): OpenedReplica {
  return { id, state, error, leo: 0, lastEpoch: -1, logStart: 0, hwm: 0, cuts: [] };
}

/**
 * Returns a replica's log as a SegmentLog, for housekeeping. The replication protocol only sees a
 * PartitionLog.
 */
export function segmentLogOf({ log }: Replica): SegmentLog | undefined {
  return log instanceof SegmentLog ? log : undefined;
}
