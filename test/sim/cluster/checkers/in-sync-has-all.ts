import type { MetadataPartition } from '../../../../src/engine/core/metadata/image.ts';
import type { Replica } from '../../../../src/engine/core/replication/replica.ts';
import { DiskError } from '../../../../src/engine/log/files/disk.ts';
import type { BrokerView, Observer, WorldView } from '../observer.ts';

export class InSyncHasAll implements Observer {
  readonly invariant = 'Every replica in the ISR has all committed records, with the promised durability';
  readonly #world: WorldView;
  /** Maps each replica to its LEO after its broker's last step. */
  readonly #ends = new WeakMap<Replica, number>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  /** A replica that may be elected must not drop committed offsets, not even for a moment. */
  stepped({ id: broker, broker: { heldReplicas } }: BrokerView): void {
    for (const replica of heldReplicas) {
      const { id, log } = replica;
      const before = this.#ends.get(replica) ?? 0;
      this.#ends.set(replica, log.leo);
      if (log.leo >= Math.min(before, this.#world.canon.endOf(id))) continue;
      const { isr = [], eligible = [] } = this.#world.partitions().find((each) => each.id === id) ?? {};
      if ([...isr, ...eligible].includes(broker) && !this.#world.mayFail(broker, id))
        this.#world.violate(
          this.invariant,
          `broker ${broker} may be elected in partition ${id}, but its LEO has gone from ${before} to ${log.leo}`,
        );
    }
  }

  changed({ id, isr }: MetadataPartition): void {
    const { canon } = this.#world;
    const end = canon.endOf(id);
    for (const view of this.#world.brokers()) {
      if (!isr.includes(view.id) || this.#world.mayFail(view.id, id)) continue;
      const replica = view.broker.replicas[id];
      // A broker that still opens its logs is checked later.
      if (replica === undefined || replica.state !== 'online') continue;
      let found: string | undefined;
      if (replica.storedEnd < end)
        found = `broker ${view.id} has LEO ${replica.log.leo}, of which ${replica.storedEnd} is durable`;
      else {
        try {
          found = canon.difference(replica, replica.log.logStart, Math.min(end, replica.log.written));
        } catch (error) {
          // After a disk error the records are compared later.
          if (!(error instanceof DiskError)) found = (error as Error).message;
        }
      }
      if (found !== undefined)
        this.#world.violate(
          this.invariant,
          `partition ${id} with the ISR ${isr.join(' ')} is committed up to ${end}, but ${found}`,
        );
    }
  }
}
