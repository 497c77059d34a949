import type { DecisionContext } from './commands.ts';
import type { BrokerRegistration, MetadataImage, MetadataPartition } from './image.ts';
import type { PartitionChangeRecord } from './records.ts';
import { furthestFirst } from './reopening.ts';
import { changeOf, type PartitionStanding, reassigned } from './standing.ts';
import { mayElectUnclean, minInSync } from './topic-config.ts';

// What a broker may do for a partition with which it is in sync, by the state of the broker:
//
//                    active    shutting-down               fenced
//    become leader   yes       no                          no
//    stay leader     yes       until another one can lead  no
//    join the ISR    yes       no                          no
//    stay in it      yes       as leader, or without one   while there is no leader
//
// All of this holds only while the broker runs, as far as the host knows. A leader needs an open log, and a
// partition that waits for a lost directory gets no leader. If no member of the ISR can lead, an eligible
// replica can: one that left the ISR when nothing was committed any more. An unclean election accepts any
// replica with a log.

/**
 * Answers who can lead and who can be in sync. The broker that the present decision changes counts as changed
 * already.
 */
export class Electorate {
  readonly #image: MetadataImage;
  readonly #context: DecisionContext;
  readonly #changed: BrokerRegistration | undefined;

  constructor(image: MetadataImage, context: DecisionContext, changed?: BrokerRegistration) {
    this.#image = image;
    this.#context = context;
    this.#changed = changed;
  }

  #broker(id: number): BrokerRegistration | undefined {
    return this.#changed?.id === id ? this.#changed : this.#image.broker(id);
  }

  /** Whether the broker gets no replicas of new partitions, because its own are being moved away. */
  isDraining(id: number): boolean {
    return this.#context.isDraining(id);
  }

  /** The free room on the broker's disk. */
  freeBytes(id: number): number {
    return this.#context.freeBytes(id);
  }

  /** Whether the broker can get new replicas, and join an ISR. */
  isActive(id: number): boolean {
    const broker = this.#broker(id);
    return broker?.state === 'active' && this.#context.isAlive(id, broker.epoch);
  }

  /** Whether the broker can become the leader, if it is in sync. */
  canLead(id: number, partition: MetadataPartition): boolean {
    return partition.lostDirectory === null && this.#isAble(id, partition);
  }

  #isAble(id: number, partition: MetadataPartition): boolean {
    return this.isActive(id) && this.#context.hasLog(id, partition.id);
  }

  /** Whether the broker runs, if only to shut down. */
  isUp(id: number): boolean {
    const broker = this.#broker(id);
    return broker !== undefined && broker.state !== 'fenced' && this.#context.isAlive(id, broker.epoch);
  }

  /** Whether a leader can stay. One that is shutting down stays until another one can lead. */
  #leadsOn(id: number, partition: MetadataPartition): boolean {
    return this.isUp(id) && this.#context.hasLog(id, partition.id);
  }

  /**
   * Elects a leader. The present one stays, unless it is shutting down. Else it is the first replica that is
   * in sync and can lead, or the first that is eligible. Returns -1 if there is none: any other replica may
   * lack acknowledged records.
   */
  elect(partition: MetadataPartition): number {
    const { leader, replicas, isr, eligible } = partition;
    if (this.canLead(leader, partition)) return leader;
    const other = replicas.find((id) => isr.includes(id) && this.canLead(id, partition));
    if (other !== undefined) return other;
    if (this.#leadsOn(leader, partition)) return leader;
    return replicas.find((id) => eligible.includes(id) && this.#isAble(id, partition)) ?? -1;
  }

  /** Returns how the partition stands under this leader. The ISR keeps its active members. */
  under(leader: number, partition: MetadataPartition): PartitionStanding {
    const { isr, lostDirectory } = partition;
    if (isr.includes(leader)) return { leader, isr: isr.filter((id) => id === leader || this.isActive(id)) };
    // All of the ISR is down. If its last member has lost its directory, what it has now does not count.
    const lost = lostDirectory === null ? [] : isr;
    return { leader, isr: [leader], lostDirectory: null, lost };
  }

  /**
   * Returns how the partition stands after brokers have changed. Without a leader nothing is committed, so no
   * replica falls behind, and the ISR stays as it is: its first member that returns can lead.
   */
  settle(partition: MetadataPartition): PartitionStanding {
    const leader = this.elect(partition);
    if (leader !== -1) return this.under(leader, partition);
    const isAllowed = mayElectUnclean(this.#image, partition, this.#context.defaults);
    return (isAllowed ? this.uncleanly(partition) : undefined) ?? { leader };
  }

  /**
   * Returns how the partition stands under the replica with the longest log, by epoch and then by offset.
   * That one may lack acknowledged records. Undefined if no replica can lead.
   */
  uncleanly(partition: MetadataPartition): PartitionStanding | undefined {
    const { id: which, replicas, isr, eligible } = partition;
    const able = replicas
      .filter((id) => this.#isAble(id, partition))
      .map((id) => ({ id, end: this.#context.logEnd(id, which) }));
    if (able.length === 0) return undefined;
    // The sort is stable: among equals the first replica wins.
    const [{ id: leader }] = able.sort((one, other) => furthestFirst(one.end, other.end));
    // From now on the records of the new leader count. Other replicas lose what they have beyond that.
    return { leader, isr: [leader], lostDirectory: null, lost: [...isr, ...eligible] };
  }

  /**
   * Returns a record of the differences, or undefined if there are none. Also completes a reassignment whose
   * new replicas are all in sync.
   */
  change(before: MetadataPartition, next: PartitionStanding): PartitionChangeRecord | undefined {
    const least = minInSync(this.#image, before, this.#context.defaults);
    const standing = reassigned(before, next, {
      canLead: (id) => this.canLead(id, before),
      isUp: (id) => this.isUp(id),
    });
    return changeOf(before, standing, least, (id) => this.#context.hasLog(id, before.id));
  }
}
