import type { TidemarkError } from '../common/errors.ts';
import type { PartitionInfo } from '../common/types.ts';
import type { BatchWriter } from '../log/batch/record-batch-writer.ts';
import { nowMs } from '../platform/clock.ts';
import type { NewProducer } from '../shared/client-messages.ts';
import { leaderStopped, noLeader } from './common-errors.ts';
import { isHopeless, isRetried, undelivered } from './delivery-errors.ts';
import type { BatchLink } from './link.ts';
import { type BatchOwner, ProducerBatch } from './producer-batch.ts';
import type { SendBuffer, TransactionContext } from './send-buffer.ts';

/** Sequence numbers start again at 0 after 2^31 - 1. */
const SEQUENCE_MASK = 0x7fffffff;
const PRODUCER_EPOCH_MAX = 32_767;

/** What a partition's sender takes from the topic's configuration. */
export interface SendLimits {
  readonly maxBytes: number;
  readonly minInSync: number;
}

/**
 * Sends the records of one partition: it gathers them into a batch, and delivers sealed batches in order.
 *
 *   sending    the first batches are in flight; others follow as these are acknowledged
 *   draining   a batch in flight has failed: nothing is sent before the rest of them is answered too
 *   waiting    nothing is in flight: for a pause, or until something changes, such as the leader
 *   ended      the topic or the cluster is gone
 *
 * A batch that failed goes back to its position in the queue and is sent again, with the same sequence
 * numbers. A batch that is given up leaves a gap in them: once certainly no later batch is written, they
 * start again from 0 in a new producer epoch. In a transaction nothing more is sent then, because all of it
 * has to be aborted.
 */
export class PartitionSender implements BatchOwner {
  /** Whether the buffer will look at this sender at the end of the turn. */
  isMarked = false;
  readonly #buffer: SendBuffer;
  #info: PartitionInfo;
  #limits: SendLimits;
  /** The batch that takes the next record. */
  #open: ProducerBatch | undefined;
  /** Batches that are sealed and not in flight. */
  readonly #queue: ProducerBatch[] = [];
  /** Batches without an answer. They are older than all of the queue, unless one of them has failed. */
  readonly #inFlight: ProducerBatch[] = [];
  #state: 'sending' | 'draining' | 'waiting' | 'ended' = 'sending';
  /** Why nothing is sent any more. */
  #end: TidemarkError | undefined;
  /** Failures since the last acknowledgement, and the last of them. */
  #failures = 0;
  #lastError: TidemarkError | undefined;
  #identity: NewProducer | undefined;
  #nextSequence = 0;
  /** The sequence has a gap: no batch gets a number of it any more. */
  #isBroken = false;
  /** The topic was created again: its new partition does not know this producer. */
  #isReplaced = false;
  /** A batch of the sequence was acknowledged: the partition has known it. */
  #isKnown = false;
  /** Why there was no link to the leader at the last attempt. */
  #noLink: { readonly info: PartitionInfo; readonly error: TidemarkError } | undefined;
  #sealed = 0;

  constructor(buffer: SendBuffer, info: PartitionInfo, limits: SendLimits) {
    this.#buffer = buffer;
    this.#info = info;
    this.#limits = limits;
  }

  get settings(): SendBuffer['settings'] {
    return this.#buffer.settings;
  }

  get partitionId(): number {
    return this.#info.id;
  }

  get sealedBatches(): number {
    return this.#sealed;
  }

  /** The batch that takes the next record. */
  batch(): ProducerBatch {
    if (this.#open === undefined) {
      const writer = this.#buffer.writers.take(this.#limits.maxBytes);
      this.#open = new ProducerBatch(this, writer, nowMs() + this.settings.deliveryTimeoutMs);
    }
    return this.#open;
  }

  /** Sends what was gathered. */
  seal(): void {
    const batch = this.#open;
    if (batch === undefined || batch.writer.isEmpty) return;
    this.#open = undefined;
    batch.seal();
    batch.order = this.#sealed++;
    this.#buffer.sealed(batch, this);
    this.#queue.push(batch);
    this.#send();
  }

