// Counts the disk work of brokers between two returns to their event loops.
import type { Scheduler } from '../scheduler.ts';
import type { Strand } from './strand.ts';

export interface DiskWork {
  calls: number;
  readBytes: number;
  freedBytes: number;
}

function noWork(): DiskWork {
  return { calls: 0, readBytes: 0, freedBytes: 0 };
}

/**
 * A piece is all that one thread does at one simulated time, because time passes only while a thread waits or yields.
 * So tasks that yield together share a piece, as they share an iteration of a real event loop.
 */
export class PieceMeter {
  /** The most of each kind of work that any piece has done. */
  readonly largest = noWork();
  readonly #scheduler: Scheduler;
  readonly #pieces = new Map<Strand, { readonly atMs: number; readonly work: DiskWork }>();

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler;
  }

  add(strand: Strand, kind: keyof DiskWork, amount: number): void {
    const atMs = this.#scheduler.nowMs;
    let piece = this.#pieces.get(strand);
    if (piece?.atMs !== atMs) {
      piece = { atMs, work: noWork() };
      this.#pieces.set(strand, piece);
    }
    piece.work[kind] += amount;
    this.largest[kind] = Math.max(this.largest[kind], piece.work[kind]);
  }
}
