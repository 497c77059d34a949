// Plans a rebalance. The plan moves replicas to even out the brokers' stored bytes, numbers of leaders and traffic,
// while copying as few bytes as possible.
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
import { type PlacedPartition, spreadBusyLeaders, spreadLeaders } from './spread-leaders.ts';

/** The share of a disk's free space that a plan may use. The rest is left for logs that grow during the rebalance. */
const USABLE_SPACE_SHARE = 0.9;
/** The share of a broker's replicas that move before the candidates are ranked again. */
const MOVE_BATCH_SHARE = 0.01;
/** The search for a swap tries this many pairs of brokers, and this many replicas of each broker. */
const MAX_SWAP_PAIRS = 20;
const MAX_SWAP_REPLICAS = 200;
/** A move must reduce the imbalance by at least this much. A smaller gain is treated as a rounding error. */
const MIN_GAIN = 1e-6;

interface PlannedPartition extends PlacedPartition {
  /** What each replica adds to its broker's `leads`. */
  readonly leads: number;
  /** What each replica adds to its broker's `traffic`. */
  readonly traffic: number;
}

/** A broker's load in the plan so far. */
interface PlannedBroker {
  readonly broker: BalancedBroker;
  /** The partitions that have a replica on this broker. */
  readonly partitions: Set<PlannedPartition>;
  bytes: number;
  /**
   * The broker's expected number of leaders: a replica of a partition with three replicas counts as 1/3. If this number
   * is balanced, leaders can be spread evenly without copying data.
   */
  leads: number;
  /** The broker's expected bytes per second, if the replicas of each partition shared the leader's traffic equally. */
  traffic: number;
}

/** The move of one replica. */
interface ReplicaMove {
  readonly partition: PlannedPartition;
  readonly from: PlannedBroker;
  readonly to: PlannedBroker;
}

/**
 * Creates the error for a rebalance that cannot start yet. Pass a partition that is already moving, or undefined if the
 * reason is that another rebalance is being planned.
 */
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

/**
 * Plans a rebalance, and returns its moves with each broker's load before and after them. If `chosen` is given, throws
 * if a replica would remain on a broker that is not in that list.
 */
export function describeRebalance(
  brokers: readonly BalancedBroker[],
  partitions: readonly BalancedPartition[],
  chosen?: readonly number[],
): Rebalance {
  const moves = planRebalance(brokers, partitions);
  const planned = new Map(moves.map((move) => [`${move.topic} ${move.partition}`, move.after]));
  const after = partitions.map((each) => {
    const replicas = planned.get(`${each.topic} ${each.partition}`) ?? each.replicas;
    return { ...each, replicas, leader: each.leader === -1 ? -1 : replicas[0] };
  });
  if (chosen !== undefined) for (const partition of after) requireDrained(partition, chosen);
  return {
    moves,
    bytes: moves.reduce((sum, { bytes }) => sum + bytes, 0),
    before: loadsOf(brokers, partitions),
    after: loadsOf(brokers, after),
  };
}

function requireDrained(
  { topic, partition, leader, replicas }: BalancedPartition,
  chosen: readonly number[],
): void {
  const kept = replicas.find((id) => !chosen.includes(id));
  if (kept === undefined) return;
  const subject = `Broker ${kept} cannot be drained: ${topic}-${partition}`;
  if (leader === -1)
    throw new TidemarkError(
      'ELIGIBLE_LEADERS_NOT_AVAILABLE',
      `${subject} has no leader to copy from. Start its brokers first.`,
    );
  throw new TidemarkError(
    'INVALID_REPLICATION_FACTOR',
    `${subject} has ${replicas.length} replicas, which the listed brokers cannot all take. List more brokers, or first run \`tidemark reassign ${topic} --brokers ${chosen} --replicas ${chosen.length}\`.`,
  );
}

/**
 * Returns a move for each partition whose replicas or preferred leader should change. Throws KAFKA_STORAGE_ERROR if the
 * disks lack the space for the copies. A move makes a partition's spread over racks worse only if there is no other way
 * to drain a broker.
 */
