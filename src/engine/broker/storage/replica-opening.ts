import { MAX_OPEN_FILES } from '../../common/limits.ts';
import type { DiskCondition } from '../../common/status-types.ts';
import type { Durability } from '../../common/types.ts';
import { Replica } from '../../core/replication/replica.ts';
import {
  CheckpointError,
  decodePartitionMetadata,
  encodePartitionMetadata,
  hasDirectory,
  PARTITION_METADATA_FILE,
  readDecoded,
  replaceFileNow,
} from '../../log/files/checkpoint-files.ts';
import type { Disk } from '../../log/files/disk.ts';
import { partitionDirectory } from '../../log/files/file-names.ts';
import { OpenFiles } from '../../log/files/open-files.ts';
import { knownEnd, newLog, resumeLog } from '../../log/recovery/known-log.ts';
import type { LogCorruption, RecoveryCut } from '../../log/recovery/open-log.ts';
import { SegmentLog } from '../../log/segments/segment-log.ts';
import type { BackgroundClient } from '../../pool/background-client.ts';
import type {
  BrokerHome,
  BrokerNotice,
  BrokerThreadData,
  OpenedReplica,
  PartitionAssignment,
} from '../../shared/control-messages.ts';
import type { BrokerEnvironment } from '../broker-host.ts';
import { BrokerCheckpoints } from './broker-checkpoints.ts';

/** Why a partition's log was not opened. */
interface Fault {
  readonly assignment: PartitionAssignment;
  readonly sentence: string;
  /** Undefined if the whole directory is missing, or belongs to another topic. */
  readonly damage: LogCorruption | undefined;
}

/**
 * The result of opening a replica: the replica, if its log could be opened, and what the main thread is told.
 */
export interface Opening {
  readonly opened: OpenedReplica;
  readonly replica: Replica | undefined;
}

/** After opening this many logs, the event loop has its turn. */
const OPENED_A_TURN = 32;

/** Opens a broker's logs: those that were on its disk when it started, and new ones. */
export class ReplicaOpening {
  readonly environment: BrokerEnvironment;
  readonly disk: Disk;
  readonly files: OpenFiles;
  readonly checkpoints: BrokerCheckpoints;
  readonly #brokerId: number;
  readonly #durability: Durability;
  readonly #home: BrokerHome | undefined;
  readonly #notify: (notice: BrokerNotice) => void;
  readonly #background: BackgroundClient | undefined;
  /** Maps a partition id to why its log was not opened. */
  readonly #faults = new Map<number, Fault>();
  /** The number of logs that this thread was asked to open. */
  #asked = 0;
  /**
   * The number of requested logs that are neither open nor known to be faulty. A log that the disk refused to
   * open stays in this number.
   */
  #unsettled = 0;
  #hasNewDirectories = false;

  constructor(
    data: Pick<BrokerThreadData, 'id' | 'durability' | 'home' | 'openFilesMax'>,
    environment: BrokerEnvironment,
    notify: (notice: BrokerNotice) => void,
    background: BackgroundClient | undefined,
  ) {
    this.#brokerId = data.id;
    this.environment = environment;
    this.#durability = data.durability;
    this.#home = data.home;
    this.#notify = notify;
    this.#background = background;
    this.disk = environment.openDisk(data.home);
    this.files = new OpenFiles(this.disk, data.openFilesMax ?? MAX_OPEN_FILES);
    this.checkpoints = new BrokerCheckpoints(this.disk, data.home);
  }

  /** Gives the disk this condition until the next call, or until this thread ends. */
  async injectDiskFault(condition: DiskCondition): Promise<void> {
    const { injectDiskFault } = await import('./disk-faults.ts');
    injectDiskFault(this.disk, this.environment.clock, condition);
    // Files that are open do not have the fault. Close them, so that their next use opens them again.
    this.files.closeAll();
  }

