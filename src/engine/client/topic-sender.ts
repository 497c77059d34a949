import { murmur2, toPositive } from '../../../native-free/murmur2/index.ts';
import { isCompacted, type TopicConfig } from '../common/config.ts';
import type { TidemarkError } from '../common/errors.ts';
import { MAX_MESSAGE_BYTES } from '../common/limits.ts';
import type { RecordInput } from '../common/types.ts';
import { sinceEpochMs } from '../common/wall-time.ts';
import type { TopicInfo } from '../shared/client-messages.ts';
import { PartitionSender, type SendLimits } from './partition-sender.ts';
import type { BatchCall, ProducerBatch, Resolve } from './producer-batch.ts';
import type { SendBuffer } from './send-buffer.ts';

/**
 * Records without a key go to one partition until it has got this many bytes, as in Kafka's producer
 * (KIP-794). Changing the partition after each small batch would make a producer use all its connections in
 * turn.
 */
const STICKY_BYTES = 16 << 10;

/** Distributes one producer's records over the partitions of a topic. */
export class TopicSender {
  needsKey: boolean;
  readonly partitions: PartitionSender[];
  readonly #buffer: SendBuffer;
  #limits: SendLimits;
  /** The topic's metadata as of the last update. It is immutable, so comparing references detects a change. */
  #topic: TopicInfo;
  /** The partition that gets the records without a key. After STICKY_BYTES, the next partition takes over. */
  #sticky: number;
  #stickySince = 0;

  constructor(buffer: SendBuffer, topic: TopicInfo) {
    this.#buffer = buffer;
    this.#topic = topic;
    this.#limits = limitsOf(topic.config);
    this.needsKey = isCompacted(topic.config);
    this.partitions = topic.partitions.map((info) => new PartitionSender(buffer, info, this.#limits));
    // Start at a random partition, so that short-lived producers do not all write to the same partition.
    this.#sticky = Math.floor(buffer.session.platform.random() * this.partitions.length);
  }

  get maxBytes(): number {
    return this.#limits.maxBytes;
  }

  /**
   * Applies new topic metadata. If the topic was recreated, unwritten records go to the new topic. Where that
   * is impossible, as in a transaction, this returns false and the sender must be discarded.
   */
  update(topic: TopicInfo): boolean {
    if (topic === this.#topic) return true;
    const isReplaced = topic.partitions[0].id !== this.partitions[0].partitionId;
    if (
      isReplaced &&
      (this.#buffer.transaction !== undefined || topic.partitions.length < this.partitions.length)
    )
      return false;
    const isRecreated = topic.topicId !== this.#topic.topicId;
    this.#topic = topic;
    this.#limits = limitsOf(topic.config);
    this.needsKey = isCompacted(topic.config);
    for (const [n, info] of topic.partitions.entries()) {
      if (this.partitions[n] === undefined)
        this.partitions.push(new PartitionSender(this.#buffer, info, this.#limits));
      else this.partitions[n].update(info, this.#limits, isRecreated);
    }
    return true;
  }

  /** Fails the unsent records, for example because the topic was deleted. Batches in flight may still complete. */
  end(error: TidemarkError): void {
    for (const partition of this.partitions) partition.end(error);
  }

  /** Appends a validated record. `resolve` settles its promise. */
  append(record: RecordInput, resolve: Resolve): void {
    const partition = this.#partitionFor(record);
    const timestamp = sinceEpochMs(this.#buffer.session.clock.wallClock());
    let batch = partition.batch();
    let added = this.#add(batch, record, timestamp);
    if (added === 0) {
      partition.seal();
      batch = partition.batch();
      added = this.#add(batch, record, timestamp);
    }
    batch.await(resolve);
    if (batch.writer.bytes + added > this.#buffer.settings.batchBytes) partition.seal();
    else if (!partition.isMarked) this.#buffer.mark(partition);
  }

  /** Appends the validated records of a sendBatch() call. */
  appendAll(records: readonly RecordInput[], call: BatchCall): void {
    const timestamp = sinceEpochMs(this.#buffer.session.clock.wallClock());
    for (let next = 0; next < records.length; )
      next = this.#appendTo(this.#partitionFor(records[next]), records, next, timestamp, call);
  }

  /**
   * Appends records from index `first`, for as long as they belong to this partition and fit into its open batch.
   * Returns the index of the next record to append.
   */
  #appendTo(
    partition: PartitionSender,
    records: readonly RecordInput[],
    first: number,
    timestamp: number,
    call: BatchCall,
  ): number {
    const { batchBytes } = this.#buffer.settings;
    const batch = partition.batch();
    let next = first;
    let isFull = false;
    while (next < records.length && !isFull && this.#buffer.takesMore(batch)) {
      const record = records[next];
      if (next > first && this.#partitionFor(record) !== partition) break;
      const added = this.#add(batch, record, timestamp);
      if (added > 0) next++;
      // A batch counts as full if another record of this size would exceed `batchBytes`. Exceeding it even slightly
      // could double the memory of the batch.
      isFull = added === 0 || batch.writer.bytes + added > batchBytes;
    }
    if (next > first) batch.awaitRun(call, first, next - first);
    // The send is scheduled before a full batch is sealed. Otherwise that batch would make an idle producer look busy,
    // and the call's remaining records would wait for the event loop's next turn.
    if (!partition.isMarked) this.#buffer.mark(partition);
    if (isFull) partition.seal();
    return next;
  }

  #partitionFor(record: RecordInput): PartitionSender {
    const { key, partition } = record;
    if (partition !== undefined) return this.partitions[partition];
    if (key !== undefined && key !== null)
      return this.partitions[partitionOfKey(key, this.partitions.length)];
    if (this.partitions[this.#sticky].sealedBytes - this.#stickySince >= STICKY_BYTES) {
      this.#sticky = (this.#sticky + 1) % this.partitions.length;
      this.#stickySince = this.partitions[this.#sticky].sealedBytes;
    }
    return this.partitions[this.#sticky];
  }

  /** Returns the bytes that the record added to the batch, or 0 if it does not fit. */
  #add(batch: ProducerBatch, record: RecordInput, timestamp: number): number {
    const { writer } = batch;
    const before = writer.bytes;
    const fits = writer.tryAppend(record.timestamp ?? timestamp, record.key, record.value, record.headers);
    if (!fits) {
      if (writer.isEmpty) throw new Error('a checked record does not fit an empty batch');
      return 0;
    }
    const added = writer.bytes - before;
    this.#buffer.addRecord(batch, added);
    return added;
  }
}

function limitsOf(config: TopicConfig): SendLimits {
  return {
    maxBytes: Math.min(config['max.message.bytes'], MAX_MESSAGE_BYTES),
    minIsr: config['min.insync.replicas'],
  };
}

/** A reused buffer for hashing string keys. Allocating a buffer per key would add a third to the CPU time of a send. */
const keyBytes = Buffer.allocUnsafeSlow(3 * 256);

function hashOfText(key: string): number {
  // A UTF-16 code unit takes at most three bytes in UTF-8.
  return 3 * key.length <= keyBytes.length
    ? murmur2(keyBytes, keyBytes.write(key))
    : murmur2(Buffer.from(key));
}

/** Maps a key to its partition in the same way as Kafka's default partitioner. */
export function partitionOfKey(key: Uint8Array | string, partitions: number): number {
  if (partitions === 1) return 0;
  return toPositive(typeof key === 'string' ? hashOfText(key) : murmur2(key)) % partitions;
}
