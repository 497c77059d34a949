// Injects random faults, chosen by a seed, and repairs everything at the end.
import type { Cluster } from '../../src/index.ts';
import { sleep } from '../threads/fixtures.ts';
import { type Fault, type FaultPlan, faultsOf, type Undo, unthrottle } from './faults.ts';

/** The nemesis does not wait longer for a fault or its repair. */
const FAULT_LIMIT_MS = 10_000;
/** The cluster must recover within this time after the last fault. */
const HEAL_LIMIT_MS = 60_000;
const HEAL_POLL_INTERVAL_MS = 20;

export interface NemesisPlan extends FaultPlan {
  readonly sessionMs: number;
  /** How many brokers may have a fault at once. */
  readonly faultyMax: number;
}

export class Nemesis {
  /** The number of faults by name. */
  readonly counts: Record<string, number> = {};
  /** One line for each fault and repair, with its time. */
  readonly story: string[] = [];
  readonly #cluster: Cluster;
  readonly #plan: NemesisPlan;
  readonly #random: (below: number) => number;
  readonly #startedMs = performance.now();
  readonly #faults: readonly Fault[];
  /** Maps each broker to its present fault, and how to end it. */
  readonly #faulty = new Map<number, { readonly name: string; readonly undo: Undo }>();

  constructor(
    cluster: Cluster,
    plan: NemesisPlan,
    random: (below: number) => number,
    moreFaults: readonly Fault[] = [],
  ) {
    this.#cluster = cluster;
    this.#plan = plan;
    this.#random = random;
    this.#faults = [...faultsOf(cluster, plan, random), ...moreFaults];
  }

  async run(runMs: number): Promise<void> {
    const untilMs = performance.now() + runMs;
    while (performance.now() < untilMs) {
      const broker = 1 + this.#random(this.#plan.brokers);
      if (this.#faulty.has(broker)) await this.#end(broker);
      else if (this.#faulty.size < this.#plan.faultyMax) await this.#begin(broker);
      // Sometimes long enough for a session to end.
      const longMs = this.#plan.sessionMs * 2;
      await sleep(this.#random(16) === 0 ? this.#plan.sessionMs + this.#random(longMs) : this.#random(100));
    }
  }

  /**
   * Ends all faults. Resolves to undefined when the cluster has recovered, or to the reason why it has not.
   */
  async heal(): Promise<string | undefined> {
    for (const broker of [...this.#faulty.keys()]) await this.#end(broker);
    await this.#within('remove throttles', () => unthrottle(this.#cluster));
    const untilMs = performance.now() + HEAL_LIMIT_MS;
    for (let trouble = this.#trouble(); trouble !== undefined; trouble = this.#trouble()) {
      if (performance.now() > untilMs)
        return `${trouble} ${HEAL_LIMIT_MS} ms after the last fault: ${this.#describe()}`;
      // An earlier start may have failed because other brokers hung.
      for (const { id, state } of this.#cluster.status().brokers)
        if (['closed', 'failed', 'offline'].includes(state))
          await this.#within(`restart ${id}`, () => this.#cluster.faults.restart(id));
      await sleep(HEAL_POLL_INTERVAL_MS);
    }
    this.#log('the cluster has recovered');
    return undefined;
  }

  async #begin(broker: number): Promise<void> {
    const { losesAll } = this.#plan;
    const isQuiet = this.#faulty.size === 0 && this.#trouble() === undefined;
    const possible = this.#faults.filter(({ isLossy }) => !isLossy || isQuiet);
    let drawn = this.#random(possible.reduce((sum, { weight }) => sum + weight, 0));
    const fault = possible.find(({ weight }) => {
      drawn -= weight;
      return drawn < 0;
    }) as Fault;
    this.counts[fault.name] = (this.counts[fault.name] ?? 0) + 1;
    const label = `${fault.name} ${broker}`;
    let undo: Undo | undefined;
    await this.#within(label, async () => {
      undo = await fault.begin(broker);
    });
    if (undo !== undefined) this.#faulty.set(broker, { name: fault.name, undo });
    // A broker that lost its records copies them back before the next fault.
    if (fault.isLossy && undo === undefined) await this.#untilRecovered();
    else if (fault.isLossy && losesAll) {
      await sleep(this.#random(this.#plan.sessionMs));
      await this.#end(broker);
      await this.#untilRecovered();
    }
  }

  async #end(broker: number): Promise<void> {
    const fault = this.#faulty.get(broker);
    if (fault === undefined) return;
    this.#faulty.delete(broker);
    await this.#within(`end ${fault.name} ${broker}`, fault.undo);
  }

  async #untilRecovered(): Promise<void> {
    const untilMs = performance.now() + HEAL_LIMIT_MS;
    while (this.#trouble() !== undefined && performance.now() < untilMs) await sleep(HEAL_POLL_INTERVAL_MS);
  }

  async #within(label: string, act: () => Promise<void>): Promise<void> {
    this.#log(label);
    const acted = act().catch((error: Error) => this.#log(`${label} failed: ${error.message}`));
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<void>((resolve) => {
      timer = setTimeout(() => {
        this.#log(`${label} takes longer than ${FAULT_LIMIT_MS} ms`);
        resolve();
      }, FAULT_LIMIT_MS);
    });
    await Promise.race([acted, late]);
    clearTimeout(timer);
  }

  /** The first broker that is not running, or partition with a replica out of sync. */
  #trouble(): string | undefined {
    const { brokers, topics } = this.#cluster.status();
    const down = brokers.find(({ state }) => state !== 'running');
    if (down !== undefined) return `broker ${down.id} is ${down.state}`;
    for (const { id, isr, replicas, leader } of topics.flatMap(({ partitions }) => partitions))
      if (leader === -1 || isr.length < replicas.length)
        return `partition ${id} has the ISR ${isr.join(', ')}`;
    return undefined;
  }

  #describe(): string {
    const { brokers, topics, quorum } = this.#cluster.status();
    return JSON.stringify({ quorum, brokers, topics });
  }

  #log(line: string): void {
    const seconds = (performance.now() - this.#startedMs) / 1_000;
    this.story.push(`${seconds.toFixed(3).padStart(8)} s  ${line}`);
  }
}
