import { TidemarkError } from '../common/errors.ts';
import {
  CONTROLLED_SHUTDOWN_TIMEOUT_MS,
  HEARTBEAT_INTERVAL_MS,
  MAX_BROKERS,
  MAX_BROKERS_PER_PROCESS,
  MIN_RESTART_FREE_BYTES,
} from '../common/limits.ts';
import { FailureDetector } from '../core/metadata/failure-detector.ts';
import type { DataDirectory } from '../data-directory/data-directory.ts';
import { mayBeRevived } from '../log/files/disk.ts';
import type { Clock } from '../platform/ports.ts';
import { Alarm, pause } from '../platform/timers.ts';
import type { BrokerAvailability } from './broker-availability.ts';
import type { BrokerHandle } from './broker-handle.ts';
import type { BrokerRegistry } from './broker-registry.ts';
import { BrokerStart, type StartNeeds } from './broker-start.ts';
import type { Metadata } from './metadata/metadata.ts';
import type { PartitionChanges } from './partition-changes.ts';

/** How often to check whether a stopping broker still leads partitions. */
const SHUT_DOWN_LOOK_MS = 50;
/** How often to check whether a broker has to be started again. */
const REVIVE_LOOK_MS = 1_000;
/** The pause between attempts to start a broker again doubles each time, up to this. */
const REVIVE_PAUSE_MAX_MS = 60_000;
/** After this time without an attempt, the pauses are short again. */
const REVIVE_FORGET_MS = 600_000;

interface Needs extends StartNeeds {
  /** A broker without a heartbeat for this long is fenced. */
  readonly sessionMs: number;
}

/** What callers want from one broker, and what is under way for it. */
interface Life {
  /** What the latest call has asked for. */
  wanted: 'up' | 'down' | 'removed';
  /** How many calls have ended the broker. A start that began before the latest of them is given up. */
  ends: number;
  /** The incarnation that is being started. */
  starting: BrokerHandle | undefined;
  /** The latest of the broker's steps, which run one after the other, and how many have not ended. */
  last: Promise<unknown>;
  steps: number;
  /** Attempts to start the broker again after a failure. */
  revivals: { readonly count: number; readonly atMs: number };
}

/**
 * Starts, stops, adds and removes brokers in a running cluster. Starts failed brokers again, and fences those
 * that hang. The state of an incarnation is in its BrokerHandle.
 *
 * The steps of one broker run one after the other, in the order of the calls, and never wait for those of
 * another broker. A call that ends a broker gives up its start instead of waiting for it. So it ends in
 * bounded time, whatever was under way.
 */
export class BrokerLifecycle {
  readonly #cluster: Needs;
  readonly #directory: DataDirectory;
  readonly #metadata: Metadata;
  readonly #brokers: BrokerRegistry;
  readonly #availability: BrokerAvailability;
  readonly #changes: PartitionChanges;
  readonly #start: BrokerStart;
  readonly #watch: HeartbeatWatch;
  readonly #lives = new Map<number, Life>();
  #stopReviving = (): void => undefined;

