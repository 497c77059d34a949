// A log with transactions, and what a simple scan of all of its batches says about them.

import { wallTime } from '../../../src/engine/common/wall-time.ts';
import {
  BatchAttribute,
  writeBaseOffset,
  writeLeaderEpoch,
} from '../../../src/engine/log/batch/record-batch.ts';
import { stamp } from '../../../src/engine/log/batch/stamp.ts';
import { encodeMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import type { SegmentLog } from '../../../src/engine/log/segments/segment-log.ts';
import { encodeBatch, TEST_SEED } from './batch/record-batch-fixtures.ts';

/** What a producer writes next. 'plain': a batch of no producer. */
export interface Step {
  readonly producerId: number;
  readonly kind: 'plain' | 'records' | 'commit' | 'abort';
  readonly records: number;
  /** Since KIP-890 the marker raises the producer's epoch. */
  readonly raisesEpoch: boolean;
}

interface Entry extends Step {
  readonly base: number;
  readonly next: number;
}

export class TransactionModel {
  #entries: Entry[] = [];
  /** By producer id. */
  readonly #next = new Map<number, { epoch: number; sequence: number }>();

  append(log: SegmentLog, step: Step, leaderEpoch = 0, valueBytes = 300): void {
    const base = log.leo;
    const bytes = this.#encode(step, base, valueBytes);
    writeBaseOffset(bytes, 0, base);
    writeLeaderEpoch(bytes, 0, leaderEpoch);
    stamp(bytes, 0, TEST_SEED);
    log.append(bytes, 0, bytes.length);
    this.#entries.push({ ...step, base, next: log.leo });
  }

  #encode({ producerId, kind, records, raisesEpoch }: Step, base: number, valueBytes: number): Uint8Array {
    const before = this.#next.get(producerId) ?? { epoch: 0, sequence: 0 };
    if (kind === 'commit' || kind === 'abort') {
      const { epoch, sequence } = raisesEpoch ? { epoch: before.epoch + 1, sequence: 0 } : before;
      this.#next.set(producerId, { epoch, sequence });
      return encodeMarker(
        producerId,
        epoch,
        { isCommit: kind === 'commit', coordinatorEpoch: 0 },
        wallTime(1),
      ).slice();
    }
    const all = Array.from({ length: records }, (_, n) => ({
      value: Buffer.alloc(valueBytes, `${base + n} `),
    }));
    if (kind === 'plain') return encodeBatch(all);
    const { epoch, sequence } = before;
    this.#next.set(producerId, { epoch, sequence: sequence + records });
    return encodeBatch(all, {
      producer: [producerId, epoch, sequence],
      attributes: BatchAttribute.TRANSACTIONAL,
    });
  }

  /** The log has lost everything from `end` on. */
  truncate(end: number): void {
    this.#entries = this.#entries.filter(({ next }) => next <= end);
  }

  /** Where each batch ends. */
  get ends(): number[] {
    return this.#entries.map(({ next }) => next);
  }

  /** The last stable offset, if everything below `hwm` is committed. */
  stableEnd(hwm: number): number {
    const open = new Map<number, number>();
    for (const { base, next, producerId, kind } of this.#entries) {
      if (next > hwm) break;
      if (kind === 'records' && !open.has(producerId)) open.set(producerId, base);
      if (kind === 'commit' || kind === 'abort') open.delete(producerId);
    }
    return Math.min(hwm, ...open.values());
  }

  /** The offsets that a reader of committed transactions gets, from `from` up to a last stable offset. */
  committed(from: number, stableEnd: number): number[] {
    return this.#entries.flatMap(({ base, next, producerId, kind }, index) => {
      const end = this.#entries
        .slice(index)
        .find(
          (later) => later.producerId === producerId && (later.kind === 'commit' || later.kind === 'abort'),
        );
      const isVisible = kind === 'plain' || (kind === 'records' && end?.kind === 'commit');
      if (!isVisible || next > stableEnd) return [];
      return Array.from({ length: next - base }, (_, n) => base + n).filter((offset) => offset >= from);
    });
  }
}
