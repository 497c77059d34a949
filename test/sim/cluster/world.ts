// The simulated cluster: its process, brokers, disks and clients.
import { MessageServer } from '../../../src/cluster/broker/message-server.ts';
import { topicConfig, topicDefaults } from '../../../src/engine/common/config.ts';
import { Coordinator, type CoordinatorOptions } from '../../../src/engine/coordinator/coordinator.ts';
import type { ClusterEnvironment } from '../../../src/engine/coordinator/environment.ts';
import type { MetadataPartition } from '../../../src/engine/core/metadata/image.ts';
import type { Replica } from '../../../src/engine/core/replication/replica.ts';
import { MemoryDisk } from '../../../src/engine/log/files/memory-disk.ts';
import { systemPlatform } from '../../../src/engine/platform/system.ts';
import { pause } from '../../../src/engine/platform/timers.ts';
import type { MaintenanceSettings } from '../../../src/engine/shared/control-messages.ts';
import type { FaultyDisk } from '../../engine/log/files/faulty-disk.ts';
import type { Dice } from '../dice.ts';
import type { Scheduler } from '../scheduler.ts';
import type { Violation } from '../world.ts';
import { giveArena, takeArena } from './arena-pool.ts';
import { Canon } from './canon.ts';
import { allCheckers } from './checkers/index.ts';
import { describePartition, describeReplica } from './describe.ts';
import { type BrokerView, type Observer, TOPIC, type WorldView } from './observer.ts';
import type { Plan } from './plan.ts';
import { SimDirectory } from './sim-directory.ts';
import { Line, SimPort } from './sim-port.ts';
import { SimProcess, uuidOf } from './sim-process.ts';
import { SimThread, type ThreadWorld } from './sim-thread.ts';
import { type End, Storage, type StorageUsers } from './storage.ts';
import { Strand } from './strand.ts';
import { StrandDisk } from './strand-disk.ts';

const RESTART_AFTER_MS = 300;
const START_MS = [1, 30] as const;

export interface WorldOptions {
  /** Whether the checkers run. They assume that nothing committed is ever lost. Default: true. */
  readonly isChecked?: boolean;
  readonly maintenance?: Partial<MaintenanceSettings>;
  readonly topicCreation?: CoordinatorOptions['topicCreation'];
  /** The disks that another world has left. */
  readonly disks?: ReadonlyMap<number, FaultyDisk>;
}

export class World implements WorldView, StorageUsers {
  readonly plan: Plan;
  readonly scheduler: Scheduler;
  readonly canon = new Canon();
  violation: Violation | undefined;
  isInspecting = false;
  readonly #dice: Dice;
  readonly #checkers: readonly Observer[];
  readonly #options: WorldOptions;
  readonly storage: Storage;
  /** Maps each broker to its present thread. */
  readonly threads = new Map<number, SimThread>();
  readonly #incarnations = new Map<SimThread, number>();
  readonly #seenDead = new WeakSet<SimThread>();
  readonly #dirty = new Set<SimThread>();
  readonly #known = new Map<number, MetadataPartition>();
  /** The replicas that have lost their records through a fault, as "broker partition". */
  readonly #excused = new Set<string>();
  readonly #attachers: ((coordinator: Coordinator) => void)[] = [];
  readonly #described = new WeakMap<Replica, string>();
  readonly #bursts: (() => void)[] = [];
  readonly #watchers: (() => void)[] = [];
  #process: SimProcess | undefined;
  #isMainDirty = false;
  #uuids = 0;
  #depth = 0;

