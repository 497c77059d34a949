import type { TidemarkError } from '../common/errors.ts';
import type { PartitionInfo } from '../common/types.ts';
import { BATCH_HEADER_BYTES } from '../log/batch/record-batch.ts';
import { BatchWriter } from '../log/batch/record-batch-writer.ts';
import { queueMicrotask, systemClock } from '../platform/clock.ts';
import { DeadlineTimer } from '../platform/timers.ts';
import type { NewProducer } from '../shared/client-messages.ts';
import type { ProducerBatch } from './producer-batch.ts';
import type { SendSettings } from './producer-options.ts';
import type { Session } from './session.ts';

/** The transaction to which the records of a producer belong. */
export interface TransactionContext {
  readonly id: string;
  readonly timeoutMs: number;
  /** Returns the identity for batches to this partition, or undefined until it has joined the transaction. */
  join(partition: PartitionInfo): NewProducer | undefined;
  listener?: {
    /** join() has an identity for more partitions now. */
    joined(): void;
    /** Partitions cannot join, so the transaction has to be aborted. */
    failed(error: TidemarkError): void;
  };
}

/** What the buffer needs of a partition's sender. */
interface Sender {
  isMarked: boolean;
  sealIfIdle(): void;
  resume(): void;
  heldUpBy(error: TidemarkError): void;
  expire(nowMs: number): void;
  end(error: TidemarkError): void;
}

/** What the partitions of one producer share: its settings, its bounded memory, and the batches under way. */
export class SendBuffer {
  readonly settings: SendSettings;
  readonly session: Session;
  readonly identity: ProducerIdentity;
  /** Set if the records belong to transactions. Then their identity comes from here. */
  readonly transaction: TransactionContext | undefined;
  readonly writers: WriterPool;
  /** Batches that are sealed, and neither acknowledged nor given up. */
  readonly #sent = new Map<ProducerBatch, Sender>();
  readonly #freed: () => void;
  #bytes = 0;
  /** Senders that got records in this turn. */
  #marked: Sender[] = [];
  /** Senders whose batch waits for more records, with the option lingerMs. */
  readonly #lingering = new Set<Sender>();
  readonly #alarm = new DeadlineTimer(systemClock, () => this.#endLinger());

