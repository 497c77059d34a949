import { isCompacted } from '../../common/config.ts';
import {
  CHECKPOINT_INTERVAL_MS,
  INDEX_THRESHOLD_BYTES,
  INDEX_THRESHOLD_FULL_SEGMENTS,
  INDEX_THRESHOLD_SEGMENTS,
  MAX_CONCURRENT_SYNCS,
} from '../../common/limits.ts';
import { wallTime } from '../../common/wall-time.ts';
import type { Replica } from '../../core/replication/replica.ts';
import { META_PROPERTIES_FILE, readWhole } from '../../log/files/checkpoint-files.ts';
import type { ClosedLog } from '../../log/files/closed-logs.ts';
import { type Disk, DiskError } from '../../log/files/disk.ts';
import { partitionDirectory } from '../../log/files/file-names.ts';
import type { SegmentLog } from '../../log/segments/segment-log.ts';
import { pause } from '../../platform/timers.ts';
import type { BackgroundClient } from '../../pool/background-client.ts';
import type { BrokerHome, BrokerThreadData, DeletedRecords } from '../../shared/control-messages.ts';
import type { BrokerContext } from '../broker-host.ts';
import type { CatchUp } from '../replication/catch-up.ts';
import type { Peers } from '../replication/peers.ts';
import type { DurableLogs } from './durable-logs.ts';
import { LogMaintenance } from './log-maintenance.ts';
import { type ReplicaOpening, segmentLogOf } from './replica-opening.ts';
import type { SegmentDamages } from './segment-damages.ts';

/** After this many logs or stored segments, the event loop has its turn. They take a few dozen disk calls. */
const TENDED_A_TURN = 4;

/**
 * How often a leader checks the log starts of its followers, and how long a follower collects such requests.
 */
const LOG_STARTS_EVERY_MS = 10;

interface LogKeeperOptions extends Pick<BrokerThreadData, 'home' | 'maintenance'> {
  readonly opening: ReplicaOpening;
  readonly logs: DurableLogs;
  readonly peers: Peers;
  readonly catchUp: Pick<CatchUp, 'announceLogStart'>;
  readonly damages: SegmentDamages;
  readonly background: BackgroundClient | undefined;
}

/**
 * A broker's housekeeping, every few seconds and when it closes: applies retention, brings sealed segments to
 * the device, and writes the checkpoints. The broker never waits for a device because of it.
 */
export class LogKeeper {
  readonly maintenance: LogMaintenance;
  readonly #context: BrokerContext;
  readonly #logs: DurableLogs;
  readonly #peers: Peers;
  readonly #catchUp: LogKeeperOptions['catchUp'];
  readonly #damages: SegmentDamages;
  readonly #opening: ReplicaOpening;
  readonly #home: BrokerHome | undefined;
  readonly #lost: LostFiles;
  readonly #stopMaintenance: () => void;
  #maintaining: Promise<void> | undefined;
  #following: Promise<void> | undefined;
  /** The number of logs and segments since the last turn of the event loop. */
  #steps = 0;
  #state: 'open' | 'failed' | 'closed' = 'open';

  constructor(
    context: BrokerContext,
    { opening, logs, peers, catchUp, damages, background, home, maintenance }: LogKeeperOptions,
  ) {
    this.#context = context;
    this.#logs = logs;
    this.#peers = peers;
    this.#catchUp = catchUp;
    this.#damages = damages;
    this.#opening = opening;
    this.#home = home;
    this.#lost = new LostFiles(opening.disk);
    this.maintenance = new LogMaintenance(context, {
      logs,
      peers,
      damages,
      files: opening.files,
      root: home?.root ?? home?.path,
      background,
      settings: maintenance,
      saveCleaned: () => this.#saveCleaned(),
    });
    this.#stopMaintenance = context.clock.every(CHECKPOINT_INTERVAL_MS, () => void this.maintain());
  }

