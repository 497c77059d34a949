import { isSameMember, type RaftMessage } from '../../../src/engine/core/raft/index.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';

export class PersistedFirst implements Observer {
  readonly invariant = 'A voter persists its state before it sends messages that depend on it';
  readonly #world: WorldView;

  constructor(world: WorldView) {
    this.#world = world;
  }

  sent({ member, durable }: NodeView, message: RaftMessage): void {
    const term = durable.hardState?.term ?? 0;
    const isPreVote =
      (message.kind === 'vote-request' || message.kind === 'vote-response') && message.isPreVote;
    if (!isPreVote && message.term > term) {
      this.#fail(message, `its files have term ${term}`);
    }
    if (message.kind === 'vote-response' && !isPreVote && message.isGranted) {
      // Votes of earlier terms need not be kept.
      const isKept = message.term < term || isSameMember(durable.hardState?.vote, message.to);
      if (!isKept) this.#fail(message, 'its files do not have the vote');
    }
    if (message.kind === 'vote-request' && !isPreVote) {
      if (message.term === term && !isSameMember(durable.hardState?.vote, member))
        this.#fail(message, 'its files do not have its own vote');
    }
    const isAccepted = message.kind === 'append-response' && message.isAccepted && message.term === term;
    if (isAccepted && message.index >= durable.end) {
      this.#fail(message, `it confirms entry ${message.index}, but its files end at ${durable.end - 1}`);
    }
  }

  #fail({ from, kind, term }: RaftMessage, why: string): void {
    this.#world.violate(this.invariant, `${nameOf(from)} sends ${kind} of term ${term}: ${why}`);
  }
}
