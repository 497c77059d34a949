// A producer without threads: the test simulates the brokers, decides how they respond, and moves the clock.

import { Draining } from '../../../src/engine/client/close-deadline.ts';
import type { BatchLink, OutboundBatch } from '../../../src/engine/client/link.ts';
import type { ProducerOptions } from '../../../src/engine/client/producer-options.ts';
import { Retries, type Session, type SessionListener } from '../../../src/engine/client/session.ts';
import { type TopicConfigInput, topicConfig } from '../../../src/engine/common/config.ts';
import { closedError, TidemarkError } from '../../../src/engine/common/errors.ts';
import { MAX_IN_FLIGHT_BATCHES } from '../../../src/engine/common/limits.ts';
import type { PartitionInfo } from '../../../src/engine/common/types.ts';
import {
  readBaseSequence,
  readProducerEpoch,
  readProducerId,
} from '../../../src/engine/log/batch/record-batch.ts';
import type { NewProducer, TopicInfo } from '../../../src/engine/shared/client-messages.ts';
import { Producer } from '../../../src/transactions/client/producer.ts';
import { FakeClock, fakePlatform } from '../coordinator/environment-fixtures.ts';
import { readBatch } from '../log/batch/record-batch-fixtures.ts';

export interface BenchOptions extends ProducerOptions {
  readonly partitions?: number;
  /** Partitions are led by brokers 1, 2, ... in turn. */
  readonly brokers?: number;
  readonly config?: TopicConfigInput;
  /** Before a partition has got a batch of the producer. */
  readonly maxInitialBatchesInFlight?: number;
  /** Whether there is a link to any broker. */
  readonly isRunning?: boolean;
  /** Responds to requests for a producer id. */
  readonly newProducerId?: () => Promise<NewProducer>;
}

/** A batch as a broker got it. */
export interface SentBatch {
  readonly broker: number;
  readonly partition: number;
  readonly epoch: number;
  readonly producer: { readonly id: number; readonly epoch: number; readonly sequence: number };
  readonly original: OutboundBatch;
  readonly values: readonly string[];
  readonly bytes: number;
  settle(baseOffset: number): void;
  fail(error: TidemarkError): void;
}

export class ProducerBench {
  readonly producer: Producer;
  readonly clock = new FakeClock();
  /** What was sent and has no response, the oldest first. */
  readonly sent: SentBatch[] = [];
  /** How a broker responds to a batch. Without an entry here it waits until the test responds. */
  readonly responses = new Map<number, (batch: OutboundBatch) => void>();
  /** False: the session has to look the topic up first, as in an attached thread. */
  isKnown = true;
  isOpen = true;
  /** Brokers to which there is no link. */
  readonly stopped = new Set<number>();
  #identities = 0;
  readonly #platform = fakePlatform(this.clock);
  readonly #retries = new Retries(this.#platform);
  #topic: TopicInfo | undefined;
  #topicsVersion = 0;
  readonly #listeners = new Set<SessionListener>();