  /** Whether a log on the disk could not be opened, so that the next start has to check again. */
  get hasFaults(): boolean {
    return this.#faults.size > 0;
  }

  /** Whether every requested log is open or known to be faulty. Only then may a clean end be recorded. */
  get isSettled(): boolean {
    return this.checkpoints.isRead && this.#unsettled === 0;
  }

  /** Announces that this many logs will be opened or repaired. settle() counts them down. */
  expect(logs: number): void {
    this.#unsettled += logs;
  }

  /**
   * Opens a log in memory, which is new and takes no time. Returns undefined if the disk outlives the thread.
   */
  openNow(assignment: PartitionAssignment): Opening | undefined {
    if (!this.disk.isVolatile) return undefined;
    const { info, config } = assignment;
    const directory = partitionDirectory(info.topic, info.partition);
    return this.#found(assignment, newLog(this.files, directory, config), []);
  }

  /** Recovers a log and opens it. A damaged log is left as it is, and reported. Throws a DiskError. */
  async open(assignment: PartitionAssignment): Promise<Opening> {
    const { checkpoints } = this;
    await checkpoints.read();
    // Creating files may take a millisecond each. A thread that creates thousands has to send heartbeats
    // meanwhile.
    if (++this.#asked % OPENED_A_TURN === 0) await this.environment.clock.yieldToEventLoop();
    const { info, isKept, topicId } = assignment;
    const directory = partitionDirectory(info.topic, info.partition);
    checkpoints.topicIds.set(directory, topicId);
    const closed = isKept ? await checkpoints.takeClosedLog(directory, topicId) : undefined;
    if (closed?.isUnchanged === true) {
      const logStart = checkpoints.logStarts.get(directory) ?? 0;
      return this.#opened(
        assignment,
        resumeLog(this.files, directory, assignment.config, logStart, closed.log),
      );
    }
    let writtenId = isKept ? this.#topicIdIn(directory, topicId) : undefined;
    // After a crash during the creation of a topic, the directory of a deleted one may still be in its place.
    const isLeftOver = writtenId !== undefined && writtenId !== topicId && !this.#wasWritten(info, directory);
    const isNew = !isKept || isLeftOver;
    if (!isNew) {
      const fault = this.#faultOf(assignment, directory, writtenId);
      if (fault !== undefined) return this.#refuse({ assignment, sentence: fault, damage: undefined });
    } else {
      writtenId = undefined;
      await this.#makeRoom(directory);
    }
    const opening = await (isNew
      ? this.#opened(assignment, newLog(this.files, directory, assignment.config))
      : this.#openLog(assignment, directory, [], closed?.log.segments[0]?.baseOffset));
    if (writtenId === undefined && opening.replica !== undefined) this.#writeTopicId(directory, topicId);
    return opening;
  }

  /**
   * Call this when this many of the expected logs are open or faulty. Resolves when the directories of new
   * logs are durable.
   */
  async settle(logs: number): Promise<void> {
    if (this.#hasNewDirectories && this.#home?.isTemporary !== true) {
      this.#hasNewDirectories = false;
      await this.disk.syncDirectory('');
    }
    this.#unsettled -= logs;
  }

  /** Whether this replica's log was found damaged, or missing. */
  isFaulty(id: number): boolean {
    return this.#faults.has(id);
  }

  /**
   * Adds the directory of a faulty replica to `directories`, with its topic's id, because the topic was
   * deleted.
   */
  forgetFault(id: number, directories: Map<string, string>): void {
    const fault = this.#faults.get(id);
    if (fault === undefined) return;
    this.#faults.delete(id);
    const { info, topicId } = fault.assignment;
    directories.set(partitionDirectory(info.topic, info.partition), topicId);
  }

  /**
   * Removes the checkpoints of all partitions that are not in `held`, which lists everything that the broker
   * holds.
   */
  forgetAllBut(held: readonly PartitionAssignment[]): Promise<void> {
    const directories = held.map(({ info }) => partitionDirectory(info.topic, info.partition));
    return this.checkpoints.forgetAllBut(new Set(directories));
  }

  /**
   * Sets a damaged segment aside, and opens the log before it. Another replica leads and has all records, so
   * the rest is fetched from there.
   */
  async repair(id: number): Promise<Opening> {
    const { assignment, damage } = this.#faults.get(id) as Fault;
    const { info } = assignment;
    const directory = partitionDirectory(info.topic, info.partition);
    this.#faults.delete(id);
    let cuts: RecoveryCut[] = [];
    if (damage === undefined) await this.#makeRoom(directory);
    else {
      cuts = (await import('../../log/recovery/open-log.ts')).setAside(this.files, directory, damage);
      // The log now ends before the damage. With a higher recovery point it would count as damaged again.
      const { recoveryPoints } = this.checkpoints;
      recoveryPoints.set(directory, Math.min(recoveryPoints.get(directory) ?? 0, damage.baseOffset));
    }
    const opening = await this.#openLog(assignment, directory, cuts);
    if (opening.replica !== undefined) this.#writeTopicId(directory, assignment.topicId);
    return opening;
  }

  /** Reads the topic id in a partition's directory. Returns undefined if it is missing or damaged. */
  #topicIdIn(directory: string, topicId: string): string | undefined {
    try {
      const path = `${directory}/${PARTITION_METADATA_FILE}`;
      const found = readDecoded(this.disk, path, decodePartitionMetadata);
      // Ids are random. One that differs in a single character does not belong to another topic, but has a
      // flipped bit.
      const differing = [...topicId].filter((character, index) => character !== found?.[index]);
      return differing.length === 1 ? undefined : found;
    } catch (error) {
      // The metadata contain the id too, so a damaged file does not contradict them.
      if (error instanceof CheckpointError) return undefined;
      throw error;
    }
  }

