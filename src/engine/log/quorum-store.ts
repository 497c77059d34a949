// The files of a voter of the metadata quorum, in a directory of their own:
//
//    00000000000000000001.log    the entries, one batch each: offset = index, leader epoch = term,
//                                key = kind, term, and how far the log was synced when the entry was written
//    00000000000000000051-0000000003.checkpoint    a snapshot: the next index and its term, named as in Kafka
//    quorum-state                term, vote, the log's end and the voter's ids: a line of JSON, and its CRC-32C
//
// The log has the format of a partition's log. A snapshot is one batch without a stamp, so its CRC does not cover its
// index and term. These two are checked against the name of the file instead.
import { crc32c } from '../../../native-free/crc32c/index.ts';
import { lastNotAbove } from '../common/binary-search.ts';
import { topicConfig, topicDefaults } from '../common/config.ts';
import { METADATA_TOPIC } from '../core/metadata/topic-name.ts';
import {
  type Configuration,
  type HardState,
  isEntryKind,
  type Member,
  type Persist,
  type RaftEntry,
  type Snapshot,
} from '../core/raft/index.ts';
import {
  BATCH_HEADER_BYTES,
  batchBytes,
  checkBatch,
  matchesCrc,
  readBaseOffset,
  readLeaderEpoch,
  writeBaseOffset,
  writeLeaderEpoch,
} from './batch/record-batch.ts';
import { readRecords } from './batch/record-batch-reader.ts';
import { BatchWriter, type RecordData, singleRecordBatchBytes } from './batch/record-batch-writer.ts';
import { matchesStampedCrc, stamp } from './batch/stamp.ts';
import {
  decodeChecked,
  encodeChecked,
  readWhole,
  replaceFile,
  replaceFileNow,
} from './files/checkpoint-files.ts';
import { type Disk, DiskError } from './files/disk.ts';
import { baseOffsetsIn, LOG_SUFFIX, METADATA_SEED, segmentPath } from './files/file-names.ts';
import { NO_CHECKPOINT } from './files/logs-checkpoint.ts';
import { OpenFiles } from './files/open-files.ts';
import { openLog } from './recovery/open-log.ts';
import type { RecoveryEvent } from './recovery/recovery-events.ts';
import { CorruptSegmentError } from './segments/segment.ts';
import type { SegmentLog } from './segments/segment-log.ts';
import { SegmentReader } from './segments/segment-reader.ts';
import { runToEnd, walkSegment } from './segments/segment-walk.ts';

export const QUORUM_DIRECTORY = `${METADATA_TOPIC}-0`;
const STATE_FILE = 'quorum-state';
export const QUORUM_STATE_PATH = `${QUORUM_DIRECTORY}/${STATE_FILE}`;
const CHECKPOINT_SUFFIX = '.checkpoint';
/** Marks a snapshot of this voter's own state. Other snapshots come from the leader. */
const OWN = 'self';

/** Segments are small, because entries below a snapshot are dropped segment by segment. */
const SEGMENT_BYTES = 1 << 20;
const MAX_OPEN_FILES = 8;
const READ_BYTES = 1 << 20;
const FIRST_INDEX = 1;

export interface QuorumStoreSettings {
  /** The cluster and the voter that the files must belong to. */
  readonly clusterId: string;
  readonly self: Member;
  /** Whether persisted data must survive a power failure. */
  readonly isDurable: boolean;
  /**
   * Whether persist() may resolve before entries of the kind 'urgent' are synced. The sync then runs in the background,
   * and a power failure can lose those entries until it finishes.
   */
  readonly mayLoseUrgent?: boolean | undefined;
  readonly wallClockMs: () => number;
  readonly segmentBytes?: number | undefined;
  /** The directories of the other voters, from which gaps in the log are repaired. */
  readonly peers?: readonly Disk[] | undefined;
}

/** The persisted state of a voter, from which a RaftNode starts. */
export interface QuorumState {
  readonly hardState: HardState | undefined;
  readonly snapshot: Snapshot | undefined;
  readonly entries: readonly RaftEntry[];
  /** What was repaired, or cut after a crash. */
  readonly events: readonly RecoveryEvent[];
}

