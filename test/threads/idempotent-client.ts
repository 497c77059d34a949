// A minimal idempotent producer. It repeats each batch unchanged until the batch is acknowledged.

import * as assert from 'uvu/assert';
import { KnownTopics, type ThreadAttachment } from '../../src/cluster/client/thread-client.ts';
import { LocalSession } from '../../src/engine/client/local/local-session.ts';
import type { ErrorCode } from '../../src/engine/common/errors.ts';
import { systemPlatform } from '../../src/engine/platform/system.ts';
import { ArenaView } from '../../src/engine/shared/arena.ts';
import { AttachClient } from '../../src/engine/shared/attach-channel.ts';
import type {
  BrokerEvent,
  ClientEndpoint,
  NewProducer,
  TopicResponse,
} from '../../src/engine/shared/client-messages.ts';
import type { Cluster } from '../../src/index.ts';
import { encodeBatch } from '../engine/log/batch/record-batch-fixtures.ts';
import { sleep } from './fixtures.ts';

const MAX_IN_FLIGHT = 5;

interface Batch {
  readonly number: number;
  readonly sequence: number;
  readonly records: number;
  state: 'waiting' | 'sent' | 'done';
}

/** Writes to partition 0 of the topic 't'. Each value is the sequence number of its record. */
export class IdempotentClient {
  readonly #channel: AttachClient;
  readonly #session: LocalSession;
  readonly #client: number;
  readonly producer: NewProducer;
  readonly #inFlight: Batch[] = [];
  /** The offset of each batch, by its first sequence number. */
  readonly places = new Map<number, number>();
  /** The number of failures with each code. */
  readonly errors = new Map<ErrorCode, number>();
  /** Responses that this client ignored, as if they had been lost. */
  lost = 0;
  #next = 0;
  #batches = 0;

  private constructor(channel: AttachClient, session: LocalSession, client: number, producer: NewProducer) {
    this.#channel = channel;
    this.#session = session;
    this.#client = client;
    this.producer = producer;
  }

  /**
   * Opens a client with a new producer id, or one that continues another client and repeats its last batch.
   */
  static async open({ handle }: Cluster, before?: IdempotentClient): Promise<IdempotentClient> {
    let session: LocalSession | undefined;
    const channel = new AttachClient(systemPlatform, handle, (name, argument) => {
      if (name !== 'broker') return;
      const { what, broker, incarnation, message } = argument as BrokerEvent;
      if (what === 'ended') session?.brokerEnded(broker, incarnation, new Error(message));
      if (what === 'hangs') session?.brokerHangs(broker, incarnation, new Error(message));
    });
    const { memory, module, attachment } = (await channel.request('attach', 0)) as ThreadAttachment;
    const topics = new KnownTopics();
    const directory = {
      known: () => undefined,
      find: (name: string) =>
        topics.find(name, (each) => channel.request('topic', each) as Promise<TopicResponse>),
      provide: () => Promise.resolve(undefined),
      names: () => Promise.resolve([]),
      newProducerId: () => channel.request('producer-id', undefined) as Promise<NewProducer>,
    };
    session = new LocalSession(directory, 2_000);
    session.useMemory(new ArenaView(memory), module, attachment);
    const producer = before?.producer ?? (await directory.newProducerId());
    const client = new IdempotentClient(channel, session, attachment.client, producer);
    if (before !== undefined) client.#succeed(before);
    return client;
  }

  /** The number of records sent, acknowledged or not. */
  get produced(): number {
    return this.#next;
  }

  /** Keeps five batches in flight until the end, and then waits until all are acknowledged. */
  async run(isOver: () => boolean): Promise<void> {
    while (!isOver() || this.#inFlight.length > 0) {
      while (!isOver() && this.#hasCapacity) this.#add();
      const topic = await this.#session.topic('t');
      const { id, leader, epoch } = topic.partitions[0];
      for (const batch of this.#inFlight) if (batch.state === 'waiting') this.#send(batch, id, leader, epoch);
      this.#session.ref();
      await sleep(1);
      // Failed batches are repeated in order, once every batch in flight has its response.
      if (this.#inFlight.some(({ state }) => state === 'sent')) continue;
      if (this.#inFlight.length > 0) await this.#relink(leader);
    }
  }

  async close(): Promise<void> {
    await this.#session.close('client');
    await this.#channel.request('detach', this.#client);
    this.#channel.close();
  }

  #succeed(before: IdempotentClient): void {
    this.#next = before.#next;
    for (const [sequence, offset] of before.places) this.places.set(sequence, offset);
    const sequence = Math.max(...this.places.keys());
    const number = this.#batches++;
    this.#inFlight.push({ number, sequence, records: this.#next - sequence, state: 'waiting' });
  }

  /** A leader remembers the last five batches, so no older batch may need a repetition. */
  get #hasCapacity(): boolean {
    const [first] = this.#inFlight;
    return first === undefined || this.#batches - first.number < MAX_IN_FLIGHT;
  }

  #add(): void {
    const records = 1 + (this.#next % 3);
    this.#inFlight.push({ number: this.#batches++, sequence: this.#next, records, state: 'waiting' });
    this.#next += records;
  }

  #send(batch: Batch, partitionId: number, leader: number, epoch: number): void {
    const link = this.#session.link(leader);
    if (link === undefined) return;
    const { sequence, records } = batch;
    const { producerId, producerEpoch } = this.producer;
    const values = Array.from({ length: records }, (_, n) => ({ value: Buffer.from(`${sequence + n}`) }));
    batch.state = 'sent';
    link.produce({
      partitionId,
      epoch,
      acks: -1,
      timeoutMs: 1_000,
      bytes: encodeBatch(values, { producer: [producerId, producerEpoch, sequence] }),
      sent: () => {},
      settle: (baseOffset) => this.#settle(batch, baseOffset),
      fail: ({ code }) => {
        this.errors.set(code, (this.errors.get(code) ?? 0) + 1);
        batch.state = 'waiting';
      },
    });
  }

  #settle(batch: Batch, baseOffset: number): void {
    const { sequence } = batch;
    const known = this.places.get(sequence);
    assert.ok(
      known === undefined || known === baseOffset,
      `sequence ${sequence} is at ${baseOffset}, but was at ${known}`,
    );
    this.places.set(sequence, baseOffset);
    // Every seventh response is lost.
    if (known === undefined && sequence % 7 === 0) {
      this.lost += 1;
      batch.state = 'waiting';
      return;
    }
    batch.state = 'done';
    this.#inFlight.splice(this.#inFlight.indexOf(batch), 1);
  }

  /** The leader may have restarted. */
  async #relink(broker: number): Promise<void> {
    if (broker === -1 || this.#session.link(broker) !== undefined) return;
    const endpoint = await this.#channel
      .request('link', { client: this.#client, broker })
      .catch(() => undefined);
    if (endpoint !== undefined) this.#session.brokerStarted(endpoint as ClientEndpoint);
  }
}
