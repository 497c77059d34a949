import type { LogPosition } from '../../../src/engine/coordinator/metadata/voter.ts';
import type { RaftEntry } from '../../../src/engine/core/raft/index.ts';
import { type Call, callOf } from '../call.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';
import type { Ledger } from './committed-once.ts';

/**
 * Compares the responses to proposals with the committed entries, and their order with the order of the calls.
 */
export class ProposalsOnce implements Observer {
  readonly invariant =
    'An acknowledged proposal is in the log once, a rejected one never, and later calls have later entries';
  readonly #world: WorldView;
  readonly #ledger: Ledger;
  /** Maps each call to the index of its entry. */
  readonly #places = new Map<number, number>();
  readonly #rejected = new Set<number>();
  /** Maps each call to the last acknowledged entry when the call began. */
  readonly #floors = new Map<number, number>();
  #floor = 0;

  constructor(world: WorldView, ledger: Ledger) {
    this.#world = world;
    this.#ledger = ledger;
  }

  called({ id, kind }: Call): void {
    if (kind === 'propose') this.#floors.set(id, this.#floor);
  }

  first(_node: NodeView, { index, kind, data }: RaftEntry): void {
    if (kind !== 'data') return;
    const id = callOf(data);
    const known = this.#places.get(id);
    if (known !== undefined)
      this.#world.violate(this.invariant, `call ${id} has the entries ${known} and ${index}`);
    this.#places.set(id, index);
    if (this.#rejected.has(id))
      this.#world.violate(this.invariant, `call ${id} was rejected, but has entry ${index}`);
    if (index <= (this.#floors.get(id) ?? -1)) {
      this.#world.violate(
        this.invariant,
        `call ${id} has entry ${index}, but a later one was acknowledged before the call`,
      );
    }
  }

  succeeded({ id, kind }: Call, { index, term }: LogPosition): void {
    if (kind !== 'propose') return;
    this.#floor = Math.max(this.#floor, index);
    const found = this.#ledger[index]?.entry;
    if (found === undefined || found.term !== term || callOf(found.data) !== id) {
      this.#world.violate(
        this.invariant,
        `call ${id} got entry ${index} of term ${term}, which is not its own`,
      );
    }
  }

  failed({ id, kind }: Call, isUnknown: boolean): void {
    if (kind !== 'propose' || isUnknown) return;
    this.#rejected.add(id);
    const index = this.#places.get(id);
    if (index !== undefined)
      this.#world.violate(this.invariant, `call ${id} has entry ${index}, but was rejected`);
  }

  ended(): void {
    for (const { member, machine } of this.#world.voters()) {
      const index = machine?.index ?? 0;
      if (index < this.#floor)
        this.#world.violate(this.invariant, `${nameOf(member)} ends at ${index}, below ${this.#floor}`);
    }
  }
}
