import { TidemarkError } from '../../common/errors.ts';

interface BrokerCondition {
  readonly id: number;
  readonly state: string;
  /** Why it is not running. */
  readonly error: string | undefined;
}

/** Rejects a new topic if too few brokers are running, with the reason for each one that is not. */
export function requireBrokers(replicas: number, candidates: readonly BrokerCondition[]): void {
  const running = candidates.filter(({ state }) => state === 'running').length;
  if (replicas <= running) return;
  const others = candidates.filter(({ state }) => state !== 'running');
  const reasons = others.map(
    ({ id, state, error = `Broker ${id} is ${state}` }) => ` ${error.replace(/\.?$/, '.')}`,
  );
  throw new TidemarkError(
    'INVALID_REPLICATION_FACTOR',
    `${running === 0 ? 'No broker is running.' : `The topic needs at least ${replicas} running brokers; ${running} are running.`}${reasons.join('')}`,
  );
}

/**
 * Assigns leaders round robin. The followers of partitions with the same leader are spread too, so that a
 * dead leader's load is shared.
 */
export function placeReplicas(
  brokers: readonly number[],
  partitions: number,
  replicationFactor: number,
  first: number,
): number[][] {
  const count = brokers.length;
  const placed: number[][] = [];
  for (let partition = 0; partition < partitions; partition++) {
    const leader = (first + partition) % count;
    const shift = count > 1 ? Math.floor((first + partition) / count) % (count - 1) : 0;
    const replicas = [brokers[leader]];
    for (let n = 0; n < replicationFactor - 1; n++) {
      replicas.push(brokers[(leader + 1 + ((shift + n) % (count - 1))) % count]);
    }
    placed.push(replicas);
  }
  return placed;
}

/** New replicas go to disks with at least this share of the emptiest disk's free space. */
const MIN_FREE_SHARE = 1 / 2;

/**
 * Excludes brokers with much less free disk space than others, unless too few brokers or racks would remain.
 */
export function withFreeSpace<Broker extends { readonly rack: string | null; readonly freeBytes: number }>(
  brokers: readonly Broker[],
  replicationFactor: number,
): readonly Broker[] {
  const minFreeBytes = Math.max(...brokers.map(({ freeBytes }) => freeBytes)) * MIN_FREE_SHARE;
  const withSpace = brokers.filter(({ freeBytes }) => freeBytes >= minFreeBytes);
  const racks = (some: readonly Broker[]): number =>
    new Set(some.map((broker) => broker.rack ?? broker)).size;
  const isEnough =
    withSpace.length >= replicationFactor && racks(withSpace) >= Math.min(replicationFactor, racks(brokers));
  return isEnough ? withSpace : brokers;
}

/**
 * Like placeReplicas(), but rack-aware: each replica goes to the first rack with the fewest replicas so far,
 * and there to the least loaded broker. A broker without a rack counts as its own rack.
 */
export function spreadReplicas(
  brokers: readonly { readonly id: number; readonly rack: string | null; readonly held: number }[],
  partitions: number,
  replicationFactor: number,
  first: number,
): number[][] {
  const ids = brokers.map(({ id }) => id);
  if (brokers.every(({ rack }) => rack === null)) {
    return placeReplicas(ids, partitions, replicationFactor, first);
  }
  const racks = new Map<number, string | number>(brokers.map(({ id, rack }) => [id, rack ?? id]));
  const held = new Map(brokers.map((broker) => [broker.id, broker.held]));
  return placeReplicas(ids, partitions, ids.length, first).map((order) => {
    const replicas = pick(order, replicationFactor, racks, held);
    for (const id of replicas) held.set(id, (held.get(id) ?? 0) + 1);
    return replicas;
  });
}

/**
 * Like spreadReplicas(), but the round robin begins with the brokers that lead the fewest of the topic's
 * earlier partitions (`leaders`), and among those with the least loaded. So they get the partitions that do
 * not divide evenly.
 */
export function spreadByLoad(
  brokers: readonly { readonly id: number; readonly rack: string | null }[],
  partitions: number,
  replicationFactor: number,
  loads: ReadonlyMap<number, number>,
  leaders: readonly number[],
): number[][] {
  const ranked = brokers
    .map(({ id, rack }) => {
      const led = leaders.filter((leader) => leader === id).length;
      return { id, rack, held: 0, led, load: loads.get(id) ?? 0 };
    })
    .sort((one, other) => one.led - other.led || one.load - other.load);
  return spreadReplicas(ranked, partitions, replicationFactor, 0);
}

/** Picks the first broker of `order` as the leader, and the best followers for it. */
function pick(
  order: readonly number[],
  count: number,
  racks: ReadonlyMap<number, string | number>,
  held: ReadonlyMap<number, number>,
): number[] {
  const used = new Map<string | number, number>();
  const inSameRack = (id: number): number => used.get(racks.get(id) as string | number) ?? 0;
  const load = (id: number): number => held.get(id) ?? 0;
  let rest = order;
  const picked: number[] = [];
  while (picked.length < count) {
    const first = rest.reduce((best, id) => (inSameRack(id) < inSameRack(best) ? id : best));
    const next =
      picked.length === 0
        ? first
        : rest
            .filter((id) => racks.get(id) === racks.get(first))
            .reduce((best, id) => (load(id) < load(best) ? id : best));
    used.set(racks.get(next) as string | number, inSameRack(next) + 1);
    picked.push(next);
    rest = rest.filter((id) => id !== next);
  }
  return picked;
}
