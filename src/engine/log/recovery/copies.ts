// Finds the batches of a gap on other replicas. An offset and a leader epoch identify a batch in all replicas, whether
// they are in sync or not. So the only question is which epoch each offset of the gap has.
import type { Buffer } from 'node:buffer';
import { encodeEmptyBatch, isHole } from '../batch/empty-batch.ts';
import { nextOffset, readBaseOffset, readLeaderEpoch, readRecordCount } from '../batch/record-batch.ts';
import type { EpochStart } from '../files/checkpoint-files.ts';
import { EpochList } from '../files/epoch-list.ts';
import { MAX_OFFSETS_PER_SEGMENT } from '../segments/segment-index.ts';
import type { Run, SegmentBounds } from '../segments/segment-walk.ts';
import type { ReplicaFiles } from './replica-files.ts';

/** The offsets from `from` up to `to`, all of one epoch, and the batch that holds them if any replica has it. */
export interface GapPart {
  readonly from: number;
  readonly to: number;
  readonly epoch: number;
  readonly copy?: { readonly batch: Buffer; readonly replica: ReplicaFiles };
}

export interface GapContext {
  readonly bounds: SegmentBounds;
  readonly logStart: number;
  /** Whether a power failure may have left the epoch file outdated. */
  readonly mayLackWrites?: boolean;
  /** The valid batches around the gap, if the segment has them. */
  readonly before: Run | undefined;
  readonly after: Run | undefined;
}

export class Copies {
  readonly #replicas: readonly ReplicaFiles[];
  readonly #to: number;
  readonly #logStart: number;
  readonly #epochs: EpochList;
  /** `#epochs` can be trusted below this offset. */
  readonly #listedTo: number;
  /** The epoch of a batch after the gap, if one is known. */
  readonly #laterEpoch: number | undefined;
  /** An offset whose epoch is known from the checkpoint or from a later batch, independently of the epoch list. */
  readonly #anchor: SegmentBounds['anchor'];
  /**
   * The offset at which other replicas are compared with this log. Its epoch is -1 if the log knows no epoch at all.
   */
  readonly #known: EpochStart;
  /**
   * Caches for #replicasMatchingAt(): `#matching` for the offsets up to `#known`, and `#continuing` for later offsets.
   */
  #matching: readonly ReplicaFiles[] | undefined;
  #continuing: readonly ReplicaFiles[] | undefined;
  #lastEpoch: number;

  /** `to` is the end of the gap. */
  constructor(
    replicas: readonly ReplicaFiles[],
    to: number,
    { bounds, logStart, mayLackWrites, before, after }: GapContext,
  ) {
    const anchor = after === undefined ? bounds.anchor : { epoch: after.epoch, startOffset: after.to - 1 };
    const own = new EpochList(bounds.epochs);
    // Choose an epoch list that agrees with a known batch of this log. Another replica's list will do, because logs
    // that have the same epoch at one offset also have the same epochs before it.
    const known = anchor ?? (before && { epoch: before.epoch, startOffset: before.to - 1 });
    const agrees = (epochs: EpochList): boolean =>
      known === undefined ? epochs.last !== -1 : epochs.at(known.startOffset) === known.epoch;
    const { verifiedTo = 0 } = bounds;
    const right = to <= verifiedTo || agrees(own) ? own : replicas.map(({ epochs }) => epochs).find(agrees);
    this.#epochs = right ?? own;
    // If no list agrees, a power failure may have left this log's list outdated. Then trust only its verified part.
    this.#listedTo = right === undefined && mayLackWrites ? verifiedTo : to;
    this.#replicas = replicas;
    this.#anchor = bounds.anchor;
    this.#to = to;
    this.#logStart = logStart;
    this.#laterEpoch = anchor !== undefined && anchor.startOffset >= to - 1 ? anchor.epoch : undefined;
    this.#lastEpoch = before?.epoch ?? bounds.minEpoch ?? -1;
    this.#known = known ?? { epoch: this.#lastEpoch, startOffset: bounds.baseOffset - 1 };
  }

  /** Yields the parts of the gap in order. With `mayBeginEarlier`, the first batch may begin before `from`. */
  *partsFrom(from: number, mayBeginEarlier = false): Generator<GapPart, void> {
    for (let offset = from; offset < this.#to; ) {
      const part = this.#copyAt(offset, mayBeginEarlier && offset === from) ?? this.#missingFrom(offset);
      yield part;
      offset = part.to;
      this.#lastEpoch = part.epoch;
    }
  }

  /** Like partsFrom(), but stops at the first offset without a copy. */
  *copiesFrom(from: number): Generator<GapPart, void> {
    for (let part = this.#copyAt(from); part !== undefined; part = this.#copyAt(part.to)) {
      yield part;
      this.#lastEpoch = part.epoch;
    }
  }

