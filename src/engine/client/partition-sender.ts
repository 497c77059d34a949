import type { TidemarkError } from '../common/errors.ts';
import { isRetried } from '../common/retry.ts';
import type { PartitionInfo } from '../common/types.ts';
import { isMinIsrUnreachable, type MinIsrSetting } from '../core/replication/min-isr.ts';
import type { BatchWriter } from '../log/batch/record-batch-writer.ts';
import type { Clock } from '../platform/ports.ts';
import type { NewProducer } from '../shared/client-messages.ts';
import { leaderStopped, noLeader } from './common-errors.ts';
import { deliveryError, SEQUENCE_ERRORS } from './delivery-errors.ts';
import type { BatchLink } from './link.ts';
import { type BatchOwner, ProducerBatch } from './producer-batch.ts';
import type { SendBuffer, TransactionContext } from './send-buffer.ts';

const MAX_PRODUCER_EPOCH = 32_767;

/** The topic properties that a partition's sender needs. */
export interface SendLimits {
  readonly maxBytes: number;
  readonly minIsr: MinIsrSetting;
}

/**
 * Collects the records of one partition in an open batch, seals that batch when it is ready, and delivers the sealed
 * batches in order. The sender has four states:
 *
 *   sending    the oldest batches are in flight, and each acknowledgement lets another batch follow
 *   draining   a batch has failed or the leader has changed; nothing is sent until no batch is in flight
 *   waiting    nothing is sent until the backoff ends or something changes, such as the leader
 *   ended      the topic was deleted, the transaction has failed, or the producer or its session has closed
 *
 * A failed batch returns to its position in the queue and is retried with the same sequence numbers. A batch that fails
 * permanently leaves a gap in the sequence. Once it is certain that no later batch was written, the sequence restarts
 * at 0 in a new producer epoch. In a transaction, a gap stops the sender instead, because the whole transaction must be
 * aborted.
 */
export class PartitionSender implements BatchOwner {
  /** Whether SendBuffer.mark() has scheduled a call of sendReady(). */
  isMarked = false;
  readonly #buffer: SendBuffer;
  readonly #clock: Clock;
  #info: PartitionInfo;
  #limits: SendLimits;
  #open: ProducerBatch | undefined;
  /** The sealed batches that are not in flight, oldest first. Batches that wait for buffer capacity are at the end. */
  #queue: ProducerBatch[] = [];
  /** Batches that await a response. They are older than all queued ones, unless a failed batch was requeued. */
  readonly #inFlight: ProducerBatch[] = [];
  #state: 'sending' | 'draining' | 'waiting' | 'ended' = 'sending';
  /** The error that stopped this sender. */
  #endError: TidemarkError | undefined;
  /** Failures since the last acknowledgement. */
  #failures = 0;
  #lastError: TidemarkError | undefined;
  #identity: NewProducer | undefined;
  #nextSequence = 0;
  /** Whether the sequence numbers have a gap. If so, the sequence must restart before another batch is numbered. */
  #hasSequenceGap = false;
  /** The topic was recreated, so the new partition does not know this producer. */
  #isRecreated = false;
  /** Whether a batch of the current sequence was acknowledged, which proves that the partition knew this producer. */
  #wasAcknowledged = false;
  /** Why there was no link to the leader at the last attempt. */
  #noLink: { readonly info: PartitionInfo; readonly error: TidemarkError } | undefined;
  #sealed = 0;
  #sealedBytes = 0;

  constructor(buffer: SendBuffer, info: PartitionInfo, limits: SendLimits) {
    this.#buffer = buffer;
    this.#clock = buffer.session.clock;
    this.#info = info;
    this.#limits = limits;
  }

  get settings(): SendBuffer['settings'] {
    return this.#buffer.settings;
  }

  get partitionId(): number {
    return this.#info.id;
  }

  get sealedBytes(): number {
    return this.#sealedBytes;
  }

