import { TidemarkError } from '../../common/errors.ts';

interface BrokerCondition {
  readonly id: number;
  readonly state: string;
  /** Why the broker is not running. */
  readonly error: string | undefined;
}

/** Throws if too few brokers are running for a new topic. The error says why each other broker is not running. */
export function requireBrokers(replicas: number, candidates: readonly BrokerCondition[]): void {
  const running = candidates.filter(({ state }) => state === 'running').length;
  if (replicas <= running) return;
  const others = candidates.filter(({ state }) => state !== 'running');
  const reasons = others.map(
    ({ id, state, error = `Broker ${id} is ${state}` }) => ` ${error.replace(/\.?$/, '.')}`,
  );
  // Clients wait for a broker that is stopped or starting, but not for disks that have failed.
  const areAllOffline = candidates.every(({ state }) => state === 'offline');
  throw new TidemarkError(
    areAllOffline ? 'KAFKA_STORAGE_ERROR' : 'INVALID_REPLICATION_FACTOR',
    `${running === 0 ? 'No broker is running.' : `The topic needs at least ${replicas} running brokers; ${running} are running.`}${reasons.join('')}`,
  );
}

/**
 * Returns the replicas of each new partition, assigning leaders round robin. The followers rotate among the partitions
 * with the same leader, so that several brokers share the load if that leader dies.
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
 * Like placeReplicas(), but rack-aware. Each follower goes to the rack that has the fewest replicas of its partition.
 * Within that rack, it goes to the broker that holds the fewest replicas. A broker without a rack counts as a rack of
 * its own.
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
 * Like spreadReplicas(), but first sorts the brokers, because the first brokers get an extra partition if the
 * partitions do not divide evenly. Brokers that lead fewer of the topic's existing partitions come first, and the lower
 * load breaks a tie. `leaders` lists the preferred leaders of those existing partitions.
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
