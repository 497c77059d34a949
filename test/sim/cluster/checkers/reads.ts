import type { Observer, ReadRecord, WorldView } from '../observer.ts';

export class Reads implements Observer {
  readonly invariant =
    'Readers get all committed records below the HWM of the response, those of undecided and aborted transactions only if they want them';
  readonly #world: WorldView;
  readonly #next = new Map<string, number>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  skipped(reader: string, partition: number, offset: number): void {
    this.#next.set(`${reader} ${partition}`, offset);
  }

  read({ reader, partition, offset, id, hwm, isolation }: ReadRecord): void {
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
    while (next < offset && !isWanted(next)) next++;
    this.#next.set(key, offset + 1);
    if (offset !== next) fail(`but expected ${next}`);
    const outcome = canon.outcomeOf(partition, offset);
    if (isolation === 'read_committed' && outcome !== 'committed') fail(`but its transaction is ${outcome}`);
    if (offset >= hwm) fail(`but the HWM was ${hwm}`);
    const committed = canon.ids(partition)[offset];
    if (committed !== id) fail(`but ${committed ?? 'nothing'} is committed there`);
  }
}
