import type { Voter } from '../../../src/engine/coordinator/metadata/voter.ts';
import type { Member } from '../../../src/engine/core/raft/index.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';

export class OneLeader implements Observer {
  readonly invariant = 'A term has at most one leader';
  readonly #world: WorldView;
  readonly #elected: (node: NodeView, voter: Voter) => void;
  readonly #leaders = new Map<number, Member>();
  /** The last term in which a voter led. */
  readonly #seen = new WeakMap<Voter, number>();

  /** `elected` is called for every new leader. */
  constructor(world: WorldView, elected: (node: NodeView, voter: Voter) => void) {
    this.#world = world;
    this.#elected = elected;
  }

  stepped(node: NodeView, voter: Voter): void {
    if (!voter.isLeader) return;
    const { term } = voter.node;
    if (this.#seen.get(voter) === term) return;
    this.#seen.set(voter, term);
    const known = this.#leaders.get(term);
    if (known === undefined) this.#leaders.set(term, voter.self);
    else if (known.directoryId !== voter.self.directoryId) {
      this.#world.violate(this.invariant, `${nameOf(known)} and ${nameOf(voter.self)} in term ${term}`);
    }
    this.#elected(node, voter);
  }
}
