/** What must hold in a group, whatever happens to its members and coordinators. */
export class GroupChecker {
  readonly faults: string[] = [];
  /** By generation and partition. */
  readonly #owners = new Map<string, string>();
  /** The highest acknowledged offset of each partition. */
  readonly #acknowledged = new Map<number, number>();
  #offset = 0;

  fail(what: string): void {
    this.faults.push(what);
  }

  /** Offsets rise with each commit of any member, so that an older one is a lower one. */
  nextOffset(): number {
    return ++this.#offset;
  }

  get acknowledgedOffsets(): ReadonlyMap<number, number> {
    return this.#acknowledged;
  }

  get assignments(): number {
    return this.#owners.size;
  }

  acknowledged(partition: number, offset: number): void {
    this.#acknowledged.set(partition, Math.max(offset, this.#acknowledged.get(partition) ?? 0));
  }

  assigned(generation: number, owner: string, partitions: readonly number[]): void {
    for (const partition of partitions) {
      const key = `${generation}/${partition}`;
      const other = this.#owners.get(key) ?? owner;
      this.#owners.set(key, owner);
      if (other !== owner)
        this.fail(`partition ${partition} belongs to ${other} and ${owner} in generation ${generation}`);
    }
  }
}
