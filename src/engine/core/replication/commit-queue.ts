/** The client of a batch that needs no response. Real clients count from 1. */
export const NO_CLIENT = 0;

/** A batch above the HWM, and the client that waits for it. */
export interface PendingBatch {
  /** The offset after the batch. */
  readonly nextOffset: number;
  readonly baseOffset: number;
  readonly appendedAtMs: number;
  /** NO_CLIENT with acks 0, and once the response was sent. */
  client: number;
  readonly correlation: number;
  /**
   * With acks 1, 'stored': the leader has the batch at the configured durability. With acks all,
   * 'committed'.
   */
  readonly waitsFor: 'stored' | 'committed';
  readonly deadlineMs: number;
}

export type WaitingClient = Pick<PendingBatch, 'client' | 'correlation' | 'baseOffset'>;

/** Committed batches are removed this many at a time, because each removal moves the rest of the array. */
const DROP_BLOCK_SIZE = 256;

/** The batches of one partition above the HWM, in offset order. */
export class CommitQueue {
  readonly #batches: PendingBatch[] = [];
  #head = 0;
  /** Index of the first batch that does not lie below the leader's stored end. */
  #firstNotStored = 0;
  /** A lower bound of the deadlines of all waiting clients. */
  #dueMs = Number.POSITIVE_INFINITY;
  /** Clients whose batches arrived after this leader stopped appending. */
  #late: WaitingClient[] = [];

  get size(): number {
    return this.#batches.length - this.#head;
  }

  push(batch: PendingBatch): void {
    this.#batches.push(batch);
    this.#trackDeadline(batch);
  }

  /**
   * Adds a client that waits for a batch already in the log: it retries a pending batch, or one that this
   * leader appended as a follower. The queue stays in offset order.
   */
  join(batch: PendingBatch): void {
    let index = this.#batches.length;
    while (index > this.#head && this.#batches[index - 1].nextOffset > batch.nextOffset) index--;
    this.#batches.splice(index, 0, batch);
    if (index < this.#firstNotStored) this.#firstNotStored++;
    this.#trackDeadline(batch);
  }

  /** Adds a client whose batch was not written. cancelAll() releases it when there is a new leader. */
  pushLate(client: number, correlation: number): void {
    this.#late.push({ client, correlation, baseOffset: -1 });
  }

  /** Responds to acks=1 clients up to the leader's stored end. Their batches stay queued. */
  completeStored(end: number, respond: (client: number, batch: PendingBatch) => void): void {
    while (this.#firstNotStored < this.#batches.length) {
      const batch = this.#batches[this.#firstNotStored];
      if (batch.nextOffset > end) return;
      this.#firstNotStored++;
      const { client } = batch;
      if (client === NO_CLIENT || batch.waitsFor !== 'stored') continue;
      batch.client = NO_CLIENT;
      respond(client, batch);
    }
  }

  /** Removes and returns the oldest batch below `hwm`. */
  takeCommitted(hwm: number): PendingBatch | undefined {
    const batch = this.#batches[this.#head];
    if (batch === undefined || batch.nextOffset > hwm) return undefined;
    this.#head++;
    if (this.#firstNotStored < this.#head) this.#firstNotStored = this.#head;
    if (this.#head === this.#batches.length) {
      this.#batches.length = 0;
      this.#firstNotStored = 0;
      this.#head = 0;
    } else if (this.#head === DROP_BLOCK_SIZE) {
      this.#batches.splice(0, DROP_BLOCK_SIZE);
      this.#firstNotStored -= DROP_BLOCK_SIZE;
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
    const expired = this.#release(({ deadlineMs }) => deadlineMs <= nowMs);
    this.#dueMs = Number.POSITIVE_INFINITY;
    for (let index = this.#head; index < this.#batches.length; index++) {
      const { client, deadlineMs } = this.#batches[index];
      if (client !== NO_CLIENT && deadlineMs < this.#dueMs) this.#dueMs = deadlineMs;
    }
    return expired;
  }

  /** Releases and returns all waiting clients, and empties the queue. */
  cancelAll(): readonly WaitingClient[] {
    const waiting = [...this.#release(() => true), ...this.#late];
    this.#late = [];
    this.#batches.length = 0;
    this.#head = 0;
    this.#firstNotStored = 0;
    return waiting;
  }

  #trackDeadline({ client, deadlineMs }: PendingBatch): void {
    if (client !== NO_CLIENT && deadlineMs < this.#dueMs) this.#dueMs = deadlineMs;
  }

  #release(matches: (batch: PendingBatch) => boolean): PendingBatch[] {
    const released: PendingBatch[] = [];
    for (let index = this.#head; index < this.#batches.length; index++) {
      const batch = this.#batches[index];
      if (batch.client === NO_CLIENT || !matches(batch)) continue;
      released.push({ ...batch });
      batch.client = NO_CLIENT;
    }
    return released;
  }
}

/** A follower's staged but unpublished batches, for measuring the replication lag. */
export class UnpublishedBatches {
  /** Pairs of end offset and time. The array is reused, so that a batch costs no allocation. */
  #numbers = new Float64Array(2 * 16);
  #head = 0;
  #tail = 0;

  push(nextOffset: number, appendedAtMs: number): void {
    if (this.#tail === this.#numbers.length) this.#ensureCapacity();
    this.#numbers[this.#tail] = nextOffset;
    this.#numbers[this.#tail + 1] = appendedAtMs;
    this.#tail += 2;
  }

  /** Removes the batches that end at or below `end`, and passes the append time of each to `onBatch`. */
  drain(end: number, onBatch: (appendedAtMs: number) => void): void {
    for (; this.#head < this.#tail && this.#numbers[this.#head] <= end; this.#head += 2)
      onBatch(this.#numbers[this.#head + 1]);
    if (this.#head === this.#tail) this.clear();
  }

  truncateTo(leo: number): void {
    while (this.#tail > this.#head && this.#numbers[this.#tail - 2] > leo) this.#tail -= 2;
  }

  clear(): void {
    this.#head = 0;
    this.#tail = 0;
  }

  #ensureCapacity(): void {
    const waiting = this.#numbers.subarray(this.#head, this.#tail);
    if (2 * waiting.length > this.#numbers.length) {
      this.#numbers = new Float64Array(2 * this.#numbers.length);
      this.#numbers.set(waiting);
    } else this.#numbers.copyWithin(0, this.#head, this.#tail);
    this.#tail = waiting.length;
    this.#head = 0;
  }
}
