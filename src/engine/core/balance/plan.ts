// Plans which replicas to move so that all brokers hold about as many bytes, lead about as many partitions
// and have about as much traffic, while copying as few bytes as possible.
import { TidemarkError } from '../../common/errors.ts';
import type { PlannedMove, Rebalance } from '../../common/status-types.ts';
import {
  type BalancedBroker,
  type BalancedPartition,
  isBalanced,
  leaderTraffic,
  loadsOf,
  MAX_IMBALANCE,
  TARGET_IMBALANCE,
  TRAFFIC_TOLERANCE,
} from './broker-loads.ts';

/** The share of a disk's free space that a plan may use. The logs keep growing meanwhile. */
const USABLE_SPACE_SHARE = 0.9;
/** The share of a broker's replicas that move before the candidates are ranked again. */
const MOVE_BATCH_SHARE = 0.01;
/** Limits of the search for swaps. */
const MAX_SWAP_PAIRS = 20;
const MAX_SWAP_REPLICAS = 200;
/** Smaller gains are rounding errors. */
const MIN_GAIN = 1e-6;

interface PlannedPartition {
  readonly source: BalancedPartition;
  /** The preferred leader comes first. */
  replicas: readonly number[];
  /** What each replica adds to its broker's `leads`. */
  readonly leads: number;
  /** What each replica adds to its broker's `traffic`. */
  readonly traffic: number;
}

/** A broker's load in the plan so far. */
interface PlannedBroker {
  readonly broker: BalancedBroker;
  readonly placed: Set<PlannedPartition>;
  bytes: number;
  /**
   * The number of partitions that it would lead if each replica led for an equal share of the time. If this
   * is balanced, leaders can be spread evenly without copying.
   */
  leads: number;
  /** Its bytes per second, under the same assumption. */
  traffic: number;
}

/** The move of one replica. */
interface ReplicaMove {
  readonly placed: PlannedPartition;
  readonly from: PlannedBroker;
  readonly to: PlannedBroker;
}

/** `moving` is a partition that is already moving. If it is undefined, another rebalance is being planned. */
export function rebalanceInProgress(
  moving: { readonly topic: string; readonly partition: number } | undefined,
): TidemarkError {
  const what =
    moving === undefined
      ? 'Another rebalance is being planned'
      : `Partitions are already moving, for example partition ${moving.partition} of '${moving.topic}'`;
  return new TidemarkError(
    'REASSIGNMENT_IN_PROGRESS',
    `${what}. Try again when admin.listReassignments() is empty, or cancel the moves with admin.cancelReassignments().`,
  );
}

/** Plans a rebalance, and adds each broker's load before and after it. */
export function describeRebalance(
  brokers: readonly BalancedBroker[],
  partitions: readonly BalancedPartition[],
): Rebalance {
  const moves = planRebalance(brokers, partitions);
  const planned = new Map(moves.map((move) => [`${move.topic} ${move.partition}`, move.after]));
  const after = partitions.map((each) => {
    const replicas = planned.get(`${each.topic} ${each.partition}`) ?? each.replicas;
    return { ...each, replicas, leader: each.leader === -1 ? -1 : replicas[0] };
  });
  return {
    moves,
    bytes: moves.reduce((sum, { bytes }) => sum + bytes, 0),
    before: loadsOf(brokers, partitions),
    after: loadsOf(brokers, after),
  };
}

/**
 * Returns the partitions that change. Throws KAFKA_STORAGE_ERROR if the disks lack the space for the copies.
 * Never concentrates a partition's replicas further in one rack.
 */
export function planRebalance(
  brokers: readonly BalancedBroker[],
  partitions: readonly BalancedPartition[],
): PlannedMove[] {
  const active = brokers.filter(({ role }) => role === 'active');
  if (active.length === 0) return [];
  const isBusy = loadsOf(brokers, partitions).some(
    ({ bytesPerSecond }) => bytesPerSecond > TRAFFIC_TOLERANCE,
  );
  const all = partitions.map((source) => ({
    source,
    replicas: source.replicas,
    leads: 1 / source.replicas.length,
    traffic: isBusy ? (source.traffic?.written ?? 0) + leaderTraffic(source) / source.replicas.length : 0,
  }));
  // Without a leader there is nothing to copy from.
  const movable = all.filter(({ source }) => source.leader !== -1);
  const plan = new Plan(brokers, all);
  for (const placed of movable) plan.drain(placed);
  for (const placed of movable) plan.spreadOverRacks(placed);
  plan.balance();
  // Partitions whose preferred leader is down keep it, because it leads again when it comes back.
  const down = brokers.filter(({ role }) => role === 'down').map(({ id }) => id);
  const led = movable.filter(({ replicas }) => !down.includes(replicas[0]));
  spreadLeaders(
    led,
    active.map(({ id }) => id),
  );
  spreadBusyLeaders(led, active);
  return movable.flatMap(({ source, replicas }) => moveOf(source, replicas) ?? []);
}