/**
 * Thrown if a voter's files cannot be used. The voter must not vote with such files, because they may lack votes that
 * it has cast or entries that it has acknowledged.
 */
export class QuorumStoreError extends Error {
  override readonly name = 'QuorumStoreError';
  /**
   * 'corrupt': the files can be restored from other voters. 'foreign': they belong to another voter, or a
   * newer version.
   */
  readonly reason: 'corrupt' | 'foreign';

  constructor(reason: 'corrupt' | 'foreign', message: string) {
    super(message);
    this.reason = reason;
  }
}

/** The contents of `quorum-state`. */
interface StateFile {
  readonly hardState: HardState;
  /**
   * The log is synced below this index, so a shorter log has lost entries. The index is lowered before a truncation.
   */
  readonly end: number;
  /** The term of the entry before `end`, or -1 if the log has none. */
  readonly epoch: number;
}

/** A voter's files. Calls must not overlap, except as described at checkpoint() and scrub(). */
export class QuorumStore {
  /** The state when the files were opened. */
  readonly state: QuorumState;
  readonly #files: OpenFiles;
  readonly #log: SegmentLog;
  readonly #settings: QuorumStoreSettings;
  /** The current contents of `quorum-state`. */
  #stored: StateFile | undefined;
  /** The error of a failed background sync. The next persist() or checkpoint() throws it. */
  #failure: unknown;

  private constructor(
    files: OpenFiles,
    log: SegmentLog,
    state: QuorumState,
    stored: StateFile | undefined,
    settings: QuorumStoreSettings,
  ) {
    this.#files = files;
    this.#log = log;
    this.state = state;
    this.#stored = stored;
    this.#settings = settings;
  }

  /**
   * Throws a QuorumStoreError if the files are corrupt or belong to another voter, and a DiskError if the
   * disk fails.
   */
  static async open(disk: Disk, settings: QuorumStoreSettings): Promise<QuorumStore> {
    disk.makeDirectory(QUORUM_DIRECTORY);
    // Without this sync a power failure could remove the directory, with everything in it.
    if (settings.isDurable) await disk.syncDirectory('');
    const stored = readState(disk, settings);
    const found = readSnapshot(disk);
    const files = new OpenFiles(disk, MAX_OPEN_FILES);
    try {
      const { log, events } = await openEntries(files, settings, found, stored);
      const { snapshot } = found;
      const state = {
        hardState: stored?.hardState,
        snapshot,
        entries: entriesOf(disk, log, snapshot),
        events,
      };
      requireConsistent(disk, state, log.leo - 1);
      if (settings.isDurable) await log.sync();
      return new QuorumStore(files, log, state, stored, settings);
    } catch (error) {
      files.closeAll();
      if (error instanceof CorruptSegmentError)
        throw corruptLogError(disk, error.path, error.position, error.message);
      throw error;
    }
  }

  /**
   * Writes the changes of a Raft step, in the order of the fields of `Persist`. After a failure, this method must not
   * be called again.
   */
  async persist({
    hardState,
    snapshot,
    restartAt,
    truncateFrom,
    entries,
    firstIndex,
  }: Persist): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure;
    const log = this.#log;
    const { isDurable, mayLoseUrgent = false } = this.#settings;
    const knownEnd = this.#stored?.end ?? FIRST_INDEX;
    const end = restartAt === undefined ? Math.min(knownEnd, truncateFrom ?? knownEnd) : FIRST_INDEX;
    if (hardState !== undefined || end < knownEnd) await this.#writeState(end, hardState);
    const isOwn = restartAt === undefined;
    // Urgent entries may still be unsynced. Sync them before storing a snapshot of this voter's own state, because the
    // next start expects the log to reach that snapshot.
    if (snapshot !== undefined && isOwn && mayLoseUrgent) await log.sync();
    if (snapshot !== undefined) await this.#storeSnapshot(snapshot, isOwn);
    if (restartAt !== undefined) log.restartAt(restartAt);
    if (truncateFrom !== undefined) await this.#truncate(truncateFrom);
    // A crash can leave a last term in the epoch file that has no entry. Entries of an earlier term would be listed
    // under it, and then look corrupt. It is not removed in open(), which has to work on a full disk.
    if (entries.length > 0 && entries[0].term < log.lastEpoch) await this.#truncate(log.leo);
    for (const { index, term, kind, data } of entries) {
      const key = `${kind} ${term} ${log.synced.end}`;
      const batch = encodeBatch(index, term, [[key, data]], this.#settings.wallClockMs());
      log.append(stamp(batch, 0, METADATA_SEED), 0, batch.length);
    }
    log.flush();
    if (firstIndex !== undefined) log.deleteBefore(firstIndex);
    const isUrgent = mayLoseUrgent && entries.length > 0 && entries.every(({ kind }) => kind === 'urgent');
    if (isDurable && !isUrgent) await log.sync();
    else await this.#files.written();
    if (isDurable && isUrgent)
      log.sync().catch((error) => {
        this.#failure = error;
      });
  }

