import type { Observer, WorldView } from '../observer.ts';

export class Rejections implements Observer {
  readonly invariant = 'A record is not in the log if its producer has said that nothing was written';
  readonly #world: WorldView;
  readonly #rejected = new Set<string>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  rejected(id: string): void {
    this.#rejected.add(id);
  }

  ended(): void {
    const { canon } = this.#world;
    for (const partition of canon.partitions) {
      const offset = canon.ids(partition).findIndex((id) => this.#rejected.has(id));
      if (offset !== -1)
        this.#world.violate(
          this.invariant,
          `${canon.ids(partition)[offset]} is at ${offset} of partition ${partition}`,
        );
    }
  }
}