  constructor(options: BenchOptions = {}) {
    const {
      partitions = 1,
      brokers = 1,
      config,
      maxInitialBatchesInFlight = MAX_IN_FLIGHT_BATCHES,
      isRunning = true,
      newProducerId,
      ...producerOptions
    } = options;
    const topic = topicOf(partitions, brokers, config);
    this.#topic = topic;
    if (!isRunning) for (let broker = 1; broker <= brokers; broker++) this.stopped.add(broker);
    const find = async (name: string): Promise<TopicInfo | undefined> => {
      this.isKnown = true;
      return name === topic.name ? this.#topic : undefined;
    };
    const bench = this;
    const session = {
      platform: this.#platform,
      clock: this.clock,
      draining: new Draining(),
      get isOpen() {
        return bench.isOpen;
      },
      requireOpen: () => {
        if (!bench.isOpen) throw closedError('cluster');
      },
      get topicsVersion() {
        return bench.#topicsVersion;
      },
      deliveryTimeoutMs: 60_000,
      maxBatchesInFlight: MAX_IN_FLIGHT_BATCHES,
      maxInitialBatchesInFlight,
      metadata: {
        known: (name: string) => (this.isKnown && name === topic.name ? this.#topic : undefined),
        find,
        newProducerId: newProducerId ?? (async () => ({ producerId: ++this.#identities, producerEpoch: 0 })),
      },
      topic: async (name: string) => {
        const found = await find(name);
        if (found === undefined)
          throw new TidemarkError('UNKNOWN_TOPIC_OR_PARTITION', 'There is no such topic.');
        return found;
      },
      link: (broker: number) => (this.stopped.has(broker) ? undefined : this.#link(broker)),
      endpointOf: () => undefined,
      scheduleSend: (send: () => void) => queueMicrotask(send),
      ref: () => {},
      tickSoon: () => undefined,
      retries: this.#retries,
      hold: () => undefined,
      release: () => undefined,
      listen: (listener: SessionListener) => this.#listeners.add(listener),
      unlisten: (listener: SessionListener) => this.#listeners.delete(listener),
    };
    this.producer = new Producer(session as unknown as Session, producerOptions);
  }

  /** The session does this twice a second. */
  tick(): void {
    for (const listener of this.#listeners) listener.tick();
  }

  /** Lets time pass, and then ticks. */
  async pass(milliseconds: number): Promise<void> {
    await nextIteration();
    this.clock.advance(milliseconds);
    this.tick();
    await nextIteration();
  }

  /** Lets time pass until so many batches wait for a response. Resolves to the time that this took. */
  async untilSent(batches = 1): Promise<number> {
    for (let passedMs = 0; passedMs < 10_000; passedMs++) {
      await nextIteration();
      if (this.sent.length >= batches) return passedMs;
      this.clock.advance(1);
    }
    throw new Error(`${this.sent.length} of ${batches} batches were sent`);
  }

  /** Announces a change of a partition. */
  announce(partition: number, change: Partial<PartitionInfo>): void {
    const { version, partitions, ...topic } = this.#topic as TopicInfo;
    const changed = partitions.map((info, n) => (n === partition ? { ...info, ...change } : info));
    this.#topic = { ...topic, version: version + 1, partitions: changed };
    this.#topicsVersion++;
    for (const listener of this.#listeners) listener.topicsChanged();
  }

  deleteTopic(): void {
    this.#topic = undefined;
    this.#topicsVersion++;
    for (const listener of this.#listeners) listener.topicsChanged();
  }

  /** The broker is running again. */
  start(broker: number): void {
    this.stopped.delete(broker);
    this.#retries.resumeAll();
  }

  /** The cluster is closed. */
  end(): void {
    this.isOpen = false;
    const error = new TidemarkError('CLOSED', 'The cluster was closed.');
    for (const listener of this.#listeners) listener.ended(error);
    for (const batch of this.sent.splice(0)) batch.fail(error);
  }

  get listeners(): number {
    return this.#listeners.size;
  }

  /** The oldest unacknowledged batch is appended at this offset. */
  settle(baseOffset: number): void {
    this.sent.shift()?.settle(baseOffset);
  }

  /** Acknowledges all batches, in the order of their partitions, until no more are sent. */
  async reconcileAll(): Promise<SentBatch[]> {
    const ends = new Map<number, number>();
    const settled: SentBatch[] = [];
    for (;;) {
      await nextIteration();
      const batch = this.sent.shift();
      if (batch === undefined) return settled;
      const base = ends.get(batch.partition) ?? 0;
      ends.set(batch.partition, base + batch.values.length);
      settled.push(batch);
      batch.settle(base);
    }
  }

  #link(broker: number): BatchLink {
    return {
      produce: (batch) => {
        const respond = this.responses.get(broker);
        if (respond !== undefined) return respond(batch);
        this.sent.push(sentBatch(broker, batch));
        batch.sent();
      },
      abandon: (batch) => {
        const index = this.sent.findIndex(({ original }) => original === batch);
        if (index !== -1) this.sent.splice(index, 1);
      },
    };
  }
}

function sentBatch(broker: number, batch: OutboundBatch): SentBatch {
  const { bytes } = batch;
  return {
    broker,
    partition: batch.partitionId,
    epoch: batch.epoch,
    producer: {
      id: readProducerId(bytes, 0),
      epoch: readProducerEpoch(bytes, 0),
      sequence: readBaseSequence(bytes, 0),
    },
    original: batch,
    values: valuesOf(batch),
    bytes: bytes.length,
    settle: (baseOffset) => batch.settle(baseOffset),
    fail: (error) => batch.fail(error),
  };
}

export function valuesOf(batch: OutboundBatch): string[] {
  // The link would write the checksum when it copies the batch.
  return readBatch(batch.bytes).map(({ value }) => Buffer.from(value ?? []).toString());
}

/** Lets the continuations of promises and microtasks run. */
export function nextIteration(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

function topicOf(partitions: number, brokers: number, config?: TopicConfigInput): TopicInfo {
  const infos = Array.from({ length: partitions }, (_, partition) => {
    const leader = 1 + (partition % brokers);
    return { id: partition, topic: 't', partition, replicas: [leader], isr: [leader], leader, epoch: 0 };
  });
  return {
    topicId: 'AAAAAAAAAAAAAAAAAAAAAQ',
    name: 't',
    config: topicConfig(config),
    partitions: infos,
    version: 1,
  };
}
