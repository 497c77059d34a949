// `npm run chaos -- --service`: one cluster does all its routine work at once, without any injected fault.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { isAllCommitted, partitionsOf, replicasEqual } from '../../bench/measure/verify.ts';
import { Cluster, type Queue } from '../../src/index.ts';
import { withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { blockThreadPool } from '../tools/hostile-application.ts';

const MIB = 1 << 20;
const PARTITIONS = 3;
/** Each tick sends this many records to the steady topic, and one job. */
const TICK_MS = 20;
const RECORDS_PER_TICK = 10;
const BULK_CALLERS = 4;
const CALL_RECORDS = 500;
const VALUE = Buffer.alloc(1_000, 1);
/** The topic that is replayed and moved has this many partitions, with this many calls of records each. */
const BACKLOG = { partitions: 12, calls: 40 };
/** The intervals differ, so that the kinds of work meet in all combinations. */
const REPLAY_INTERVAL_MS = 7_000;
const MOVE_INTERVAL_MS = 11_000;
const BACKUP_INTERVAL_MS = 30_000;
/** A backup writes through libuv's pool, so it advances only while the pool is free. */
const POOL = { blockedMs: 5_000, intervalMs: 8_000 };
const ANNOUNCE_LIMIT_MS = 10_000;
const SAMPLE_INTERVAL_MS = 1_000;
const REPORT_INTERVAL_MS = 60_000;
const MAX_PRINTED_ANOMALIES = 20;
/** How much higher the median of the last third of a run may be than that of the middle third. */
const MAX_GROWTH = { diskMib: 1.25, memoryMib: 1.1 };
/** In a shorter run, the logs and the heaps are still filling. */
const MIN_LEVELING_MS = 240_000;
/** How long the work in progress may take after the end of the run. */
const FINISH_LIMIT_MS = 120_000;

/** Resolves to the exit code. */
export async function runService(durationMs: number, print: (line: string) => void): Promise<number> {
  let anomalies = 0;
  const report = (anomaly: string): void => {
    if (++anomalies <= MAX_PRINTED_ANOMALIES) print(anomaly);
  };
  await withDirectory(async (root) => {
    const cluster = await Cluster.start({ brokers: 3, dataDir: join(root, 'data') });
    const service = new Service(cluster, root, report);
    try {
      await service.run(durationMs, print);
    } finally {
      await service.stop();
    }
    print(JSON.stringify({ seconds: durationMs / 1_000, ...service.summary(), anomalies }));
  });
  return anomalies === 0 ? 0 : 1;
}

class Service {
  readonly #cluster: Cluster;
  readonly #root: string;
  readonly #report: (anomaly: string) => void;
  readonly #done = { records: 0, jobs: 0, bulkRecords: 0, replays: 0, moves: 0, backups: 0 };
  readonly #samples = { diskMib: [] as number[], memoryMib: [] as number[] };
  /** The numbers of the jobs that were sent, but not handled yet. */
  readonly #waitingJobs = new Set<number>();
  readonly #loops: Promise<void>[] = [];
  #consumed = 0;
  #longestSendMs = 0;
  #endMs = Number.POSITIVE_INFINITY;
  #unblockPool: (() => Promise<void>) | undefined;

  constructor(cluster: Cluster, root: string, report: (anomaly: string) => void) {
    this.#cluster = cluster;
    this.#root = root;
    this.#report = report;
  }

  summary() {
    const { diskMib, memoryMib } = this.#samples;
    const levels = { diskMib: thirdsOf(diskMib), memoryMib: thirdsOf(memoryMib) };
    return { ...this.#done, longestSendMs: Math.round(this.#longestSendMs), ...levels };
  }

  async run(durationMs: number, print: (line: string) => void): Promise<void> {
    const cluster = this.#cluster;
    await this.#createTopics();
    cluster.on('broker', this.#onBrokerChange);
    cluster.on('isr', ({ topic, partition, isr, previous, replicas }) => {
      if (previous.some((id) => !isr.includes(id) && replicas.includes(id)))
        this.#report(`The ISR of ${topic}-${partition} has shrunk from ${previous} to ${isr}.`);
    });
    const queue = this.#cluster.queue<number>('jobs', { keep: { completed: { count: 1_000 } } });
    // The first call creates the queue, which must not count as the time of a send.
    await queue.resume();
    this.#endMs = performance.now() + durationMs;
    this.#startSteadyWork(queue);
    this.#startHeavyWork();
    this.#repeat('sampling', SAMPLE_INTERVAL_MS, () => this.#sample());
    this.#repeat('reporting', REPORT_INTERVAL_MS, () => print(JSON.stringify(this.summary())));
    await sleep(durationMs);
    let isFinished = false;
    void Promise.all(this.#loops).then(() => (isFinished = true));
    await until('the work in progress has finished', () => isFinished, FINISH_LIMIT_MS);
    await this.#check(durationMs);
  }

  async stop(): Promise<void> {
    this.#endMs = 0;
    this.#cluster.off('broker', this.#onBrokerChange);
    await this.#unblockPool?.();
    await this.#cluster.close({ timeoutMs: 0 });
  }

  readonly #onBrokerChange = (change: object): void =>
    this.#report(`A broker has changed its state: ${JSON.stringify(change)}`);

  /** Repeats `step` until the end of the run, or until it fails. A step begins at most once per `intervalMs`. */
  #repeat(name: string, intervalMs: number, step: () => unknown): void {
    const loop = async (): Promise<void> => {
      while (performance.now() < this.#endMs)
        await Promise.all([step(), sleep(Math.min(intervalMs, this.#endMs - performance.now()))]);
    };
    this.#loops.push(loop().catch(this.#failureOf(name)));
  }

  #failureOf(name: string) {
    return (error: Error): void => this.#report(`${name} has failed: ${error.stack}`);
  }

  async #createTopics(): Promise<void> {
    const { admin } = this.#cluster;
    await admin.createTopic('steady', {
      partitions: PARTITIONS,
      config: { 'segment.bytes': MIB, 'retention.ms': 60_000 },
    });
    await admin.createTopic('bulk', {
      partitions: PARTITIONS,
      config: { 'segment.bytes': 32 * MIB, 'retention.ms': 5_000, 'retention.bytes': 128 * MIB },
    });
    await admin.createTopic('backlog', { partitions: BACKLOG.partitions, replicationFactor: 1 });
    const producer = this.#cluster.producer();
    for (let call = 0; call < BACKLOG.calls; call++)
      for (let partition = 0; partition < BACKLOG.partitions; partition++) {
        const record = (n: number) => ({ partition, key: `${call * CALL_RECORDS + n}`, value: VALUE });
        await producer.sendBatch(
          'backlog',
          Array.from({ length: CALL_RECORDS }, (_, n) => record(n)),
        );
      }
  }

  /** A record's key is its number in its partition, so it equals its offset unless a record was lost or doubled. */
  #checkRecord(topic: string, { key, offset }: { key: unknown; offset: number }): void {
    if (Number(`${key}`) !== offset) throw new Error(`${topic} has record ${key} at offset ${offset}.`);
  }

  #startSteadyWork(queue: Queue<number>): void {
    const cluster = this.#cluster;
    const producer = cluster.producer();
    let ticks = 0;
    // The sends do not wait for each other, so that a stall delays many of them, as in a real service.
    this.#repeat('the steady producer', TICK_MS, () => {
      const [tick, startMs] = [ticks++, performance.now()];
      const first = Math.floor(tick / PARTITIONS) * RECORDS_PER_TICK;
      const record = (n: number) => ({ partition: tick % PARTITIONS, key: `${first + n}`, value: 'steady' });
      const records = Array.from({ length: RECORDS_PER_TICK }, (_, n) => record(n));
      this.#waitingJobs.add(tick);
      const sent = Promise.all([producer.sendBatch('steady', records), queue.send(tick)]);
      sent.then(() => {
        this.#done.records += RECORDS_PER_TICK;
        this.#longestSendMs = Math.max(this.#longestSendMs, performance.now() - startMs);
      }, this.#failureOf('a steady send'));
    });
    queue.process(({ value }) => {
      if (!this.#waitingJobs.delete(value)) this.#report(`Job ${value} was handled twice.`);
      this.#done.jobs++;
    });
    const next = new Array<number>(PARTITIONS).fill(0);
    const consume = async (): Promise<void> => {
      for await (const record of cluster.consumer({ group: 'readers', topics: 'steady' })) {
        this.#checkRecord('steady', record);
        if (record.offset !== next[record.partition]++) throw new Error(`It got offset ${record.offset}.`);
        this.#consumed++;
      }
    };
    consume().catch(this.#failureOf('the steady consumer'));
  }

  #startHeavyWork(): void {
    const cluster = this.#cluster;
    const done = this.#done;
    const producer = cluster.producer();
    const records = new Array(CALL_RECORDS).fill({ value: VALUE });
    for (let caller = 0; caller < BULK_CALLERS; caller++)
      this.#repeat('a bulk send', 0, async () => {
        await producer.sendBatch('bulk', records);
        done.bulkRecords += CALL_RECORDS;
      });
    this.#repeat('a replay', REPLAY_INTERVAL_MS, async () => {
      await this.#evictBacklog();
      let left = BACKLOG.partitions * BACKLOG.calls * CALL_RECORDS;
      const consumer = cluster.consumer({ topics: 'backlog', from: 'earliest' });
      for await (const batch of consumer.batches()) {
        for (const record of batch.records) this.#checkRecord('backlog', record);
        left -= batch.records.length;
        if (left <= 0) break;
      }
      await consumer.close();
      done.replays++;
    });
    this.#repeat('a move', MOVE_INTERVAL_MS, async () => {
      await this.#evictBacklog();
      for (const replicationFactor of [3, 1]) {
        await cluster.admin.reassign('backlog', { replicationFactor });
        while ((await cluster.admin.listReassignments()).length > 0) await sleep(200);
        // status() shows a change once it is announced, which is a little after the metadata has it.
        await until(
          `every partition has ${replicationFactor} in-sync replicas`,
          () => partitionsOf(cluster, 'backlog').every(({ isr }) => isr.length === replicationFactor),
          ANNOUNCE_LIMIT_MS,
        );
      }
      done.moves++;
    });
    this.#repeat('a backup', BACKUP_INTERVAL_MS, async () => {
      await cluster.backup(join(this.#root, 'backup'));
      done.backups++;
    });
    this.#repeat('blocking the pool', POOL.intervalMs, async () => {
      const unblock = blockThreadPool();
      this.#unblockPool = unblock;
      await sleep(POOL.blockedMs);
      if (this.#endMs === 0) return;
      this.#unblockPool = undefined;
      await unblock();
    });
  }

  /** The paths of the cluster's files. Brokers remove files and directories at any time. */
  #files(directory = join(this.#root, 'data')): string[] {
    try {
      return readdirSync(directory, { withFileTypes: true }).flatMap((entry) =>
        entry.isDirectory() ? this.#files(join(directory, entry.name)) : join(directory, entry.name),
      );
    } catch {
      return [];
    }
  }

  /** Drops the backlog's synced pages from the page cache. Without GNU dd, the reads stay warm. */
  async #evictBacklog(): Promise<void> {
    const segments = this.#files().filter((path) => /backlog-.*\.log$/.test(path));
    const script = 'for path; do dd if="$path" iflag=nocache count=0; done';
    await once(spawn('sh', ['-c', script, 'sh', ...segments], { stdio: 'ignore' }), 'exit');
  }

  #sample(): void {
    const sizeOf = (path: string): number => statSync(path, { throwIfNoEntry: false })?.size ?? 0;
    this.#samples.diskMib.push(this.#files().reduce((sum, path) => sum + sizeOf(path), 0) / MIB);
    this.#samples.memoryMib.push(process.memoryUsage.rss() / MIB);
  }

  async #check(durationMs: number): Promise<void> {
    const cluster = this.#cluster;
    const done = this.#done;
    await until(
      'all jobs were handled, and all steady records were consumed',
      () =>
        this.#waitingJobs.size === 0 &&
        [this.#consumed, done.records].every((count) => count === done.jobs * RECORDS_PER_TICK),
      FINISH_LIMIT_MS,
    );
    await until('all records are committed', () => isAllCommitted(cluster), FINISH_LIMIT_MS);
    for (const [topic, records] of Object.entries({ steady: done.records, bulk: done.bulkRecords }))
      if (!(await replicasEqual(cluster, topic, records)))
        this.#report(`The replicas of ${topic} do not all have its ${records} records.`);
    if (durationMs < MIN_LEVELING_MS) return;
    // Even work that was starved finishes once, after the end of the run.
    for (const [name, count] of Object.entries(done))
      if (count < 2) this.#report(`The count of ${name} is only ${count}.`);
    for (const name of ['diskMib', 'memoryMib'] as const) {
      const [, middle, last] = thirdsOf(this.#samples[name]);
      if (last > MAX_GROWTH[name] * middle) this.#report(`${name} has grown from ${middle} to ${last}.`);
    }
  }
}

/** The median of each third of the samples. */
function thirdsOf(samples: readonly number[]): number[] {
  return [0, 1, 2].map((third) => {
    const part = samples.slice((third * samples.length) / 3, ((third + 1) * samples.length) / 3);
    return Math.round(part.sort((one, other) => one - other)[part.length >> 1] ?? 0);
  });
}
