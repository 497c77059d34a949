import { TidemarkError } from '../../common/errors.ts';
import type { PlannedMove, Rebalance } from '../../common/status-types.ts';
import {
  areEven,
  type BalancedBroker,
  type BalancedPartition,
  EVEN_AGAIN,
  EVEN_ENOUGH,
  loadsOf,
} from './broker-loads.ts';

// Plans a rebalance: which replicas move, so that all brokers hold about as many bytes and lead about as many
// partitions. It copies as few bytes as it can, and decides without I/O.
/** The share of a disk's free room that a plan may use: the logs grow meanwhile. */
const ROOM_SHARE = 0.9;
/** The share of a broker's replicas that move before the best ones are chosen again. */
const MOVED_TOGETHER = 0.01;
/** Exchanges are tried between this many pairs of brokers, and with this many replicas of each. */
const EXCHANGED_PAIRS_MAX = 20;
const EXCHANGED_REPLICAS_MAX = 200;
/** Smaller gains are rounding errors. */
const GAIN_MIN = 1e-6;

/** A partition with its planned replicas. */
interface Placed {
  readonly source: BalancedPartition;
  replicas: readonly number[];
  /** How much the partition adds to `leads` of each broker that holds it. */
  readonly leads: number;
}

/** What a broker holds according to the plan so far. */
interface Holder {
  readonly broker: BalancedBroker;
  readonly placed: Set<Placed>;
  bytes: number;
  /**
   * How many partitions it would lead if each replica led for the same part of the time. If brokers are even
   * in this, leaders can be spread evenly without copying anything.
   */
  leads: number;
}

/** A replica that goes from one broker to another. */
interface Step {
  readonly placed: Placed;
  readonly from: Holder;
  readonly to: Holder;
}

/** `moving` is a partition that is already moving. If it is undefined, another rebalance is being planned. */
export function rebalanceUnderWay(
  moving: { readonly topic: string; readonly partition: number } | undefined,
): TidemarkError {
  const what =
    moving === undefined
      ? 'Another rebalance is being planned'
      : `Partitions are moving already, for example partition ${moving.partition} of '${moving.topic}'`;
  return new TidemarkError(
    'REASSIGNMENT_IN_PROGRESS',
    `${what}. Try again when admin.listReassignments() is empty, or end the moves with admin.cancelReassignments().`,
  );
}

/** Plans a rebalance, and says what each broker has before and after it. */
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
 * Returns the partitions that change. Throws KAFKA_STORAGE_ERROR if the disks have too little room for what
 * has to be copied. A partition never gets more replicas into one rack than it has there.
 */
export function planRebalance(
  brokers: readonly BalancedBroker[],
  partitions: readonly BalancedPartition[],
): PlannedMove[] {
  const sharing = brokers.filter(({ part }) => part === 'shares');
  if (sharing.length === 0) return [];
  const all = partitions.map((source) => ({
    source,
    replicas: source.replicas,
    leads: 1 / source.replicas.length,
  }));
  // Without a leader there is nothing to copy from.
  const movable = all.filter(({ source }) => source.leader !== -1);
  const plan = new Plan(brokers, all);
  for (const placed of movable) plan.empty(placed);
  for (const placed of movable) plan.separate(placed);
  plan.even();
  // A broker that is down leads again when it comes back.
  const resting = brokers.filter(({ part }) => part === 'rests').map(({ id }) => id);
  spreadLeaders(
    movable.filter(({ replicas }) => !resting.includes(replicas[0])),
    sharing.map(({ id }) => id),
  );
  return movable.flatMap(({ source, replicas }) => moveOf(source, replicas) ?? []);
}

function moveOf(source: BalancedPartition, after: readonly number[]): PlannedMove | undefined {
  const { topic, partition, replicas: before, bytes } = source;
  if (after.every((id, n) => id === before[n])) return undefined;
  const added = after.filter((id) => !before.includes(id));
  return { topic, partition, before, after, bytes: added.length * bytes };
}

