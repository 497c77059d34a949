import type { Acks, Producer } from '../src/index.ts';
import { BenchCluster, type ClusterSetting } from './bench-cluster.ts';
import { batchLoad, type Load, steadyLoad } from './load.ts';
import { type RoundResult, rateOf, type Scenario } from './scenario.ts';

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

  round(durationMs: number): Promise<RoundResult> {
    return this.run(this.#setting.load ?? batchLoad, durationMs);
  }

  afterRound(): Promise<void> {
    return this.bench.replaceTopicIfLarge();
  }

  verify(): Promise<boolean> {
    return this.bench.replaceTopic();
  }

  async close(): Promise<void> {
    await this.bench?.close();
  }

  protected async run(load: Load, durationMs: number): Promise<RoundResult> {
    const { bench } = this;
    const newLags = bench.watchLags();
    const result = await load(this.producer, bench.topic, durationMs, bench.maxRecords);
    bench.count(result);
    return { ...result, lagsMs: newLags() };
  }
}

/** The records per second that the rounds of a curve offer. */
export const CURVE_LOADS = [1, 10, 100, 200, 400, 800, 1_600, 3_200, 6_400].map((load) => 1000 * load);
const WARM_UP_LOAD = 100_000;

export class CurveScenario extends ClusterScenario {
  override round(durationMs: number, index?: number): Promise<RoundResult> {
    return this.run(steadyLoad(index === undefined ? WARM_UP_LOAD : CURVE_LOADS[index]), durationMs);
  }
}

/** Offers half of the rate with which the warm-up ended to one topic, whose retention bounds the disk. */
export class SoakScenario extends ClusterScenario {
  #fullRate = 0;

  constructor() {
    super({ brokers: 3, config: { 'retention.bytes': 128 << 20 } });
  }

  override async round(durationMs: number, index?: number): Promise<RoundResult> {
    if (index !== undefined) return this.run(steadyLoad(this.#fullRate / 2), durationMs);
    const result = await super.round(durationMs);
    this.#fullRate = rateOf(result);
    return result;
  }
}
