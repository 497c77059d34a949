import {
  defineLayout,
  loadPosition,
  storePosition,
} from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { MAX_BROKERS } from '../common/limits.ts';
import type { ArenaView } from './arena.ts';

/** A broker's progress as a follower of one leader. Only the follower writes it. */
const line = defineLayout(
  'progress line',
  [
    { field: 'cursor', type: 'position', writer: 'follower' },
    { field: 'changes', type: 'int32', writer: 'follower' },
    // 1 while clients at the follower wait for this leader to commit records.
    { field: 'readers', type: 'int32', writer: 'follower' },
    // The bytes that wait for a sync. They concern all leaders, so only line 0 has them, which belongs to no broker.
    { field: 'backlog', type: 'int32', writer: 'follower' },
  ],
  { alignBytes: 64 },
);

export const PROGRESS_BYTES = MAX_BROKERS * line.bytes;

/**
 * One broker's progress as a follower, with one cache line per possible leader. `cursor` is the position up to which
 * the broker has read that leader's ring. `changes` is incremented whenever the broker's LEOs in that leader's
 * partitions may have risen. So a leader polls one word per follower, however many partitions there are.
 */
export class ProgressRow {
  readonly #arena: ArenaView;
  readonly #base: number;

  constructor(arena: ArenaView, address: number) {
    this.#arena = arena;
    this.#base = address / 4;
  }

  loadChanges(leader: number): number {
    return Atomics.load(this.#arena.int32, this.#line(leader) + line.index.changes);
  }

  loadCursor(leader: number): number {
    return loadPosition(this.#arena.int32, this.#line(leader) + line.index.cursor);
  }

  /**
   * Publishes the cursor and increments `changes`. Store the LEOs first, because the leader reads them when it sees the
   * new count.
   */
  advance(leader: number, cursor: number): void {
    const { int32 } = this.#arena;
    storePosition(int32, this.#line(leader) + line.index.cursor, cursor);
    const index = this.#line(leader) + line.index.changes;
    Atomics.store(int32, index, (Atomics.load(int32, index) + 1) | 0);
  }

  hasReaders(leader: number): boolean {
    return Atomics.load(this.#arena.int32, this.#line(leader) + line.index.readers) !== 0;
  }

  /**
   * Sets or clears the flag that asks a leader to wake this follower when an HWM rises. After setting it, check the HWM
   * once more, because it may have risen before the leader could see the flag.
   */
  storeReaders(leader: number, readers: number): void {
    Atomics.store(this.#arena.int32, this.#line(leader) + line.index.readers, readers);
  }

  loadSyncBacklog(): number {
    return Atomics.load(this.#arena.int32, this.#line(0) + line.index.backlog);
  }

  storeSyncBacklog(bytes: number): void {
    Atomics.store(this.#arena.int32, this.#line(0) + line.index.backlog, Math.min(bytes, 2 ** 31 - 1));
  }

  #line(leader: number): number {
    return this.#base + leader * (line.bytes / 4);
  }
}