  /**
   * Sends a batch that is not full, unless it still lingers, or another one is under way: until that is
   * answered, more records may join.
   */
  sealIfIdle(): void {
    if (this.settings.lingerMs > 0 && this.#lingers()) return;
    if (this.#inFlight.length === 0 && this.#queue.length === 0) this.seal();
  }

  #lingers(): boolean {
    // Without room no record can join.
    if (this.#open === undefined || !this.#buffer.hasRoom) return false;
    const { lingerMs, deliveryTimeoutMs } = this.settings;
    const untilMs = this.#open.deadlineMs - deliveryTimeoutMs + lingerMs;
    if (nowMs() >= untilMs) return false;
    this.#buffer.linger(this, untilMs);
    return true;
  }

  /** Takes over what has changed of the partition or its topic. `isReplaced`: the topic was created again. */
  update(info: PartitionInfo, limits: SendLimits, isReplaced: boolean): void {
    this.#limits = limits;
    const before = this.#info;
    this.#info = info;
    if (isReplaced) {
      this.#isReplaced = true;
      // The batches that the old partition has got are answered first.
      if (this.#inFlight.length === 0) this.resume();
      else if (this.#state === 'sending') this.#state = 'draining';
      return;
    }
    if (isSame(before, info)) return;
    const hasMoved = info.leader !== before.leader || info.epoch !== before.epoch;
    if (hasMoved && this.#inFlight.length > 0) {
      // The new leader recognises numbered batches that it already has. For other batches, the old leader may
      // still say what was written.
      if (this.settings.isIdempotent) this.#recall();
      else if (this.#state === 'sending') this.#state = 'draining';
    }
    if (this.#inFlight.length === 0) this.resume();
  }

  /** Tries again, after a pause or a change. */
  resume(): void {
    if (this.#state === 'ended' || this.#inFlight.length > 0) return;
    this.expire(nowMs());
    this.#becomeSending();
  }

  /** A broker has acknowledged the batch. */
  settled(batch: ProducerBatch): void {
    this.#leaveFlight(batch);
    this.#isKnown = true;
    this.#failures = 0;
    this.#lastError = undefined;
    this.#continue();
  }

  /** The batch was refused, or its fate is unknown. */
  failed(batch: ProducerBatch, error: TidemarkError): void {
    const { code } = error;
    this.#leaveFlight(batch);
    batch.refused(code, this.#isKnown);
    this.#lastError = error;
    const isForgotten = code === 'UNKNOWN_PRODUCER_ID' && batch.mayBeWritten;
    const isLost = isForgotten || !isRetried(code) || isHopeless(code, this.#info, this.#limits.minInSync);
    const isOver = this.#state === 'ended' || isLost;
    if (isOver || batch.deadlineMs <= nowMs()) {
      // The end of the topic explains more than the last answer of its leader.
      this.#giveUp(batch, isLost ? error : (this.#end ?? error), !isOver);
    } else {
      this.#putBack(batch);
      if (this.#state === 'sending') this.#becomeDraining();
    }
    this.#continue();
  }

  closed(batch: ProducerBatch, writer: BatchWriter): void {
    if (writer.capacityBytes === this.#limits.maxBytes) this.#buffer.writers.giveBack(writer);
    this.#buffer.closed(batch);
    if (this.#open !== undefined) this.#buffer.mark(this);
  }

  /** Gives up what was not delivered in time. */
  expire(now: number): void {
    for (const batch of [...this.#inFlight, ...this.#queue]) {
      if (batch.deadlineMs > now) continue;
      batch.link?.abandon(batch);
      this.#leaveFlight(batch);
      const index = this.#queue.indexOf(batch);
      if (index !== -1) this.#queue.splice(index, 1);
      this.#giveUp(batch, this.#lastError, true);
    }
    this.#continue();
  }

  /**
   * The topic or the cluster is gone. Batches in flight may still be answered; all others fail, as do later
   * ones.
   */
  end(error: TidemarkError): void {
    this.#leaveWaiting();
    this.#state = 'ended';
    this.#end ??= error;
    this.#send();
    this.seal();
  }

  /** Notes an error that holds up the queue, although no batch of it has failed with it. */
  heldUpBy(error: TidemarkError): void {
    this.#lastError = error;
  }

  #becomeSending(): void {
    this.#leaveWaiting();
    this.#state = 'sending';
    this.#send();
  }

  #becomeDraining(): void {
    this.#state = 'draining';
    this.#failures++;
  }

  #becomeWaiting(error: TidemarkError): void {
    this.#lastError = error;
    if (this.#state === 'sending') this.#failures++;
    this.#state = 'waiting';
    this.#buffer.session.retries.waitAfter(this.#failures, this);
  }

  #leaveWaiting(): void {
    if (this.#state === 'waiting') this.#buffer.session.retries.cancel(this);
  }

  #continue(): void {
    if (this.#state !== 'draining') this.#send();
    else if (this.#inFlight.length === 0) this.#drained();
  }

  /**
   * Called once everything in flight is answered. Sends again at once if that can help, and otherwise after a
   * pause.
   */
  #drained(): void {
    const head = this.#queue[0];
    const error = this.#lastError;
    // No batch before the head is missing. If it does not fit all the same, the partition has lost what it
    // knew.
    if (head?.sequenceFault !== undefined) this.#isBroken = true;
    if (this.#isBroken && error !== undefined && this.#buffer.transaction !== undefined) {
      this.end(error);
      return;
    }
    if (head?.sequenceFault === 'INVALID_PRODUCER_EPOCH') this.#renewIdentity();
    const hasChanged = this.#isReplaced || head?.sentTo === undefined || !isSame(head.sentTo, this.#info);
    const isMended = this.#isBroken && this.#failures === 1;
    if (hasChanged || isMended || error === undefined) this.#becomeSending();
    else this.#becomeWaiting(error);
  }

  #send(): void {
    if (this.#end !== undefined) {
      for (const batch of this.#queue.splice(0)) this.#giveUp(batch, this.#end, false);
      return;
    }
    if (this.#info.failure !== undefined && this.#inFlight.length === 0) {
      const error = noLeader(this.#info);
      for (const batch of this.#queue.splice(0)) this.#giveUp(batch, error, false);
      return;
    }
    const { batchesInFlightMax, firstBatchesInFlightMax } = this.#buffer.session;
    const isFirst = this.settings.isIdempotent && !this.#isKnown;
    const inFlightMax = isFirst ? firstBatchesInFlightMax : batchesInFlightMax;
    while (this.#state === 'sending' && this.#queue.length > 0) {
      const batch = this.#queue[0];
      // The limit counts from the oldest batch in flight: if that one is sent again, the partition must still
      // know it among the latest batches.
      if (batch.order - (this.#inFlight[0]?.order ?? batch.order) >= inFlightMax) return;
      const link = this.#linkToLeader();
      if (link === undefined || !this.#ensureNumbered(batch)) return;
      this.#queue.shift();
      this.#inFlight.push(batch);
      batch.goesTo(this.#info, link);
      link.produce(batch);
    }
  }

  #linkToLeader(): BatchLink | undefined {
    const { unavailable, leader } = this.#info;
    const link = unavailable === undefined ? this.#buffer.session.link(leader) : undefined;
    if (link === undefined) this.#becomeWaiting(this.#whyNoLink());
    return link;
  }

  /**
   * Returns the same error for each attempt, because creating one takes longer than all else, and thousands
   * of partitions may wait.
   */
  #whyNoLink(): TidemarkError {
    const info = this.#info;
    if (this.#noLink?.info !== info) {
      const error = info.unavailable === undefined ? leaderStopped(info) : noLeader(info);
      this.#noLink = { info, error };
    }
    return this.#noLink.error;
  }

  /**
   * Gives the batch its sequence numbers, if the producer is idempotent. Returns false if the batch has to
   * wait for them.
   */
  #ensureNumbered(batch: ProducerBatch): boolean {
    if (!this.settings.isIdempotent) return true;
    if (this.#buffer.transaction !== undefined) return this.#joinTransaction(batch, this.#buffer.transaction);
    if (this.#isReplaced) this.#beginAnew();
    if (this.#isBroken) {
      if (this.#inFlight.length > 0) return false;
      // A log may hold the batch, and would recognise it only by the numbers that it had.
      if (batch.isNumbered && batch.mayBeWritten) return true;
      this.#restartSequence();
    }
    if (batch.isNumbered) return true;
    this.#identity ??= this.#buffer.identity.get(undefined);
    if (this.#identity === undefined) return false;
    this.#number(batch, this.#identity);
    return true;
  }

  /** Returns false if the partition does not belong to the transaction yet. */
  #joinTransaction(batch: ProducerBatch, transaction: TransactionContext): boolean {
    if (batch.isNumbered) return true;
    const identity = transaction.join(this.#info);
    if (identity === undefined) return false;
    if (identity !== this.#identity) this.#nextSequence = 0;
    this.#identity = identity;
    this.#number(batch, identity);
    return true;
  }

  #number(batch: ProducerBatch, identity: NewProducer): void {
    batch.number(identity, this.#nextSequence);
    this.#nextSequence = (this.#nextSequence + batch.records) & SEQUENCE_MASK;
  }

  /** Begins with the new partition, once everything in flight is answered. */
  #beginAnew(): void {
    this.#isReplaced = false;
    this.#isBroken = true;
    for (const batch of this.#queue) batch.replaced();
    this.#renewIdentity();
  }

  /**
   * Begins a new sequence. Nothing of the queue is written, because a partition refuses every batch after one
   * that it lacks.
   */
  #restartSequence(): void {
    for (const batch of this.#queue) batch.unnumber();
    this.#isBroken = false;
    this.#isKnown = false;
    this.#nextSequence = 0;
    if (this.#identity === undefined) return;
    const { producerId, producerEpoch } = this.#identity;
    if (producerEpoch < PRODUCER_EPOCH_MAX) this.#identity = { producerId, producerEpoch: producerEpoch + 1 };
    else this.#renewIdentity();
  }

  #renewIdentity(): void {
    if (this.#identity !== undefined) this.#identity = this.#buffer.identity.get(this.#identity);
  }

  /** The leader has changed: batches in flight go to the new one, and answers of the old one are ignored. */
  #recall(): void {
    for (const batch of this.#inFlight.splice(0)) {
      batch.link?.abandon(batch);
      this.#putBack(batch);
    }
  }

  #putBack(batch: ProducerBatch): void {
    let index = 0;
    while (index < this.#queue.length && this.#queue[index].order < batch.order) index++;
    this.#queue.splice(index, 0, batch);
  }

  #giveUp(batch: ProducerBatch, error: TidemarkError | undefined, isLate: boolean): void {
    if (batch.isNumbered) this.#isBroken = true;
    if (this.#end?.code === 'UNKNOWN_TOPIC_OR_PARTITION' && this.#buffer.transaction === undefined) {
      // The topic was deleted, with everything of this batch that it may have had.
      batch.giveUp(this.#end);
      return;
    }
    const afterMs = isLate ? this.settings.deliveryTimeoutMs : undefined;
    const reason = undelivered(batch, error, this.#info, this.#limits.minInSync, afterMs);
    if (this.#buffer.transaction !== undefined) this.#end ??= reason;
    batch.giveUp(reason);
  }

  #leaveFlight(batch: ProducerBatch): void {
    const index = this.#inFlight.indexOf(batch);
    if (index !== -1) this.#inFlight.splice(index, 1);
  }
}

function isSame(one: PartitionInfo, other: PartitionInfo): boolean {
  return (
    one.leader === other.leader &&
    one.epoch === other.epoch &&
    one.unavailable === other.unavailable &&
    one.isr.length === other.isr.length
  );
}
