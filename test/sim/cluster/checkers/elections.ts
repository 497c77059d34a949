import type { MetadataPartition } from '../../../../src/engine/core/metadata/image.ts';
import type { Observer, WorldView } from '../observer.ts';

export class Elections implements Observer {
  readonly invariant = 'A new leader was in sync or eligible';
  readonly #world: WorldView;

  constructor(world: WorldView) {
    this.#world = world;
  }

  changed(partition: MetadataPartition, before: MetadataPartition | undefined): void {
    const { id, leader, epoch } = partition;
    // After several changes at once the state between them is unknown.
    if (before === undefined || partition.partitionEpoch !== before.partitionEpoch + 1) return;
    if (leader === -1 || (leader === before.leader && epoch === before.epoch)) return;
    if (before.isr.includes(leader) || before.eligible.includes(leader)) return;
    // The last change of a reassignment adds its new replicas, and one of them may lead at once. InSyncHasAll
    // checks their logs.
    const wanted = before.replicas.filter((broker) => !before.removing.includes(broker));
    const hasMoved = before.adding.length + before.removing.length > 0 && isSame(partition.replicas, wanted);
    if (hasMoved) return;
    this.#world.violate(
      this.invariant,
      `broker ${leader} leads partition ${id} in epoch ${epoch}, but the ISR was ${before.isr.join(' ')}, eligible ${before.eligible.join(' ')}`,
    );
  }
}

function isSame(one: readonly number[], other: readonly number[]): boolean {
  return one.length === other.length && one.every((id, n) => id === other[n]);
}
