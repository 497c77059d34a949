import type { Acks, Producer } from '../../src/index.ts';
import { batchLoad, type Load } from '../workload/load.ts';
import { BenchCluster, type ClusterSetting } from './bench-cluster.ts';
import { cpuMinus, cpuMsOf, ownCpuMs } from './machine.ts';
import type { RoundResult, Scenario } from './scenario.ts';

export interface LoadSetting extends ClusterSetting {
  readonly acks?: Acks;
  readonly load?: Load;
}

/** A cluster under load from the main thread, through the public API. */
export class ClusterScenario implements Scenario {
  protected bench!: BenchCluster;
  protected producer!: Producer;
  readonly #setting: LoadSetting;

  constructor(setting: LoadSetting) {
    this.#setting = setting;
  }

  async start(): Promise<void> {
    const { acks = 'all', load: _, ...setting } = this.#setting;
    this.bench = await BenchCluster.start(setting);
    this.producer = this.bench.cluster.producer({ acks });
  }

  get bytesPerRecord(): number {
    return this.bench.bytesPerRecord;
  }

  /** The main thread counts as the client, and all other threads as the brokers. */
  async round(durationMs: number): Promise<RoundResult> {
    const [allMs, threadMs] = [ownCpuMs(), cpuMsOf('thread-self')];
    const result = await this.run(this.#setting.load ?? batchLoad, durationMs);
    const clientMs = cpuMinus(cpuMsOf('thread-self'), threadMs);
    return { ...result, cpu: { clientMs, brokersMs: cpuMinus(ownCpuMs() - allMs, clientMs) } };
  }

  afterRound(): Promise<void> {
    return this.bench.replaceTopicIfLarge();
  }

  verify(): Promise<void> {
    return this.bench.replaceTopic();
  }

  async close(): Promise<void> {
    await this.bench?.close();
  }

  async run(load: Load, durationMs: number): Promise<RoundResult> {
    const { bench } = this;
    const newLags = bench.watchLags();
    const result = await load(this.producer, bench.topic, durationMs, bench.maxRecords);
    bench.count(result);
    return { ...result, lagsMs: newLags() };
  }
}