export function planRebalance(
  brokers: readonly BalancedBroker[],
  partitions: readonly BalancedPartition[],
): PlannedMove[] {
  const active = brokers.filter(({ role }) => role === 'active');
  if (active.length === 0) return [];
  // In an idle cluster, differences in traffic are noise.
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
  for (const partition of movable) plan.drain(partition);
  for (const partition of movable) plan.spreadOverRacks(partition);
  plan.balance();
  // If a partition's preferred leader is down, do not choose a new one. That broker leads again when it returns.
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

/** Simulates moves of replicas between brokers, and tracks the resulting loads and free disk space. */
class Plan {
  readonly #brokers: ReadonlyMap<number, PlannedBroker>;
  readonly #active: readonly PlannedBroker[];
  /** The load per broker in a perfect balance. */
  readonly #meanBytes: number;
  readonly #meanLeads: number;
  readonly #meanTraffic: number;
  /**
   * The difference in traffic between brokers that still counts as balanced. It is at least the traffic of the busiest
   * replica, because a replica cannot be split.
   */
  readonly #trafficTolerance: number;
  /** Maps a disk to the bytes that the plan may still copy there. */
  readonly #freeBytes = new Map<string, number>();
  /** The last partition whose move was rejected for lack of disk space. It is named in the error if the plan fails. */
  #lackingSpace: BalancedPartition | undefined;

  constructor(brokers: readonly BalancedBroker[], partitions: readonly PlannedPartition[]) {
    this.#brokers = new Map(
      brokers.map((broker) => [
        broker.id,
        { broker, partitions: new Set<PlannedPartition>(), bytes: 0, leads: 0, traffic: 0 },
      ]),
    );
    for (const { disk, freeBytes } of brokers) this.#freeBytes.set(disk, freeBytes * USABLE_SPACE_SHARE);
    for (const partition of partitions)
      for (const id of partition.replicas) addReplica(this.#brokers.get(id), partition);
    const holders = [...this.#brokers.values()];
    this.#active = holders.filter(({ broker }) => broker.role === 'active');
    // Replicas on brokers that are down do not move. All other replicas are divided among the active brokers.
    const notDown = holders.filter(({ broker }) => broker.role !== 'down');
    const mean = (of: (holder: PlannedBroker) => number): number =>
      notDown.reduce((sum, holder) => sum + of(holder), 0) / this.#active.length;
    this.#meanBytes = mean(({ bytes }) => bytes);
    this.#meanLeads = mean(({ leads }) => leads);
    this.#meanTraffic = mean(({ traffic }) => traffic);
    this.#trafficTolerance = partitions.reduce(
      (max, { traffic }) => Math.max(max, traffic),
      TRAFFIC_TOLERANCE,
    );
  }

  /** Moves the partition's replicas off draining brokers. A replica stays if all active brokers have one already. */
  drain(partition: PlannedPartition): void {
    for (const id of partition.replicas) {
      const from = this.#brokers.get(id);
      if (from?.broker.role !== 'draining') continue;
      this.#lackingSpace = undefined;
      const move = this.#bestRackMove(partition, [from]);
      if (move !== undefined) this.#apply(move);
      else if (this.#lackingSpace !== undefined) throw this.#noSpaceError(partition.source);
    }
  }

  /** Spreads the partition over as many racks as possible. */
  spreadOverRacks(partition: PlannedPartition): void {
    for (;;) {
      const holders = this.#active.filter(({ broker }) => partition.replicas.includes(broker.id));
      const move = this.#bestRackMove(partition, holders);
      if (move === undefined || this.#crowding(move) >= 0) return;
      this.#apply(move);
    }
  }

  /** Moves replicas until the brokers are balanced, or no move helps. */
  balance(): void {
    this.#lackingSpace = undefined;
    let limit = MAX_IMBALANCE;
    for (;;) {
      let hasMoved = this.#moveSome(limit);
      // A swap copies many bytes for a small gain, so it is the last resort.
      if (!hasMoved) hasMoved = this.#swap();
      if (!hasMoved) break;
      // Once anything has to move, the plan aims for a closer balance.
      limit = TARGET_IMBALANCE;
    }
    if (this.#lackingSpace !== undefined && !this.#isBalanced(MAX_IMBALANCE))
      throw this.#noSpaceError(this.#lackingSpace);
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
  #bestRackMove(partition: PlannedPartition, sources: readonly PlannedBroker[]): ReplicaMove | undefined {
    let best: ReplicaMove | undefined;
    let minCrowding = Number.POSITIVE_INFINITY;
    let bestGain = 0;
    for (const from of sources) {
      for (const to of this.#active) {
        const move = { partition, from, to };
        if (to.partitions.has(partition) || !this.#checkSpace(move)) continue;
        const crowding = this.#crowding(move);
        const gain = this.#gainOf([move]);
        const isBetter = crowding < minCrowding || (crowding === minCrowding && gain > bestGain);
        if (isBetter) [best, minCrowding, bestGain] = [move, crowding, gain];
      }
    }
    return best;
  }

  /**
   * Measures how a move affects the partition's spread over racks. Returns the number of its other replicas in the
   * target rack, minus their number in the source rack. A negative result means that the move improves the spread.
   */
  #crowding({ partition, from, to }: ReplicaMove): number {
    const others = partition.replicas.filter((id) => id !== from.broker.id);
    const inRackOf = ({ broker: { rack } }: PlannedBroker): number =>
      rack === null ? 0 : others.filter((id) => this.#brokers.get(id)?.broker.rack === rack).length;
    return inRackOf(to) - inRackOf(from);
  }

  /** Whether the move is possible, and does not worsen the spread over racks. Disk space is not checked here. */
  #isAllowed(move: ReplicaMove): boolean {
    const { partition, to } = move;
    return partition.source.leader !== -1 && !to.partitions.has(partition) && this.#crowding(move) <= 0;
  }

  /** Returns whether the target's disk can take the replica. If not, remembers the partition in `#lackingSpace`. */
  #checkSpace({ partition: { source }, to: { broker } }: ReplicaMove): boolean {
    if (source.replicas.includes(broker.id)) return true;
    if (source.bytes <= (this.#freeBytes.get(broker.disk) ?? 0)) return true;
    this.#lackingSpace = source;
    return false;
  }

  /**
   * Moves the replicas with the highest gain per copied byte, between one pair of brokers. Returns false if no move
   * helps.
   */
  #moveSome(limit: number): boolean {
    for (const [from, to] of this.#pairs(limit)) {
      const scores = new Map<ReplicaMove, number>();
      for (const partition of from.partitions) {
        const move = { partition, from, to };
        const score = this.#scoreOf([move]);
        if (score > 0 && this.#isAllowed(move) && this.#checkSpace(move)) scores.set(move, score);
      }
      if (scores.size === 0) continue;
      const best = [...scores].sort(([, one], [, other]) => other - one);
      // Apply several moves per ranking. Ranking after every move would take seconds with thousands of partitions.
      for (const [move] of best.slice(0, Math.ceil(from.partitions.size * MOVE_BATCH_SHARE)))
        if (this.#scoreOf([move]) > 0 && this.#checkSpace(move)) this.#apply(move);
      return true;
    }
    return false;
  }

  /**
   * Swaps two replicas between two brokers. This helps when moving any single replica would only reverse the imbalance.
   * Returns false if no swap helps.
   */
  #swap(): boolean {
    let pairs = 0;
    for (const [from, to] of this.#pairs(MAX_IMBALANCE)) {
      pairs += 1;
      if (pairs > MAX_SWAP_PAIRS) return false;
      let best: readonly ReplicaMove[] = [];
      let bestScore = 0;
      const movesBack = sample(to.partitions).map((partition) => ({ partition, from: to, to: from }));
      for (const partition of sample(from.partitions)) {
        const there = { partition, from, to };
        if (!this.#isAllowed(there)) continue;
        for (const back of movesBack) {
          const score = this.#scoreOf([there, back]);
          if (score <= bestScore || !this.#isAllowed(back)) continue;
          if (this.#checkSpace(there) && this.#checkSpace(back)) [best, bestScore] = [[there, back], score];
        }
      }
      for (const move of best) this.#apply(move);
      if (best.length > 0) return true;
    }
    return false;
  }

  /**
   * Yields the pairs of brokers whose loads differ by more than the factor `limit`. The first pair to be tried is the
   * most loaded broker with the least loaded broker.
   *
   * Balance is tested per pair, because the racks can make it impossible to balance the whole cluster. A test of the
   * whole cluster would then always fail, and every plan would move replicas between brokers that are already even.
   */
  *#pairs(limit: number): Generator<[PlannedBroker, PlannedBroker]> {
    const load = ({ bytes, leads, traffic }: PlannedBroker): number =>
      ratio(bytes, this.#meanBytes) + ratio(leads, this.#meanLeads) + ratio(traffic, this.#meanTraffic);
    const sorted = [...this.#active].sort((one, other) => load(other) - load(one));
    for (const from of sorted)
      for (const to of sorted.toReversed()) if (!this.#isBalanced(limit, [from, to])) yield [from, to];
  }

  /** The gain per copied byte. A replica that returns to its original broker copies nothing. */
  #scoreOf(moves: readonly ReplicaMove[]): number {
    const gain = this.#gainOf(moves);
    if (gain < MIN_GAIN) return 0;
    let copied = 0;
    let leads = 0;
    for (const { partition, from, to } of moves) {
      const { bytes, replicas } = partition.source;
      leads += partition.leads;
      if (!replicas.includes(to.broker.id)) copied += bytes;
      if (!replicas.includes(from.broker.id)) copied -= bytes;
    }
    // The cost also includes `leads`. If only copied bytes counted, all small partitions would go to the same broker.
    return gain / (Math.max(0, copied) / (this.#meanBytes || 1) + leads / this.#meanLeads);
  }

  /** How much these moves reduce the imbalance. All of them must be between the same two brokers. */
  #gainOf(moves: readonly ReplicaMove[]): number {
    const [{ from, to }] = moves;
    let bytes = 0;
    let leads = 0;
    let traffic = 0;
    for (const { partition, from: source } of moves) {
      const sign = source === from ? 1 : -1;
      bytes += sign * partition.source.bytes;
      leads += sign * partition.leads;
      traffic += sign * partition.traffic;
    }
    return (
      this.#imbalance(from.bytes, from.leads, from.traffic) +
      this.#imbalance(to.bytes, to.leads, to.traffic) -
      this.#imbalance(from.bytes - bytes, from.leads - leads, from.traffic - traffic) -
      this.#imbalance(to.bytes + bytes, to.leads + leads, to.traffic + traffic)
    );
  }

  /** A broker's squared distance from the mean load. */
  #imbalance(bytes: number, leads: number, traffic: number): number {
    return (
      (ratio(bytes, this.#meanBytes) - 1) ** 2 +
      (ratio(leads, this.#meanLeads) - 1) ** 2 +
      (ratio(traffic, this.#meanTraffic) - 1) ** 2
    );
  }

  #apply({ partition, from, to }: ReplicaMove): void {
    const { replicas, bytes } = partition.source;
    partition.replicas = partition.replicas.map((id) => (id === from.broker.id ? to.broker.id : id));
    from.partitions.delete(partition);
    from.bytes -= bytes;
    from.leads -= partition.leads;
    from.traffic -= partition.traffic;
    addReplica(to, partition);
    // Only new copies change the free space. A replica that existed before the plan already has its space, and keeps
    // that space until the copying has finished.
    const takeSpace = (broker: BalancedBroker, change: number): void => {
      if (!replicas.includes(broker.id))
        this.#freeBytes.set(broker.disk, (this.#freeBytes.get(broker.disk) ?? 0) - change);
    };
    takeSpace(from.broker, -bytes);
    takeSpace(to.broker, bytes);
  }

  #noSpaceError({ topic, partition, bytes }: BalancedPartition): TidemarkError {
    const free = Math.max(...this.#active.map(({ broker }) => broker.freeBytes));
    return new TidemarkError(
      'KAFKA_STORAGE_ERROR',
      `Nothing was moved, because there is not enough disk space: partition ${partition} of '${topic}' has ${bytes} bytes, and the emptiest disk has ${free} free for all that would move there. Free up space, or add a broker on another disk.`,
    );
  }
}

function addReplica(holder: PlannedBroker | undefined, partition: PlannedPartition): void {
  if (holder === undefined) return;
  holder.partitions.add(partition);
  holder.bytes += partition.source.bytes;
  holder.leads += partition.leads;
  holder.traffic += partition.traffic;
}

function ratio(value: number, mean: number): number {
  return mean === 0 ? 1 : value / mean;
}

/** Returns at most MAX_SWAP_REPLICAS replicas, evenly spread from the largest to the smallest. */
function sample(partitions: ReadonlySet<PlannedPartition>): PlannedPartition[] {
  const sorted = [...partitions].sort((one, other) => other.source.bytes - one.source.bytes);
  const stride = Math.ceil(sorted.length / MAX_SWAP_REPLICAS);
  return sorted.filter((_, n) => n % stride === 0);
}
