import { Backlog } from '../../engine/client/backlog.ts';

/** Tracks one or more records from their delivery until they are done. */
export interface Ticket {
  /** The offset to commit once this ticket and all earlier ones are done. */
  readonly nextOffset: number;
  isDone: boolean;
}

/**
 * Tracks the offset to commit for a partition. Records are delivered in order but may finish in any order,
 * and the offset never passes an unfinished one.
 */
export class PartitionProgress {
  /** In delivery order, starting with the first unfinished ticket. */
  readonly #tickets = new Backlog<Ticket>();
  /** The offset at which the partition was assigned, or to which the last seek moved it. */
  readonly start: number;
  #done: number;
  #delivered = 0;
  /**
   * The most recent range of offsets that has no records to deliver, such as the offset of a transaction marker. When
   * `done` reaches `from`, it jumps to `to`.
   */
  readonly #gap = { from: -1, to: -1 };

  constructor(offset: number) {
    this.start = offset;
    this.#done = offset;
  }

  /** The offset at which the partition's next reader starts. It never decreases. */
  get done(): number {
    return this.#done === this.#gap.from ? this.#gap.to : this.#done;
  }

  /**
   * Whether all records in [from, to) were finished, or in a batch that a loop began, since this object was created.
   */
  hasDelivered(from: number, to: number): boolean {
    return from >= this.start && to <= Math.max(this.#delivered, this.done);
  }

  /** Notes that a loop has begun the batch that ends before `nextOffset`. */
  deliver(nextOffset: number): void {
    this.#delivered = Math.max(this.#delivered, nextOffset);
  }

  /** Marks the offsets from `from` up to `to` as having no records. */
  skip(from: number, to: number): void {
    if (from !== this.#gap.to) {
      // The end of the previous gap may already be committed, so `done` must not fall below it.
      this.#done = this.done;
      this.#gap.from = from;
    }
    this.#gap.to = to;
  }

  get unfinished(): number {
    return this.#tickets.length;
  }

  /** Marks everything before `offset` as done. Only for sequential processing. */
  advance(offset: number): void {
    this.#done = Math.max(this.#done, offset);
  }

  begin(nextOffset: number): Ticket {
    const ticket = { nextOffset, isDone: false };
    this.#tickets.push(ticket);
    return ticket;
  }

  finish(ticket: Ticket): void {
    ticket.isDone = true;
    while (this.#tickets.first?.isDone === true) this.#done = this.#tickets.shift().nextOffset;
  }
}
