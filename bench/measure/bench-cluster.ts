import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { REMOVED_SUFFIX } from '../../src/engine/log/files/file-names.ts';
import { bucketEnd } from '../../src/engine/shared/metrics.ts';
import { Cluster, type ClusterOptions, type PartitionStatus } from '../../src/index.ts';
import { maxRoundBytes, newDirectory, removeDirectory } from './machine.ts';
import { check, RECORD_BYTES, type RoundResult } from './scenario.ts';
import { replicasEqual } from './verify.ts';

export interface ClusterSetting extends Pick<ClusterOptions, 'durability' | 'config' | 'listen'> {
  readonly brokers: number;
  readonly recordBytes?: number;
  /** One broker leads all partitions. Otherwise the leaders are spread, as by default. */
  readonly hasOneLeader?: true;
  /** The check cannot tell the records apart, because they have no numbers or retention drops them. */
  readonly isOnlyCounted?: boolean;
}

export type Counts = Pick<RoundResult, 'records' | 'failed'>;

/**
 * Logs about as large as the rings of the limit scenarios. They soon reuse their memory, whose first write costs more
 * than all other work on its records.
 */
export const SMALL_LOGS = { 'retention.bytes': 2 << 20, 'segment.bytes': 1 << 19 };

export const PARTITIONS = 3;
/** Between rounds, a topic whose replicas hold more than this is checked and replaced. */
export const MAX_KEPT_BYTES = 128 << 20;
/** What a log stores with each value. */
export const RECORD_OVERHEAD_BYTES = 10;
const REMOVAL_LIMIT_MS = 60_000;

/**
 * A cluster with the settings that users get, and a topic with a replica on each broker. By default a topic keeps its
 * records for a week, so the disk is bounded by replacing the topic, and not by a shorter retention.
 */
export class BenchCluster {
  readonly cluster: Cluster;
  /** How many records a round may write. */
  readonly maxRecords: number;
  /** The disk space that a record keeps on all replicas together. */
  readonly bytesPerRecord: number;
  readonly #dataDir: string | undefined;
  readonly #setting: ClusterSetting;
  #topics = 0;
  #acknowledged = 0;
  #failed = 0;

  private constructor(cluster: Cluster, setting: ClusterSetting, dataDir: string | undefined) {
    const { brokers, recordBytes = RECORD_BYTES, config } = setting;
    this.cluster = cluster;
    this.#dataDir = dataDir;
    this.#setting = setting;
    this.bytesPerRecord =
      config?.['retention.bytes'] === undefined ? brokers * (recordBytes + RECORD_OVERHEAD_BYTES) : 0;
    this.maxRecords = Math.min(Number.MAX_SAFE_INTEGER, maxRoundBytes() / this.bytesPerRecord);
  }

  static async start(setting: ClusterSetting): Promise<BenchCluster> {
    const { recordBytes: _bytes, hasOneLeader: _leader, isOnlyCounted: _counted, ...options } = setting;
    const dataDir = setting.durability === 'memory' ? undefined : newDirectory();
    const cluster = await Cluster.start({ ...options, ...(dataDir !== undefined && { dataDir }) });
    const started = new BenchCluster(cluster, setting, dataDir);
    await started.#createTopic();
    return started;
  }

  get topic(): string {
    return `bench-${this.#topics}`;
  }

  get partitions(): readonly PartitionStatus[] {
    return this.cluster.status().topics.find(({ name }) => name === this.topic)?.partitions ?? [];
  }

  count({ records, failed }: Counts): void {
    this.#acknowledged += records;
    this.#failed += failed;
  }

  /**
   * Returns a function that gives the replication lags of the batches that were committed since its last call. One
   * broker has none.
   */
  watchLags(): () => number[] {
    let before = this.cluster.lagHistograms();
    if (before.length === 1) return () => [];
    return () => {
      const now = this.cluster.lagHistograms();
      const lagsMs: number[] = [];
      for (const [broker, { hwm }] of now.entries())
        for (let bucket = 0; bucket < hwm.length; bucket++)
          for (let count = before[broker].hwm[bucket]; count < hwm[bucket]; count++)
            lagsMs.push(bucketEnd(bucket) / 1000);
      before = now;
      return lagsMs;
    };
  }

  async replaceTopicIfLarge(): Promise<void> {
    if (this.#acknowledged * this.bytesPerRecord > MAX_KEPT_BYTES) await this.replaceTopic();
  }

  /** Checks the topic, and replaces it with an empty one. */
  async replaceTopic(): Promise<void> {
    // A record whose send has failed may be committed all the same.
    const committed = this.partitions.reduce((sum, { hwm }) => sum + hwm, 0);
    const sent = this.#acknowledged + this.#failed;
    const expected = Math.max(this.#acknowledged, Math.min(committed, sent));
    check(
      await replicasEqual(this.cluster, this.topic, expected, this.#setting.isOnlyCounted ? undefined : sent),
      'the logs do not hold what was acknowledged',
    );
    await this.cluster.admin.deleteTopic(this.topic);
    this.#topics++;
    this.#acknowledged = 0;
    this.#failed = 0;
    await this.#createTopic();
    // Brokers remove files in the background, which would take the disk from the next round.
    const endMs = performance.now() + REMOVAL_LIMIT_MS;
    while (this.#isRemoving() && performance.now() < endMs) await sleep(20);
  }

  async close(): Promise<void> {
    await this.cluster.close();
    if (this.#dataDir !== undefined) removeDirectory(this.#dataDir);
  }

  #isRemoving(): boolean {
    const dataDir = this.#dataDir;
    if (dataDir === undefined) return false;
    return readdirSync(dataDir)
      .filter((name) => name.startsWith('broker-'))
      .some((broker) => readdirSync(join(dataDir, broker)).some((name) => name.endsWith(REMOVED_SUFFIX)));
  }

  #createTopic(): Promise<void> {
    const ids = this.cluster.status().brokers.map(({ id }) => id);
    const assignments = Array.from({ length: PARTITIONS }, (_, partition) =>
      ids.map((_id, replica) => ids[((this.#setting.hasOneLeader ? 0 : partition) + replica) % ids.length]),
    );
    return this.cluster.admin.createTopic(this.topic, { assignments });
  }
}