  constructor(plan: Plan, dice: Dice, scheduler: Scheduler, options: WorldOptions = {}) {
    this.plan = plan;
    this.#dice = dice.fork();
    this.scheduler = scheduler;
    this.storage = new Storage(plan, this.#dice, scheduler, this, options.disks);
    this.#checkers = options.isChecked === false ? [] : allCheckers(this);
    this.#options = options;
    // The ids on those disks must not come again.
    if (options.disks !== undefined) this.#uuids = 1 << 20;
    scheduler.between = () => this.#poll();
    scheduler.stuck = (message) => this.violate('No endless loop', message);
  }

  get nowMs(): number {
    return this.scheduler.nowMs;
  }

  get ids(): number[] {
    return this.storage.ids;
  }

  /** Undefined while the cluster is down or starting. */
  get coordinator(): Coordinator | undefined {
    return this.#process?.coordinator;
  }

  get main(): Strand | undefined {
    return this.#process?.main;
  }

  violate(invariant: string, detail: string): void {
    if (this.violation !== undefined) return;
    this.violation = { invariant, detail, atMs: this.nowMs };
    this.scheduler.note(`VIOLATED: ${invariant}: ${detail}`);
    this.scheduler.stop();
  }

  brokers(): BrokerView[] {
    return [...this.threads.values()].flatMap((thread) => {
      const { broker, id } = thread;
      const incarnation = this.#incarnations.get(thread) as number;
      return broker === undefined || thread.isDead ? [] : [{ id, incarnation, broker }];
    });
  }

  partitions(): readonly MetadataPartition[] {
    return (this.coordinator?.knownTopic(TOPIC)?.partitions ?? []) as MetadataPartition[];
  }

  mayFail(broker: number, partition: number): boolean {
    return this.#excused.has(`${broker} ${partition}`);
  }

  /** The checkers, for clients to report their responses. */
  get observers(): readonly Observer[] {
    return this.#checkers;
  }

  /** Calls `attach` whenever the cluster has started. */
  onUp(attach: (coordinator: Coordinator) => void): void {
    this.#attachers.push(attach);
  }

  /** Calls `burst` while a thread is within a disk call. */
  onMeanwhile(burst: () => void): void {
    this.#bursts.push(burst);
  }

  /** Calls `watch` between two events. */
  onPoll(watch: () => void): void {
    this.#watchers.push(watch);
  }

  // The process.

  boot(): void {
    if (this.#process !== undefined) return;
    const main = new Strand(
      'main',
      this.scheduler,
      () => {
        this.#isMainDirty = true;
      },
      (error) => this.#broken('the main thread', error),
    );
    const process = new SimProcess(main, takeArena());
    this.#process = process;
    main.run(() => {
      this.#start(process).catch((error: unknown) => {
        if (main.isDead) return;
        this.scheduler.note(`the start has failed: ${(error as Error).message}`);
        this.endProcess('kill');
      });
    });
  }

  async #start(process: SimProcess): Promise<void> {
    const { plan } = this;
    const directory = await this.storage.openDirectory(process.main);
    const coordinator = await Coordinator.start({
      durability: plan.durability,
      directory,
      brokers: plan.brokers,
      controllers: undefined,
      config: topicConfig(
        { 'min.insync.replicas': Math.min(2, plan.brokers) },
        topicDefaults(plan.durability),
      ),
      sessionMs: plan.sessionMs,
      maintenance: this.#options.maintenance,
      topicCreation: this.#options.topicCreation,
      environment: this.#environment(process),
    });
    if (process.main.isDead) return;
    process.coordinator = coordinator;
    this.scheduler.note('the cluster is up');
    while (!coordinator.topics.has(TOPIC)) {
      // A failed creation may have left the topic in the metadata.
      if (coordinator.knownTopic(TOPIC) !== undefined)
        await coordinator.topicChanges.delete(TOPIC).catch(() => undefined);
      const made = coordinator.topicChanges.create(TOPIC, {
        partitions: plan.partitions,
        replicationFactor: plan.replicas,
        config: {
          'segment.bytes': plan.segmentBytes,
          'retention.ms': -1,
          'replica.lag.time.max.ms': plan.lagMs,
          'retention.bytes': -1,
        },
      });
      await made.catch((error: Error) => this.scheduler.note(`the topic was not created: ${error.message}`));
      if (process.main.isDead) return;
      await pause(process.main.clock, RESTART_AFTER_MS);
    }
    if (process.main.isDead) return;
    for (const attach of this.#attachers) attach(coordinator);
  }

