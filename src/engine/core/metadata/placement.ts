import { TidemarkError } from '../../common/errors.ts';

/** A broker that may get replicas. */
interface Candidate {
  readonly id: number;
  readonly state: string;
  /** Why it is not running. */
  readonly error: string | undefined;
}

/** Refuses a new topic if fewer brokers run than it needs at once, and says why the others do not. */
export function requireBrokers(replicas: number, candidates: readonly Candidate[]): void {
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
 * Places the replicas of new partitions. Leaders go round robin over the brokers. Followers of partitions
 * with the same leader are spread too, so that the load of a dead leader is shared.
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

/** New replicas go to disks with at least this share of the free room on the emptiest one. */
const ROOM_SHARE = 1 / 2;

/**
 * Leaves out brokers whose disk has much less room than others. If too few brokers or racks are left then,
 * all of them stay.
 */
export function withRoom<Place extends { readonly rack: string | null; readonly freeBytes: number }>(
  places: readonly Place[],
  replicationFactor: number,
): readonly Place[] {
  const enough = Math.max(...places.map(({ freeBytes }) => freeBytes)) * ROOM_SHARE;
  const roomy = places.filter(({ freeBytes }) => freeBytes >= enough);
  const racks = (some: readonly Place[]): number => new Set(some.map((place) => place.rack ?? place)).size;
  const isEnough =
    roomy.length >= replicationFactor && racks(roomy) >= Math.min(replicationFactor, racks(places));
  return isEnough ? roomy : places;
}

/**
 * Places replicas as placeReplicas does, but on as many racks as possible: each next replica goes to the
 * first rack in that order with the fewest replicas so far, and there to the broker that holds the fewest. A
 * broker without a rack counts as a rack of its own.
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
  return placeReplicas(ids, partitions, ids.length, first).map((line) => {
    const replicas = pick(line, replicationFactor, racks, held);
    for (const id of replicas) held.set(id, (held.get(id) ?? 0) + 1);
    return replicas;
  });
}

/** Picks the first broker of the line, and those that suit it best. */
function pick(
  line: readonly number[],
  count: number,
  racks: ReadonlyMap<number, string | number>,
  held: ReadonlyMap<number, number>,
): number[] {
  const used = new Map<string | number, number>();
  const neighbours = (id: number): number => used.get(racks.get(id) as string | number) ?? 0;
  const load = (id: number): number => held.get(id) ?? 0;
  let rest = line;
  const picked: number[] = [];
  while (picked.length < count) {
    const first = rest.reduce((best, id) => (neighbours(id) < neighbours(best) ? id : best));
    const next =
      picked.length === 0
        ? first
        : rest
            .filter((id) => racks.get(id) === racks.get(first))
            .reduce((best, id) => (load(id) < load(best) ? id : best));
    used.set(racks.get(next) as string | number, neighbours(next) + 1);
    picked.push(next);
    rest = rest.filter((id) => id !== next);
  }
  return picked;
}
