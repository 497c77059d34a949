// What was written to one log, and what the faults since the last check allow it to have lost.
import type { Isolation, ReadRecord } from '../../../src/engine/common/types.ts';
import { readRecordCount } from '../../../src/engine/log/batch/record-batch.ts';
import { isMarkerHeader } from '../../../src/engine/log/batch/transaction-marker.ts';
import { type Copy, covers, type ExaminedCopy, intactOffsets, type Offsets, offsetsIn } from './copies.ts';
import { BrokenPromise, type PromiseName } from './promises.ts';

const NOWHERE = Number.POSITIVE_INFINITY;

/** What one offset holds: a record, a transaction's marker, or nothing. */
export interface Entry {
  readonly epoch: number;
  readonly key?: Buffer;
  readonly value?: Buffer;
  readonly producer?: number | undefined;
  readonly marker?: 'commit' | 'abort';
}

export class Ledger {
  readonly topic: string;
  /** The entries below this offset were acknowledged. */
  committed = 0;
  /** No power failure takes the entries below this offset. */
  synced = 0;
  /** The log's start lies between the acknowledged deletion and the requested one. */
  readonly start = { least: 0, most: 0 };
  /** Rises whenever the log has lost its tail, or has holes. */
  losses = 0;
  /** The offsets of corrupt batches that only a diverged replica had. It cannot know that they do not matter. */
  readonly diverged = new Set<number>();
  /** Indexed by offset. */
  readonly #entries: Entry[] = [];
  /** What an isolated leader has appended since the last check, keyed by offset. */
  readonly #isolated = new Map<number, Entry>();
  /** The offsets that no replica has an intact copy of. */
  #lost = new Set<number>();
  /** Every offset that was ever among them after a fault. */
  readonly #reportable = new Set<number>();
  readonly #reported = new Set<number>();
  /** The entries that compaction may remove. */
  readonly #superseded = new Set<Entry>();
  /** The lost offsets above `end`, as far as they allow a cut or leave no trace. */
  #exposed = { first: NOWHERE, tail: NOWHERE, isFramed: false };
  #mayCutFrom = NOWHERE;
  #mayReuseFrom = NOWHERE;

  constructor(topic: string) {
    this.topic = topic;
  }

  get end(): number {
    return this.#entries.length;
  }