  /** Runs one round of housekeeping, or waits for the one in progress. */
  maintain(): Promise<void> {
    this.#maintaining ??= this.#maintain()
      .catch((error) => this.#failed(error))
      .finally(() => {
        this.#maintaining = undefined;
      });
    return this.#maintaining;
  }

  /** Resolves when no round is in progress. */
  async rested(): Promise<void> {
    await this.#maintaining;
  }

  /**
   * Handles Kafka's DeleteRecords at a leader. Records below the HWM may be deleted, on all in-sync replicas.
   * -1 stands for the HWM.
   */
  async deleteRecords(
    replica: Replica | undefined,
    offset: number,
    timeoutMs: number,
  ): Promise<DeletedRecords> {
    if (replica === undefined || !replica.isLeader)
      return { error: 'NOT_LEADER_OR_FOLLOWER', logStart: -1, hwm: -1 };
    const { hwm, log, info } = replica;
    // A later deletion may move the log's start while this one still waits for the followers.
    let { logStart } = log;
    const answer = (error: DeletedRecords['error']): DeletedRecords => ({ error, logStart, hwm });
    if (replica.state !== 'online') return answer('KAFKA_STORAGE_ERROR');
    if (offset > hwm) return answer('OFFSET_OUT_OF_RANGE');
    // A replica that has left the ISR, but may still become the leader, would bring the records back.
    if (!replica.hasMinIsr) return answer('NOT_ENOUGH_REPLICAS');
    try {
      logStart = await this.#deleteBefore(replica, offset === -1 ? hwm : offset);
    } catch (error) {
      this.#failed(error);
      return answer('KAFKA_STORAGE_ERROR');
    }
    return answer(await this.#followersBegin(replica, info.epoch, logStart, timeoutMs));
  }

  /**
   * Moves the start of a partition led here to `offset`, unless it is already later. This also holds after a
   * restart. Returns the new log start.
   */
  async #deleteBefore(replica: Replica, offset: number): Promise<number> {
    replica.log.deleteBefore(offset);
    const { logStart } = replica.log;
    replica.deletedTo = logStart;
    this.#logs.publishLogStart(replica, logStart);
    await this.#storeProducers([replica]);
    await this.#saveLogStarts();
    return logStart;
  }

  /**
   * Waits until the log of every replica that may lead next begins at `logStart` or later. As for the HWM,
   * these are the in-sync replicas, and those that are about to join the ISR.
   */
  async #followersBegin(
    replica: Replica,
    epoch: number,
    logStart: number,
    timeoutMs: number,
  ): Promise<DeletedRecords['error']> {
    const { clock } = this.#context;
    const deadlineMs = clock.nowMs() + timeoutMs;
    const beginsEarlier = (id: number): boolean =>
      !this.#peers.isLinked(id) || this.#peers.tableOf(id).loadLogStartIn(epoch, replica.id) < logStart;
    for (;;) {
      if (replica.state !== 'online') return 'KAFKA_STORAGE_ERROR';
      if (!replica.isLeader || replica.info.epoch !== epoch) return 'NOT_LEADER_OR_FOLLOWER';
      const late = replica.info.replicas.filter((id) => replica.isAwaited(id) && beginsEarlier(id));
      if (late.length === 0 && replica.hasMinIsr) return 'NONE';
      if (clock.nowMs() >= deadlineMs) return 'REQUEST_TIMED_OUT';
      for (const id of late) this.#catchUp.announceLogStart(id);
      await pause(clock, LOG_STARTS_EVERY_MS);
    }
  }