  constructor(cluster: Needs) {
    this.#cluster = cluster;
    this.#directory = cluster.directory;
    this.#metadata = cluster.metadata;
    this.#brokers = cluster.brokers;
    this.#availability = cluster.availability;
    this.#changes = cluster.changes;
    this.#start = new BrokerStart(cluster);
    this.#watch = new HeartbeatWatch({
      clock: cluster.clock,
      brokers: cluster.brokers,
      sessionMs: cluster.sessionMs,
      hangs: (broker, reason) => this.#hangs(broker, reason),
      woke: (broker) => this.#woke(broker),
    });
  }

  /** Ends a broker's thread as a crash would. Resolves when other brokers lead its partitions. */
  async kill(id: number): Promise<void> {
    const replaced = this.#kill(id, 'down');
    return this.#step(id, replaced);
  }

  /**
   * Ends the thread now, because the step under way may wait for it. The returned function waits until other
   * brokers lead its partitions.
   */
  #kill(id: number, wanted: Life['wanted']): () => Promise<void> {
    const { handle } = this.#brokers.get(id);
    this.#giveUp(id, wanted);
    const killed = handle.kill();
    return async () => {
      await killed;
      // This empty change is announced after the one that the broker's end has caused.
      await this.#metadata.whileQuorum(this.#changes.change(() => undefined));
    };
  }

  /** Starts a broker with its own data. Kills it first if it is running. */
  async restart(id: number): Promise<void> {
    const { handle } = this.#brokers.get(id);
    this.#requireLinked(id);
    this.#requireFiles(id);
    await this.#started(id, handle.hasEnded ? undefined : this.#kill(id, 'up'));
  }

  /**
   * Starts a broker whose thread has ended, or whose disk has failed, with its own data. Resolves when the
   * broker follows its leaders, or leads what only it has. Without a quorum it resolves once the thread runs,
   * and the rest follows when there is a quorum again. Also resolves if another call ends the broker
   * meanwhile.
   */
  async start(id: number): Promise<void> {
    const { handle } = this.#brokers.get(id);
    const life = this.#lifeOf(id);
    if (life.wanted === 'up' && life.starting === undefined && !handle.isEnding) {
      if (handle.state === 'offline') return this.restart(id);
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `Broker ${id} cannot be started, because it is ${handle.state}. Stop it first.`,
      );
    }
    this.#requireLinked(id);
    await this.#started(id);
  }

  /** Starts a broker once `vacated` has ended its previous thread. */
  async #started(id: number, vacated = (): Promise<void> => Promise.resolve()): Promise<void> {
    const life = this.#lifeOf(id);
    life.wanted = 'up';
    let runs = (): void => undefined;
    const running = new Promise<void>((resolve) => {
      runs = resolve;
    });
    const { ends } = life;
    const started = this.#step(id, async () => {
      await vacated();
      // Another call may have started the broker.
      if (this.#brokers.get(id).handle.hasEnded) await this.#bringUp(id, ends, { runs });
    });
    await Promise.race([running, started]);
    await this.#metadata.whileQuorum(started);
    // The broker has a new vote if its directory was lost.
    this.#shape();
  }

  /** Hands the broker's leaderships over to others, and then ends its thread in good order. */
  async stop(id: number): Promise<void> {
    this.#brokers.get(id);
    this.#endStart(id, 'down');
    return this.#step(id, () => this.#takeDown(id));
  }

  /**
   * Replaces the disk of a broker with an empty one. The broker gets its data, and a new vote, from the
   * others.
   */
  async wipe(id: number): Promise<void> {
    this.#brokers.get(id);
    this.#requireLinked(id);
    if (this.#metadata.isAlone(id))
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `The disk of broker ${id} cannot be wiped: it has the only vote on the metadata, and without it the cluster is lost. Add brokers first.`,
      );
    this.#endStart(id, 'up');
    const { ends } = this.#lifeOf(id);
    await this.#step(id, async () => {
      await this.#takeDown(id);
      await this.#brokers.get(id).handle.exited;
      await this.#metadata.ended(id);
      await this.#directory.wipe(id);
      await this.#bringUp(id, ends);
    });
    this.#shape();
  }

  /** Adds a broker, for new topics and reassignments. Returns its id. */
  async add(rack?: string): Promise<number> {
    // Other brokers may be starting or leaving.
    const moving = [...this.#lives].filter(([, { steps }]) => steps > 0).map(([id]) => id);
    const ids = [...new Set([...this.#brokers.ids, ...moving])];
    if (ids.length >= MAX_BROKERS_PER_PROCESS)
      throw new TidemarkError(
        'INVALID_ARGUMENT',
        `A cluster has at most ${MAX_BROKERS_PER_PROCESS} brokers.`,
      );
    this.#requireQuorum();
    const id = freeId(ids);
    const life = this.#lifeOf(id);
    life.wanted = 'up';
    const { ends } = life;
    try {
      await this.#step(id, () => this.#bringUp(id, ends, { rack }));
    } catch (error) {
      if (this.#brokers.find(id) !== undefined) await this.#brokers.remove(id);
      throw error;
    }
    this.#shape();
    return id;
  }

  /**
   * Ends a broker that holds no replica, and forgets it. Its directory stays. Returns its path, if it has
   * one.
   */
  async remove(id: number): Promise<string | undefined> {
    this.#requireRemovable(id);
    this.#requireQuorum();
    this.#endStart(id, 'removed');
    return this.#step(id, async () => {
      const { handle } = this.#brokers.get(id);
      const life = this.#lifeOf(id);
      const path = this.#directory.home(id)?.path;
      life.wanted = 'removed';
      handle.leave();
      try {
        // The broker may have got replicas before it began to leave.
        this.#requireRemovable(id);
        await this.#metadata.withdraw(id, () => this.#staying);
        await handle.close();
        await this.#metadata.whileQuorum(this.fence(id));
        await this.#metadata.submit({ type: 'remove-broker', broker: id });
      } catch (error) {
        handle.stay();
        life.wanted = handle.isEnding ? 'down' : 'up';
        this.#shape();
        throw error;
      }
      this.#ended(handle, new Error('it was removed'));
      await this.#brokers.remove(id);
      return path;
    });
  }

  /**
   * Lets other brokers lead in place of one that is dead, hangs, or has lost its disk. Does nothing if the
   * broker is back when the turn comes, because nothing would unfence it afterwards.
   */
  fence(id: number): Promise<void> {
    const epoch = this.#availability.epochOf(id);
    if (epoch === -1) return Promise.resolve();
    return this.#changes.change(() => {
      if (this.#availability.isLive(id) && this.#availability.epochOf(id) === epoch) return undefined;
      return { type: 'fence-broker', broker: id, epoch };
    });
  }

  /**
   * Runs `begin` in a turn, and fences all lost brokers once more: partitions that were created after they
   * were fenced may have been given to them.
   */
  async fenceAllLost(begin: () => void): Promise<void> {
    const lost = this.#brokers.ids.filter((id) => !this.#availability.isLive(id));
    await Promise.all([this.#changes.change(() => undefined, begin), ...lost.map((id) => this.fence(id))]);
  }

  /**
   * Begins to fence brokers that hang, and to unfence them when they wake. With `revives`, also restarts
   * brokers that have crashed, or whose disk was full or out of reach.
   */
  watch(revives = false): void {
    this.#watch.check();
    if (revives) this.#stopReviving = this.#cluster.clock.every(REVIVE_LOOK_MS, () => this.#reviveAll());
  }

  stopWatching(): void {
    this.#watch.stop();
    this.#stopReviving();
  }

  /** Returns false for a broker that was stopped or killed on purpose. */
  isWanted(id: number): boolean {
    return this.#lifeOf(id).wanted === 'up';
  }

  /** Resolves when no broker is being started, stopped or removed. */
  async settled(): Promise<void> {
    await Promise.allSettled(Array.from(this.#lives.values(), ({ last }) => last));
  }

  #hangs(handle: BrokerHandle, reason: string): void {
    const { id, incarnation } = handle;
    const sentence = `Broker ${id} has sent no heartbeat for a while: ${reason}.`;
    handle.fence(sentence);
    // Clients hear of the fenced broker once they can turn to the new leaders.
    void this.fence(id).then(() => {
      for (const listener of this.#cluster.listeners)
        listener.brokerHangs?.(id, incarnation, new Error(sentence));
    });
  }

  #woke(handle: BrokerHandle): void {
    void this.#start.rejoin(handle, () => {
      // The broker may hang again before its turn comes. If it were unfenced then, it would never be fenced
      // again.
      if (!this.#watch.isHanging(handle)) handle.unfence();
    });
  }

  /**
   * Restarts brokers that have failed. Leaves alone brokers that were stopped or killed on purpose, and disks
   * with an injected fault or a broken device.
   */
  #reviveAll(): void {
    const nowMs = this.#cluster.clock.nowMs();
    for (const { handle } of this.#brokers.all) {
      const { id } = handle;
      const life = this.#lifeOf(id);
      const { count, atMs } = life.revivals;
      const pauseMs = Math.min(REVIVE_PAUSE_MAX_MS, REVIVE_LOOK_MS * 2 ** count);
      if (life.wanted !== 'up' || life.steps > 0 || nowMs - atMs < pauseMs) continue;
      if (!this.#canBeRevived(handle)) continue;
      life.revivals = { count: nowMs - atMs > REVIVE_FORGET_MS ? 1 : count + 1, atMs: nowMs };
      // The status says what is wrong, and the next attempt may succeed.
      this.start(id).catch(() => undefined);
    }
  }

  #canBeRevived({ id, state, diskError }: BrokerHandle): boolean {
    if (state !== 'failed' && state !== 'offline') return false;
    if (!mayBeRevived(diskError) || this.#brokers.diskFaultOf(id) !== undefined) return false;
    return this.#brokers.roomOf(id).freeBytes >= MIN_RESTART_FREE_BYTES;
  }

  #requireLinked(id: number): void {
    if (this.#brokers.network.isWithCoordinator(id)) return;
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `Broker ${id} is cut off from the coordinator. Call faults.heal() first.`,
    );
  }

  /**
   * Refuses to start a broker whose directory is missing. The broker would create it, and the next start of
   * the cluster might not know it.
   */
  #requireFiles(id: number): void {
    const loss = this.#metadata.lossFor(id);
    if (loss !== undefined) throw new TidemarkError('KAFKA_STORAGE_ERROR', loss);
  }

  #requireQuorum(): void {
    if (this.#metadata.hasQuorum) return;
    throw new TidemarkError(
      'NOT_CONTROLLER',
      'Nothing was changed, because too few brokers with a vote on the metadata are running. Start one of them, and try again.',
    );
  }

  #requireRemovable(id: number): void {
    if (this.#staying.every((other) => other === id))
      throw new TidemarkError('INVALID_ARGUMENT', `Broker ${id} is the only one. Close the cluster instead.`);
    const held = this.#metadata.image.partitionsOn(id);
    if (held.length === 0) return;
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `Broker ${id} cannot be removed, because it holds replicas of ${held.length} partitions, for example of topic '${held[0].topic}'. Call cluster.removeBroker(${id}, { reassign: true }) to move them first.`,
    );
  }

  #lifeOf(id: number): Life {
    let life = this.#lives.get(id);
    if (life === undefined) {
      const revivals = { count: 0, atMs: Number.NEGATIVE_INFINITY };
      life = { wanted: 'up', ends: 0, starting: undefined, last: Promise.resolve(), steps: 0, revivals };
      this.#lives.set(id, life);
    }
    return life;
  }

  /** Gives up all starts of this broker that were asked for until now. */
  #giveUp(id: number, wanted: Life['wanted']): void {
    const life = this.#lifeOf(id);
    life.wanted = wanted;
    life.ends += 1;
  }

  /** Gives up the starts of this broker, and ends a thread that has not joined yet. */
  #endStart(id: number, wanted: Life['wanted']): void {
    this.#giveUp(id, wanted);
    const { starting } = this.#lifeOf(id);
    if (starting?.isRunning === false) void starting.close();
  }

  /** Brokers that are not being removed. */
  get #staying(): number[] {
    return this.#brokers.ids.filter((id) => this.#lives.get(id)?.wanted !== 'removed');
  }

  #shape(): void {
    this.#metadata.shape(() => this.#staying);
  }

  async #step<T>(id: number, act: () => Promise<T>): Promise<T> {
    const life = this.#lifeOf(id);
    life.steps += 1;
    const done = life.last.then(() => {
      if (this.#changes.isClosing) throw closing();
      return act();
    });
    life.last = done.catch(() => undefined);
    try {
      return await done;
    } finally {
      life.steps -= 1;
    }
  }

  /**
   * Starts a thread, unless a call since `ends` has ended the broker. In that case, that call reports how it
   * went.
   */
  async #bringUp(
    id: number,
    ends: number,
    { rack, runs }: { readonly rack?: string | undefined; runs?(): void } = {},
  ): Promise<void> {
    this.#requireFiles(id);
    const life = this.#lifeOf(id);
    const isWanted = (): boolean => life.ends === ends && !this.#changes.isClosing;
    try {
      await this.#start.run(id, {
        rack,
        isWanted,
        runs: (handle) => {
          life.starting = handle;
          runs?.();
        },
      });
      if (this.#changes.isClosing) throw closing();
    } catch (error) {
      this.#metadata.brokerEnded(id, this.fence(id));
      if (life.ends === ends || this.#changes.isClosing) throw error;
    } finally {
      life.starting = undefined;
    }
  }

  async #takeDown(id: number): Promise<void> {
    const { handle } = this.#brokers.get(id);
    if (handle.hasEnded) {
      handle.leaveDown();
      return;
    }
    handle.leave();
    await this.#handOver(id);
    await handle.close();
    // This must happen before the broker's voter ends, because the decision may need its vote.
    await this.#metadata.whileQuorum(this.fence(id));
    this.#metadata.brokerEnded(id);
    this.#ended(handle, new Error('it was stopped'));
  }

  /** Lets other brokers lead this one's partitions, as far as they can within a time limit. */
  async #handOver(id: number): Promise<void> {
    const { clock } = this.#cluster;
    const deadlineMs = clock.nowMs() + CONTROLLED_SHUTDOWN_TIMEOUT_MS;
    for (let isDone = false; !isDone && clock.nowMs() < deadlineMs; ) {
      if (!this.#metadata.hasQuorum) return;
      const epoch = this.#availability.epochOf(id);
      const command = { type: 'shut-down-broker', broker: id, epoch } as const;
      await this.#metadata.whileQuorum(this.#changes.change(() => command));
      isDone = !this.#metadata.image
        .partitionsLedBy(id)
        .some(({ replicas }) => replicas.some((other) => this.#availability.isLive(other)));
      if (!isDone) await pause(clock, SHUT_DOWN_LOOK_MS);
    }
  }

  #ended(handle: BrokerHandle, cause: Error): void {
    for (const listener of this.#cluster.listeners)
      listener.brokerEnded(handle.id, handle.incarnation, cause);
  }
}

function closing(): TidemarkError {
  return new TidemarkError('CLOSED', 'The cluster is closing.');
}

/** Returns one more than the highest id, or the lowest free id if that is too high. */
function freeId(ids: readonly number[]): number {
  const next = Math.max(...ids) + 1;
  if (next < MAX_BROKERS) return next;
  for (let id = 1; ; id++) if (!ids.includes(id)) return id;
}

interface WatchSetup {
  readonly clock: Clock;
  readonly brokers: Pick<BrokerRegistry, 'all' | 'network'>;
  /** A broker without a heartbeat for this long hangs. */
  readonly sessionMs: number;
  hangs(broker: BrokerHandle, reason: string): void;
  /** A fenced broker sends heartbeats again. */
  woke(broker: BrokerHandle): void;
}

/** Finds out which brokers hang, from the heartbeats that they write into shared memory. */
class HeartbeatWatch {
  readonly #setup: WatchSetup;
  readonly #detector: FailureDetector;
  readonly #alarm: Alarm;
  /** Maps an incarnation to the last heartbeat that reached the coordinator. */
  #heard: ReadonlyMap<number, number | undefined> = new Map();

  constructor(setup: WatchSetup) {
    this.#setup = setup;
    this.#detector = new FailureDetector(HEARTBEAT_INTERVAL_MS, setup.sessionMs);
    this.#alarm = new Alarm(setup.clock, () => this.check());
  }

  /** Checks the heartbeats now, and again whenever a session may have ended, until stop(). */
  check(): void {
    const { clock, brokers } = this.#setup;
    const handles = new Map<number, BrokerHandle>();
    const beats = new Map<number, number | undefined>();
    const nowMs = clock.nowMs();
    for (const { handle, heartbeat } of brokers.all) {
      const { id, incarnation, state } = handle;
      if (!handle.isRunning && state !== 'fenced') continue;
      const isHeard = brokers.network.isWithCoordinator(id);
      handles.set(incarnation, handle);
      beats.set(incarnation, isHeard ? heartbeat.lastBeatMs(nowMs) : this.#heard.get(incarnation));
    }
    this.#heard = beats;
    const { suspected, recovered: back, nextCheckMs } = this.#detector.check(beats, nowMs);
    this.#alarm.set(nextCheckMs);
    for (const incarnation of suspected) {
      const handle = handles.get(incarnation) as BrokerHandle;
      const reason = brokers.network.isWithCoordinator(handle.id)
        ? 'something blocks its thread'
        : 'it is cut off until faults.heal()';
      this.#setup.hangs(handle, reason);
    }
    for (const incarnation of back) {
      const handle = handles.get(incarnation) as BrokerHandle;
      if (handle.state === 'fenced') this.#setup.woke(handle);
    }
  }

  /** Whether the last look found that this incarnation hangs. */
  isHanging({ incarnation }: BrokerHandle): boolean {
    return this.#detector.isSuspected(incarnation);
  }

  stop(): void {
    this.#alarm.clear();
  }
}
