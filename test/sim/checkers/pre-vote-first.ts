import type { RaftMessage } from '../../../src/engine/core/raft/index.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';

/**
 * Without pre-votes a voter that was isolated would raise the term, and depose a working leader when it
 * returns.
 */
export class PreVoteFirst implements Observer {
  readonly invariant =
    'A voter becomes a candidate only after pre-votes of a majority, or at the request of the leader';
  readonly #world: WorldView;
  /** The pre-votes by `candidate term`. */
  readonly #promises = new Map<string, Set<string>>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  sent({ voter }: NodeView, message: RaftMessage): void {
    const { kind, from, to, term } = message;
    if (kind === 'vote-response' && message.isPreVote && message.isGranted) {
      const key = `${to.directoryId} ${term}`;
      const promised = this.#promises.get(key) ?? new Set();
      this.#promises.set(key, promised.add(from.directoryId));
    }
    if (kind !== 'vote-request' || message.isPreVote || message.isTransfer) return;
    const voters = voter?.node.configuration.voters ?? [];
    const promised = this.#promises.get(`${from.directoryId} ${term}`) ?? new Set();
    const willing = voters.filter(
      ({ directoryId }) => directoryId === from.directoryId || promised.has(directoryId),
    );
    if (willing.length * 2 > voters.length) return;
    const detail = `${nameOf(from)} in term ${term} with pre-votes of ${willing.length} of ${voters.length} voters`;
    this.#world.violate(this.invariant, detail);
  }
}
