// Appends batches directly at the leaders. It writes the markers of its transactions itself, so that a corrupt log is
// all that can change their outcomes.
import { MIN_SEGMENT_BYTES } from '../../../src/engine/common/limits.ts';
import { wallTime } from '../../../src/engine/common/wall-time.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { BatchAttribute } from '../../../src/engine/log/batch/record-batch.ts';
import { NO_STAMP } from '../../../src/engine/log/batch/stamp.ts';
import { encodeMarker } from '../../../src/engine/log/batch/transaction-marker.ts';
import { encodeBatch } from '../../engine/log/batch/record-batch-fixtures.ts';
import { OLD_DATE_MS } from '../../tools/date.ts';
import type { Dice } from '../dice.ts';
import type { Entry, Ledger } from './ledger.ts';
import type { Machine } from './machine.ts';

export const TOPICS = ['plain', 'compacted', 'transactions'];
/** The share of each topic's batches that belong to transactions. */
const TRANSACTIONAL_PERCENT: Readonly<Record<string, number>> = { plain: 0, compacted: 25, transactions: 90 };
const PRODUCERS = [1, 2, 3];
const KEYS = 12;
/** A sector can hold several batches, and a batch several sectors. */
const VALUE_BYTES = [10, 10, 200, 900, 2_500];
const MARKER_TIME = wallTime(OLD_DATE_MS);

interface Batch {
  readonly bytes: Uint8Array;
  readonly entries: readonly Omit<Entry, 'epoch'>[];
}

export class Workload {
  readonly #machine: Machine;
  readonly #dice: Dice;
  #count = 0;

  constructor(machine: Machine, dice: Dice) {
    this.#machine = machine;
    this.#dice = dice;
  }

  async createTopics(): Promise<void> {
    const { cluster, plan } = this.#machine;
    const common = { 'segment.bytes': MIN_SEGMENT_BYTES, 'index.interval.bytes': 1_024 };
    const compacted = {
      ...common,
      'cleanup.policy': 'compact',
      'min.cleanable.dirty.ratio': 0,
      'delete.retention.ms': 1_000,
    } as const;
    for (const topic of plan.topics)
      await cluster.admin.createTopic(topic, { config: topic === 'compacted' ? compacted : common });
  }

  async write(most: number, ledgers = this.#machine.ledgers): Promise<void> {
    for (const ledger of ledgers)
      for (let left = this.#dice.below(most); left >= 0; left--)
        await this.#send(ledger, this.#nextBatch(ledger));
    await this.#awaitCommits();
  }

  async endTransactions(): Promise<void> {
    for (const ledger of this.#machine.ledgers)
      for (const producer of PRODUCERS)
        if (ledger.isOpen(producer)) await this.#send(ledger, this.#marker(producer));
    await this.#awaitCommits();
  }

  /** Appends batches that an isolated leader cannot commit. */
  diverge(broker: number): void {
    for (const ledger of this.#machine.ledgers) {
      const leader = this.#machine.leaderOf(ledger.topic);
      if (leader?.brokerId !== broker) continue;
      for (let left = this.#dice.below(8); left >= 0; left--) {
        const { leo } = leader.log;
        const batch = this.#records(ledger);
        this.#append(leader, batch, () => undefined);
        if (leader.log.leo === leo) continue;
        for (const [n, entry] of batch.entries.entries())
          ledger.addIsolated(leo + n, { ...entry, epoch: leader.info.epoch });
      }
    }
  }

  async deleteRecords(): Promise<void> {
    for (const { topic, start, committed } of this.#machine.ledgers) {
      if (topic === 'compacted') continue;
      start.most += this.#dice.below(committed - start.most + 1);
      this.#machine.note(`'${topic}' is deleted up to ${start.most}`);
      await this.#machine.cluster.admin.deleteRecords(topic, { 0: start.most });
      start.least = start.most;
    }
  }

  #nextBatch(ledger: Ledger): Batch {
    if (!this.#dice.percent(TRANSACTIONAL_PERCENT[ledger.topic])) return this.#records(ledger);
    const producer = this.#dice.pick(PRODUCERS);
    return ledger.isOpen(producer) && this.#dice.percent(50)
      ? this.#marker(producer)
      : this.#records(ledger, producer);
  }

  #marker(producer: number): Batch {
    const isCommit = this.#dice.percent(50);
    const bytes = encodeMarker(producer, 0, { isCommit, coordinatorEpoch: 0 }, MARKER_TIME);
    return { bytes, entries: [{ producer, marker: isCommit ? 'commit' : 'abort' }] };
  }

  #records(ledger: Ledger, producer?: number): Batch {
    const entries = Array.from({ length: this.#dice.pick([1, 1, 2, 3]) }, () => ({
      key: Buffer.from(`${this.#dice.below(KEYS)}`),
      value: this.#dice.percent(5)
        ? this.#embeddedBatch(ledger)
        : Buffer.alloc(this.#dice.pick(VALUE_BYTES), `${++this.#count} `),
      producer,
    }));
    const records = entries.map((entry) => ({ ...entry, timestamp: OLD_DATE_MS }));
    const bytes = encodeBatch(records, {
      capacityBytes: 8_192,
      ...(producer && { producer: [producer, 0, 0], attributes: BatchAttribute.TRANSACTIONAL }),
    });
    return { bytes, entries };
  }

  /** A value that looks like a batch of this log. */
  #embeddedBatch({ topic, end }: Ledger): Buffer {
    const place = {
      baseOffset: end + this.#dice.below(3),
      leaderEpoch: this.#machine.leaderOf(topic)?.info.epoch ?? 0,
    };
    return Buffer.from(encodeBatch([{}], { ...place, stampSeed: NO_STAMP, capacityBytes: 128 }));
  }

  /** Waits until a leader has appended the batch. It rejects batches while their producers wait for a repair. */
  #send(ledger: Ledger, batch: Batch): Promise<void> {
    return this.#machine.until(() => {
      const leader = this.#machine.leaderOf(ledger.topic);
      if (leader === undefined) return `'${ledger.topic}' has no leader`;
      const { leo } = leader.log;
      this.#append(leader, batch, () => {
        ledger.committed = leo + batch.entries.length;
      });
      if (leader.log.leo === leo) return `'${ledger.topic}' rejects a batch`;
      for (const [n, entry] of batch.entries.entries())
        ledger.add(leo + n, { ...entry, epoch: leader.info.epoch });
      return undefined;
    });
  }

  #awaitCommits(): Promise<void> {
    return this.#machine.until(() => {
      const waiting = this.#machine.ledgers.find(({ committed, end }) => committed < end);
      return waiting && `'${waiting.topic}' does not commit offset ${waiting.committed}`;
    });
  }

  #append(leader: Replica, { bytes }: Batch, onCommit: () => void): void {
    const thread = this.#machine.host.threads.get(leader.brokerId);
    thread?.strand.run(() =>
      thread.broker?.appendOwn(leader, bytes, (error) => error === 'NONE' && onCommit()),
    );
  }
}