  /** Returns the epoch at `offset` according to the anchor or the epoch list, or -1 if neither determines it. */
  #listedEpochAt(offset: number): number {
    if (this.#anchor?.epoch === this.#lastEpoch && offset <= this.#anchor.startOffset) return this.#lastEpoch;
    if (offset >= this.#listedTo) return -1;
    const listed = this.#epochs.at(offset);
    const epoch = listed === -1 ? this.#epochs.at(Math.max(offset, this.#logStart)) : listed;
    return epoch === -1 ? -1 : Math.max(this.#lastEpoch, Math.min(epoch, this.#laterEpoch ?? epoch));
  }

  /** Returns the epoch that a batch at `offset` must have to be a copy. */
  #epochAt(offset: number): number {
    const listed = this.#listedEpochAt(offset);
    if (listed !== -1) return listed;
    if (this.#laterEpoch === this.#lastEpoch) return this.#lastEpoch;
    // No epoch list covers the offset, so use the batches and checkpoints of the replicas. A batch belongs to this log
    // if a later batch of the log has the same epoch, because the same leader wrote both. So take the epoch of the
    // nearest known batch from `offset` on, which is the lowest of their epochs.
    const later = this.#replicasMatchingAt(offset).flatMap(
      (replica) => replica.firstEpochFrom(offset)?.epoch ?? [],
    );
    if (this.#laterEpoch !== undefined) later.push(this.#laterEpoch);
    return later.length > 0 ? Math.min(...later) : this.#lastEpoch;
  }

  /** Returns the replicas that share this log's history at `offset`. */
  #replicasMatchingAt(offset: number): readonly ReplicaFiles[] {
    const { epoch, startOffset } = this.#known;
    this.#matching ??= this.#replicas.filter(
      (replica) => epoch === -1 || replica.firstEpochFrom(startOffset)?.epoch === epoch,
    );
    if (offset <= startOffset) return this.#matching;
    // After the known offset, these replicas may have diverged from each other, and their histories must not be mixed.
    // Of the replicas that reach `offset`, use only the replica that has committed the most.
    this.#continuing ??= this.#matching
      .filter((replica) => replica.firstEpochFrom(offset) !== undefined)
      .sort((one, other) => other.checkpoint.end - one.checkpoint.end)
      .slice(0, 1);
    return this.#continuing;
  }

  #missingFrom(from: number): GapPart {
    const nextEpoch = this.#epochs.entries.find(
      ({ startOffset }) => startOffset > Math.max(from, this.#logStart),
    );
    const limit = Math.min(this.#to, nextEpoch?.startOffset ?? this.#to, from + MAX_OFFSETS_PER_SEGMENT);
    let to = from;
    do to = Math.min(limit, ...this.#replicas.map((replica) => replica.boundaryAfter(to)));
    while (to < limit && this.#copyAt(to) === undefined);
    // If the epoch is unknown, use the lowest possible epoch. If the hole got too high an epoch, the batches after it
    // would become invalid.
    return { from, to, epoch: Math.max(0, this.#lastEpoch, this.#listedEpochAt(from)) };
  }

  /**
   * Searches all replicas for the batch at offset `from`. Prefers a copy with records to an empty batch, because one
   * replica may still have records that another has compacted away.
   */
  #copyAt(from: number, mayBeginEarlier = false): GapPart | undefined {
    let empty: GapPart | undefined;
    for (const replica of this.#replicas) {
      for (const batch of replica.batchesAt(from)) {
        const part = this.#partOf(batch, replica, from, mayBeginEarlier);
        if (part !== undefined && readRecordCount(batch, 0) > 0) return part;
        empty ??= part;
      }
    }
    return empty;
  }

  /**
   * Returns the part of the gap that a replica's batch fills, or undefined if the batch does not belong at offset
   * `from` of this log. An empty batch is shortened to fit.
   */
  #partOf(batch: Buffer, replica: ReplicaFiles, from: number, mayBeginEarlier: boolean): GapPart | undefined {
    const epoch = this.#epochAt(from);
    if (readLeaderEpoch(batch, 0) !== epoch || epoch < this.#lastEpoch || isHole(batch, 0)) return undefined;
    const [base, next] = [readBaseOffset(batch, 0), nextOffset(batch, 0)];
    const to = Math.min(next, this.#to);
    const isEmpty = readRecordCount(batch, 0) === 0;
    if (next === to && (base === from || (mayBeginEarlier && !isEmpty)))
      return { from: base, to, epoch, copy: { batch, replica } };
    return isEmpty
      ? {
          from,
          to,
          epoch,
          copy: { batch: encodeEmptyBatch('filler', from, to, epoch, replica.stampSeed), replica },
        }
      : undefined;
  }
}