function moveOf(source: BalancedPartition, after: readonly number[]): PlannedMove | undefined {
  const { topic, partition, replicas: before, bytes } = source;
  if (after.every((id, n) => id === before[n])) return undefined;
  const added = after.filter((id) => !before.includes(id));
  return { topic, partition, before, after, bytes: added.length * bytes };
}

class Plan {
  readonly #brokers: ReadonlyMap<number, PlannedBroker>;
  readonly #active: readonly PlannedBroker[];
  /** The load per broker in a perfect balance. */
  readonly #meanBytes: number;
  readonly #meanLeads: number;
  readonly #meanTraffic: number;
  /** A difference in traffic that counts as balanced: that of the busiest replica, which cannot be divided. */
  readonly #trafficTolerance: number;
  /** Maps a disk to the bytes that the plan may still copy there. */
  readonly #freeBytes = new Map<string, number>();
  /** A partition whose useful move failed for lack of disk space. */
  #unplaced: BalancedPartition | undefined;

  constructor(brokers: readonly BalancedBroker[], partitions: readonly PlannedPartition[]) {
    this.#brokers = new Map(
      brokers.map((broker) => [
        broker.id,
        { broker, placed: new Set<PlannedPartition>(), bytes: 0, leads: 0, traffic: 0 },
      ]),
    );
    for (const { disk, freeBytes } of brokers) this.#freeBytes.set(disk, freeBytes * USABLE_SPACE_SHARE);
    for (const placed of partitions)
      for (const id of placed.replicas) addReplica(this.#brokers.get(id), placed);
    const holders = [...this.#brokers.values()];
    this.#active = holders.filter(({ broker }) => broker.role === 'active');
    const moved = holders.filter(({ broker }) => broker.role !== 'down');
    const mean = (of: (holder: PlannedBroker) => number): number =>
      moved.reduce((sum, holder) => sum + of(holder), 0) / this.#active.length;
    this.#meanBytes = mean(({ bytes }) => bytes);
    this.#meanLeads = mean(({ leads }) => leads);
    this.#meanTraffic = mean(({ traffic }) => traffic);
    this.#trafficTolerance = partitions.reduce(
      (max, { traffic }) => Math.max(max, traffic),
      TRAFFIC_TOLERANCE,
    );
  }

