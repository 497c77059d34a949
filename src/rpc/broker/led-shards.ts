import { crc32c } from '../../../native-free/crc32c/index.ts';
import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import type { ErrorCode } from '../../engine/common/errors.ts';
import { DEFAULT_MESSAGE_BYTES, KIB, RESTORE_EPOCH_GAP } from '../../engine/common/limits.ts';
import { sinceEpochMs } from '../../engine/common/wall-time.ts';
import type { Replica } from '../../engine/core/replication/replica.ts';
import { decompress } from '../../engine/log/batch/codecs.ts';
import { abortsTransactions } from '../../engine/log/batch/empty-batch.ts';
import {
  BatchAttribute,
  batchBytes,
  isTransactional,
  nextOffset,
  readAttributes,
  readLeaderEpoch,
  readProducerId,
  readRecordCount,
} from '../../engine/log/batch/record-batch.ts';
import { readRecords } from '../../engine/log/batch/record-batch-reader.ts';
import { BatchWriter } from '../../engine/log/batch/record-batch-writer.ts';
import { readMarker } from '../../engine/log/batch/transaction-marker.ts';
import { SliceScheduler } from '../../engine/platform/slice-scheduler.ts';

const EXPIRY_INTERVAL_MS = 600_000;
/** How much of a shard's log is replayed in one slice: a few thousand records. */
const REPLAY_BYTES_PER_SLICE = 128 * KIB;
/** How many groups or transactional ids are checked for expiry in one slice. Each group may have many offsets. */
const EXPIRY_IDS_PER_SLICE = 25;

/** The result of an append to a shard's log, as the error code that a Kafka coordinator gives its clients. */
export type ShardError = 'NONE' | 'NOT_COORDINATOR' | 'COORDINATOR_NOT_AVAILABLE' | 'INVALID_PRODUCER_EPOCH';

/** Why a broker cannot serve a shard now. */
export type NotReadyError = 'NOT_COORDINATOR' | 'COORDINATOR_LOAD_IN_PROGRESS';

export interface ShardEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array | null;
}

/** Identifies the transactional producer on whose behalf records are appended. */
interface TransactionOwner {
  readonly producerId: number;
  readonly producerEpoch: number;
}

/** Appends records to the partition of a shard. Calls `done` once they are committed, or with an error. */
export type AppendRecords = (
  records: readonly ShardEntry[],
  done: (error: ShardError, nowMs: number) => void,
  producer?: TransactionOwner,
) => void;

/**
 * The state that a coordinator keeps for one partition of its internal topic: the groups or transactions stored there.
 * A shard can be rebuilt from the partition's records.
 */
interface Shard {
  /** Called when this broker no longer leads the partition in the shard's epoch, or shuts down. */
  end(nowMs: number): void;
  /** Handles the timeouts that are due. Returns whether the shard had anything that can time out. */
  tick(nowMs: number): boolean;
  ids(): readonly string[];
  /** Deletes what has expired of these groups or transactional ids. Ignores ids that the shard no longer has. */
  expire(nowMs: number, ids: readonly string[]): void;
}

interface ShardKind<S extends Shard> {
  /** The internal topic that stores the shards, one in each partition. */
  readonly topic: string;
  /** Creates an empty shard. `epoch` is the leader epoch. `isCurrent` returns whether the shard is still in use. */
  create(append: AppendRecords, epoch: number, isCurrent: () => boolean, replica: Replica): S;
  /**
   * Called once all records are replayed and committed, before the shard serves its first request. `isFromBackup` says
   * whether the last replayed record was restored from a backup.
   */
  begin(shard: S, nowMs: number, isFromBackup: boolean): void;
  /**
   * Applies one record of the log to a shard that is loading. `producerId` is set if the record
   * belongs to a transaction.
   *
   * `isFromBackup` says that the record was restored from a backup, so later changes by its client may be lost. The
   * flag is inferred from the leader epochs that a restore skips. It is therefore also set for any other record that is
   * at least RESTORE_EPOCH_GAP epochs old.
   */
  replay(
    shard: S,
    key: Uint8Array,
    value: Uint8Array | null,
    producerId: number | undefined,
    isFromBackup: boolean,
  ): void;
  transactionEnded?(shard: S, producerId: number, isCommit: boolean): void;
}