class Plan {
  readonly #holders: ReadonlyMap<number, Holder>;
  /** The brokers that may take replicas. */
  readonly #sharing: readonly Holder[];
  /** What each broker would have if all had the same. */
  readonly #evenBytes: number;
  readonly #evenLeads: number;
  /** Maps a disk to the bytes that the plan may still copy there. */
  readonly #room = new Map<string, number>();
  /** A replica that found no room on any disk where it would have helped. */
  #unplaced: BalancedPartition | undefined;

  constructor(brokers: readonly BalancedBroker[], partitions: readonly Placed[]) {
    this.#holders = new Map(
      brokers.map((broker) => [broker.id, { broker, placed: new Set<Placed>(), bytes: 0, leads: 0 }]),
    );
    for (const { disk, freeBytes } of brokers) this.#room.set(disk, freeBytes * ROOM_SHARE);
    for (const placed of partitions)
      for (const id of placed.replicas) take(this.#holders.get(id), placed, placed.source.bytes);
    const holders = [...this.#holders.values()];
    this.#sharing = holders.filter(({ broker }) => broker.part === 'shares');
    const moved = holders.filter(({ broker }) => broker.part !== 'rests');
    const mean = (of: (holder: Holder) => number): number =>
      moved.reduce((sum, holder) => sum + of(holder), 0) / this.#sharing.length;
    this.#evenBytes = mean(({ bytes }) => bytes);
    this.#evenLeads = mean(({ leads }) => leads);
  }

  /** Moves the partition away from brokers that are to be empty, as far as others can take it. */
  empty(placed: Placed): void {
    for (const id of placed.replicas) {
      const from = this.#holders.get(id);
      if (from?.broker.part !== 'empties') continue;
      this.#unplaced = undefined;
      const step = this.#mostApart(placed, [from]);
      if (step !== undefined) this.#apply(step);
      else if (this.#unplaced !== undefined) throw this.#noRoom(placed.source);
    }
  }

  /** Spreads the partition over as many racks as possible. */
  separate(placed: Placed): void {
    for (;;) {
      const holders = this.#sharing.filter(({ broker }) => placed.replicas.includes(broker.id));
      const step = this.#mostApart(placed, holders);
      if (step === undefined || this.#crowding(step) >= 0) return;
      this.#apply(step);
    }
  }

  /** Moves replicas until all brokers have about the same, or nothing helps any more. */
  even(): void {
    if (this.#isEven(EVEN_ENOUGH)) return;
    this.#unplaced = undefined;
    // An exchange copies many bytes for a small gain, so it is only the last resort.
    while (!this.#isEven(EVEN_AGAIN))
      if (!this.#moveSome() && (this.#isEven(EVEN_ENOUGH) || !this.#exchange())) break;
    if (this.#unplaced !== undefined && !this.#isEven(EVEN_ENOUGH)) throw this.#noRoom(this.#unplaced);
  }

  #isEven(limit: number): boolean {
    return (
      areEven(
        this.#sharing.map(({ bytes }) => bytes),
        limit,
        0,
      ) &&
      areEven(
        this.#sharing.map(({ leads }) => leads),
        limit,
        1,
      )
    );
  }

  /**
   * Moves the replica of one of these brokers so that the partition's replicas share as few racks as
   * possible. The load decides between equals.
   */
  #mostApart(placed: Placed, sources: readonly Holder[]): Step | undefined {
    let best: Step | undefined;
    let least = Number.POSITIVE_INFINITY;
    let bestGain = 0;
    for (const from of sources) {
      for (const to of this.#sharing) {
        const step = { placed, from, to };
        if (to.placed.has(placed) || !this.#hasRoom(step)) continue;
        const crowding = this.#crowding(step);
        const gain = this.#gainOf([step]);
        if (crowding > least || (crowding === least && gain <= bestGain)) continue;
        [best, least, bestGain] = [step, crowding, gain];
      }
    }
    return best;
  }

  /**
   * How many more replicas of the partition the new rack has than the old one, without the one that moves.
   */
  #crowding({ placed, from, to }: Step): number {
    const inRackOf = ({ broker: { rack } }: Holder): number =>
      rack === null
        ? 0
        : placed.replicas.filter((id) => id !== from.broker.id && this.#holders.get(id)?.broker.rack === rack)
            .length;
    return inRackOf(to) - inRackOf(from);
  }

  /** Whether the replica may go there. The disk's free room is checked separately. */
  #isPossible(step: Step): boolean {
    const { placed, to } = step;
    return placed.source.leader !== -1 && !to.placed.has(placed) && this.#crowding(step) <= 0;
  }

  #hasRoom({ placed: { source }, to: { broker } }: Step): boolean {
    if (source.replicas.includes(broker.id)) return true;
    if (source.bytes <= (this.#room.get(broker.disk) ?? 0)) return true;
    this.#unplaced = source;
    return false;
  }

  /** Moves the replicas that gain the most for each byte they copy, between one pair of brokers. */
  #moveSome(): boolean {
    for (const [from, to] of this.#pairs()) {
      const worth = new Map<Step, number>();
      for (const placed of from.placed) {
        const step = { placed, from, to };
        const each = this.#worthOf([step]);
        if (each > 0 && this.#isPossible(step) && this.#hasRoom(step)) worth.set(step, each);
      }
      if (worth.size === 0) continue;
      const best = [...worth].sort(([, one], [, other]) => other - one);
      // Moving only the best one each time would take seconds with thousands of partitions.
      for (const [step] of best.slice(0, Math.ceil(from.placed.size * MOVED_TOGETHER)))
        if (this.#worthOf([step]) > 0 && this.#hasRoom(step)) this.#apply(step);
      return true;
    }
    return false;
  }

  /** Swaps two replicas. This helps where any single move would go too far. */
  #exchange(): boolean {
    let pairs = 0;
    for (const [from, to] of this.#pairs()) {
      if (++pairs > EXCHANGED_PAIRS_MAX) return false;
      let best: readonly Step[] = [];
      let bestWorth = 0;
      const back = sample(to.placed).map((placed) => ({ placed, from: to, to: from }));
      for (const placed of sample(from.placed)) {
        const there = { placed, from, to };
        if (!this.#isPossible(there)) continue;
        for (const here of back) {
          const worth = this.#worthOf([there, here]);
          if (worth <= bestWorth || !this.#isPossible(here)) continue;
          if (this.#hasRoom(there) && this.#hasRoom(here)) [best, bestWorth] = [[there, here], worth];
        }
      }
      for (const step of best) this.#apply(step);
      if (best.length > 0) return true;
    }
    return false;
  }

  /** All pairs of brokers, beginning with the most and the least loaded one. */
  *#pairs(): Generator<[Holder, Holder]> {
    const load = ({ bytes, leads }: Holder): number =>
      ratio(bytes, this.#evenBytes) + ratio(leads, this.#evenLeads);
    const sorted = [...this.#sharing].sort((one, other) => load(other) - load(one));
    for (const from of sorted) for (const to of sorted.toReversed()) if (from !== to) yield [from, to];
  }

  /**
   * The gain for each byte that the steps copy. A replica that goes back to where it is now copies nothing.
   */
  #worthOf(steps: readonly Step[]): number {
    const gain = this.#gainOf(steps);
    if (gain < GAIN_MIN) return 0;
    let copied = 0;
    let leads = 0;
    for (const { placed, from, to } of steps) {
      const { bytes, replicas } = placed.source;
      leads += placed.leads;
      if (!replicas.includes(to.broker.id)) copied += bytes;
      if (!replicas.includes(from.broker.id)) copied -= bytes;
    }
    // If only the bytes counted, all small partitions would go to the same broker.
    return gain / (Math.max(0, copied) / (this.#evenBytes || 1) + leads / this.#evenLeads);
  }

  /**
   * How much closer these steps bring their brokers to an even load. All are between the same two brokers.
   */
  #gainOf(steps: readonly Step[]): number {
    const [{ from, to }] = steps;
    let bytes = 0;
    let leads = 0;
    for (const { placed, from: source } of steps) {
      const sign = source === from ? 1 : -1;
      bytes += sign * placed.source.bytes;
      leads += sign * placed.leads;
    }
    return (
      this.#strain(from.bytes, from.leads) +
      this.#strain(to.bytes, to.leads) -
      this.#strain(from.bytes - bytes, from.leads - leads) -
      this.#strain(to.bytes + bytes, to.leads + leads)
    );
  }

  #strain(bytes: number, leads: number): number {
    return (ratio(bytes, this.#evenBytes) - 1) ** 2 + (ratio(leads, this.#evenLeads) - 1) ** 2;
  }

  #apply({ placed, from, to }: Step): void {
    const { replicas, bytes } = placed.source;
    placed.replicas = placed.replicas.map((id) => (id === from.broker.id ? to.broker.id : id));
    from.placed.delete(placed);
    from.bytes -= bytes;
    from.leads -= placed.leads;
    take(to, placed, bytes);
    const use = (broker: BalancedBroker, change: number): void => {
      if (!replicas.includes(broker.id))
        this.#room.set(broker.disk, (this.#room.get(broker.disk) ?? 0) - change);
    };
    use(from.broker, -bytes);
    use(to.broker, bytes);
  }

  #noRoom({ topic, partition, bytes }: BalancedPartition): TidemarkError {
    const free = Math.max(...this.#sharing.map(({ broker }) => broker.freeBytes));
    return new TidemarkError(
      'KAFKA_STORAGE_ERROR',
      `Nothing was moved, because the disks have too little room: partition ${partition} of '${topic}' has ${bytes} bytes, and the emptiest disk has ${free} free for all that would move there. Make room, or add a broker on another disk.`,
    );
  }
}

function take(holder: Holder | undefined, placed: Placed, bytes: number): void {
  if (holder === undefined) return;
  holder.placed.add(placed);
  holder.bytes += bytes;
  holder.leads += placed.leads;
}

function ratio(value: number, even: number): number {
  return even === 0 ? 1 : value / even;
}

/** Some of the replicas, of all sizes. */
function sample(placed: ReadonlySet<Placed>): Placed[] {
  const sorted = [...placed].sort((one, other) => other.source.bytes - one.source.bytes);
  const every = Math.ceil(sorted.length / EXCHANGED_REPLICAS_MAX);
  return sorted.filter((_, n) => n % every === 0);
}

/** A partition whose leader may be any of its replicas. */
export interface Led {
  /** The preferred leader comes first. */
  replicas: readonly number[];
}

/**
 * Spreads preferred leaders evenly over the brokers. Only the order of replicas changes, so nothing is
 * copied. If a broker with many leaders shares no partition with one that has few, leaders move over brokers
 * in between.
 */
function spreadLeaders(partitions: readonly Led[], brokers: readonly number[]): void {
  const led = new Map(brokers.map((id) => [id, new Set<Led>()]));
  for (const partition of partitions) {
    const leader = partition.replicas.find((id) => led.has(id));
    if (leader !== undefined) lead(partition, leader, led);
  }
  const counts = (): number[] => brokers.map((id) => led.get(id)?.size ?? 0);
  if (areEven(counts(), EVEN_ENOUGH, 1)) return;
  while (!areEven(counts(), EVEN_AGAIN, 1)) {
    const path = shortestPath(led);
    if (path === undefined) return;
    for (const { partition, from, to } of path) {
      led.get(from)?.delete(partition);
      lead(partition, to, led);
    }
  }
}

interface LeaderStep {
  readonly partition: Led;
  readonly from: number;
  readonly to: number;
}

function lead(partition: Led, leader: number, led: ReadonlyMap<number, Set<Led>>): void {
  led.get(leader)?.add(partition);
  if (partition.replicas[0] === leader) return;
  partition.replicas = [leader, ...partition.replicas.filter((id) => id !== leader)];
}

/** Finds the shortest path from a broker with many leaders to one that has at least two fewer. */
function shortestPath(led: ReadonlyMap<number, ReadonlySet<Led>>): LeaderStep[] | undefined {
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