  /** Ends all threads at once. The process restarts after some time. */
  endProcess(end: End): void {
    const process = this.#process;
    if (process === undefined) return;
    this.#process = undefined;
    process.main.isDead = true;
    for (const thread of this.threads.values()) thread.strand.isDead = true;
    for (const checker of this.#checkers) checker.processEnded?.();
    this.threads.clear();
    this.#dirty.clear();
    this.storage.endProcess(end);
    giveArena(process.arena);
    this.scheduler.schedule(
      RESTART_AFTER_MS,
      'fault',
      () => 'the process restarts',
      () => this.boot(),
    );
  }

  #environment(process: SimProcess): ClusterEnvironment {
    const { plan, scheduler } = this;
    const dice = this.#dice.fork();
    const threadWorld: ThreadWorld = {
      plan,
      dice: dice.fork(),
      main: process.main,
      newStrand: (thread) => this.#newStrand(thread),
      newLine: (name) => new Line(scheduler, dice.fork(), plan.portMs, () => name),
      environmentOf: (thread) => ({
        clock: thread.strand.clock,
        newUuid: () => this.#newUuid(),
        openDisk: (root) =>
          root === undefined
            ? new StrandDisk(new MemoryDisk(), thread.strand, this.storage)
            : this.storage.diskOf(thread.id, thread.strand),
        openMetadata: () => SimDirectory.open(this, thread.strand, threadWorld.newLine),
        // The module is imported statically, because the time that an import takes would change the schedule.
        loadExtension: async (...args) => new MessageServer(...args),
      }),
    };
    return {
      ...systemPlatform,
      clock: process.main.clock,
      sizes: {
        tailRingBytes: plan.ringBytes,
        requestChannelBytes: plan.channelBytes,
        responseChannelBytes: plan.channelBytes,
      },
      random: () => dice.fraction(),
      newUuid: () => this.#newUuid(),
      newArena: () => process.arena,
      connect: () => SimPort.pair(scheduler, dice, plan.portMs),
      diskSpaceAt: (path) => ({ disk: path, freeBytes: Number.POSITIVE_INFINITY }),
      startThread: (data) => {
        const thread = new SimThread(threadWorld, data, dice.between(...START_MS));
        this.threads.set(data.id, thread);
        this.#incarnations.set(thread, this.#incarnations.size + 1);
        return thread;
      },
    };
  }