  add(offset: number, entry: Entry): void {
    if (offset < this.end) throw this.#broken('offsets', `continues at ${offset} instead of ${this.end}`);
    // A new leader skips the offsets that it has once cut.
    while (this.end < offset) this.#entries.push({ epoch: entry.epoch });
    this.#entries.push(entry);
    if (this.topic !== 'compacted') return;
    if (entry.producer === undefined) this.#supersedeBy(offset);
    if (entry.marker !== 'commit') return;
    for (const [at, { producer }] of this.#entries.entries())
      if (producer === entry.producer && this.#markerOf(at) === offset) this.#supersedeBy(at);
  }

  addIsolated(offset: number, entry: Entry): void {
    this.#isolated.set(offset, entry);
  }

  /**
   * Whether the isolated leader may lead again, and commit its entries. That needs a power loss that undoes the failover
   * in the metadata, so the next leader must not have synced any entry of its own.
   */
  get #mayUndoFailover(): boolean {
    return Math.max(this.synced, this.#mayCutFrom) <= Math.min(...this.#isolated.keys());
  }

  /** Whether some replica may have an open transaction of this producer. */
  isOpen(producer: number): boolean {
    const last = this.#entries.findLast((entry) => entry.producer === producer);
    return last !== undefined && last.marker === undefined;
  }

  /** If the offset holds a record of an aborted transaction, returns the offset of the transaction's marker. */
  abortMarkerOf(offset: number): number | undefined {
    const entry = this.#entries[offset];
    if (entry?.producer === undefined || entry.marker !== undefined) return undefined;
    const marker = this.#markerOf(offset);
    return this.#entries[marker]?.marker === 'abort' ? marker : undefined;
  }

  /** Whether the copy belongs to the committed history, and not to a diverged replica. */
  #isCommitted({ to, epoch }: Copy): boolean {
    return this.#entries[to - 1]?.epoch === epoch;
  }

  /** Whether a repaired replica may have this batch. */
  mayHave(copy: Copy): boolean {
    const { to } = copy;
    return this.#isCommitted(copy) || copy.isHole || to > Math.min(this.end, this.#mayCutFrom);
  }

  /** Whether no replica has an intact copy of some batch, its own diverged ones included. */
  get lacksCopies(): boolean {
    return this.#lost.size + this.diverged.size > 0;
  }

  isReported(offset: number): boolean {
    return this.#reported.has(offset);
  }

  /** The offsets that these holes have lost. In a compacted log, a repair also aborts what a peer has dropped. */
  lossesIn(holes: readonly Copy[]): number[] {
    const losses = holes.filter(({ bytes }) => this.topic !== 'compacted' || !isMarkerHeader(bytes, 0));
    return losses.flatMap(offsetsIn).filter((offset) => offset >= this.start.most);
  }

  // Faults.

  /** Notes what the faults have left. `ends` maps each in-sync broker to the `end` in its checkpoint. */
  corrupted(copies: readonly ExaminedCopy[], ends: ReadonlyMap<number, number>): void {
    const intact = intactOffsets(copies, (copy) => this.#isCommitted(copy) && !copy.isHole);
    const lost = offsetsIn({ from: 0, to: this.end }).filter((offset) => !intact.has(offset));
    const corrupt = copies.filter(({ state }) => state !== 'intact');
    const diverged = corrupt.filter((copy) => !this.#isCommitted(copy)).flatMap(offsetsIn);
    for (const offset of lost) this.#lost.add(offset);
    for (const offset of diverged) this.diverged.add(offset);
    if (corrupt.length > 0) for (const offset of lost) this.#reportable.add(offset);

    const isStored = (offset: number): boolean =>
      offset >= this.start.least || corrupt.some((copy) => covers(copy, offset));
    const replicas = [...ends].map(([id, end]) => {
      const last = copies.findLast(
        ({ broker, state, from }) => broker === id && state === 'intact' && intact.has(from),
      );
      const known = Math.max(end, last?.to ?? 0);
      return {
        known,
        uncut: Math.min(known, lost.find((offset) => offset >= end && isStored(offset)) ?? known),
      };
    });
    // The longest in-sync log leads, and need not look for a tail of which it has no trace.
    const first = Math.max(...replicas.map(({ uncut }) => uncut));
    const tail = Math.max(...replicas.map(({ known }) => known));
    const isFramed = copies
      .filter(({ from }) => from >= tail)
      .every(({ to, state, endsFile }) => state === 'framed' && (to < this.end || endsFile));
    if (corrupt.length > 0) this.#exposed = { first, tail, isFramed };
  }

  /** Allows a repair to report these offsets as lost, although some replica has an intact copy. */
  mayLose(offsets: Offsets): void {
    for (const offset of offsetsIn(offsets)) {
      this.#lost.add(offset);
      this.#reportable.add(offset);
    }
  }

  /** Above `end`, corruption can look like a power failure after a reboot, and a tail can vanish without a trace. */
  restarted(isBootUnknown: boolean): void {
    const { first, tail, isFramed } = this.#exposed;
    if (isBootUnknown) this.#mayCutFrom = Math.min(this.#mayCutFrom, first);
    if (isBootUnknown || !isFramed) this.mayEndAt(tail);
  }

  /**
   * The process has ended after the leader appended to a corrupt or deleted file. The unacknowledged batches that no
   * follower had copied yet are really gone, and the leader may report them.
   */
  endedWithCorruptTail(copies: readonly Copy[]): void {
    for (const offset of offsetsIn({ from: this.committed, to: this.end }))
      if (!copies.some((copy) => covers(copy, offset))) this.#reportable.add(offset);
  }

  mayEndAt(offset: number): void {
    this.#mayCutFrom = Math.min(this.#mayCutFrom, offset);
    this.#mayReuseFrom = Math.min(this.#mayReuseFrom, offset);
  }

  // Checks.

  /** Checks the response to a read of these offsets. */
  checkRead(records: readonly ReadRecord[], range: Offsets, isolation: Isolation): void {
    let next = range.from;
    for (const record of records) {
      if (record.offset < next) throw this.#broken('unchanged', `serves ${record.offset} after ${next - 1}`);
      this.#checkRecord(record, isolation);
      this.#checkSkipped({ from: next, to: record.offset }, isolation);
      next = record.offset + 1;
    }
    this.#checkSkipped({ from: next, to: range.to }, isolation);
  }

  checkReportedLoss({
    from,
    to,
    isSegment,
    isUnreadable,
  }: Offsets & { isSegment?: boolean; isUnreadable?: boolean }): void {
    const offsets = offsetsIn({ from, to });
    const lost = offsets.filter((offset) => this.#reportable.has(offset) || this.diverged.has(offset));
    // A segment with a bad sector is kept whole even if a power loss explains its cut.
    const least = isUnreadable ? 0 : 1;
    if (lost.length < (isSegment ? least : offsets.length))
      throw this.#broken('noFalseLoss', `reports ${from} to ${to - 1}, but has lost only [${lost}]`);
    for (const offset of lost) this.#reported.add(offset);
  }

  /** Checks the repaired log, and from now on expects exactly what it has. `holes` are those of all replicas. */
  settle(log: Offsets, ofLeader: readonly Copy[], holes: readonly Copy[]): void {
    const { least, most } = this.start;
    if (log.from < Math.min(least, this.#mayCutFrom) || log.from > most)
      throw this.#broken('deleted', `starts at ${log.from}, not at ${least} to ${most}`);
    if (log.to < Math.min(this.end, this.#mayReuseFrom))
      throw this.#broken('offsets', `ends at ${log.to}, but had reached ${this.end}`);
    const isLost = (offset: number): boolean => this.#lost.has(offset) || offset >= this.#mayCutFrom;
    const needless = this.lossesIn(holes).find((offset) => !isLost(offset));
    if (needless !== undefined) throw this.#broken('served', `has a hole at ${needless}`);

    if (this.#mayUndoFailover) this.#adoptIsolated(ofLeader);
    this.#isolated.clear();
    this.#adoptCut(log.to, ofLeader);
    this.#lost = new Set(holes.flatMap(offsetsIn).filter(isLost));
    this.losses += holes.length;
    this.#exposed = { first: NOWHERE, tail: NOWHERE, isFramed: false };
    this.#mayCutFrom = this.#mayReuseFrom = NOWHERE;
    this.start.least = Math.min(least, log.from);
    this.start.most = Math.min(most, log.to);
    this.committed = log.to;
    this.synced = Math.min(this.synced, log.to);
  }

  /** If the log has entries of the isolated leader, they replace all that was written after the failover. */
  #adoptIsolated(copies: readonly Copy[]): void {
    for (const [offset, entry] of this.#isolated) {
      if (!copies.some((copy) => covers(copy, offset) && copy.epoch === entry.epoch && !copy.isHole)) return;
      this.#entries.length = offset;
      this.add(offset, entry);
      this.losses++;
    }
  }

  #adoptCut(end: number, copies: readonly Copy[]): void {
    const from = Math.min(this.end, this.#mayCutFrom);
    // The filler over the offsets of a cut has a new epoch, or one that a power loss has taken from the metadata.
    const isCut = (copy: Copy): boolean =>
      !this.#isCommitted(copy) ||
      this.#entries[copy.from]?.epoch !== copy.epoch ||
      (this.topic !== 'compacted' && !copy.isHole && copy.from >= from);
    const fillers = copies.filter((copy) => readRecordCount(copy.bytes, 0) === 0 && isCut(copy));
    if (end < this.end || fillers.length > 0) this.losses++;
    this.#entries.length = Math.min(this.end, end);
    // The filler is new, and so is not synced yet.
    for (const filler of fillers) this.synced = Math.min(this.synced, Math.max(from, filler.from));
    for (const filler of fillers)
      for (const offset of offsetsIn(filler))
        if (offset >= from) this.#entries[offset] = { epoch: filler.epoch };
  }

  #supersedeBy(offset: number): void {
    const { key } = this.#entries[offset];
    for (const entry of this.#entries.slice(0, offset))
      if (key && entry.key?.equals(key)) this.#superseded.add(entry);
  }

  #checkRecord({ offset, key, value }: ReadRecord, isolation: Isolation): void {
    const matches = (entry: Entry | undefined): boolean =>
      Boolean(key && value && entry?.key?.equals(key) && entry.value?.equals(value));
    if (matches(this.#isolated.get(offset)) && this.#mayUndoFailover) return;
    const entry = this.#entries[offset];
    if (!matches(entry)) throw this.#broken('unchanged', `serves another record at ${offset}`);
    if (isolation === 'read_uncommitted' || entry.producer === undefined) return;
    const at = this.#markerOf(offset);
    const end = this.#entries[at];
    if (end?.marker !== 'commit') throw this.#broken('aborted', `serves ${offset}, whose marker is at ${at}`);
  }

  #checkSkipped({ from, to }: Offsets, isolation: Isolation): void {
    const due = offsetsIn({ from, to: Math.min(to, this.end) }).find((offset) =>
      this.#isDue(offset, isolation),
    );
    if (due !== undefined) throw this.#broken('served', `skips ${due} for a ${isolation} reader`);
  }

  #isDue(offset: number, isolation: Isolation): boolean {
    const entry = this.#entries[offset];
    if (entry.value === undefined || this.#superseded.has(entry)) return false;
    const last =
      isolation === 'read_committed' && entry.producer !== undefined ? this.#markerOf(offset) : offset;
    if (last >= this.#mayCutFrom || this.#entries[last]?.marker === 'abort') return false;
    // A hole before its marker can abort a committed transaction. Compaction makes that final, even if a copy turns up.
    const isLost = (each: number): boolean =>
      this.#lost.has(each) || (this.topic === 'compacted' && this.#reported.has(each));
    return !offsetsIn({ from: offset, to: last + 1 }).some(isLost);
  }

  /** The offset of the marker that ends the transaction of a record, or else the log's end. */
  #markerOf(offset: number): number {
    const { producer } = this.#entries[offset];
    const found = this.#entries.findIndex(
      (entry, at) => at > offset && entry.producer === producer && entry.marker,
    );
    return found === -1 ? this.end : found;
  }

  #broken(promise: PromiseName, what: string): BrokenPromise {
    return new BrokenPromise(promise, `'${this.topic}' ${what}`);
  }
}
