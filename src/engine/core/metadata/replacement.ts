import { TidemarkError } from '../../common/errors.ts';
import { currentLoad, type MeasuredLoad, weighLoads } from '../balance/broker-loads.ts';
import type { MetadataImage } from './image.ts';

interface RackedBroker {
  readonly id: number;
  readonly rack: string | null;
}

/** Returns a Replacement that chooses among these brokers, by their present load. */
export function replacementAmong(
  image: MetadataImage,
  brokers: readonly RackedBroker[],
  loadOf: (broker: number) => MeasuredLoad,
): Replacement {
  const current = brokers.map(({ id }) => currentLoad(image, id, loadOf(id)));
  const counts = new Map(current.map(({ broker, replicas }) => [broker, replicas]));
  return new Replacement(brokers, weighLoads(current) ?? counts);
}

/**
 * Chooses brokers for additional replicas: on as many racks as possible, and on the least loaded brokers.
 */
export class Replacement {
  readonly #brokers: readonly RackedBroker[];
  readonly #load: Map<number, number>;

  /** `load` is each broker's load, measured in replicas. A broker's load grows by one whenever it is chosen. */
  constructor(brokers: readonly RackedBroker[], load: ReadonlyMap<number, number>) {
    this.#brokers = brokers;
    this.#load = new Map(load);
  }

  /** The number of brokers that could take another replica of this partition. */
  countCandidates(replicas: readonly number[]): number {
    return this.#brokers.filter(({ id }) => !replicas.includes(id)).length;
  }

  /** Returns `count` replicas: `kept`, followed by new ones. */
  extend(kept: readonly number[], count: number): number[] {
    const replicas = [...kept];
    while (replicas.length < count) replicas.push(this.#next(replicas));
    return replicas;
  }

  /**
   * Chooses `count` replicas to keep, and returns them in their original order. Replicas that are in sync are chosen
   * first. Where that leaves a choice, the replicas are spread over as many racks as possible.
   */
  reduce(replicas: readonly number[], isr: readonly number[], count: number): number[] {
    const inSync = replicas.filter((id) => isr.includes(id));
    const outOfSync = replicas.filter((id) => !isr.includes(id));
    const kept: number[] = [];
    while (kept.length < count) {
      const candidates = inSync.length > 0 ? inSync : outOfSync;
      let best = 0;
      for (let n = 1; n < candidates.length && this.#inSameRack(candidates[best], kept) > 0; n++)
        if (this.#inSameRack(candidates[n], kept) < this.#inSameRack(candidates[best], kept)) best = n;
      kept.push(...candidates.splice(best, 1));
    }
    return replicas.filter((id) => kept.includes(id));
  }

  replace(replicas: readonly number[], leaving: number): number[] {
    const next = this.#next(
      replicas.filter((id) => id !== leaving),
      leaving,
    );
    return replicas.map((id) => (id === leaving ? next : id));
  }

  #next(replicas: readonly number[], leaving?: number): number {
    const free = this.#brokers.filter(({ id }) => !replicas.includes(id) && id !== leaving);
    const rank = ({ id }: RackedBroker): number => this.#load.get(id) ?? 0;
    const [best] = free.sort(
      (one, other) =>
        this.#inSameRack(one.id, replicas) - this.#inSameRack(other.id, replicas) ||
        rank(one) - rank(other) ||
        one.id - other.id,
    );
    if (best === undefined) {
      throw new TidemarkError(
        'INVALID_REPLICATION_FACTOR',
        `There is no broker for replica ${replicas.length + 1} of a partition${leaving === undefined ? '' : `, besides broker ${leaving}`}: the number of brokers that can take replicas is ${this.#brokers.length}, and each takes one. Use fewer replicas, or add brokers.`,
      );
    }
    this.#load.set(best.id, rank(best) + 1);
    return best.id;
  }

  /** How many of these replicas share a rack with the broker. A broker without a rack shares none. */
  #inSameRack(id: number, replicas: readonly number[]): number {
    const rack = this.#rackOf(id);
    return rack === null
      ? 0
      : replicas.filter((other) => other !== id && this.#rackOf(other) === rack).length;
  }

  #rackOf(id: number): string | null {
    return this.#brokers.find((broker) => broker.id === id)?.rack ?? null;
  }
}