/** The shard of one partition, while this broker leads it in one epoch. */
interface LedShard<S> {
  readonly replica: Replica;
  readonly epoch: number;
  readonly shard: S;
  state: 'loading' | 'active';
  /** Whether the last replayed record comes from a backup. */
  isFromBackup: boolean;
  /** The ids of the producers that have an open transaction at the current position of the replay. */
  readonly openProducers: Set<number>;
  nextExpiryMs: number;
}

/**
 * Holds a shard (a coordinator's in-memory state) for each partition of an internal topic that this broker leads. After
 * a leader change, a shard is loaded on first use, by replaying the partition's log.
 */
export class LedShards<S extends Shard> {
  readonly #broker: BrokerServices;
  readonly #kind: ShardKind<S>;
  /** Keyed by partition id. */
  readonly #led = new Map<number, LedShard<S>>();
  /** Shared by the shards, because they all load at once after a failover, and so expire at once too. */
  readonly #slices: SliceScheduler;

  constructor(broker: BrokerServices, kind: ShardKind<S>) {
    this.#broker = broker;
    this.#kind = kind;
    this.#slices = new SliceScheduler(broker.clock);
  }

  /** Returns the shard of a partition, or why this broker cannot serve it now. */
  of(partitionId: number): S | NotReadyError {
    const replica = this.#broker.replicas[partitionId];
    if (replica === undefined || !replica.isLeader || replica.state !== 'online') return 'NOT_COORDINATOR';
    let led = this.#led.get(partitionId);
    if (led === undefined || !led.replica.leadsIn(led.epoch)) {
      this.#resign(partitionId);
      led = this.#open(replica);
    }
    return led.state === 'active' ? led.shard : 'COORDINATOR_LOAD_IN_PROGRESS';
  }

  /**
   * Like of(), but for requests that only read. Returns an error if another broker may already lead the
   * partition. Writes need no such check: they are only acknowledged once the followers have them.
   */
  forRead(partitionId: number): S | NotReadyError {
    const shard = this.of(partitionId);
    const replica = this.#broker.replicas[partitionId];
    const isOutdated = replica !== undefined && this.#broker.mayHaveBeenReplaced(replica);
    return typeof shard !== 'string' && isOutdated ? 'NOT_COORDINATOR' : shard;
  }

