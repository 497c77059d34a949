import {
  defineLayout,
  loadPosition,
  storePosition,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { PARTITIONS_PER_CHUNK } from '../common/limits.ts';
import type { LogEnd } from '../core/metadata/startup-election.ts';
import type { ArenaView } from './arena.ts';

/**
 * One slot of a broker's partition table. A slot holds the offsets of one replica. Only that broker writes the table.
 * Leaders read their followers' LEOs from it, followers read their leader's HWM, and the coordinator reads everything.
 * The slots are allocated in chunks, and a partition's id is the index of its slot.
 */
const slot = defineLayout(
  'partition slot',
  [
    { field: 'leo', type: 'position', writer: 'broker' },
    { field: 'hwm', type: 'position', writer: 'broker' },
    // A follower publishes its log start only after checkpointing it, so that the value survives a restart.
    { field: 'logStart', type: 'position', writer: 'broker' },
    // The leader epoch in which the LEO counts towards the HWM, plus 1: 0 means none.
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

  /**
   * Publishes that the replica has stored all records below `leo`. `lastEpoch` is the newest epoch in the log, or -1.
   */
  storeEnd(id: number, leo: number, lastEpoch: number): void {
    const { int32 } = this.#arena;
    int32[this.#slot(id) + slot.index.lastEpoch] = lastEpoch + 1;
    // This atomic store also makes the plain write of `lastEpoch` above visible to other threads.
    storePosition(int32, this.#slot(id) + slot.index.leo, leo);
  }

  /** Returns the end of the log. Logs are compared by epoch first, then by offset. */
  loadEnd(id: number): LogEnd {
    const leo = this.loadLeo(id);
    return { leo, lastEpoch: Atomics.load(this.#arena.int32, this.#slot(id) + slot.index.lastEpoch) - 1 };
  }

  /**
   * Returns the replica's LEO if it counts towards the HWM in this leader epoch, and otherwise -1. The LEO does not
   * count while the replica follows another leader, or before it has compared its log with the new leader's log. In
   * both cases the replica may have records that the leader lacks.
   */
  loadLeoIn(epoch: number, id: number): number {
    const { int32 } = this.#arena;
    const leaderEpoch = this.#slot(id) + slot.index.leaderEpoch;
    if (Atomics.load(int32, leaderEpoch) !== epoch + 1) return -1;
    const leo = loadPosition(int32, this.#slot(id) + slot.index.leo);
    // Check the epoch again. If it changed meanwhile, the LEO that was just read may belong to the next epoch.
    return Atomics.load(int32, leaderEpoch) === epoch + 1 ? leo : -1;
  }

  /**
   * Sets the leader epoch in which the LEO counts towards the HWM. Store the LEO first. Before storing an LEO that must
   * not count, call this with -1.
   */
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
   * Returns the last HWM that this broker published as the leader, and its leader epoch. The epoch is -1 if it never
   * led.
   */
  loadLedHwm(id: number): LedHwm {
    const epoch = Atomics.load(this.#arena.int32, this.#slot(id) + slot.index.ledEpoch) - 1;
    return { epoch, hwm: this.loadHwm(id) };
  }

  /** Returns this follower's log start, if it follows in this leader epoch, and otherwise -1. */
  loadLogStartIn(epoch: number, id: number): number {
    // A follower stores its log start before its epoch. So if the epoch matches, the log start is valid for that epoch.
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
