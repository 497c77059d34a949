import {
  defineLayout,
  loadPosition,
  storePosition,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { PARTITIONS_PER_CHUNK } from '../common/limits.ts';
import type { LogEnd } from '../core/metadata/startup-election.ts';
import type { ArenaView } from './arena.ts';

/**
 * A broker's partition table: the offsets of every replica it holds. Only the broker writes it. Leaders read
 * the LEOs of their followers here, followers the HWM of their leader, and the coordinator all of it. The
 * table is a list of chunks of slots. A partition's dense id is the number of its slot.
 */
const slot = defineLayout(
  'partition slot',
  [
    { field: 'leo', type: 'position', writer: 'broker' },
    { field: 'hwm', type: 'position', writer: 'broker' },
    // A follower only publishes its log start once it is stored, so that it still holds after a restart.
    { field: 'logStart', type: 'position', writer: 'broker' },
    // The leader epoch in which the LEO counts, plus 1: 0 means none.
    { field: 'leaderEpoch', type: 'int32', writer: 'broker' },
    // The newest leader epoch in the log, plus 1: 0 means none.
    { field: 'lastEpoch', type: 'int32', writer: 'broker' },
    // The leader epoch in which this broker last led and published its HWM, plus 1: 0 means none.
    { field: 'ledEpoch', type: 'int32', writer: 'broker' },
  ],
  { alignBytes: 64 },
);

/** An HWM with the leader epoch that it belongs to. */
export interface LedHwm {
  readonly epoch: number;
  readonly hwm: number;
}

export const PARTITION_CHUNK_BYTES = slot.bytes * PARTITIONS_PER_CHUNK;
const SLOT_WORDS = slot.bytes / 4;

/** A partition table without the methods that write to it. */
export type ReadonlyPartitionTable = Omit<PartitionTable, `store${string}` | 'beginLeading'>;

export class PartitionTable {
  readonly #arena: ArenaView;
  readonly #chunks: number[] = [];

  constructor(arena: ArenaView, chunks: readonly number[]) {
    this.#arena = arena;
    this.extendTo(chunks);
  }

  /** Adds new chunks. The list only ever grows at its end. */
  extendTo(chunks: readonly number[]): void {
    for (const address of chunks.slice(this.#chunks.length)) this.#chunks.push(address / 4);
  }

  get chunkCount(): number {
    return this.#chunks.length;
  }

  has(id: number): boolean {
    return id < this.#chunks.length * PARTITIONS_PER_CHUNK;
  }

  loadLeo(id: number): number {
    return loadPosition(this.#arena.int32, this.#slot(id) + slot.index.leo);
  }

  /** Publishes that all records below `leo` are here. `lastEpoch` is the newest epoch in the log, or -1. */
  storeEnd(id: number, leo: number, lastEpoch: number): void {
    const { int32 } = this.#arena;
    int32[this.#slot(id) + slot.index.lastEpoch] = lastEpoch + 1;
    // This store publishes the epoch too.
    storePosition(int32, this.#slot(id) + slot.index.leo, leo);
  }

  /** Returns the end of the log. Logs are compared by epoch first, then by offset. */
  loadEnd(id: number): LogEnd {
    const leo = this.loadLeo(id);
    return { leo, lastEpoch: Atomics.load(this.#arena.int32, this.#slot(id) + slot.index.lastEpoch) - 1 };
  }

  /**
   * Returns the LEO if it counts in this leader epoch, and otherwise -1. It does not count while the replica
   * follows another leader, or has not compared its log with the new leader's. Its records may then be
   * missing in that leader's log.
   */
  loadLeoIn(epoch: number, id: number): number {
    const { int32 } = this.#arena;
    const leaderEpoch = this.#slot(id) + slot.index.leaderEpoch;
    if (Atomics.load(int32, leaderEpoch) !== epoch + 1) return -1;
    const leo = loadPosition(int32, this.#slot(id) + slot.index.leo);
    // Check the epoch again, because the LEO may already have belonged to the next one.
    return Atomics.load(int32, leaderEpoch) === epoch + 1 ? leo : -1;
  }

  /** Call this after storing an LEO that counts, and with -1 before storing one that does not. */
  storeLeaderEpoch(id: number, epoch: number): void {
    Atomics.store(this.#arena.int32, this.#slot(id) + slot.index.leaderEpoch, epoch + 1);
  }

  loadHwm(id: number): number {
    return loadPosition(this.#arena.int32, this.#slot(id) + slot.index.hwm);
  }

  /** Returns the HWM if this broker publishes it for this leader epoch, and otherwise -1. */
  loadHwmIn(epoch: number, id: number): number {
    const { int32 } = this.#arena;
    const leaderEpoch = this.#slot(id) + slot.index.leaderEpoch;
    const matchedBefore = Atomics.load(int32, leaderEpoch) === epoch + 1;
    const hwm = this.loadHwm(id);
    return matchedBefore && Atomics.load(int32, leaderEpoch) === epoch + 1 ? hwm : -1;
  }

  /**
   * Returns the HWM that this broker has published as the leader, with the epoch in which it last led, or -1.
   */
  loadLedHwm(id: number): LedHwm {
    const epoch = Atomics.load(this.#arena.int32, this.#slot(id) + slot.index.ledEpoch) - 1;
    return { epoch, hwm: this.loadHwm(id) };
  }

  /** Returns this follower's log start, if it follows in this leader epoch, and otherwise -1. */
  loadLogStartIn(epoch: number, id: number): number {
    // The epoch is stored after the log start that belongs to it.
    return this.loadLeoIn(epoch, id) === -1 ? -1 : this.loadLogStart(id);
  }

  beginLeading(id: number, epoch: number, hwm: number): void {
    this.storeHwm(id, hwm);
    Atomics.store(this.#arena.int32, this.#slot(id) + slot.index.ledEpoch, epoch + 1);
    // Store the epoch last, because it tells followers that the HWM is valid.
    this.storeLeaderEpoch(id, epoch);
  }

  storeHwm(id: number, hwm: number): void {
    storePosition(this.#arena.int32, this.#slot(id) + slot.index.hwm, hwm);
  }

  loadLogStart(id: number): number {
    return loadPosition(this.#arena.int32, this.#slot(id) + slot.index.logStart);
  }

  storeLogStart(id: number, logStart: number): void {
    storePosition(this.#arena.int32, this.#slot(id) + slot.index.logStart, logStart);
  }

  #slot(id: number): number {
    // Ids are below 2^20 and a chunk has 2^n slots, so `| 0` and `&` replace a division and a remainder.
    return this.#chunks[(id / PARTITIONS_PER_CHUNK) | 0] + (id & (PARTITIONS_PER_CHUNK - 1)) * SLOT_WORDS;
  }
}
