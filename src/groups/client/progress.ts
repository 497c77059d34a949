import { Backlog } from '../../engine/client/backlog.ts';

/** A piece of work on a partition: a record or a batch, from when it is handed out until it is done. */
export interface Ticket {
  /** The offset to commit once this piece and everything before it is done. */
  readonly nextOffset: number;
  isDone: boolean;
}

/**
 * The progress of a partition. Work is handed out in order and may end in any order, so the offset to commit
 * never passes unfinished work.
 */
export class PartitionProgress {
  /** The tickets in the order in which they were handed out, beginning with the first that is not done. */
  readonly #tickets = new Backlog<Ticket>();
  #done: number;
  /**
   * The last range of offsets without records, such as the end of a transaction. Whoever has reached its
   * start has also passed its end.
   */
  readonly #gap = { from: -1, to: -1 };

  constructor(offset: number) {
    this.#done = offset;
  }

  /** The offset at which the next reader of the partition begins. It never goes back. */
  get done(): number {
    return this.#done === this.#gap.from ? this.#gap.to : this.#done;
  }

  /** Notes that there are no records from `from` up to `to`. */
  skip(from: number, to: number): void {
    if (from !== this.#gap.to) {
      // The end of the last gap may already be committed, and must not be taken back.
      this.#done = this.done;
      this.#gap.from = from;
    }
    this.#gap.to = to;
  }

  get unfinished(): number {
    return this.#tickets.length;
  }

  /** Marks everything before `offset` as done. For work that is done one piece after the other. */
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
