import type { Persist } from '../../../src/engine/core/raft/index.ts';
import { type NodeView, nameOf, type Observer, type WorldView } from '../observer.ts';
import type { Ledger } from './committed-once.ts';

export class KnownVoters implements Observer {
  readonly invariant =
    'A snapshot has the voters of its position in the log, and the voter that installs it uses them';
  readonly #world: WorldView;
  readonly #ledger: Ledger;

  constructor(world: WorldView, ledger: Ledger) {
    this.#world = world;
    this.#ledger = ledger;
  }

  persisted({ member, voter }: NodeView, { snapshot }: Persist): void {
    if (snapshot === undefined) return;
    const expected = this.#votersAt(snapshot.index);
    const named = snapshot.configuration.voters.map(nameOf).join(', ');
    const where = `${nameOf(member)} at ${snapshot.index}`;
    if (named !== expected)
      this.#world.violate(this.invariant, `${where} has the voters ${named}, not ${expected}`);
    // Without later entries the voter must use the voters of the snapshot.
    if (voter === undefined || voter.node.lastIndex !== snapshot.index) return;
    const known = voter.node.configuration.voters.map(nameOf).join(', ');
    if (known !== expected)
      this.#world.violate(this.invariant, `${where} uses the voters ${known}, not ${expected}`);
  }

  /** The first entry of the log is a configuration, so there always is one. */
  #votersAt(index: number): string {
    for (let at = index; at > 0; at--) {
      const entry = this.#ledger[at]?.entry;
      if (entry?.kind !== 'config') continue;
      const { voters } = JSON.parse(Buffer.from(entry.data).toString());
      return voters.map(nameOf).join(', ');
    }
    return '';
  }
}
