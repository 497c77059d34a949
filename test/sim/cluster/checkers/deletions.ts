import type { MetadataPartition } from '../../../../src/engine/core/metadata/image.ts';
import type { BrokerView, Fetched, Observer, WorldView } from '../observer.ts';

interface Deletion {
  /** All records below it are deleted. */
  readonly offset: number;
  /** The leader epoch and the time of the acknowledgement. */
  readonly epoch: number;
  readonly atMs: number;
}

export class Deletions implements Observer {
  readonly invariant =
    'After the acknowledgement of a deletion no leader, reader or in-sync replica has the deleted records';
  readonly #world: WorldView;
  readonly #last = new Map<number, Deletion>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  deleted(partition: number, offset: number): void {
    const epoch = this.#world.partitions().find(({ id }) => id === partition)?.epoch;
    if (epoch === undefined || offset <= (this.#last.get(partition)?.offset ?? 0)) return;
    this.#last.set(partition, { offset, epoch, atMs: this.#world.nowMs });
  }

  stepped({ id, broker }: BrokerView): void {
    for (const [partition, { offset, epoch }] of this.#last) {
      const replica = broker.replicas[partition];
      if (replica?.isLeader !== true || replica.state !== 'online' || replica.info.epoch < epoch) continue;
      const { logStart } = replica.log;
      if (logStart < offset)
        this.#fail(
          partition,
          `broker ${id} leads it in epoch ${replica.info.epoch} with a log that begins at ${logStart}`,
        );
    }
  }

  changed({ id: partition, isr }: MetadataPartition): void {
    const { offset = 0 } = this.#last.get(partition) ?? {};
    for (const { id, broker } of this.#world.brokers()) {
      const replica = broker.replicas[partition];
      if (replica?.state !== 'online' || !isr.includes(id) || this.#world.mayFail(id, partition)) continue;
      if (replica.log.logStart < offset)
        this.#fail(partition, `broker ${id} is in sync with a log that begins at ${replica.log.logStart}`);
    }
  }

  fetched({ partition, offset, reader, requestedAtMs, epoch }: Fetched): void {
    const last = this.#last.get(partition);
    if (last === undefined || offset >= last.offset || requestedAtMs <= last.atMs || epoch < last.epoch)
      return;
    this.#fail(partition, `${reader} has read ${offset} from its leader`);
  }

  #fail(partition: number, what: string): void {
    const { offset = 0 } = this.#last.get(partition) ?? {};
    this.#world.violate(this.invariant, `partition ${partition} was deleted up to ${offset}, but ${what}`);
  }
}
