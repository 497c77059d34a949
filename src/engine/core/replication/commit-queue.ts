/** Stands for the client of a batch for which no client waits. Real clients count from 1. */
export const NO_CLIENT = 0;

/** A batch above the HWM, and the client to answer. One entry per batch, nothing per record. */
export interface PendingBatch {
  /** The offset after the batch. */
  readonly nextOffset: number;
  readonly baseOffset: number;
  readonly appendedAtMs: number;
  /** NO_CLIENT with acks 0, and once the client has been answered. */
  client: number;
  readonly correlation: number;
  /**
   * 'durable' with acks 1: the leader's log has the batch as durably as promised. 'committed' with acks all.
   */
  readonly waitsFor: 'durable' | 'committed';
  /** When the client is answered with a timeout. */
  readonly deadlineMs: number;
}

/** Whom to answer about a batch, and with which offset. */
export type WaitingClient = Pick<PendingBatch, 'client' | 'correlation' | 'baseOffset'>;

const DROP_AFTER = 256;

/** The batches of one partition above the HWM, in offset order. Committed ones are removed in blocks. */
export class CommitQueue {
  readonly #batches: PendingBatch[] = [];
  #head = 0;
  /** Index of the first batch that does not lie below the leader's durable end. */
  #notDurable = 0;
  /** A lower bound of the deadlines of all waiting clients. */
  #dueMs = Number.POSITIVE_INFINITY;
  /** Clients whose batches came after this leader's last one, and are not in the log. */
  #late: WaitingClient[] = [];

  get size(): number {
    return this.#batches.length - this.#head;
  }

  push(batch: PendingBatch): void {
    this.#batches.push(batch);
    this.#expect(batch);
  }

  /**
   * Adds another client that waits for a batch in the log: for a retry of a pending batch, or of one that
   * this leader took as a follower. The entry comes after those that end no later.
   */
  join(batch: PendingBatch): void {
    let index = this.#batches.length;
    while (index > this.#head && this.#batches[index - 1].nextOffset > batch.nextOffset) index--;
    this.#batches.splice(index, 0, batch);
    if (index < this.#notDurable) this.#notDurable++;
    this.#expect(batch);
  }

  /** The batch was not written. Its client is answered by cancelAll(), when there is another leader. */
  pushLate(client: number, correlation: number): void {
    this.#late.push({ client, correlation, baseOffset: -1 });
  }

  /** Answers clients that only wait for the leader, up to its durable end. Their batches stay queued. */
  takeDurable(end: number, answer: (client: number, batch: PendingBatch) => void): void {
    while (this.#notDurable < this.#batches.length) {
      const batch = this.#batches[this.#notDurable];
      if (batch.nextOffset > end) return;
      this.#notDurable++;
      const { client } = batch;
      if (client === NO_CLIENT || batch.waitsFor !== 'durable') continue;
      batch.client = NO_CLIENT;
      answer(client, batch);
    }
  }

  /** Removes and returns the oldest batch below `hwm`. */
  take(hwm: number): PendingBatch | undefined {
    const batch = this.#batches[this.#head];
    if (batch === undefined || batch.nextOffset > hwm) return undefined;
    this.#head++;
    if (this.#notDurable < this.#head) this.#notDurable = this.#head;
    if (this.#head === this.#batches.length) {
      this.#batches.length = 0;
      this.#notDurable = 0;
      this.#head = 0;
    } else if (this.#head === DROP_AFTER) {
      this.#batches.splice(0, DROP_AFTER);
      this.#notDurable -= DROP_AFTER;
      this.#head = 0;
    }
    return batch;
  }

  /** Releases and returns the clients that wait for a commit. Their batches stay in the queue. */
  cancelCommits(): PendingBatch[] {
    return this.#release((batch) => batch.waitsFor === 'committed');
  }

  /** Releases and returns the clients whose deadline has passed. Their batches stay in the queue. */
  expire(nowMs: number): readonly PendingBatch[] {
    if (nowMs < this.#dueMs) return [];
    const late = this.#release(({ deadlineMs }) => deadlineMs <= nowMs);
    this.#dueMs = Number.POSITIVE_INFINITY;
    for (let index = this.#head; index < this.#batches.length; index++) {
      const { client, deadlineMs } = this.#batches[index];
      if (client !== NO_CLIENT && deadlineMs < this.#dueMs) this.#dueMs = deadlineMs;
    }
    return late;
  }

  /** Releases and returns all waiting clients, and empties the queue. */
  cancelAll(): readonly WaitingClient[] {
    const waiting = [...this.#release(() => true), ...this.#late];
    this.#late = [];
    this.#batches.length = 0;
    this.#head = 0;
    this.#notDurable = 0;
    return waiting;
  }

  #expect({ client, deadlineMs }: PendingBatch): void {
    if (client !== NO_CLIENT && deadlineMs < this.#dueMs) this.#dueMs = deadlineMs;
  }

  #release(isMeant: (batch: PendingBatch) => boolean): PendingBatch[] {
    const released: PendingBatch[] = [];
    for (let index = this.#head; index < this.#batches.length; index++) {
      const batch = this.#batches[index];
      if (batch.client === NO_CLIENT || !isMeant(batch)) continue;
      released.push({ ...batch });
      batch.client = NO_CLIENT;
    }
    return released;
  }
}

/** The batches that a follower has staged and not published yet, for measuring the replication lag. */
export class TakenBatches {
  /** Pairs of an end and a time. The array is reused, so that a batch costs no allocation. */
  #numbers = new Float64Array(2 * 16);
  #head = 0;
  #tail = 0;

  push(nextOffset: number, appendedAtMs: number): void {
    if (this.#tail === this.#numbers.length) this.#makeRoom();
    this.#numbers[this.#tail] = nextOffset;
    this.#numbers[this.#tail + 1] = appendedAtMs;
    this.#tail += 2;
  }

  /** Removes the batches that end at or below `end`, and passes the time when each was appended to `each`. */
  settle(end: number, each: (appendedAtMs: number) => void): void {
    for (; this.#head < this.#tail && this.#numbers[this.#head] <= end; this.#head += 2)
      each(this.#numbers[this.#head + 1]);
    if (this.#head === this.#tail) this.clear();
  }

  /** The log now ends at `leo`: later batches were not kept. */
  truncateTo(leo: number): void {
    while (this.#tail > this.#head && this.#numbers[this.#tail - 2] > leo) this.#tail -= 2;
  }

  clear(): void {
    this.#head = 0;
    this.#tail = 0;
  }

  #makeRoom(): void {
    const waiting = this.#numbers.subarray(this.#head, this.#tail);
    if (2 * waiting.length > this.#numbers.length) {
      this.#numbers = new Float64Array(2 * this.#numbers.length);
      this.#numbers.set(waiting);
    } else this.#numbers.copyWithin(0, this.#head, this.#tail);
    this.#tail = waiting.length;
    this.#head = 0;
  }
}
