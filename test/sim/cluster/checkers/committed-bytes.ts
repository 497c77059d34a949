import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import { type BrokerView, type Observer, TOPIC, type WorldView } from '../observer.ts';

export class CommittedBytes implements Observer {
  readonly invariant = 'Committed records are the same bytes on every replica, and never change';
  readonly #world: WorldView;
  /** Maps each replica to how far it was compared, and the number of truncations by then. */
  readonly #compared = new WeakMap<Replica, { end: number; truncations: number }>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  stepped({ broker }: BrokerView): void {
    const { canon } = this.#world;
    for (const replica of broker.replicas) {
      if (replica === undefined || replica.state !== 'online' || replica.info.topic !== TOPIC) continue;
      const { truncations } = replica;
      const known = this.#compared.get(replica);
      const from = known?.truncations === truncations ? known.end : 0;
      const isProven = replica.isLeader || broker.table.loadLeoIn(replica.info.epoch, replica.id) !== -1;
      const end = isProven ? Math.min(replica.hwm, replica.log.written, canon.endOf(replica.id)) : from;
      if (end <= from) continue;
      let difference: string | undefined;
      try {
        difference = canon.difference(replica, from, end);
        this.#compared.set(replica, { end, truncations });
      } catch (error) {
        // After a disk error the records are compared later.
        if (!(error instanceof DiskError)) difference = (error as Error).message;
      }
      if (difference !== undefined)
        this.#world.violate(this.invariant, `partition ${replica.id}: ${difference}`);
    }
  }
}
