// What is written before a fault. Each workload has its own topics, so it can run alone or with the others.
import * as assert from 'uvu/assert';
import { CHECKPOINT_INTERVAL_MS } from '../../../src/engine/common/limits.ts';
import type { RecordInput } from '../../../src/engine/common/types.ts';
import { sinceEpochMs } from '../../../src/engine/common/wall-time.ts';
import type { Clock } from '../../../src/engine/platform/ports.ts';
import type { Cluster, Producer } from '../../../src/index.ts';
import { sleep } from '../scenarios/fixtures.ts';
import { GROUPS, QUEUE, readAll, type Topic } from './contents.ts';

const HOUR_MS = 3_600_000;
/** With two such values in a batch, a segment holds seven batches. */
const VALUE_BYTES = 1_050;
export const TRANSACTIONAL_ID = 'writer';

export interface Workload {
  /** Called after each of three starts, with the epochs 0 to 2. */
  write(writer: Writer, epoch: number): Promise<void>;
  /** Checks what was written, because the cases expect whatever the cluster shows at this point. */
  verify?(cluster: Cluster): Promise<void>;
  /** Writes what a kill leaves above the checkpointed `end`. */
  writeTail?(writer: Writer): Promise<void>;
}

/** The log starts in the middle of a segment and of a batch. */
const deletedRecords: Workload = {
  async write(writer, epoch) {
    if (epoch === 0) await writer.send('trimmed', 33);
    await writer.admin.deleteRecords('trimmed', { 0: [5, 19, 61][epoch] });
    // Housekeeping stores the new start in the checkpoint.
    await sleep(CHECKPOINT_INTERVAL_MS + 500);
    await writer.send('trimmed', 6);
  },
  verify: async (cluster) => assert.is((await readAll(cluster, 'trimmed'))[0].offset, 61),
  writeTail: (writer) => writer.send('trimmed', 3),
};

/** Each segment has expired records, and a fresh one that keeps it. The tail spans two segments. */
const retentionByTime: Workload = {
  async write(writer, epoch) {
    if (epoch === 0) await writer.admin.createTopic('timed', { config: { 'retention.ms': HOUR_MS } });
    for (let round = 0; round < 2; round++) {
      await writer.send('timed', 2, { ageMs: 2 * HOUR_MS });
      await writer.send('timed', 1);
    }
  },
  verify: async (cluster) => assert.is((await keysOf(cluster, 'timed')).length, 36),
  writeTail: (writer) => writer.send('timed', 5),
};

/** Only the cluster's stored setting keeps these records from the default retention. */
const oldRecords: Workload = {
  write: (writer) => writer.send('forever', 3, { ageMs: 1_000 * HOUR_MS }),
  verify: async (cluster) => assert.is((await keysOf(cluster, 'forever')).length, 18),
};

/** Transactions span segments, and the log starts within an aborted one whose first segment is removed. */
const transactions: Workload = {
  async write(writer, epoch) {
    await writer.transact('aborted', [10, 8, 1][epoch]);
    await writer.transact('committed', [2, 7, 1][epoch]);
    if (epoch === 0) await writer.admin.deleteRecords('transactions', { 0: 16 });
  },
  verify: async (cluster) => assert.equal(await keysOf(cluster, 'transactions'), Array(20).fill('committed')),
};

/** Compaction has dropped batches from several segments. */
const compaction: Workload = {
  async write(writer, epoch) {
    const config = { 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': 0 } as const;
    if (epoch === 0) await writer.admin.createTopic('compacted', { config });
    for (let round = 0; round < 2; round++) {
      await writer.send('compacted', 2);
      await writer.send('compacted', 1, { key: 'overwritten' });
    }
    // Only sealed segments are compacted.
    if (epoch === 2) await writer.send('compacted', 7);
  },
  async verify(cluster) {
    const keys = await keysOf(cluster, 'compacted');
    assert.equal([keys.length, new Set(keys).size], [39, 39]);
  },
  writeTail: (writer) => writer.send('compacted', 3),
};

/** A log with an only segment, and the offsets of groups in it. */
const groupOffsets: Workload = {
  async write(writer, epoch) {
    await writer.send('single', 1);
    await writer.commitOffset(epoch);
  },
  verify: async ({ admin }) => assert.is((await admin.describeGroup(GROUPS[0])).partitions[0].offset, 1),
  async writeTail(writer) {
    await writer.send('single', 3);
    for (const group of [3, 4]) await writer.commitOffset(group);
  },
};

const emptyLog: Workload = {
  async write({ admin }, epoch) {
    if (epoch === 0) await admin.createTopic('empty');
  },
};

const jobs: Workload = {
  write: (writer) => writer.sendJobs(6),
  verify: async (cluster) => assert.is((await cluster.queue(QUEUE).stats()).waiting, 18),
  writeTail: (writer) => writer.sendJobs(3),
};

export const WORKLOADS = [
  deletedRecords,
  retentionByTime,
  oldRecords,
  transactions,
  compaction,
  groupOffsets,
  emptyLog,
  jobs,
];

async function keysOf(cluster: Cluster, topic: Topic): Promise<string[]> {
  return (await readAll(cluster, topic)).map(({ key }) => String(key));
}

export class Writer {
  readonly admin: Cluster['admin'];
  readonly #cluster: Cluster;
  readonly #clock: Clock;
  readonly #producer: Producer;
  /** Makes each key, value and name unique. */
  #count: number;

  constructor(cluster: Cluster, clock: Clock, epoch: number) {
    this.admin = cluster.admin;
    this.#cluster = cluster;
    this.#clock = clock;
    this.#producer = cluster.producer();
    this.#count = 1_000 * (epoch + 1);
  }

  async send(
    topic: Topic,
    batches: number,
    { key, ageMs }: { key?: string; ageMs?: number } = {},
  ): Promise<void> {
    for (let n = 0; n < batches; n++) {
      await this.#producer.sendBatch(topic, this.#batch(key, ageMs));
      // A time index gets an entry only for a new timestamp.
      await sleep(1);
    }
  }

  async transact(outcome: 'committed' | 'aborted', batches: number): Promise<void> {
    const abort = new Error('abort');
    await this.#cluster
      .producer({ transactionalId: TRANSACTIONAL_ID })
      .transaction(async (transaction) => {
        for (let n = 0; n < batches; n++) await transaction.sendBatch('transactions', this.#batch(outcome));
        if (outcome === 'aborted') throw abort;
      })
      .catch((error) => assert.is(error, abort));
  }

  async sendJobs(count: number): Promise<void> {
    const queue = this.#cluster.queue(QUEUE);
    for (let n = 0; n < count; n++) await queue.send(this.#value());
  }

  async commitOffset(group: number): Promise<void> {
    await this.admin.resetOffsets(GROUPS[group], { topics: 'single', to: group + 1 });
  }

  /** An ACL is a visible entry of the metadata log that affects no other log. */
  async addAcls(count: number): Promise<void> {
    for (let n = 0; n < count; n++)
      await this.admin.createAcls([
        {
          resourceType: 'topic',
          resourceName: `other-${this.#count++}`,
          patternType: 'literal',
          principal: 'User:*',
          host: '*',
          operation: 'read',
          permission: 'allow',
        },
      ]);
  }

  #batch(key: string | undefined, ageMs = 0): RecordInput[] {
    const timestamp = sinceEpochMs(this.#clock.wallClock()) - ageMs;
    return [0, 1].map(() => ({ key: key ?? `key ${this.#count}`, value: this.#value(), timestamp }));
  }

  #value(): string {
    return `${this.#count++}`.padEnd(VALUE_BYTES, '.');
  }
}
