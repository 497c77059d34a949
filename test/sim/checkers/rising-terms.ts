import type { RaftMessage } from '../../../src/engine/core/raft/index.ts';
import type { QuorumState } from '../../../src/engine/log/quorum-store.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';

export class RisingTerms implements Observer {
  readonly invariant = 'The term of a voter never falls';
  readonly #world: WorldView;
  /** Maps each directory to the highest term in its messages. */
  readonly #sent = new Map<string, number>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  sent(_node: NodeView, message: RaftMessage): void {
    const { from, term } = message;
    // A pre-vote has a term that has not begun.
    if ((message.kind === 'vote-request' || message.kind === 'vote-response') && message.isPreVote) return;
    const said = this.#sent.get(from.directoryId) ?? 0;
    if (term < said) this.#world.violate(this.invariant, `${nameOf(from)} sends term ${term} after ${said}`);
    else if (term > said) this.#sent.set(from.directoryId, term);
  }

  opened({ member }: NodeView, { hardState }: QuorumState): void {
    const said = this.#sent.get(member.directoryId) ?? 0;
    const found = hardState?.term ?? 0;
    if (found < said)
      this.#world.violate(this.invariant, `${nameOf(member)} starts in term ${found} after ${said}`);
  }
}