  #newStrand(thread: SimThread): Strand {
    return new Strand(
      `broker ${thread.id}`,
      this.scheduler,
      () => this.#dirty.add(thread),
      (error) => this.#broken(`broker ${thread.id}`, error),
    );
  }

  #newUuid(): string {
    this.#uuids += 1;
    return uuidOf(this.#uuids);
  }

  #broken(who: string, error: unknown): void {
    const message = error instanceof Error ? (error.stack ?? error.message) : String(error);
    this.violate('The product has no uncaught errors and failed assertions', `${who}: ${message}`);
  }

  /** Reports an unhandled rejection in the product. */
  readonly unhandled = (error: unknown): void => this.#broken('an unknown thread', error);

  // Threads.

  /** Lets other threads run while this one is within a disk call. */
  runOthers(strand: Strand): void {
    if (this.#depth > 0 || !this.#dice.percent(this.plan.meanwhilePercent)) return;
    this.#depth += 1;
    for (const burst of this.#bursts) if (this.#dice.percent(30)) burst();
    for (const thread of this.threads.values())
      if (thread.strand !== strand && this.#dice.percent(50)) thread.iterateMeanwhile();
    this.#depth -= 1;
  }

  threadOf(strand: Strand): SimThread | undefined {
    for (const thread of this.threads.values()) if (thread.strand === strand) return thread;
    return undefined;
  }

  // Faults.

  /** Whether a broker may lose its records now without breaking a promise. */
  mayLose(id: number): boolean {
    // While the coordinator is blocked, the request of a leader for a smaller ISR may be waiting unseen.
    if (this.coordinator === undefined || this.main?.isStill !== false) return false;
    return this.partitions().every((partition) =>
      partition.isr.some((other) => other !== id && !this.mayFail(other, partition.id)),
    );
  }

  excuse(id: number): void {
    for (const { id: partition } of this.partitions()) this.#excused.add(`${id} ${partition}`);
  }

  heal(): void {
    this.storage.healAll();
    this.#process?.main.resume();
    for (const thread of this.threads.values()) thread.strand.resume();
    this.coordinator?.brokers.heal();
    for (const id of this.ids) {
      if (this.coordinator?.brokers.find(id) !== undefined) this.coordinator.brokers.resume(id);
    }
  }

  /** Releases the memory for the next cluster. */
  close(): void {
    const process = this.#process;
    if (process === undefined) return;
    process.main.isDead = true;
    for (const thread of this.threads.values()) thread.strand.isDead = true;
    giveArena(process.arena);
  }

  /** Runs the expensive checks, when nothing happens any more. */
  checkEnd(): void {
    this.#whileInspecting(() => {
      for (const checker of this.#checkers) checker.ended?.();
    });
  }

  #whileInspecting(inspect: () => void): void {
    this.isInspecting = true;
    try {
      inspect();
    } catch (error) {
      this.violate('The logs of all replicas can be read', (error as Error).message);
    }
    this.isInspecting = false;
  }

  // Between two events.

  #poll(): void {
    this.#whileInspecting(() => this.#checkAll());
    for (const watch of this.#watchers) watch();
    this.#process?.main.poll();
    for (const thread of this.threads.values()) {
      // With durability memory its records are lost.
      if (thread.isDead && this.plan.durability === 'memory' && !this.#seenDead.has(thread))
        this.excuse(thread.id);
      if (thread.isDead) this.#seenDead.add(thread);
      thread.poll();
    }
  }

  #checkAll(): void {
    const views = [...this.#dirty].flatMap((thread) => this.#viewOf(thread) ?? []);
    this.#dirty.clear();
    for (const view of views) for (const checker of this.#checkers) checker.moved?.(view);
    for (const view of views) this.#checkBroker(view);
    if (this.#isMainDirty) this.#checkMetadata();
  }

  #viewOf(thread: SimThread): BrokerView | undefined {
    const { broker, id } = thread;
    return broker && { id, broker, incarnation: this.#incarnations.get(thread) as number };
  }

  #checkBroker(view: BrokerView): void {
    if (this.scheduler.isTraced) this.#trace(view);
    if (this.threads.get(view.id)?.broker === view.broker && this.threads.get(view.id)?.isDead === false)
      for (const checker of this.#checkers) checker.stepped?.(view);
    // A broker that died in this step may have published a new HWM before.
    for (const replica of view.broker.replicas) {
      if (replica?.isLeader === true && replica.info.topic === TOPIC) this.canon.adopt(replica);
    }
  }

  /** Adds changed replicas to the trace. */
  #trace(view: BrokerView): void {
    for (const replica of view.broker.replicas) {
      const line = replica && describeReplica(view, replica);
      if (replica === undefined || line === undefined || this.#described.get(replica) === line) continue;
      this.#described.set(replica, line);
      this.scheduler.note(line);
    }
  }

  #checkMetadata(): void {
    this.#isMainDirty = false;
    for (const partition of this.partitions()) {
      const before = this.#known.get(partition.id);
      if (before?.partitionEpoch === partition.partitionEpoch && before.epoch === partition.epoch) continue;
      this.#known.set(partition.id, partition);
      this.scheduler.mix(partition.partitionEpoch * 64 + partition.leader);
      if (this.scheduler.isTraced) this.scheduler.note(describePartition(partition));
      for (const checker of this.#checkers) checker.changed?.(partition, before);
      for (const id of partition.replicas)
        if (!partition.isr.includes(id)) this.#excused.delete(`${id} ${partition.id}`);
    }
  }
}
