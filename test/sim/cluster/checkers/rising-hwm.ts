import type { BrokerView, Observer, WorldView } from '../observer.ts';

export class RisingHwm implements Observer {
  readonly invariant =
    'The HWM of a leader never goes back, and does not rise with fewer in-sync replicas than min.insync.replicas';
  readonly #world: WorldView;
  readonly #seen = new Map<string, number>();

  constructor(world: WorldView) {
    this.#world = world;
  }

  stepped({ id, incarnation, broker }: BrokerView): void {
    for (const replica of broker.replicas) {
      if (replica === undefined || !replica.isLeader || replica.state !== 'online') continue;
      const { info, hwm, config } = replica;
      const key = `${replica.id} ${info.epoch} ${incarnation}`;
      const before = this.#seen.get(key);
      this.#seen.set(key, hwm);
      const what = `broker ${id} leads partition ${replica.id} in epoch ${info.epoch}, and its HWM`;
      if (before !== undefined && hwm < before)
        this.#world.violate(this.invariant, `${what} has gone from ${before} to ${hwm}`);
      const published = broker.table.loadHwm(replica.id);
      if (published !== hwm)
        this.#world.violate(this.invariant, `${what} is ${hwm}, but it has published ${published}`);
      const given = config['min.insync.replicas'];
      const planned =
        info.replicas.filter((each) => !info.adding?.includes(each)).length + (info.missing ?? 0);
      const needed = typeof given === 'number' ? given : Math.ceil(planned / 2);
      if (before !== undefined && hwm > before && info.isr.length < needed)
        this.#world.violate(
          this.invariant,
          `${what} has risen from ${before} to ${hwm} with the ISR ${info.isr.join(' ')}, but ${needed} are required`,
        );
    }
  }
}
