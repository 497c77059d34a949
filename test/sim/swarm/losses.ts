// A broker loses its records only while another member of each of its ISRs has them. But that member can leave the ISR
// before the cluster hears of the loss, by its own failure or by a reassignment. With a min.insync.replicas of 1, or
// with one replica, no promise covers that, as in Kafka.
import type { Coordinator } from '../../../src/engine/coordinator/coordinator.ts';
import type { MetadataImage } from '../../../src/engine/core/metadata/image.ts';
import { minIsrOf, replicationFactorOf } from '../../../src/engine/core/replication/min-isr.ts';

export class Losses {
  /** Maps a partition to the brokers that have lost their replica, as long as the metadata may trust them. */
  readonly #lost = new Map<number, readonly number[]>();
  /** Maps a partition to the brokers that would be eligible to lead it, if they had not lost their replica. */
  readonly #ineligible = new Map<number, readonly number[]>();
  /** Maps a broker to the epoch in which it last lost its records. Until it is fenced, it can even join an ISR. */
  readonly #epochs = new Map<number, number | undefined>();
  #checked: MetadataImage | undefined;

  add({ image }: Coordinator, broker: number): void {
    this.#epochs.set(broker, image.broker(broker)?.epoch);
    for (const { id } of image.partitionsOn(broker))
      this.#lost.set(id, [...(this.#lost.get(id) ?? []), broker]);
    this.#checked = undefined;
  }

  /** Whether a partition has lost more than its configuration tolerates. Call this between any two events. */
  areTooMany(coordinator: Coordinator): boolean {
    const { image } = coordinator;
    if (image === this.#checked) return false;
    this.#checked = image;
    const isUnnoticed = (id: number): boolean =>
      image.broker(id)?.epoch === this.#epochs.get(id) && image.broker(id)?.state !== 'fenced';
    for (const [id, brokers] of this.#lost) {
      const partition = image.partition(id);
      const trusted = [...(partition?.isr ?? []), ...(partition?.eligible ?? [])];
      const lost = trusted.filter((broker) => brokers.includes(broker));
      this.#lost.set(id, [...new Set([...lost, ...brokers.filter(isUnnoticed)])]);
      if (partition === undefined) continue;
      const setting = coordinator.knownTopic(partition.topic)?.config['min.insync.replicas'] ?? 1;
      const replicas = replicationFactorOf(partition);
      const minIsr = Math.min(replicas, minIsrOf(setting, replicas));
      const candidates = new Set([...(this.#ineligible.get(id) ?? []), ...brokers]);
      const ineligible = [...candidates].filter(
        (broker) =>
          trusted.length < minIsr && !trusted.includes(broker) && partition.replicas.includes(broker),
      );
      this.#ineligible.set(id, ineligible);
      const hasNoCopy = lost.length > 0 && lost.length === trusted.length;
      if (hasNoCopy && minIsr <= lost.length + ineligible.length) return true;
    }
    return false;
  }
}