  /** Moves the partition off draining brokers, as far as others can take it. */
  drain(placed: PlannedPartition): void {
    for (const id of placed.replicas) {
      const from = this.#brokers.get(id);
      if (from?.broker.role !== 'draining') continue;
      this.#unplaced = undefined;
      const step = this.#bestRackMove(placed, [from]);
      if (step !== undefined) this.#apply(step);
      else if (this.#unplaced !== undefined) throw this.#noSpaceError(placed.source);
    }
  }

  /** Spreads the partition over as many racks as possible. */
  spreadOverRacks(placed: PlannedPartition): void {
    for (;;) {
      const holders = this.#active.filter(({ broker }) => placed.replicas.includes(broker.id));
      const step = this.#bestRackMove(placed, holders);
      if (step === undefined || this.#crowding(step) >= 0) return;
      this.#apply(step);
    }
  }

  /** Moves replicas until the brokers are balanced, or no move helps. */
  balance(): void {
    this.#unplaced = undefined;
    let limit = MAX_IMBALANCE;
    // A swap copies many bytes for a small gain, so it is the last resort.
    while (this.#moveSome(limit) || this.#swap()) limit = TARGET_IMBALANCE;
    if (this.#unplaced !== undefined && !this.#isBalanced(MAX_IMBALANCE))
      throw this.#noSpaceError(this.#unplaced);
  }

  #isBalanced(limit: number, brokers = this.#active): boolean {
    const bytes = brokers.map((broker) => broker.bytes);
    const leads = brokers.map((broker) => broker.leads);
    const traffic = brokers.map((broker) => broker.traffic);
    return (
      isBalanced(bytes, limit, 0) &&
      isBalanced(leads, limit, 1) &&
      isBalanced(traffic, limit, this.#trafficTolerance)
    );
  }

  /** Returns the move from one of `sources` that spreads the partition best over racks. Load breaks ties. */
  #bestRackMove(placed: PlannedPartition, sources: readonly PlannedBroker[]): ReplicaMove | undefined {
    let best: ReplicaMove | undefined;
    let minCrowding = Number.POSITIVE_INFINITY;
    let bestGain = 0;
    for (const from of sources) {
      for (const to of this.#active) {
        const step = { placed, from, to };
        if (to.placed.has(placed) || !this.#hasSpace(step)) continue;
        const crowding = this.#crowding(step);
        const gain = this.#gainOf([step]);
        if (crowding > minCrowding || (crowding === minCrowding && gain <= bestGain)) continue;
        [best, minCrowding, bestGain] = [step, crowding, gain];
      }
    }
    return best;
  }

  /**
   * How many more replicas of the partition the new rack has than the old one, without the one that moves.
   */
  #crowding({ placed, from, to }: ReplicaMove): number {
    const inRackOf = ({ broker: { rack } }: PlannedBroker): number =>
      rack === null
        ? 0
        : placed.replicas.filter((id) => id !== from.broker.id && this.#brokers.get(id)?.broker.rack === rack)
            .length;
    return inRackOf(to) - inRackOf(from);
  }

  /** Whether the replica can be copied, and the move keeps the racks spread. #hasSpace() checks the disk. */
  #isAllowed(step: ReplicaMove): boolean {
    const { placed, to } = step;
    return placed.source.leader !== -1 && !to.placed.has(placed) && this.#crowding(step) <= 0;
  }

  #hasSpace({ placed: { source }, to: { broker } }: ReplicaMove): boolean {
    if (source.replicas.includes(broker.id)) return true;
    if (source.bytes <= (this.#freeBytes.get(broker.disk) ?? 0)) return true;
    this.#unplaced = source;
    return false;
  }

  /** Moves the replicas with the highest gain per copied byte, between one pair of brokers. */
  #moveSome(limit: number): boolean {
    for (const [from, to] of this.#pairs(limit)) {
      const score = new Map<ReplicaMove, number>();
      for (const placed of from.placed) {
        const step = { placed, from, to };
        const each = this.#scoreOf([step]);
        if (each > 0 && this.#isAllowed(step) && this.#hasSpace(step)) score.set(step, each);
      }
      if (score.size === 0) continue;
      const best = [...score].sort(([, one], [, other]) => other - one);
      // Moving only the best one each time would take seconds with thousands of partitions.
      for (const [step] of best.slice(0, Math.ceil(from.placed.size * MOVE_BATCH_SHARE)))
        if (this.#scoreOf([step]) > 0 && this.#hasSpace(step)) this.#apply(step);
      return true;
    }
    return false;
  }

  /** Swaps two replicas. This helps where any single move would go too far. */
  #swap(): boolean {
    let pairs = 0;
    for (const [from, to] of this.#pairs(MAX_IMBALANCE)) {
      if (++pairs > MAX_SWAP_PAIRS) return false;
      let best: readonly ReplicaMove[] = [];
      let bestScore = 0;
      const back = sample(to.placed).map((placed) => ({ placed, from: to, to: from }));
      for (const placed of sample(from.placed)) {
        const there = { placed, from, to };
        if (!this.#isAllowed(there)) continue;
        for (const here of back) {
          const score = this.#scoreOf([there, here]);
          if (score <= bestScore || !this.#isAllowed(here)) continue;
          if (this.#hasSpace(there) && this.#hasSpace(here)) [best, bestScore] = [[there, here], score];
        }
      }
      for (const step of best) this.#apply(step);
      if (best.length > 0) return true;
    }
    return false;
  }

  /**
   * Yields the pairs of brokers that differ by more than `limit`, starting with the most and the least loaded
   * one. Racks can keep a cluster uneven, and each plan would otherwise move replicas between even brokers.
   */
  *#pairs(limit: number): Generator<[PlannedBroker, PlannedBroker]> {
    const load = ({ bytes, leads, traffic }: PlannedBroker): number =>
      ratio(bytes, this.#meanBytes) + ratio(leads, this.#meanLeads) + ratio(traffic, this.#meanTraffic);
    const sorted = [...this.#active].sort((one, other) => load(other) - load(one));
    for (const from of sorted)
      for (const to of sorted.toReversed()) if (!this.#isBalanced(limit, [from, to])) yield [from, to];
  }

  /** The gain per copied byte. A replica that returns to its original broker copies nothing. */
  #scoreOf(steps: readonly ReplicaMove[]): number {
    const gain = this.#gainOf(steps);
    if (gain < MIN_GAIN) return 0;
    let copied = 0;
    let leads = 0;
    for (const { placed, from, to } of steps) {
      const { bytes, replicas } = placed.source;
      leads += placed.leads;
      if (!replicas.includes(to.broker.id)) copied += bytes;
      if (!replicas.includes(from.broker.id)) copied -= bytes;
    }
    // If only the bytes counted, all small partitions would go to the same broker.
    return gain / (Math.max(0, copied) / (this.#meanBytes || 1) + leads / this.#meanLeads);
  }

  /** How much these steps reduce the imbalance. All of them must be between the same two brokers. */
  #gainOf(steps: readonly ReplicaMove[]): number {
    const [{ from, to }] = steps;
    let bytes = 0;
    let leads = 0;
    let traffic = 0;
    for (const { placed, from: source } of steps) {
      const sign = source === from ? 1 : -1;
      bytes += sign * placed.source.bytes;
      leads += sign * placed.leads;
      traffic += sign * placed.traffic;
    }
    return (
      this.#imbalance(from.bytes, from.leads, from.traffic) +
      this.#imbalance(to.bytes, to.leads, to.traffic) -
      this.#imbalance(from.bytes - bytes, from.leads - leads, from.traffic - traffic) -
      this.#imbalance(to.bytes + bytes, to.leads + leads, to.traffic + traffic)
    );
  }

  #imbalance(bytes: number, leads: number, traffic: number): number {
    return (
      (ratio(bytes, this.#meanBytes) - 1) ** 2 +
      (ratio(leads, this.#meanLeads) - 1) ** 2 +
      (ratio(traffic, this.#meanTraffic) - 1) ** 2
    );
  }

  #apply({ placed, from, to }: ReplicaMove): void {
    const { replicas, bytes } = placed.source;
    placed.replicas = placed.replicas.map((id) => (id === from.broker.id ? to.broker.id : id));
    from.placed.delete(placed);
    from.bytes -= bytes;
    from.leads -= placed.leads;
    from.traffic -= placed.traffic;
    addReplica(to, placed);
    const use = (broker: BalancedBroker, change: number): void => {
      if (!replicas.includes(broker.id))
        this.#freeBytes.set(broker.disk, (this.#freeBytes.get(broker.disk) ?? 0) - change);
    };
    use(from.broker, -bytes);
    use(to.broker, bytes);
  }

  #noSpaceError({ topic, partition, bytes }: BalancedPartition): TidemarkError {
    const free = Math.max(...this.#active.map(({ broker }) => broker.freeBytes));
    return new TidemarkError(
      'KAFKA_STORAGE_ERROR',
      `Nothing was moved, because there is not enough disk space: partition ${partition} of '${topic}' has ${bytes} bytes, and the emptiest disk has ${free} free for all that would move there. Free up space, or add a broker on another disk.`,
    );
  }
}

function addReplica(holder: PlannedBroker | undefined, placed: PlannedPartition): void {
  if (holder === undefined) return;
  holder.placed.add(placed);
  holder.bytes += placed.source.bytes;
  holder.leads += placed.leads;
  holder.traffic += placed.traffic;
}

function ratio(value: number, mean: number): number {
  return mean === 0 ? 1 : value / mean;
}

/** Returns at most MAX_SWAP_REPLICAS replicas, evenly spread from the largest to the smallest. */
function sample(placed: ReadonlySet<PlannedPartition>): PlannedPartition[] {
  const sorted = [...placed].sort((one, other) => other.source.bytes - one.source.bytes);
  const stride = Math.ceil(sorted.length / MAX_SWAP_REPLICAS);
  return sorted.filter((_, n) => n % stride === 0);
}

/**
 * Spreads preferred leaders evenly by reordering replicas, which copies nothing. If an overloaded broker
 * shares no partition with an underloaded one, leaderships shift along a chain of brokers.
 */
function spreadLeaders(partitions: readonly PlannedPartition[], brokers: readonly number[]): void {
  const led = new Map(brokers.map((id) => [id, new Set<PlannedPartition>()]));
  for (const partition of partitions) {
    const leader = partition.replicas.find((id) => led.has(id));
    if (leader !== undefined) lead(partition, leader, led);
  }
  const counts = (): number[] => brokers.map((id) => led.get(id)?.size ?? 0);
  if (isBalanced(counts(), MAX_IMBALANCE, 1)) return;
  while (!isBalanced(counts(), TARGET_IMBALANCE, 1)) {
    const path = shortestPath(led);
    if (path === undefined) return;
    for (const { partition, from, to } of path) {
      led.get(from)?.delete(partition);
      lead(partition, to, led);
    }
  }
}

interface LeaderStep {
  readonly partition: PlannedPartition;
  readonly from: number;
  readonly to: number;
}

function lead(
  partition: PlannedPartition,
  leader: number,
  led: ReadonlyMap<number, Set<PlannedPartition>>,
): void {
  led.get(leader)?.add(partition);
  prefer(partition, leader);
}

function prefer(partition: PlannedPartition, leader: number): void {
  partition.replicas = [leader, ...partition.replicas.filter((id) => id !== leader)];
}

/** Finds the shortest path from a broker with many leaders to one that has at least two fewer. */
function shortestPath(led: ReadonlyMap<number, ReadonlySet<PlannedPartition>>): LeaderStep[] | undefined {
  const size = (id: number): number => led.get(id)?.size ?? 0;
  const sources = [...led.keys()].sort((one, other) => size(other) - size(one));
  for (const source of sources) {
    const reached = new Map<number, LeaderStep | undefined>([[source, undefined]]);
    for (const from of reached.keys()) {
      if (size(from) <= size(source) - 2) return stepsTo(from, reached);
      for (const partition of led.get(from) ?? []) {
        for (const to of partition.replicas)
          if (led.has(to) && !reached.has(to)) reached.set(to, { partition, from, to });
      }
    }
  }
  return undefined;
}

function stepsTo(end: number, reached: ReadonlyMap<number, LeaderStep | undefined>): LeaderStep[] {
  const steps: LeaderStep[] = [];
  for (let step = reached.get(end); step !== undefined; step = reached.get(step.from)) steps.push(step);
  return steps;
}

/**
 * Evens out the traffic by exchanging the leaders of a busy and a quiet partition. That copies nothing, and
 * each broker leads as many partitions as before.
 */
function spreadBusyLeaders(
  partitions: readonly PlannedPartition[],
  brokers: readonly BalancedBroker[],
): void {
  const planned = partitions.map(({ source, replicas }) => ({ ...source, replicas, leader: replicas[0] }));
  const traffic = new Map(loadsOf(brokers, planned).map((load) => [load.broker, load.bytesPerSecond]));
  const of = (id: number): number => traffic.get(id) ?? 0;
  const sent = ({ source }: PlannedPartition): number => leaderTraffic(source);
  const quietFirst = partitions.toSorted((one, other) => sent(one) - sent(other));
  const tolerance = quietFirst.reduce((max, each) => Math.max(max, sent(each)), TRAFFIC_TOLERANCE);
  const isEven = (limit: number): boolean => isBalanced([...traffic.values()], limit, tolerance);
  if (isEven(MAX_IMBALANCE)) return;
  let failures = 0;
  for (const busy of quietFirst.toReversed()) {
    const [from, ...followers] = busy.replicas;
    const [to] = followers.filter((id) => traffic.has(id)).sort((one, other) => of(one) - of(other));
    if (to === undefined || of(to) >= of(from)) continue;
    const shiftWith = (other: PlannedPartition): number => sent(busy) - sent(other);
    const helping = quietFirst.filter(
      (other) =>
        other.replicas[0] === to &&
        other.replicas.includes(from) &&
        shiftWith(other) > 0 &&
        shiftWith(other) < of(from) - of(to),
    );
    if (helping.length === 0) {
      if (++failures === MAX_SWAP_REPLICAS) return;
      continue;
    }
    // An exchange within a topic keeps its leaders spread.
    const [quietest] = helping;
    const quiet =
      helping.find(
        (other) => other.source.topic === busy.source.topic && shiftWith(other) >= shiftWith(quietest) / 2,
      ) ?? quietest;
    traffic.set(from, of(from) - shiftWith(quiet)).set(to, of(to) + shiftWith(quiet));
    prefer(busy, to);
    prefer(quiet, from);
    if (isEven(TARGET_IMBALANCE)) return;
  }
}