  /**
   * Lets the logs of followers here begin where their leaders' logs do. Leaders repeat this request until it
   * is done.
   */
  followLogStarts(): void {
    this.#following ??= this.#followLogStarts()
      .catch((error) => this.#failed(error))
      .finally(() => {
        this.#following = undefined;
      });
  }

  /**
   * Removes deleted logs from the checkpoints. An entry that stayed would count for the next topic of that
   * name, whose log would then be reported as too short.
   */
  async saveForgotten(): Promise<void> {
    await this.#opening.checkpoints.writeForgotten().catch((error) => this.#failed(error));
  }

  /** Makes everything durable, and then writes the marker of a clean end. Call this after the last append. */
  async close(): Promise<void> {
    this.#stopMaintenance();
    await this.maintenance.close();
    await this.#maintaining;
    if (this.#state === 'open' && this.#home?.isTemporary === false) {
      await this.#store().catch((error) => this.#failed(error));
    }
    this.#state = 'closed';
    this.#opening.files.closeAll();
  }

  async #store(): Promise<void> {
    const kept = this.#kept();
    this.#lost.check(kept.map(({ log }) => log));
    const closed = new Map<string, ClosedLog>();
    let next = 0;
    let areSound = true;
    const work = async (): Promise<void> => {
      while (next < kept.length) {
        const { replica, log } = kept[next++];
        const close = async (): Promise<void> => {
          closed.set(log.directory, await log.close());
        };
        if (!(await this.#damages.guard(replica, close))) areSound = false;
        if (this.#recoveryPointOf(replica, log) < log.recoveryPoint) areSound = false;
      }
    };
    await Promise.all(Array.from({ length: Math.min(MAX_CONCURRENT_SYNCS, kept.length) }, work));
    for (const { replica } of kept) this.#peers.refreshHwm(replica);
    await this.#checkpoint();
    // A log that could not be opened, or was found damaged, must be checked by the next start.
    const { isSettled, hasFaults } = this.#opening;
    if (!areSound || !isSettled || hasFaults || kept.length < this.#context.replicas.filter(Boolean).length)
      return;
    await this.#opening.checkpoints.writeCleanEnd(closed);
  }

  async #maintain(): Promise<void> {
    if (this.#state !== 'open') return;
    // Look for lost files first, because another cluster may already use the directory.
    this.#lost.check(this.#kept().map(({ log }) => log));
    const { steadyClock } = this.#context;
    const nowMs = steadyClock.nowMs();
    const ageOf = (timestamp: number): number => nowMs - steadyClock.fromWall(wallTime(timestamp));
    for (const replica of this.#context.replicas) {
      await this.#pace(1);
      if (replica?.state !== 'online') continue;
      this.#adopt(replica);
      await this.#damages.guard(replica, () => segmentLogOf(replica)?.applyRetention(nowMs, ageOf));
      if (replica.isLeader) this.#logs.publishLogStart(replica, replica.log.logStart);
    }
    for (const { log, replica } of this.#kept())
      await this.#damages.guard(replica, () => this.#storeSealed(replica, log));
    await this.#checkpoint();
  }

  /** Stores a few segments at a time: after an unclean end there may be very many. */
  async #storeSealed(replica: Replica, log: SegmentLog): Promise<void> {
    let left = isWorthStoring(log) ? log.unstored.length : 0;
    do {
      const part = Math.min(left, TENDED_A_TURN);
      await this.#pace(Math.max(part, 1));
      if (replica.state !== 'online') return;
      await log.store(log.unstored.slice(0, part));
      left -= part;
    } while (left > 0);
  }

  /**
   * Call this before doing `steps` steps. Lets the event loop have its turn if there were enough steps since
   * the last one.
   */
  async #pace(steps: number): Promise<void> {
    this.#steps += steps;
    if (this.#steps <= TENDED_A_TURN) return;
    this.#steps = steps;
    await this.#context.clock.yieldToEventLoop();
  }

  /**
   * Lets a follower's log begin where its leader's does. It may drop what the leader has committed. Returns
   * whether it begins later now.
   */
  #adopt(replica: Replica): boolean {
    const { info, log, id } = replica;
    const { logStart } = log;
    if (replica.isLeader || info.leader === -1 || !this.#peers.isLinked(info.leader)) return false;
    this.#peers.refreshHwm(replica);
    log.committed = Math.max(log.committed, replica.hwm);
    log.deleteBefore(Math.min(this.#peers.tableOf(info.leader).loadLogStart(id), replica.hwm));
    return log.logStart > logStart;
  }

  /**
   * Stores the state of producers after a deletion. A power cut must not lose the producers whose last
   * batches were deleted.
   */
  async #storeProducers(replicas: readonly Replica[]): Promise<void> {
    for (const { replica, log } of this.#kept())
      if (replicas.includes(replica)) await this.#damages.guard(replica, () => log.store([]));
  }

  async #followLogStarts(): Promise<void> {
    await pause(this.#context.clock, LOG_STARTS_EVERY_MS);
    if (this.#state !== 'open') return;
    const begunLater = this.#context.replicas.filter(
      (replica) => replica?.state === 'online' && this.#adopt(replica),
    ) as Replica[];
    await this.#storeProducers(begunLater);
    await this.#saveLogStarts();
  }

  /**
   * Writes the log starts, and then publishes those of followers, because leaders rely on them even after a
   * restart.
   */
  async #saveLogStarts(): Promise<void> {
    const { replicas } = this.#context;
    const starts = replicas.map((replica) => ({ replica, logStart: replica?.log.logStart ?? 0 }));
    this.#note();
    await this.#opening.checkpoints.write('logStarts');
    for (const [id, { replica, logStart }] of starts.entries()) {
      if (replica === undefined || replica !== replicas[id] || replica.isLeader) continue;
      // The log may have been restarted at a lower offset meanwhile.
      this.#logs.publishLogStart(replica, Math.min(logStart, replica.log.logStart));
    }
  }

  /** The replicas that are online and have files. */
  #kept(): { replica: Replica; log: SegmentLog }[] {
    if (this.#opening.disk.isVolatile) return [];
    return this.#context.replicas.flatMap((replica) => {
      const log = replica?.state === 'online' ? segmentLogOf(replica) : undefined;
      return replica === undefined || log === undefined ? [] : [{ replica, log }];
    });
  }

  async #checkpoint(): Promise<void> {
    this.#note();
    await this.#opening.checkpoints.writeAll();
  }

  /** Saves the checkpoints after a compaction. */
  async #saveCleaned(): Promise<void> {
    this.#note();
    await this.#opening.checkpoints.write('cleanedOffsets');
  }

  /**
   * Returns the log's recovery point. It is at most where damage begins, so that the next start scans the
   * damage.
   */
  #recoveryPointOf(replica: Replica, log: SegmentLog): number {
    return Math.min(log.recoveryPoint, this.#damages.recoveryPointMax(replica));
  }

  /** Copies the state of all open logs into the checkpoints. Other entries stay as they are. */
  #note(): void {
    const { recoveryPoints, logStarts, highWatermarks, cleanedOffsets } = this.#opening.checkpoints;
    for (const { replica, log } of this.#kept()) {
      const { topic, partition } = replica.info;
      const directory = partitionDirectory(topic, partition);
      recoveryPoints.set(directory, this.#recoveryPointOf(replica, log));
      highWatermarks.set(directory, replica.hwm);
      if (log.logStart > 0) logStarts.set(directory, log.logStart);
      if (isCompacted(log.config)) cleanedOffsets.set(directory, log.cleanedTo);
    }
  }

  #failed(error: unknown): void {
    if (this.#state === 'open') this.#state = 'failed';
    this.#logs.failed(error);
  }
}

/**
 * A few small segments are quick to scan, and retention may drop them before the next start: storing them
 * saves little.
 */
function isWorthStoring({ unstored: waiting, config }: SegmentLog): boolean {
  const bytes = waiting.reduce((sum, segment) => sum + segment.bytes, 0);
  const enoughBytes = Math.min(
    INDEX_THRESHOLD_BYTES,
    INDEX_THRESHOLD_FULL_SEGMENTS * config['segment.bytes'],
  );
  return bytes >= enoughBytes || waiting.length >= INDEX_THRESHOLD_SEGMENTS;
}

/**
 * How many logs are checked each time, in turn. A check takes microseconds, but there may be thousands of
 * logs.
 */
const LOGS_A_LOOK = 64;

/**
 * Notices when files that a broker uses were deleted, moved or replaced. An open file still accepts records,
 * but the next start would not find them.
 */
export class LostFiles {
  readonly #disk: Disk;
  /** The content of `meta.properties`, which is different in every directory. */
  readonly #identity: string | undefined;
  #next = 0;