  /**
   * Returns all shards that this broker leads. If some are not loaded yet, starts loading them and returns an error
   * instead.
   */
  all(): readonly S[] | NotReadyError {
    const shards: S[] = [];
    let isLoading = false;
    for (const replica of this.#broker.heldReplicas) {
      if (replica.info.topic !== this.#kind.topic || !replica.isLeader) continue;
      const shard = this.of(replica.id);
      if (shard === 'COORDINATOR_LOAD_IN_PROGRESS') isLoading = true;
      else if (typeof shard !== 'string') shards.push(shard);
    }
    return isLoading ? 'COORDINATOR_LOAD_IN_PROGRESS' : shards;
  }

  *active(): Iterable<S> {
    for (const { shard, state } of this.#led.values()) if (state === 'active') yield shard;
  }

  /**
   * Called on every tick of the broker. Returns true if the broker loop has to run, because a shard may
   * have appended records.
   */
  tick(): boolean {
    const nowMs = this.#broker.steadyClock.nowMs();
    let isBusy = false;
    for (const led of this.#led.values()) if (this.#tick(led, nowMs)) isBusy = true;
    return isBusy;
  }

  /** Called when a transaction marker is committed in the partition. */
  transactionEnded(partitionId: number, producerId: number, isCommit: boolean): void {
    const led = this.#led.get(partitionId);
    if (led?.state === 'active') this.#kind.transactionEnded?.(led.shard, producerId, isCommit);
    // A shard that is still loading may never read this marker. Discard the shard, so that it is loaded again.
    else if (led !== undefined) this.#discard(led);
  }

  close(): void {
    for (const partitionId of this.#led.keys()) this.#resign(partitionId);
  }

  #resign(partitionId: number): void {
    const led = this.#led.get(partitionId);
    this.#led.delete(partitionId);
    led?.shard.end(this.#broker.steadyClock.nowMs());
  }

  #tick(led: LedShard<S>, nowMs: number): boolean {
    if (!led.replica.leadsIn(led.epoch)) {
      this.#resign(led.replica.id);
      return true;
    }
    if (led.state === 'loading') return true;
    const isBusy = led.shard.tick(nowMs);
    if (nowMs >= led.nextExpiryMs) {
      led.nextExpiryMs = nowMs + EXPIRY_INTERVAL_MS;
      void this.#expire(led);
    }
    return isBusy;
  }

  async #expire(led: LedShard<S>): Promise<void> {
    const ids = led.shard.ids();
    for (let from = 0; from < ids.length; from += EXPIRY_IDS_PER_SLICE) {
      await this.#slices.next();
      if (!this.#isCurrent(led)) return;
      led.shard.expire(this.#broker.steadyClock.nowMs(), ids.slice(from, from + EXPIRY_IDS_PER_SLICE));
    }
  }

  #open(replica: Replica): LedShard<S> {
    const { epoch } = replica.info;
    const isCurrent = (): boolean => this.#isCurrent(led);
    const led: LedShard<S> = {
      replica,
      epoch,
      shard: this.#kind.create((...records) => this.#append(led, ...records), epoch, isCurrent, replica),
      state: 'loading',
      isFromBackup: false,
      openProducers: new Set(),
      nextExpiryMs: this.#broker.steadyClock.nowMs() + EXPIRY_INTERVAL_MS,
    };
    this.#led.set(replica.id, led);
    void this.#load(led);
    return led;
  }

  /** Whether the shard is still in use: it was not discarded, and this broker still leads in its epoch. */
  #isCurrent(led: LedShard<S>): boolean {
    return this.#led.get(led.replica.id) === led && led.replica.leadsIn(led.epoch);
  }

  /**
   * Replays the whole log, including records that are not committed yet. The shard becomes active only once all these
   * records are committed, because a client must not see state that another failover could undo.
   */
  async #load(led: LedShard<S>): Promise<void> {
    const { replica } = led;
    const { log } = replica;
    const end = log.leo;
    try {
      for (let offset = log.logStart; offset < end; ) {
        await this.#slices.next();
        if (!this.#isCurrent(led)) return;
        // Old records may have been deleted during the last yield.
        offset = this.#replay(led, Math.max(offset, log.logStart));
      }
    } catch (error) {
      this.#broker.handleReadError(replica, error);
      this.#discard(led);
      return;
    }
    replica.whenCommitted((error) => {
      if (error === 'NONE') this.#activate(led);
      else this.#discard(led);
    }, end);
  }

  #activate(led: LedShard<S>): void {
    if (!this.#isCurrent(led)) return;
    led.state = 'active';
    this.#kind.begin(led.shard, this.#broker.steadyClock.nowMs(), led.isFromBackup);
  }

  /** Drops a shard that could not be loaded. The next request loads it again. */
  #discard(led: LedShard<S>): void {
    if (this.#led.get(led.replica.id) === led) this.#led.delete(led.replica.id);
  }

  /** Replays one slice of the log, starting at `offset`. Returns the offset at which to continue. */
  #replay(led: LedShard<S>, offset: number): number {
    const { replica, shard } = led;
    const extent = replica.log.read(offset, REPLAY_BYTES_PER_SLICE, replica.log.written, true);
    // The last batches may not be written to the log yet. The caller tries again after it has yielded.
    if (extent === undefined) return offset;
    const { bytes, from, to } = extent;
    let next = offset;
    for (let at = from; at < to; at += batchBytes(bytes, at)) {
      next = nextOffset(bytes, at);
      if (abortsTransactions(bytes, at)) for (const id of led.openProducers) this.#replayEnd(led, id, false);
      // Skip empty batches. They can carry a new leader's epoch, which would wrongly reset `isFromBackup`.
      if (readRecordCount(bytes, at) === 0) continue;
      const producerId = readProducerId(bytes, at);
      const transaction = isTransactional(readAttributes(bytes, at)) ? producerId : undefined;
      if (transaction !== undefined) led.openProducers.add(producerId);
      const marker = readMarker(bytes, at);
      if (marker !== undefined) this.#replayEnd(led, producerId, marker.isCommit);
      else led.isFromBackup = led.epoch - readLeaderEpoch(bytes, at) >= RESTORE_EPOCH_GAP;
      readRecords(
        bytes,
        at,
        to,
        (_offset, _timestamp, key, value) => {
          if (key !== null) this.#kind.replay(shard, key, value, transaction, led.isFromBackup);
        },
        { fromOffset: offset, decompress },
      );
    }
    return next;
  }

  #replayEnd(led: LedShard<S>, producerId: number, isCommit: boolean): void {
    led.openProducers.delete(producerId);
    this.#kind.transactionEnded?.(led.shard, producerId, isCommit);
  }

