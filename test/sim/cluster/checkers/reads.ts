import type { BrokerView, Fetched, Observer, ReadRecord, WorldView } from '../observer.ts';

export class Reads implements Observer {
  readonly invariant =
    'Consumers get all committed records that are not deleted, once and in order, those of undecided and aborted transactions only if they want them';
  readonly #world: WorldView;
  readonly #next = new Map<string, number>();
  /** The highest start that any log of each partition has had. */
  readonly #logStarts = new Map<number, number>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  moved({ broker }: BrokerView): void {
    for (const replica of broker.replicas) {
      if (replica?.state !== 'online') continue;
      const { id } = replica.info;
      this.#logStarts.set(id, Math.max(this.#logStarts.get(id) ?? 0, replica.log.logStart));
    }
  }

  fetched({ reader, partition, nextOffset, hwm }: Fetched): void {
    if (nextOffset <= hwm) return;
    const what = `${reader} has fetched partition ${partition} up to ${nextOffset}`;
    this.#world.violate(this.invariant, `${what}, but the HWM was ${hwm}`);
  }

  sought(reader: string, partition: number, offset: number): void {
    this.#next.set(`${reader} ${partition}`, offset);
  }

  /** The next leader may not know of a deletion that was never acknowledged, so its log may start earlier. */
  reset(reader: string, partition: number, offset: number): void {
    if (offset < (this.#logStarts.get(partition) ?? 0)) this.sought(reader, partition, 0);
    else this.#world.violate(this.invariant, `${reader} has not found ${offset} in partition ${partition}`);
  }

  read({ reader, partition, offset, id, isolation }: ReadRecord): void {
    const { canon } = this.#world;
    const isWanted = (each: number): boolean =>
      canon.ids(partition)[each] !== undefined &&
      (isolation === 'read_uncommitted' || canon.outcomeOf(partition, each) !== 'aborted');
    const fail = (what: string): void =>
      this.#world.violate(
        this.invariant,
        `${reader} has read ${id} at ${offset} of partition ${partition}, ${what}`,
      );
    const key = `${reader} ${partition}`;
    let next = this.#next.get(key) ?? 0;
    const logStart = this.#logStarts.get(partition) ?? 0;
    while (next < offset && (next < logStart || !isWanted(next))) next++;
    this.#next.set(key, offset + 1);
    if (offset !== next) fail(`but expected ${next}`);
    const outcome = canon.outcomeOf(partition, offset);
    if (isolation === 'read_committed' && outcome !== 'committed') fail(`but its transaction is ${outcome}`);
    const committed = canon.ids(partition)[offset];
    if (committed !== id) fail(`but ${committed ?? 'nothing'} is committed there`);
  }
}
