import { type BrokerView, type Observer, TOPIC, type WorldView } from '../observer.ts';

export class Admissions implements Observer {
  readonly invariant = 'A leader admits a replica to the ISR only if that one has all committed records';
  readonly #world: WorldView;
  /** Maps each incarnation of the leader, partition and epoch to the replicas that it waited for at the last check. */
  readonly #awaited = new Map<string, readonly number[]>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  stepped({ id, incarnation, broker }: BrokerView): void {
    for (const replica of broker.replicas) {
      if (replica === undefined || !replica.isLeader || replica.info.topic !== TOPIC) continue;
      const { epoch, replicas } = replica.info;
      const key = `${incarnation} ${replica.id} ${epoch}`;
      const before = this.#awaited.get(key);
      const awaited = replicas.filter((member) => replica.isAwaited(member));
      this.#awaited.set(key, awaited);
      // The replicas at the start of an epoch were in sync before.
      if (before === undefined) continue;
      const end = this.#world.canon.endOf(replica.id);
      for (const member of awaited) {
        if (before.includes(member)) continue;
        // This is the incarnation that the leader knows. A leader that hung may not know yet that the
        // replica's broker has restarted. The new incarnation starts with nothing, and is admitted on its
        // own.
        const has = broker.peers.tableOf(member).loadLeoIn(epoch, replica.id);
        if (has >= end) continue;
        // A leader that hung may have been replaced. Its admissions then never reach the metadata.
        if (this.#world.partitions().some((each) => each.id === replica.id && each.epoch > epoch)) continue;
        this.#world.violate(
          this.invariant,
          `broker ${id} admits broker ${member} in epoch ${epoch} of partition ${replica.id}, which is committed up to ${end}, but its LEO is ${has === -1 ? 'unknown' : has}`,
        );
      }
    }
  }
}