  /**
   * Records in `quorum-state` how far the log is synced, and returns whether the whole log is synced. Without
   * `isDurable`, it only returns true. Do not call it while persist() is in progress. persist() may be called during a
   * checkpoint, because the writes of `quorum-state` are serialized.
   */
  async checkpoint(): Promise<boolean> {
    if (!this.#settings.isDurable) return true;
    if (this.#failure !== undefined) throw this.#failure;
    const { end } = this.#log.synced;
    if (end !== this.#stored?.end) await this.#writeState(end);
    return (this.#stored?.end ?? end) === this.#log.leo;
  }

  /** Whether a file is missing on the disk, or has the wrong size. This check is much cheaper than scrub(). */
  hasLostFiles(): Promise<boolean> {
    return this.#files.hasLostFiles(QUORUM_DIRECTORY);
  }

  /**
   * Rewrites missing or corrupt files from the copies that a running voter keeps in memory. This call may overlap with
   * any other call.
   */
  async scrub(): Promise<RecoveryEvent[]> {
    const whole = { position: 0, bytes: 0, fromOffset: this.#log.logStart, toOffset: this.#log.leo };
    const reason = 'The file was missing or corrupt, and was written again from memory.';
    return (await this.#files.restore(QUORUM_DIRECTORY)).map((file) => ({
      action: 'repaired',
      file,
      ...whole,
      reason,
    }));
  }

  /** Syncs the log and closes its files. Records where the log ends, so that the next start detects missing entries. */
  async close(): Promise<void> {
    const needsWrite = this.#log.leo !== this.#stored?.end;
    try {
      // Only sync the log. Closing it would also write indexes, which are not needed because each start reads all
      // entries.
      await this.#log.sync();
      if (needsWrite) await this.#writeState(this.#log.leo);
    } finally {
      this.release();
    }
    await this.#files.written();
    // A write succeeds even if the directory was deleted, and no scrub() follows this write.
    if (needsWrite && (await this.hasLostFiles()))
      throw new DiskError('find the files in', this.#files.locate(QUORUM_DIRECTORY), 'ENOENT');
  }

  /** Closes the files without writing anything. */
  release(): void {
    this.#files.closeAll();
  }

  /**
   * Truncates the log to `from`, one entry at a time, with a sync after each step. Each entry records how far the log
   * was synced. So if a power failure kept a later entry but dropped an earlier entry, the log would look corrupt. The
   * syncs are few, because only uncommitted entries are ever truncated.
   */
  async #truncate(from: number): Promise<void> {
    const log = this.#log;
    do {
      log.truncateTo(Math.max(from, log.leo - 1));
      if (this.#settings.isDurable) await log.sync();
    } while (log.leo > from);
  }

  async #writeState(end: number, hardState = this.#stored?.hardState): Promise<void> {
    if (hardState === undefined) return;
    const stored = { hardState, end, epoch: end > this.#log.logStart ? this.#log.epochAt(end - 1) : -1 };
    this.#stored = stored;
    await this.#replace(STATE_FILE, encodeState(stored, this.#settings));
  }

  async #storeSnapshot({ index, term, configuration, data }: Snapshot, isOwn: boolean): Promise<void> {
    const records: [string, RecordData][] = [
      ['configuration', JSON.stringify(configuration)],
      ['state', data],
      ['origin', isOwn ? OWN : 'leader'],
    ];
    const file = checkpointFile({ index, term });
    await this.#replace(file, encodeBatch(index, term, records, this.#settings.wallClockMs()));
    for (const name of checkpointsIn(this.#files))
      if (name !== file) this.#files.remove(`${QUORUM_DIRECTORY}/${name}`);
  }

  async #replace(file: string, bytes: Uint8Array): Promise<void> {
    const path = `${QUORUM_DIRECTORY}/${file}`;
    if (this.#settings.isDurable) await replaceFile(this.#files, path, bytes);
    else replaceFileNow(this.#files, path, bytes);
  }
}

function encodeBatch(
  offset: number,
  term: number,
  records: readonly (readonly [string, RecordData])[],
  timestampMs: number,
): Uint8Array {
  const bytes = records.reduce(
    (sum, [key, value]) => sum + singleRecordBatchBytes(key, value),
    BATCH_HEADER_BYTES,
  );
  const writer = new BatchWriter(bytes);
  for (const [key, value] of records) writer.tryAppend(timestampMs, key, value);
  writer.finishWithCrc(crc32c);
  const batch = writer.bytesView();
  // The CRC covers neither field, so it stays valid.
  writeBaseOffset(batch, 0, offset);
  writeLeaderEpoch(batch, 0, term);
  return batch;
}

function checkpointFile({ index, term }: { readonly index: number; readonly term: number }): string {
  return `${String(index + 1).padStart(20, '0')}-${String(term).padStart(10, '0')}${CHECKPOINT_SUFFIX}`;
}

/** Returns the names of the snapshots, the newest last. */
function checkpointsIn(disk: Disk): string[] {
  return disk.list(QUORUM_DIRECTORY).filter((name) => name.endsWith(CHECKPOINT_SUFFIX));
}

interface FoundSnapshot {
  readonly snapshot: Snapshot | undefined;
  /**
   * Whether the voter has made the snapshot from its own state. Then the log beside it has the snapshot's
   * last entry.
   */
  readonly isOwn: boolean;
}

/** Reads the newest snapshot. A crash may have left an older one. */
function readSnapshot(disk: Disk): FoundSnapshot {
  const name = checkpointsIn(disk).at(-1);
  if (name === undefined) return { snapshot: undefined, isOwn: false };
  const path = `${QUORUM_DIRECTORY}/${name}`;
  const bytes = readWhole(disk, path) as Buffer;
  const values = new Map<string, Uint8Array>();
  const isValid =
    checkBatch(bytes, 0, bytes.length, bytes.length) === 0 &&
    batchBytes(bytes, 0) === bytes.length &&
    matchesCrc(bytes, 0);
  if (isValid) {
    readRecords(bytes, 0, bytes.length, (_offset, _timestamp, key, value) => {
      if (key !== null && value !== null) values.set(Buffer.from(key).toString(), value);
    });
  }
  const data = values.get('state');
  const configuration = values.get('configuration');
  const origin = values.get('origin');
  const id = {
    index: isValid ? readBaseOffset(bytes, 0) : -1,
    term: isValid ? readLeaderEpoch(bytes, 0) : -1,
  };
  if (
    data === undefined ||
    configuration === undefined ||
    origin === undefined ||
    checkpointFile(id) !== name
  )
    throw new QuorumStoreError('corrupt', `The metadata snapshot ${disk.locate(path)} is corrupt.`);
  const snapshot: Snapshot = {
    ...id,
    configuration: JSON.parse(Buffer.from(configuration).toString()) as Configuration,
    data,
  };
  return { snapshot, isOwn: Buffer.from(origin).toString() === OWN };
}

/** Opens the log. It must reach the `end` in `quorum-state`. */
async function openEntries(
  files: OpenFiles,
  { segmentBytes = SEGMENT_BYTES, peers }: QuorumStoreSettings,
  { snapshot, isOwn }: FoundSnapshot,
  { end = FIRST_INDEX, epoch = -1 }: Partial<StateFile> = {},
): Promise<{ readonly log: SegmentLog; readonly events: readonly RecoveryEvent[] }> {
  // The log was durable up to any snapshot that this voter took of its own state. A snapshot from the leader says
  // nothing about this log.
  const applied = snapshot !== undefined && isOwn ? snapshot.index : 0;
  const { log, postponed, isUnreadable, obstacle, events } = await openLog(files, {
    directory: QUORUM_DIRECTORY,
    config: topicConfig({ 'segment.bytes': segmentBytes, 'retention.bytes': -1 }, topicDefaults('os')),
    checkpoint: {
      ...NO_CHECKPOINT,
      start: FIRST_INDEX,
      end,
      epoch,
      recoveryPoint: Math.max(applied + 1, syncedEndInEntries(files, end)),
    },
    shutdown: 'unknown',
    peers,
    isMetadata: true,
  });
  if (obstacle !== undefined) throw obstacle;
  if (log === undefined && isUnreadable) throw new DiskError('read', files.locate(postponed.file), 'EIO');
  if (log === undefined) throw corruptLogError(files, postponed.file, postponed.position, postponed.reason);
  if (snapshot !== undefined && !isOwn) restartIfObsolete(log, snapshot);
  return { log, events };
}

/**
 * Returns the index below which the log was synced, according to the keys of the entries from `from` on. The keys can
 * be more recent than `quorum-state`, which is written less often.
 */
function syncedEndInEntries(files: OpenFiles, from: number): number {
  let syncedEnd = 0;
  const bases = baseOffsetsIn(files.list(QUORUM_DIRECTORY), LOG_SUFFIX);
  for (const baseOffset of bases.slice(Math.max(0, lastNotAbove(bases, from)))) {
    const reader = new SegmentReader(files.get(segmentPath(QUORUM_DIRECTORY, baseOffset, LOG_SUFFIX)));
    for (const { last } of runToEnd(walkSegment(reader, { baseOffset, endOffset: undefined })).intact) {
      const batch = reader.batchAt(last) as Buffer;
      readRecords(batch, 0, batch.length, (_offset, _timestamp, key) => {
        syncedEnd = Math.max(syncedEnd, Number(fieldsOf(key)[2] ?? 0));
      });
    }
  }
  return syncedEnd;
}

function fieldsOf(key: Uint8Array | null): string[] {
  return Buffer.from(key ?? [])
    .toString()
    .split(' ');
}

/**
 * Finishes installing a snapshot from the leader, in case a crash interrupted that. If the log neither starts right
 * after the snapshot nor contains the snapshot's last entry, it is obsolete. It is then emptied, and restarts after the
 * snapshot.
 */
function restartIfObsolete(log: SegmentLog, { index, term }: Snapshot): void {
  const start = index + 1;
  if (log.logStart === start) return;
  const extent = log.read(index, 1, log.leo);
  const hasEntry =
    extent !== undefined &&
    readBaseOffset(extent.bytes, extent.from) === index &&
    readLeaderEpoch(extent.bytes, extent.from) === term;
  if (!hasEntry) log.restartAt(start);
}

/** Returns all entries in the log: those after the snapshot, and older ones that were not dropped yet. */
function entriesOf(disk: Disk, log: SegmentLog, snapshot: Snapshot | undefined): RaftEntry[] {
  const entries: RaftEntry[] = [];
  let next = log.logStart;
  const first = snapshot === undefined ? FIRST_INDEX : snapshot.index + 1;
  if (next > first) throw gapError(disk, first, next);
  while (next < log.leo) {
    const extent = log.read(next, READ_BYTES, log.leo);
    if (extent === undefined) throw gapError(disk, next, log.leo);
    for (let at = extent.from; at < extent.to; at += batchBytes(extent.bytes, at)) {
      entries.push(entryAt(disk, extent.bytes, at, next));
      next += 1;
    }
  }
  return entries;
}

/** Decodes an entry and checks its term against the copy in its key. */
function entryAt(disk: Disk, bytes: Uint8Array, at: number, index: number): RaftEntry {
  const end = at + batchBytes(bytes, at);
  const term = readLeaderEpoch(bytes, at);
  const found: RaftEntry[] = [];
  if (readBaseOffset(bytes, at) === index && matchesStampedCrc(bytes, at, METADATA_SEED)) {
    readRecords(bytes, at, end, (_offset, _timestamp, key, value) => {
      const [kind, written] = fieldsOf(key);
      if (!isEntryKind(kind)) throw unknownEntryError(disk, index, kind);
      if (written === String(term)) found.push({ index, term, kind, data: value ?? new Uint8Array(0) });
    });
  }
  if (found.length === 1) return found[0];
  throw new QuorumStoreError(
    'corrupt',
    `Entry ${index} of the metadata log ${disk.locate(QUORUM_DIRECTORY)} is corrupt.`,
  );
}

/**
 * Throws if the log ends before the snapshot, or if the terms are inconsistent. Terms must not decrease, contradict the
 * snapshot, or exceed the term in `quorum-state`.
 */
function requireConsistent(disk: Disk, { hardState, snapshot, entries }: QuorumState, end: number): void {
  const needed = snapshot?.index ?? 0;
  if (end < needed) throw gapError(disk, end + 1, needed + 1);
  const known = hardState?.term ?? 0;
  let term = 0;
  for (const { index, term: next } of entries) {
    const isOther = index === snapshot?.index && next !== snapshot.term;
    if (next < term || next > known || isOther) throw wrongTermError(disk, `Entry ${index}`, next);
    term = next;
    if (index > (snapshot?.index ?? 0) && next < (snapshot?.term ?? 0))
      throw wrongTermError(disk, `Entry ${index}`, next);
  }
  if (snapshot !== undefined && snapshot.term > known)
    throw wrongTermError(disk, `The snapshot of entry ${snapshot.index}`, snapshot.term);
}

function wrongTermError(disk: Disk, what: string, term: number): QuorumStoreError {
  return new QuorumStoreError(
    'corrupt',
    `${what} of the metadata in ${disk.locate(QUORUM_DIRECTORY)} has term ${term}, which contradicts the files beside it.`,
  );
}

function corruptLogError(disk: Disk, file: string, position: number, message: string): QuorumStoreError {
  return new QuorumStoreError(
    'corrupt',
    `The metadata log ${disk.locate(file)} is corrupt at byte ${position}: ${message}`,
  );
}

function gapError(disk: Disk, from: number, to: number): QuorumStoreError {
  return new QuorumStoreError(
    'corrupt',
    `The metadata log ${disk.locate(QUORUM_DIRECTORY)} lacks the entries from ${from} to ${to - 1}.`,
  );
}

function unknownEntryError(disk: Disk, index: number, kind: string): QuorumStoreError {
  return new QuorumStoreError(
    'foreign',
    `Entry ${index} of the metadata log ${disk.locate(QUORUM_DIRECTORY)} has the kind '${kind}', which this version of Tidemark does not know. Use the newer version that wrote it.`,
  );
}

function encodeState({ hardState, end, epoch }: StateFile, { clusterId, self }: QuorumStoreSettings): Buffer {
  const { id, directoryId } = self;
  return encodeChecked(JSON.stringify({ version: 1, clusterId, id, directoryId, ...hardState, end, epoch }));
}

function readState(disk: Disk, { clusterId, self }: QuorumStoreSettings): StateFile | undefined {
  const bytes = readWhole(disk, QUORUM_STATE_PATH);
  if (bytes === undefined) return undefined;
  const location = disk.locate(QUORUM_STATE_PATH);
  const line = decodeChecked(bytes);
  if (line === undefined)
    throw new QuorumStoreError('corrupt', `The file ${location} is corrupt: its checksum does not match.`);
  const state = JSON.parse(line);
  if (state.version !== 1) {
    throw new QuorumStoreError(
      'foreign',
      `The file ${location} has version ${state.version}; this version of Tidemark reads 1. Use the version that wrote it.`,
    );
  }
  if (state.clusterId !== clusterId || state.id !== self.id || state.directoryId !== self.directoryId) {
    throw new QuorumStoreError(
      'foreign',
      `The file ${location} belongs to voter ${state.id} (${state.directoryId}) of cluster ${state.clusterId}, not to voter ${self.id} (${self.directoryId}) of cluster ${clusterId}.`,
    );
  }
  const { term, vote, end, epoch } = state;
  return { hardState: { term, vote }, end, epoch };
}
