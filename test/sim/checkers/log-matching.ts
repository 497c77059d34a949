import type { Persist, RaftEntry } from '../../../src/engine/core/raft/index.ts';
import type { QuorumState } from '../../../src/engine/log/quorum-store.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';
import { isSameEntry } from './committed-once.ts';

interface Known {
  readonly entry: RaftEntry;
  /** The term of the entry before. By induction all earlier entries are equal too. */
  readonly previousTerm: number;
}

export class LogMatching implements Observer {
  readonly invariant = 'Two logs with an entry of the same index and term are equal up to that entry';
  readonly #world: WorldView;
  readonly #known = new Map<number, Known>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  opened(node: NodeView, { entries, snapshot }: QuorumState): void {
    let previous = entries[0]?.index === (snapshot?.index ?? 0) + 1 ? (snapshot?.term ?? 0) : undefined;
    for (const entry of entries) {
      this.#check(node, entry, previous);
      previous = entry.term;
    }
  }

  persisted(node: NodeView, { entries }: Persist): void {
    for (const entry of entries) this.#check(node, entry, node.voter?.node.termAt(entry.index - 1));
  }

  #check(node: NodeView, entry: RaftEntry, previousTerm: number | undefined): void {
    const key = entry.term * 1e6 + entry.index;
    const known = this.#known.get(key);
    if (known === undefined) {
      if (previousTerm !== undefined) this.#known.set(key, { entry, previousTerm });
      return;
    }
    const isSame = isSameEntry(known.entry, entry);
    if (isSame && (previousTerm === undefined || previousTerm === known.previousTerm)) return;
    const where = `entry ${entry.index} of term ${entry.term} of ${nameOf(node.member)}`;
    const how = isSame ? `follows term ${previousTerm}, not ${known.previousTerm}` : 'has another content';
    this.#world.violate(this.invariant, `${where} ${how}`);
  }
}
