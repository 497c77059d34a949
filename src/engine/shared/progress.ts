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
  ],
  { alignBytes: 64 },
);

export const PROGRESS_BYTES = MAX_BROKERS * line.bytes;

/**
 * One broker's progress as a follower, with a line for each possible leader: the position up to which it has
 * read that leader's ring, and a counter that goes up whenever LEOs of partitions led there have risen. So a
 * leader checks one word per follower, however many partitions there are.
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

  /** Call this after storing the LEOs, because a leader that sees the new count reads them. */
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
   * Set the flag before checking the HWM again, because the leader only checks the flag when the HWM rises.
   */
  storeReaders(leader: number, readers: number): void {
    Atomics.store(this.#arena.int32, this.#line(leader) + line.index.readers, readers);
  }

  #line(leader: number): number {
    return this.#base + leader * (line.bytes / 4);
  }
}