  constructor(disk: Disk) {
    this.#disk = disk;
    try {
      this.#identity = this.#readIdentity();
    } catch (error) {
      // Opening a log on the same disk fails too, and reports it with more detail.
      if (!(error instanceof DiskError)) throw error;
    }
  }

  /**
   * Throws a DiskError with ENOENT if the broker's directory, or the file to which one of these logs appends,
   * is gone.
   */
  check(logs: readonly Pick<SegmentLog, 'directory' | 'segments'>[]): void {
    if (this.#disk.isVolatile) return;
    try {
      this.#requireFiles(logs);
    } catch (error) {
      // Other errors, such as too many open files, do not mean that a file is gone.
      if (!(error instanceof DiskError) || error.code === 'ENOENT') throw error;
    }
  }

  #requireFiles(logs: readonly Pick<SegmentLog, 'directory' | 'segments'>[]): void {
    if (this.#identity !== undefined && this.#readIdentity() !== this.#identity)
      throw this.#missing(META_PROPERTIES_FILE);
    for (let left = Math.min(LOGS_A_LOOK, logs.length); left > 0; left--) {
      const { directory, segments } = logs[this.#next++ % logs.length];
      const names = this.#disk.list(directory);
      const path = segments.at(-1)?.path;
      if (path !== undefined && !names.includes(path.slice(directory.length + 1))) throw this.#missing(path);
    }
  }

  #readIdentity(): string | undefined {
    return readWhole(this.#disk, META_PROPERTIES_FILE)?.toString('latin1');
  }

  #missing(path: string): DiskError {
    return new DiskError('find', this.#disk.locate(path), 'ENOENT');
  }
}