  #writeTopicId(directory: string, topicId: string): void {
    replaceFileNow(this.disk, `${directory}/${PARTITION_METADATA_FILE}`, encodePartitionMetadata(topicId));
  }

  /**
   * Returns a fault if the directory belongs to another topic, or is missing although the partition was
   * written to.
   */
  #faultOf(
    { info, topicId, isUnseen = false }: PartitionAssignment,
    directory: string,
    found: string | undefined,
  ): string | undefined {
    const path = this.disk.locate(directory);
    if (found !== undefined && found !== topicId)
      return `${path} belongs to another topic '${info.topic}', with the id ${found} instead of ${topicId}.`;
    // During the first leader epoch a power cut may come before the directory is on the device.
    const isKnown = !isUnseen && (this.#wasWritten(info, directory) || this.#home?.hasLostAll === true);
    if (found === undefined && isKnown && !hasDirectory(this.disk, directory)) return `${path} is missing.`;
    return undefined;
  }

  /** Whether the partition has had another leader, or committed records at the last checkpoint. */
  #wasWritten({ epoch }: PartitionAssignment['info'], directory: string): boolean {
    return epoch > 0 || (this.checkpoints.highWatermarks.get(directory) ?? 0) > 0;
  }

  /** Renames a directory that already has the name of a new partition. It is left over from another one. */
  async #makeRoom(directory: string): Promise<void> {
    const disk = this.disk;
    if (hasDirectory(disk, directory)) {
      // A file that stayed open under the old name would be mistaken for the new partition's.
      for (const name of disk.list(directory)) this.files.evict(`${directory}/${name}`);
      disk.rename(directory, `${this.environment.newUuid()}-stray`);
    }
    this.#hasNewDirectories = true;
    this.checkpoints.forget(directory);
  }

  /** Loads the recovery code with the first log that needs it: after a clean end a start does without it. */
  async #openLog(
    assignment: PartitionAssignment,
    directory: string,
    before: readonly RecoveryCut[],
    knownStart?: number,
  ): Promise<Opening> {
    const [{ openLog }, { LogScans }] = await Promise.all([
      import('../../log/recovery/open-log.ts'),
      import('./log-scans.ts'),
    ]);
    const { topic, partition } = assignment.info;
    const root = this.#home?.root ?? this.#home?.path;
    const background = this.#background;
    const scans = new LogScans(
      this.files,
      root === undefined || background === undefined ? undefined : { root, background },
      this.environment.clock,
      (doneBytes, totalBytes) =>
        this.#notify({ notice: 'recovering', topic, partition, doneBytes, totalBytes }),
    );
    const { isClean, recoveryPoints, logStarts, highWatermarks } = this.checkpoints;
    const settings = {
      directory,
      config: assignment.config,
      isClean,
      wasPowerLost: this.#home?.wasPowerLost === true,
      recoveryPoint: recoveryPoints.get(directory) ?? 0,
      logStart: logStarts.get(directory) ?? 0,
      knownStart,
      knownEnd: knownEnd(recoveryPoints.get(directory), highWatermarks.get(directory)),
      leaderEpoch: assignment.info.epoch,
    };
    const {
      log,
      corruption: damage,
      cuts,
    } = await openLog(this.files, settings, (...file) => scans.scan(...file));
    if (log !== undefined && damage === undefined) return this.#opened(assignment, log, [...before, ...cuts]);
    const sentence = `${this.disk.locate(damage?.file ?? directory)} is damaged at byte ${damage?.position}, from offset ${damage?.fromOffset} on: ${damage?.message}`;
    return this.#refuse({ assignment, sentence, damage });
  }

  async #opened(
    assignment: PartitionAssignment,
    log: SegmentLog,
    cuts: readonly RecoveryCut[] = [],
  ): Promise<Opening> {
    const { isClean, cleanedOffsets } = this.checkpoints;
    // After an unclean end the log may have been truncated and written again below its cleaner's checkpoint.
    if (isClean) log.cleanedTo = Math.min(cleanedOffsets.get(log.directory) ?? 0, log.leo);
    // Data that a killed process has written may still be in the page cache only, and is about to count as
    // durable.
    if (this.#durability === 'fsync' && !isClean) await log.sync();
    return this.#found(assignment, log, cuts);
  }

  #found(
    { info, config, hwm: told = 0 }: PartitionAssignment,
    log: SegmentLog,
    cuts: readonly RecoveryCut[],
  ): Opening {
    const replica = new Replica(info, config, log, this.#brokerId);
    const { leo, lastEpoch, logStart } = log;
    const saved = this.checkpoints.highWatermarks.get(partitionDirectory(info.topic, info.partition)) ?? 0;
    const known = Math.max(saved, told);
    replica.hwm = Math.min(Math.max(known, logStart), leo);
    log.committed = replica.hwm;
    // The coordinator gets the HWM that was stored, even if this log has lost records below it: other
    // replicas may have them.
    const hwm = Math.max(known, logStart);
    return { replica, opened: { id: info.id, state: 'online', leo, lastEpoch, logStart, hwm, cuts } };
  }

  #refuse(fault: Fault): Opening {
    const { id } = fault.assignment.info;
    this.#faults.set(id, fault);
    return { replica: undefined, opened: unopened(id, 'damaged', fault.sentence) };
  }
}

/** The result for a replica whose log the disk refused to open. */
export function failedOpening(id: number, error: unknown): Opening {
  return { replica: undefined, opened: unopened(id, 'offline', (error as Error).message) };
}

function unopened(id: number, state: 'damaged' | 'offline', error: string): OpenedReplica {
  return { id, state, error, leo: 0, lastEpoch: -1, logStart: 0, hwm: 0, cuts: [] };
}

/** Returns a replica's log with everything that housekeeping needs. The protocol only sees a PartitionLog. */
export function segmentLogOf({ log }: Replica): SegmentLog | undefined {
  return log instanceof SegmentLog ? log : undefined;
}