  /**
   * Returns the batch to which the next record is appended. If that record must wait for buffer capacity, it cannot
   * join a batch that the buffer has already admitted, so a new batch is opened.
   */
  batch(): ProducerBatch {
    if (this.#open !== undefined && !this.#buffer.takesMore(this.#open)) this.seal();
    if (this.#open === undefined) {
      this.#open = new ProducerBatch(this, this.#buffer.writers.acquire(this.#limits.maxBytes));
      this.#buffer.opened(this.#open, this);
    }
    return this.#open;
  }

  /** Seals the open batch and queues it for sending. */
  seal(): void {
    const batch = this.#open;
    if (batch === undefined || batch.writer.isEmpty) return;
    this.#open = undefined;
    batch.seal();
    batch.order = this.#sealed++;
    this.#sealedBytes += batch.writer.bytes;
    this.#queue.push(batch);
    this.#buffer.sealed(batch, this);
    this.#send();
  }

  /**
   * Sends the sealed batches that the buffer has admitted. Also seals and sends the open batch, if `lingerMs` has
   * passed and no other batch is queued or in flight. Otherwise the open batch continues to collect records.
   */
  sendReady(): void {
    if (this.#queue.length > 0) this.#send();
    if (this.settings.lingerMs > 0 && this.#lingers()) return;
    if (this.#inFlight.length === 0 && this.#queue.length === 0) this.seal();
  }

  #lingers(): boolean {
    // Do not linger while the buffer is full, because that would delay the records that wait for its capacity.
    if (this.#open === undefined || this.#buffer.mustWait) return false;
    const { lingerMs, deliveryTimeoutMs } = this.settings;
    const untilMs = this.#open.deadlineMs - deliveryTimeoutMs + lingerMs;
    if (this.#clock.nowMs() >= untilMs) return false;
    this.#buffer.linger(this, untilMs);
    return true;
  }

  /**
   * Applies new partition metadata and topic limits. `isRecreated`: the topic was deleted and created again.
   */
  update(info: PartitionInfo, limits: SendLimits, isRecreated: boolean): void {
    this.#limits = limits;
    const before = this.#info;
    this.#info = info;
    if (isRecreated) {
      this.#isRecreated = true;
      // Wait for the responses from the old partition first.
      if (this.#inFlight.length === 0) this.resume();
      else if (this.#state === 'sending') this.#state = 'draining';
      return;
    }
    if (hasSameLeadership(before, info)) return;
    const hasMoved = info.leader !== before.leader || info.epoch !== before.epoch;
    if (hasMoved && this.#inFlight.length > 0) {
      // An idempotent producer can resend immediately, because the new leader detects duplicates. Any other producer
      // waits for the old leader's responses, to learn which batches were written.
      if (this.settings.isIdempotent) this.#requeueInFlight();
      else if (this.#state === 'sending') this.#state = 'draining';
    }
    if (this.#inFlight.length === 0) this.resume();
  }

  /** Resumes sending, for example after a backoff or a metadata change. */
  resume(): void {
    if (this.#state === 'ended' || this.#inFlight.length > 0) return;
    this.expire(this.#clock.nowMs());
    this.#becomeSending();
  }

  /** Called when a broker has acknowledged the batch, or with acks 0 when it was sent. */
  settled(batch: ProducerBatch): void {
    this.#removeInFlight(batch);
    this.#wasAcknowledged = true;
    this.#failures = 0;
    this.#lastError = undefined;
    this.#continue();
  }

  /** Called when the batch was rejected, or its outcome is unknown. */
  failed(batch: ProducerBatch, error: TidemarkError): void {
    const { code } = error;
    this.#removeInFlight(batch);
    batch.recordError(code, this.#wasAcknowledged);
    this.#lastError = error;
    const isStateExpired = code === 'UNKNOWN_PRODUCER_ID' && batch.mayBeWritten;
    const lacksReplicas =
      code === 'NOT_ENOUGH_REPLICAS' && isMinIsrUnreachable(this.#info, this.#limits.minIsr);
    // A sequence error is retried too: the batch is resent after the missing earlier batch, or in a new sequence.
    const isTransient = isRetried('produce', code) || SEQUENCE_ERRORS.has(code);
    const isFatal = !isTransient || isStateExpired || lacksReplicas;
    const isFinal = this.#state === 'ended' || isFatal;
    if (isFinal || batch.deadlineMs <= this.#clock.nowMs()) {
      // The error that stopped the sender is more informative than the leader's last response.
      this.#failBatch(batch, isFatal ? error : (this.#endError ?? error), !isFinal);
    } else {
      this.#requeue(batch);
      if (this.#state === 'sending') this.#becomeDraining();
    }
    this.#continue();
  }

  drop(batches: ReadonlySet<ProducerBatch>): void {
    this.#queue = this.#queue.filter((batch) => !batches.has(batch));
  }

  closed(batch: ProducerBatch, writer: BatchWriter): void {
    if (writer.capacityBytes === this.#limits.maxBytes) this.#buffer.writers.release(writer);
    this.#buffer.closed(batch);
    if (this.#open !== undefined) this.#buffer.mark(this);
  }

  /** Fails the batches whose delivery timeout has passed. */
  expire(now: number, reason?: TidemarkError): void {
    const expired = [...this.#inFlight, ...this.#queue].filter(({ deadlineMs }) => deadlineMs <= now);
    this.#queue = this.#queue.filter(({ deadlineMs }) => deadlineMs > now);
    for (const batch of expired) {
      batch.link?.abandon(batch);
      this.#removeInFlight(batch);
      this.#failBatch(batch, reason ?? this.#lastError, reason === undefined);
    }
    this.#continue();
  }

  /** Stops the sender. In-flight batches may still complete; queued and future ones fail. */
  end(error: TidemarkError): void {
    this.#cancelBackoff();
    this.#state = 'ended';
    this.#endError ??= error;
    this.#send();
    this.seal();
  }

  /** Records why the queued batches cannot be sent, so that they can report this error if they time out. */
  blockedBy(error: TidemarkError): void {
    this.#lastError = error;
  }

  #becomeSending(): void {
    this.#cancelBackoff();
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

  #cancelBackoff(): void {
    if (this.#state === 'waiting') this.#buffer.session.retries.cancel(this);
  }

  #continue(): void {
    if (this.#state !== 'draining') this.#send();
    else if (this.#inFlight.length === 0) this.#drained();
  }

  /**
   * Called once no batch is in flight. Retries immediately if that can help, and otherwise after a backoff.
   */
  #drained(): void {
    const head = this.#queue[0];
    const error = this.#lastError;
    // No earlier batch is left to resend, so a retry cannot fix a sequence error of the head. The sequence must
    // restart.
    if (head?.sequenceError !== undefined) this.#hasSequenceGap = true;
    if (this.#hasSequenceGap && error !== undefined && this.#buffer.transaction !== undefined) {
      this.end(error);
      return;
    }
    if (head?.sequenceError === 'INVALID_PRODUCER_EPOCH') this.#renewIdentity();
    const hasChanged =
      this.#isRecreated || head?.sentTo === undefined || !hasSameLeadership(head.sentTo, this.#info);
    const isFirstGap = this.#hasSequenceGap && this.#failures === 1;
    if (hasChanged || isFirstGap || error === undefined) this.#becomeSending();
    else this.#becomeWaiting(error);
  }

  #send(): void {
    if (this.#endError !== undefined) {
      for (const batch of this.#queue.splice(0)) this.#failBatch(batch, this.#endError, false);
      return;
    }
    if (this.#info.failure !== undefined && this.#inFlight.length === 0) {
      const error = noLeader(this.#info);
      for (const batch of this.#queue.splice(0)) this.#failBatch(batch, error, false);
      return;
    }
    const { maxBatchesInFlight, maxInitialBatchesInFlight } = this.#buffer.session;
    const isFirst = this.settings.isIdempotent && !this.#wasAcknowledged;
    const maxInFlight = isFirst ? maxInitialBatchesInFlight : maxBatchesInFlight;
    while (this.#state === 'sending' && this.#queue.length > 0) {
      const batch = this.#queue[0];
      if (batch.isWaiting) return;
      // Count from the oldest in-flight batch, even if later batches were acknowledged. A partition detects duplicates
      // only among a producer's latest batches, and the oldest batch may still be retried.
      if (batch.order - (this.#inFlight[0]?.order ?? batch.order) >= maxInFlight) return;
      if (this.settings.acks === 0 && this.#buffer.yields(this)) return;
      const link = this.#linkToLeader();
      if (link === undefined || !this.#ensureSequence(batch)) return;
      this.#queue.shift();
      this.#inFlight.push(batch);
      batch.startAttempt(this.#info, link);
      link.produce(batch);
    }
  }

  #linkToLeader(): BatchLink | undefined {
    const { unavailable, leader } = this.#info;
    const link = unavailable === undefined ? this.#buffer.session.link(leader) : undefined;
    if (link === undefined) this.#becomeWaiting(this.#noLinkError());
    return link;
  }

  /**
   * Returns why the leader cannot be reached. The error is cached, because creating one dominates the cost of
   * an attempt, and thousands of partitions may be waiting.
   */
  #noLinkError(): TidemarkError {
    const info = this.#info;
    if (this.#noLink?.info !== info) {
      const error = info.unavailable === undefined ? leaderStopped(info) : noLeader(info);
      this.#noLink = { info, error };
    }
    return this.#noLink.error;
  }

  /**
   * Assigns sequence numbers, if the producer is idempotent. Returns false if the batch must wait for them.
   */
  #ensureSequence(batch: ProducerBatch): boolean {
    if (!this.settings.isIdempotent) return true;
    if (this.#buffer.transaction !== undefined) return this.#joinTransaction(batch, this.#buffer.transaction);
    if (this.#isRecreated) this.#resetForNewPartition();
    if (this.#hasSequenceGap) {
      if (this.#inFlight.length > 0) return false;
      // The batch may have been written, so it keeps its sequence numbers, by which the leader detects a duplicate.
      if (batch.hasSequence && batch.mayBeWritten) return true;
      this.#restartSequence();
    }
    if (batch.hasSequence) return true;
    this.#identity ??= this.#buffer.identity.get(undefined);
    if (this.#identity === undefined) return false;
    this.#nextSequence = batch.assignSequence(this.#identity, this.#nextSequence);
    return true;
  }

  /** Assigns the batch's sequence numbers in a transaction. Returns false if the partition has not joined it yet. */
  #joinTransaction(batch: ProducerBatch, transaction: TransactionContext): boolean {
    if (batch.hasSequence) return true;
    const identity = transaction.join(this.#info);
    if (identity === undefined) return false;
    const name = `${this.#info.topic} ${this.#info.partition}`;
    transaction.sequences.set(name, batch.assignSequence(identity, transaction.sequences.get(name) ?? 0));
    return true;
  }

  /** Switches to the recreated partition. No batch may be in flight. */
  #resetForNewPartition(): void {
    this.#isRecreated = false;
    this.#hasSequenceGap = true;
    for (const batch of this.#queue) batch.topicRecreated();
    this.#renewIdentity();
  }

  /**
   * Restarts the sequence at 0, with a new producer epoch or id. It is safe to renumber the queued batches: none of
   * them was written, because a partition rejects every batch after a gap.
   */
  #restartSequence(): void {
    for (const batch of this.#queue) batch.clearSequence();
    this.#hasSequenceGap = false;
    this.#wasAcknowledged = false;
    this.#nextSequence = 0;
    if (this.#identity === undefined) return;
    const { producerId, producerEpoch } = this.#identity;
    if (producerEpoch < MAX_PRODUCER_EPOCH) this.#identity = { producerId, producerEpoch: producerEpoch + 1 };
    else this.#renewIdentity();
  }

  #renewIdentity(): void {
    if (this.#identity !== undefined) this.#identity = this.#buffer.identity.get(this.#identity);
  }

  /** Requeues the in-flight batches for a new leader. Responses from the old leader are ignored. */
  #requeueInFlight(): void {
    for (const batch of this.#inFlight.splice(0)) {
      batch.link?.abandon(batch);
      this.#requeue(batch);
    }
  }

  #requeue(batch: ProducerBatch): void {
    let index = 0;
    while (index < this.#queue.length && this.#queue[index].order < batch.order) index++;
    this.#queue.splice(index, 0, batch);
  }

  #failBatch(batch: ProducerBatch, error: TidemarkError | undefined, isExpired: boolean): void {
    if (batch.hasSequence) this.#hasSequenceGap = true;
    if (this.#endError?.code === 'UNKNOWN_TOPIC_OR_PARTITION' && this.#buffer.transaction === undefined) {
      // The topic was deleted, along with anything that this batch wrote.
      batch.reject(this.#endError);
      return;
    }
    const afterMs = isExpired ? this.settings.deliveryTimeoutMs : undefined;
    const endpoint = this.#buffer.session.endpointOf(this.#info.leader);
    const reason = deliveryError(batch, error, this.#info, this.#limits.minIsr, afterMs, endpoint);
    if (this.#buffer.transaction !== undefined) this.#endError ??= reason;
    batch.reject(reason);
  }

  #removeInFlight(batch: ProducerBatch): void {
    const index = this.#inFlight.indexOf(batch);
    if (index !== -1) this.#inFlight.splice(index, 1);
  }
}

/** Whether nothing has changed that could let a failed send succeed: the leader, its epoch, or the size of the ISR. */
function hasSameLeadership(one: PartitionInfo, other: PartitionInfo): boolean {
  return (
    one.leader === other.leader &&
    one.epoch === other.epoch &&
    one.unavailable === other.unavailable &&
    one.isr.length === other.isr.length
  );
}
