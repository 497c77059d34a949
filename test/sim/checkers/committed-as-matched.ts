import type { Voter } from '../../../src/engine/coordinator/metadata/voter.ts';
import type { RaftMessage } from '../../../src/engine/core/raft/index.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';

/** Later entries in its log may come from another leader, which the index alone does not show. */
export class CommittedAsMatched implements Observer {
  readonly invariant = 'A follower commits only entries that it has confirmed to its leader';
  readonly #world: WorldView;
  /** Maps each directory to the last index that it has confirmed, in its latest term. */
  readonly #confirmed = new Map<string, { readonly term: number; readonly index: number }>();
  /** Maps each voter to the commit index of the last check. */
  readonly #checked = new WeakMap<Voter, number>();
  /** The voters that have sent messages as leaders since their last check. */
  readonly #led = new WeakSet<Voter>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  sent({ voter }: NodeView, message: RaftMessage): void {
    if (voter === undefined) return;
    const { kind } = message;
    if (kind === 'append' || kind === 'heartbeat' || kind === 'snapshot') this.#led.add(voter);
    if (kind !== 'append-response' || !message.isAccepted) return;
    const { term, index } = message;
    const told = this.#confirmed.get(message.from.directoryId);
    const isMore = told === undefined || term > told.term || (term === told.term && index > told.index);
    if (isMore) this.#confirmed.set(message.from.directoryId, { term, index });
  }

  stepped({ member }: NodeView, voter: Voter): void {
    const { node, applied } = voter;
    // The last entry that a leader commits may end its leadership.
    if (voter.isLeader || this.#led.delete(voter)) this.#checked.set(voter, node.commit);
    // Within a step the confirmation is not sent yet.
    if (applied !== node.commit || node.commit <= node.snapshotIndex) return;
    const told = this.#confirmed.get(member.directoryId)?.index ?? 0;
    if (node.commit <= Math.max(told, this.#checked.get(voter) ?? 0)) {
      this.#checked.set(voter, node.commit);
      return;
    }
    const detail = `${nameOf(member)} has committed ${node.commit}, but has confirmed only ${told}`;
    this.#world.violate(this.invariant, detail);
  }
}