  /** Appends the records as one batch, or as several if they do not fit into one. */
  #append(
    led: LedShard<S>,
    records: readonly ShardEntry[],
    done: (error: ShardError, nowMs: number) => void,
    producer?: TransactionOwner,
  ): void {
    const timestamp = sinceEpochMs(this.#broker.clock.wallClock());
    let outcome: ShardError = 'NONE';
    let pending = 1;
    const onAppended = (error: ShardError): void => {
      if (outcome === 'NONE') outcome = error;
      if (--pending === 0) done(outcome, this.#broker.steadyClock.nowMs());
    };
    const writer = new BatchWriter(DEFAULT_MESSAGE_BYTES);
    const send = (): void => {
      if (writer.isEmpty) return;
      if (producer !== undefined) {
        writer.setProducer(producer.producerId, producer.producerEpoch, -1);
        writer.setAttributes(BatchAttribute.TRANSACTIONAL);
      }
      writer.finishWithCrc(crc32c);
      pending++;
      // After a leader change, this shard is outdated, and must not append behind the records of its successor.
      if (!led.replica.leadsIn(led.epoch)) onAppended('NOT_COORDINATOR');
      else
        this.#broker.appendOwn(led.replica, writer.bytesView(), (error) => onAppended(shardErrorOf(error)));
      writer.reset();
    };
    for (const { key, value } of records) {
      if (writer.tryAppend(timestamp, key, value)) continue;
      send();
      if (!writer.tryAppend(timestamp, key, value)) outcome = 'COORDINATOR_NOT_AVAILABLE';
    }
    send();
    onAppended('NONE');
  }
}

function shardErrorOf(error: ErrorCode): ShardError {
  switch (error) {
    case 'NONE':
    // A newer producer has taken over, or this producer has already ended its transaction.
    case 'INVALID_PRODUCER_EPOCH':
      return error;
    case 'NOT_LEADER_OR_FOLLOWER':
    case 'FENCED_LEADER_EPOCH':
    case 'UNKNOWN_LEADER_EPOCH':
    case 'UNKNOWN_TOPIC_OR_PARTITION':
    case 'KAFKA_STORAGE_ERROR':
      return 'NOT_COORDINATOR';
    default:
      return 'COORDINATOR_NOT_AVAILABLE';
  }
}
