// The disks from which all cases start, and what the cluster had when it left them.
import * as assert from 'uvu/assert';
import {
  CHECKPOINT_INTERVAL_MS,
  MIN_SEGMENT_BYTES,
  SYNC_INTERVAL_MS,
} from '../../../src/engine/common/limits.ts';
import type { PartitionStatus } from '../../../src/engine/common/status-types.ts';
import type { Cluster, ClusterOptions } from '../../../src/index.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import { nowMs, type Simulation, simulate, sleep } from '../scenarios/fixtures.ts';
import { type Contents, contentsOf, type View, viewsOf } from './contents.ts';
import { writeMetadataSnapshot } from './metadata-snapshot.ts';
import { type Workload, Writer } from './workloads.ts';

/** Small buffers make a start cheap. */
export const HARDWARE = { ringBytes: 1 << 16, channelBytes: 1 << 17 };

/** Only the first start passes these settings. The later ones must find them in the data directory. */
const STORED_CONFIG = {
  'retention.ms': -1,
  'segment.bytes': MIN_SEGMENT_BYTES,
  'index.interval.bytes': 1_024,
  'offsets.topic.num.partitions': 1,
  'transaction.state.log.num.partitions': 1,
};

/** Maps each disk to the paths and bytes of its files. */
type Files = ReadonlyMap<number, ReadonlyMap<string, Buffer>>;

/** A cluster at one moment. */
interface Moment {
  readonly contents: Contents;
  /** Maps each topic to its only partition. */
  readonly partitions: ReadonlyMap<string, PartitionStatus>;
  readonly files: Files;
}

export interface BaseState {
  readonly brokers: number;
  readonly workloads: readonly Workload[];
  readonly stop: 'clean' | 'kill';
  readonly stoppedAtMs: number;
  readonly boot: string;
  readonly disks: ReadonlyMap<number, FaultyDisk>;
  readonly atStop: Moment;
  /** What is below the checkpointed `end` of each log. After a kill, `atStop` has a tail above that. */
  readonly atCheckpoint: Moment;
  /** The files at earlier moments, the oldest first. */
  readonly history: readonly Files[];
}

/**
 * The options of every start. Compaction runs as often as housekeeping, and retention acts in its first round, so that
 * one wait covers all of them.
 */
export function startOptions(brokers: number): ClusterOptions {
  return {
    brokers,
    logger: SILENT,
    maintenance: { intervalMs: CHECKPOINT_INTERVAL_MS, retentionGraceMs: 0 },
  };
}

/** Runs the workloads together. Returns the states of each cluster size after a kill and after a clean stop. */
export async function buildBaseStates(
  workloads: readonly Workload[],
  brokerCounts: readonly number[] = [1, 3],
): Promise<BaseState[]> {
  const states: BaseState[] = [];
  for (const brokers of brokerCounts) {
    const build = async (simulation: Simulation): Promise<void> => {
      states.push(...(await new Builder(simulation, brokers, workloads).build()));
    };
    await simulate(build, { hardware: HARDWARE });
  }
  return states;
}

class Builder {
  readonly #simulation: Simulation;
  readonly #brokers: number;
  readonly #workloads: readonly Workload[];
  readonly #history: Files[] = [];
  #cluster!: Cluster;

  constructor(simulation: Simulation, brokers: number, workloads: readonly Workload[]) {
    this.#simulation = simulation;
    this.#brokers = brokers;
    this.#workloads = workloads;
  }

  async build(): Promise<BaseState[]> {
    await this.#runEpoch(0);
    const { image } = this.#cluster.coordinator;
    await this.#stop();
    await writeMetadataSnapshot(this.#simulation, this.#brokers, image);
    await this.#runEpoch(1);
    await this.#stop();
    const writer = await this.#runEpoch(2);
    for (const workload of this.#workloads) await workload.verify?.(this.#cluster);
    const views = await viewsOf(this.#cluster);
    const atCheckpoint = await this.#observe(views);
    for (const { epoch } of atCheckpoint.partitions.values())
      assert.ok(epoch >= 2, 'each start begins a leader epoch');

    await writer.addAcls(2);
    for (const workload of this.#workloads) await workload.writeTail?.(writer);
    const atKill = await this.#observe(views);
    assert.equal(brokerFilesOf(atKill), brokerFilesOf(atCheckpoint), 'no checkpoint covers the tail');
    const killed = this.#baseState('kill', atKill, atCheckpoint);
    await this.#stop();
    const atStop = { ...atKill, files: this.#files() };
    return [killed, this.#baseState('clean', atStop, atStop)];
  }

  /** Starts the cluster, writes, and waits until all of that is synced, compacted and checkpointed. */
  async #runEpoch(epoch: number): Promise<Writer> {
    const config = epoch === 0 ? STORED_CONFIG : undefined;
    this.#cluster = await this.#simulation.start({ ...startOptions(this.#brokers), config });
    this.#history.push(this.#files());
    const writer = new Writer(this.#cluster, this.#simulation.strand.clock, epoch);
    for (const workload of this.#workloads) await workload.write(writer, epoch);
    await writer.addAcls(1);
    await sleep(SYNC_INTERVAL_MS + 2 * CHECKPOINT_INTERVAL_MS);
    this.#history.push(this.#files());
    return writer;
  }

  async #stop(): Promise<void> {
    await this.#cluster.close();
    this.#history.push(this.#files());
  }

  #files(): Files {
    return new Map([...this.#simulation.host.storage.killed()].map(([id, disk]) => [id, disk.snapshot()]));
  }

  async #observe(views: readonly View[]): Promise<Moment> {
    const contents = await contentsOf(this.#cluster, views);
    const partitions = new Map(
      this.#cluster.status().topics.map((topic) => [topic.name, topic.partitions[0]]),
    );
    return { contents, partitions, files: this.#files() };
  }

  #baseState(stop: BaseState['stop'], atStop: Moment, atCheckpoint: Moment): BaseState {
    const disks = this.#simulation.host.storage.killed();
    const history = [...this.#history];
    return {
      brokers: this.#brokers,
      workloads: this.#workloads,
      stop,
      boot: this.#simulation.host.storage.boot,
      stoppedAtMs: nowMs(),
      disks,
      atStop,
      atCheckpoint,
      history,
    };
  }
}

/** The files outside the directories of logs, which include the checkpoints. */
function brokerFilesOf({ files }: Moment): string[] {
  const all = [...files.values()].flatMap((ofDisk) => [...ofDisk]);
  return all
    .filter(([path]) => !path.includes('/'))
    .map(([path, bytes]) => `${path}: ${bytes}`)
    .sort();
}
