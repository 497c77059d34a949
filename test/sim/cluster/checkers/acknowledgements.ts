import type { Acknowledged, Observer, WorldView } from '../observer.ts';

export class Acknowledgements implements Observer {
  readonly invariant =
    'A record acknowledged with acks=all stays committed at its offset, and was written in the requested epoch or before';
  readonly #world: WorldView;
  /** Maps each partition and offset to the acknowledged record. */
  readonly #acknowledged = new Map<number, Map<number, string>>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  acknowledged({ partition, baseOffset, ids, acks, epoch }: Acknowledged): void {
    if (acks !== -1) return;
    const told = this.#acknowledged.get(partition) ?? new Map<number, string>();
    this.#acknowledged.set(partition, told);
    for (const [n, id] of ids.entries()) told.set(baseOffset + n, id);
    this.#compare(partition, baseOffset, ids);
    const written = this.#world.canon.epochAt(partition, baseOffset);
    if (written !== undefined && written > epoch)
      this.#world.violate(
        this.invariant,
        `record ${ids[0]} of partition ${partition} was sent in epoch ${epoch}, but written in ${written}`,
      );
  }

  ended(): void {
    for (const [partition, told] of this.#acknowledged)
      for (const [offset, id] of told) this.#compare(partition, offset, [id]);
  }

  #compare(partition: number, baseOffset: number, ids: readonly string[]): void {
    const committed = this.#world.canon.ids(partition);
    for (const [n, id] of ids.entries()) {
      if (committed[baseOffset + n] === id) continue;
      const there = committed[baseOffset + n] ?? 'nothing';
      this.#world.violate(
        this.invariant,
        `record ${id} of partition ${partition} was acknowledged at ${baseOffset + n}, but ${there} is committed there`,
      );
    }
  }
}
