// Starts and ends the cluster's process, and tells the ledgers what each end may have cost.
import { READ_RETRY_MS } from '../../../src/engine/common/limits.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { Cluster } from '../../../src/index.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import { SILENT } from '../../queue/api-fixtures.ts';
import type { Host } from '../cluster/host.ts';
import type { End } from '../cluster/storage.ts';
import type { Dice } from '../dice.ts';
import type { Simulation } from '../scenarios/fixtures.ts';
import { type Copy, copiesOn } from './copies.ts';
import { Ledger } from './ledger.ts';
import { BrokenPromise } from './promises.ts';

const MAINTENANCE = { intervalMs: 500, scrubIntervalMs: 3_000 };
const MAX_POLL_MS = 1_000;
/** A repair waits for unreadable bytes, and a second one may find more of them only afterwards. */
const MAX_WAIT_MS = 30_000 + 2 * READ_RETRY_MS;
/** A setting that only cluster.json holds, with values that delete nothing. */
const SETTING = 'retention.ms';
const FIRST_VALUE = 1e12;

export interface Plan {
  readonly brokers: readonly number[];
  readonly durability: 'os' | 'fsync';
  readonly hasBootId: boolean;
  readonly topics: readonly string[];
}

export class Machine {
  readonly plan: Plan;
  readonly host: Host;
  readonly ledgers: readonly Ledger[];
  /** The last cluster that has started. */
  cluster!: Cluster;
  isUp = false;
  /** Every start but the first must find these. */
  topics: readonly string[];
  /** Whether a checkpoint may lack the present boot id. */
  isBootUnknown = false;
  /** The number of times that the process has ended. */
  ends = 0;
  readonly #simulation: Simulation;
  readonly #dice: Dice;
  /** The setting has the value of the last complete start, or that of a later attempt. */
  readonly #setting = { least: FIRST_VALUE, most: FIRST_VALUE };

  constructor(simulation: Simulation, plan: Plan, dice: Dice) {
    this.#simulation = simulation;
    this.#dice = dice;
    this.plan = plan;
    this.topics = plan.topics;
    this.host = simulation.host;
    this.ledgers = plan.topics.map((topic) => new Ledger(topic));
  }

  note(line: string): void {
    this.host.scheduler.note(`> ${line}`);
  }

  diskOf(broker: number): FaultyDisk {
    return this.host.storage.disks.get(broker) as FaultyDisk;
  }

  copiesOf(topic: string, brokers = this.plan.brokers): Copy[] {
    return brokers.flatMap((broker) => copiesOn(this.diskOf(broker), broker, topic));
  }

  /** The replicas on the running brokers. */
  replicasOf(topic: string): Replica[] {
    const threads = [...this.host.threads.values()].filter(({ isDead }) => !isDead);
    return threads.flatMap(
      ({ broker }) => broker?.replicas.find((replica) => replica?.info.topic === topic) ?? [],
    );
  }

  leaderOf(topic: string): Replica | undefined {
    return this.replicasOf(topic).find(({ isLeader }) => isLeader);
  }

  /** Never resolves if the process ends meanwhile, like the calls of its cluster. */
  pause(durationMs: number): Promise<void> {
    const { main } = this.host;
    return main === undefined ? new Promise(() => undefined) : pause(main.clock, durationMs);
  }

  /** Like pause(), but independent of the process. */
  wait(durationMs: number): Promise<void> {
    return pause(this.#simulation.strand.clock, durationMs);
  }

  /** Waits until `obstacle` returns undefined. */
  async until(obstacle: () => string | undefined): Promise<void> {
    const startMs = this.host.nowMs;
    for (let found = obstacle(); found !== undefined; found = obstacle()) {
      const waitedMs = this.host.nowMs - startMs;
      if (waitedMs > MAX_WAIT_MS) throw new BrokenPromise('recovers', found);
      await this.pause(Math.min(2 + 3 * waitedMs, MAX_POLL_MS));
    }
  }

  async start(): Promise<void> {
    const { brokers, durability, hasBootId } = this.plan;
    const setting = this.#setting;
    const isChanged = this.ends === 0 || this.#dice.percent(30);
    if (isChanged) setting.most++;
    if (!hasBootId) this.host.storage.boot = `process ${this.ends}`;
    for (const ledger of this.ledgers) ledger.restarted(this.isBootUnknown || !hasBootId);
    // What is left of the last process unwinds before its memory is reused.
    await this.wait(1);
    this.note('the cluster starts');
    this.cluster = await this.#simulation.start({
      brokers: brokers.length,
      durability,
      config: isChanged ? { [SETTING]: setting.most } : undefined,
      maintenance: MAINTENANCE,
      logger: { ...SILENT, warn: (_fields, message) => this.note(`warning: ${message}`) },
      restartBrokers: false,
      ref: false,
    });
    this.isUp = true;
    this.isBootUnknown = false;
    const value = Number(this.cluster.config[SETTING].value);
    if (value < (isChanged ? setting.most : setting.least) || value > setting.most)
      throw new BrokenPromise('settings', `${SETTING} is ${value}, not ${JSON.stringify(setting)}`);
    setting.least = value;
    const missing = this.topics.find((topic) => !this.cluster.coordinator.topics.has(topic));
    if (missing !== undefined && this.ends > 0) throw new BrokenPromise('starts', `'${missing}' is gone`);
  }

  async stop(): Promise<void> {
    this.note('the cluster stops');
    await this.cluster.close();
    this.markSynced();
    this.end('kill');
  }

  markSynced(): void {
    for (const ledger of this.ledgers) ledger.synced = ledger.committed;
  }

  end(end: End): void {
    this.note(`the process ends: ${end}`);
    this.host.endProcess(end);
    this.release();
    this.ends++;
    this.isBootUnknown ||= end === 'power loss';
    if (this.plan.durability === 'fsync') this.markSynced();
    for (const ledger of this.ledgers) ledger.mayEndAt(end === 'kill' ? ledger.committed : ledger.synced);
  }

  /** The real process refers to a cluster until it is closed. With its threads dead, that changes no file. */
  release(): void {
    if (this.isUp) this.cluster.close().catch(() => undefined);
    this.isUp = false;
  }

  /** Ends the process a few steps after some operation on one of these paths, or else when the work is done. */
  async interrupt(end: End, paths: RegExp, work: () => Promise<void>): Promise<void> {
    const { storage } = this.host;
    for (const disk of storage.disks.values()) disk.lastPath = '';
    let matches = this.#dice.below(this.#dice.pick([1, 3, 12, 40]));
    let steps = this.#dice.below(this.#dice.pick([1, 4, 12]));
    await new Promise<void>((resolve, reject) => {
      const strike = (): void => {
        if (storage.onStep !== onStep) return;
        storage.onStep = undefined;
        this.end(end);
        resolve();
      };
      const onStep = (): void => {
        for (const disk of storage.disks.values()) {
          if (paths.test(disk.lastPath)) matches--;
          disk.lastPath = '';
        }
        if (matches < 0 && steps-- === 0) strike();
      };
      storage.onStep = onStep;
      work().then(strike, reject);
    });
  }
}