  /** `freed` is called whenever a batch has left the buffer. */
  constructor(session: Session, settings: SendSettings, freed: () => void, transaction?: TransactionContext) {
    this.session = session;
    this.settings = settings;
    this.#freed = freed;
    this.writers = new WriterPool(settings.batchBytes, settings.bufferBytes);
    this.identity = new ProducerIdentity(session, (error) => this.#identityChanged(error));
    this.transaction = transaction;
    if (transaction !== undefined)
      transaction.listener = {
        joined: () => this.#identityChanged(undefined),
        failed: (error) => this.end(error),
      };
  }

  /** Bytes of records that are not acknowledged. */
  get bytes(): number {
    return this.#bytes;
  }

  get hasRoom(): boolean {
    return this.#bytes < this.settings.bufferBytes;
  }

  add(bytes: number): void {
    this.#bytes += bytes;
  }

  sealed(batch: ProducerBatch, sender: Sender): void {
    if (this.#sent.size === 0) this.session.hold();
    this.#sent.set(batch, sender);
  }

  closed(batch: ProducerBatch): void {
    this.#sent.delete(batch);
    if (this.#sent.size === 0) this.session.release();
    this.#bytes -= batch.size - BATCH_HEADER_BYTES;
    this.#freed();
  }

  /** Looks at the sender at the end of this turn, because the caller may still add records to its batch. */
  mark(sender: Sender): void {
    if (sender.isMarked) return;
    sender.isMarked = true;
    // A microtask of its own runs after the callers' continuations, which may add to the same batches.
    if (this.#marked.push(sender) === 1) queueMicrotask(this.#endTurn);
  }

  /** Looks at the sender again at this time. */
  linger(sender: Sender, untilMs: number): void {
    if (this.#lingering.size === 0) this.session.hold();
    this.#lingering.add(sender);
    this.#alarm.set(untilMs);
  }

  /** Resolves when all batches that are sealed now have left the buffer. */
  async drained(): Promise<void> {
    this.#endLinger();
    const closed = [...this.#sent.keys()].map(
      (batch) =>
        new Promise<void>((resolve) => {
          batch.onClosed = [...(batch.onClosed ?? []), resolve];
        }),
    );
    await Promise.all(closed);
  }

  /** Gives up the batches whose time is over. */
  expire(nowMs: number): void {
    const late = new Set<Sender>();
    for (const [batch, sender] of this.#sent) if (batch.deadlineMs <= nowMs) late.add(sender);
    for (const sender of late) sender.expire(nowMs);
  }

  /** The connection has ended: nothing more can be sent. */
  end(error: TidemarkError): void {
    this.#endLinger();
    for (const sender of this.#senders()) sender.end(error);
  }

  readonly #endTurn = (): void => {
    const marked = this.#marked;
    this.#marked = [];
    for (const sender of marked) {
      sender.isMarked = false;
      sender.sealIfIdle();
    }
  };

  #endLinger(): void {
    if (this.#lingering.size === 0) return;
    this.#alarm.clear();
    const lingering = [...this.#lingering];
    this.#lingering.clear();
    this.session.release();
    // Partitions whose batch is younger linger again.
    for (const sender of lingering) this.mark(sender);
  }

  /**
   * Batches that have waited for their identity, or for their transaction, can be sent, unless there is an
   * error.
   */
  #identityChanged(error: TidemarkError | undefined): boolean {
    const senders = this.#senders();
    for (const sender of senders) {
      if (error === undefined) sender.resume();
      else sender.heldUpBy(error);
    }
    return senders.size > 0;
  }

  #senders(): ReadonlySet<Sender> {
    return new Set(this.#sent.values());
  }
}

/** The id and epoch of an idempotent producer, which the coordinator assigns. */
class ProducerIdentity {
  readonly #session: Session;
  /**
   * Called when the id has arrived, or the request for it has failed. Returns whether batches wait for it.
   */
  readonly #changed: (error: TidemarkError | undefined) => boolean;
  #identity: NewProducer | undefined;
  #isRequested = false;
  #failures = 0;

  constructor(session: Session, changed: (error: TidemarkError | undefined) => boolean) {
    this.#session = session;
    this.#changed = changed;
  }

  /**
   * Returns undefined while the id is being requested. `spent` is an id that no partition accepts any more.
   */
  get(spent: NewProducer | undefined): NewProducer | undefined {
    if (this.#identity?.producerId === spent?.producerId) this.#identity = undefined;
    if (this.#identity === undefined) this.request();
    return this.#identity;
  }

  request(): void {
    if (this.#isRequested || this.#identity !== undefined) return;
    this.#isRequested = true;
    this.#session.metadata.newProducerId().then(
      (identity) => {
        this.#isRequested = false;
        this.#failures = 0;
        this.#identity = identity;
        this.#changed(undefined);
      },
      (error: TidemarkError) => {
        this.#isRequested = false;
        this.#failures++;
        if (this.#changed(error))
          this.#session.retries.waitAfter(this.#failures, { resume: () => this.request() });
      },
    );
  }
}

/**
 * Reuses the writers of acknowledged batches, the latest first because it is still in a CPU cache. It keeps
 * as much memory as unacknowledged records may take: with less, a producer for many partitions would allocate
 * all the time, and the garbage collector would pay for it.
 */
export class WriterPool {
  readonly #batchBytes: number;
  readonly #bytesMax: number;
  readonly #byCapacity = new Map<number, BatchWriter[]>();
  #bytes = 0;

  constructor(batchBytes: number, bytesMax: number) {
    this.#batchBytes = batchBytes;
    this.#bytesMax = Math.max(batchBytes, bytesMax);
  }

  /** An empty writer. */
  take(capacityBytes: number): BatchWriter {
    const writer = this.#byCapacity.get(capacityBytes)?.pop();
    if (writer === undefined) return new BatchWriter(capacityBytes);
    this.#bytes -= writer.allocatedBytes;
    return writer;
  }

  giveBack(writer: BatchWriter): void {
    const bytes = writer.allocatedBytes;
    // A large record has made this one grow: it would waste memory.
    if (writer.bytes > this.#batchBytes) return;
    // Writers of another size may belong to a topic that is gone or idle.
    if (this.#bytes + bytes > this.#bytesMax) this.#keepOnly(writer.capacityBytes);
    if (this.#bytes + bytes > this.#bytesMax) return;
    writer.reset();
    const known = this.#byCapacity.get(writer.capacityBytes);
    if (known === undefined) this.#byCapacity.set(writer.capacityBytes, [writer]);
    else known.push(writer);
    this.#bytes += bytes;
  }

  #keepOnly(capacityBytes: number): void {
    for (const [other, writers] of this.#byCapacity) {
      if (other === capacityBytes) continue;
      for (const { allocatedBytes } of writers) this.#bytes -= allocatedBytes;
      this.#byCapacity.delete(other);
    }
  }
}
