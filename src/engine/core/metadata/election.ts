// Elects the leaders of partitions. What an in-sync replica may do depends on the state of its broker:
//
//                      active    shutting-down                   fenced
//    become leader     yes       no                              no
//    stay leader       yes       until another one can lead      no
//    join the ISR      yes       no                              no
//    stay in the ISR   yes       if it leads, or no broker does  if no broker leads
//
// All of this holds only while the broker runs, as far as the coordinator knows. A leader needs an open log, and a
// partition that waits for a lost directory gets no leader. If no member of the ISR can lead, an eligible
// replica can: one that left the ISR after the leader had stopped committing. An unclean election accepts any
// replica with a log.
import { isUnderMinIsr, type MinIsrSetting } from '../replication/min-isr.ts';
import type { DecisionContext } from './commands.ts';
import type { BrokerRegistration, MetadataImage, MetadataPartition } from './image.ts';
import type { PartitionChangeRecord } from './records.ts';
import { longestFirst } from './startup-election.ts';
import { mayElectUnclean, minIsrSettingOf } from './topic-config.ts';

/**
 * Decides which replicas may be leader or join the ISR. `changed` is a broker's registration as the current
 * decision leaves it.
 */
export class Eligibility {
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

  /** Whether the broker can get new replicas, and join an ISR. */
  isActive(id: number): boolean {
    const broker = this.#broker(id);
    return broker?.state === 'active' && this.#context.isAlive(id, broker.epoch);
  }

  /** Whether the broker can become the leader, if it is in sync. */
  canLead(id: number, partition: MetadataPartition): boolean {
    return partition.lostDirectory === null && this.#isActiveWithLog(id, partition);
  }

  #isActiveWithLog(id: number, partition: MetadataPartition): boolean {
    return this.isActive(id) && this.#context.hasLog(id, partition.id);
  }

  /** Whether the broker is running, even if it is shutting down. */
  isUp(id: number): boolean {
    const broker = this.#broker(id);
    if (broker === undefined || broker.state === 'fenced') return false;
    return this.#context.isAlive(id, broker.epoch) || this.#context.isStopping?.(id) === true;
  }

  /** A leader that is shutting down stays until another replica can lead. */
  #canStayLeader(id: number, partition: MetadataPartition): boolean {
    return this.isUp(id) && this.#context.hasLog(id, partition.id);
  }

  /**
   * Keeps the current leader, unless it is shutting down. Otherwise picks the first in-sync replica that can
   * lead, or the first eligible one. Returns -1 if there is none: any other replica may lack acknowledged
   * records.
   */
  elect(partition: MetadataPartition): number {
    const { leader, replicas, isr, eligible } = partition;
    if (this.canLead(leader, partition)) return leader;
    const other = replicas.find((id) => isr.includes(id) && this.canLead(id, partition));
    if (other !== undefined) return other;
    if (this.#canStayLeader(leader, partition)) return leader;
    return replicas.find((id) => eligible.includes(id) && this.#isActiveWithLog(id, partition)) ?? -1;
  }

  /** Makes this replica the leader. Inactive brokers leave the ISR. */
  withLeader(leader: number, partition: MetadataPartition): PartitionUpdate {
    const { isr, lostDirectory } = partition;
    if (isr.includes(leader)) return { leader, isr: isr.filter((id) => id === leader || this.isActive(id)) };
    // The whole ISR is down, and an eligible replica takes over. If the last member of the ISR has returned with another
    // directory, it has lost its records, and must not become eligible.
    const lost = lostDirectory === null ? [] : isr;
    return { leader, isr: [leader], lostDirectory: null, lost };
  }

  /**
   * Updates the leader and the ISR after brokers have changed. Without a leader nothing is committed, so no
   * replica falls behind and the ISR stays: the first member that returns can lead.
   */
  reconcile(partition: MetadataPartition): PartitionUpdate {
    const leader = this.elect(partition);
    if (leader !== -1) return this.withLeader(leader, partition);
    if (!mayElectUnclean(this.#image, partition, this.#context.defaults)) return { leader: -1 };
    return this.electUnclean(partition) ?? { leader: -1 };
  }

  /**
   * Elects the replica with the longest log, by epoch and then by offset, which may lack acknowledged
   * records. Returns undefined if no replica can lead.
   */
  electUnclean(partition: MetadataPartition): PartitionUpdate | undefined {
    const { id: partitionId, replicas, isr, eligible } = partition;
    const candidates = replicas
      .filter((id) => this.#isActiveWithLog(id, partition))
      .map((id) => ({ id, end: this.#context.logEnd(id, partitionId) }));
    if (candidates.length === 0) return undefined;
    // The sort is stable: among equals the first replica wins.
    const [{ id: leader }] = candidates.sort((one, other) => longestFirst(one.end, other.end));
    // The new leader's log is now authoritative. Other replicas lose what they have beyond it.
    return { leader, isr: [leader], lostDirectory: null, lost: [...isr, ...eligible] };
  }

  /**
   * Returns a record of the differences, or undefined if there are none. Also completes a reassignment whose
   * new replicas are all in sync.
   */
  change(before: MetadataPartition, next: PartitionUpdate): PartitionChangeRecord | undefined {
    const minIsr = minIsrSettingOf(this.#image, before, this.#context.defaults);
    const update = completeReassignment(before, next, {
      canLead: (id) => this.canLead(id, before),
      isUp: (id) => this.isUp(id),
    });
    return changeOf(before, update, minIsr, (id) => this.#context.hasLog(id, before.id));
  }
}

/** The fields of a partition that a decision changes. */
export interface PartitionUpdate {
  readonly replicas?: readonly number[] | undefined;
  readonly isr?: readonly number[] | undefined;
  readonly leader?: number | undefined;
  readonly adding?: readonly number[] | undefined;
  readonly removing?: readonly number[] | undefined;
  readonly throttle?: number | null | undefined;
  readonly missing?: number | undefined;
  readonly lostDirectory?: string | null | undefined;
  /** Replicas that no longer have all committed records. */
  readonly lost?: readonly number[] | undefined;
}

/**
 * Returns a record of the differences, or undefined if there are none. `hasLog` says which replicas have a
 * usable log; the others get a new one from the leader. `startsEpoch` starts a new leader epoch even if the leader stays.
 */
export function changeOf(
  before: MetadataPartition,
  next: PartitionUpdate,
  minIsr: MinIsrSetting,
  hasLog: (broker: number) => boolean,
  startsEpoch = false,
): PartitionChangeRecord | undefined {
  const { leader = before.leader } = next;
  const eligible = eligibleAfter(before, next, minIsr, hasLog);
  const record: ChangeDraft = {
    type: 'partition-change',
    id: before.id,
    partitionEpoch: before.partitionEpoch + 1,
  };
  for (const name of ['replicas', 'isr', 'adding', 'removing'] as const) {
    const list = next[name];
    if (list !== undefined && !isSame(list, before[name])) record[name] = list;
  }
  if (!isSame(eligible, before.eligible)) record.eligible = eligible;
  if (leader !== before.leader || startsEpoch) record.leader = leader;
  if (next.throttle !== undefined && next.throttle !== before.throttle) record.throttle = next.throttle;
  const { lostDirectory, missing } = next;
  if (missing !== undefined && missing !== before.missing) record.missing = missing;
  if (lostDirectory !== undefined && lostDirectory !== before.lostDirectory)
    record.lostDirectory = lostDirectory;
  const hasChanges = Object.keys(record).length > KEY_FIELDS;
  return hasChanges ? record : undefined;
}

/**
 * Completes a reassignment: if all new replicas are in sync and a target replica can lead, the others are
 * removed, and the preferred leader takes over if it can. Existing target replicas must be in sync too,
 * unless their brokers are down, perhaps permanently.
 */
export function completeReassignment(
  before: MetadataPartition,
  next: PartitionUpdate,
  { canLead, isUp }: { canLead(broker: number): boolean; isUp(broker: number): boolean },
): PartitionUpdate {
  const { adding = before.adding, removing = before.removing, missing = before.missing } = next;
  if (adding.length === 0 && removing.length === 0) return next;
  const { replicas = before.replicas, isr = before.isr, leader = before.leader } = next;
  const wanted = replicas.filter((id) => !removing.includes(id));
  const isReady = (id: number): boolean => isr.includes(id) || (!adding.includes(id) && !isUp(id));
  if (leader === -1 || !wanted.every(isReady)) return next;
  const [preferred] = wanted;
  const keepsLeader = !canLead(preferred) && wanted.includes(leader);
  const newLeader = keepsLeader ? leader : wanted.find(canLead);
  if (newLeader === undefined) return next;
  const inSync = wanted.filter((id) => isr.includes(id));
  return {
    ...next,
    replicas: wanted,
    isr: inSync,
    leader: newLeader,
    adding: [],
    removing: [],
    throttle: null,
    missing: Math.max(0, missing - adding.length),
  };
}

type ChangeDraft = { -readonly [name in keyof PartitionChangeRecord]: PartitionChangeRecord[name] };

/** The fields that every change record has: type, id and partitionEpoch. */
const KEY_FIELDS = 3;

/**
 * Returns the eligible replicas: those that left the ISR when it shrank below min.insync.replicas, or later.
 * Nothing was committed since, so they still have all committed records (KIP-966). While there are any, the leader
 * commits nothing.
 */
function eligibleAfter(
  before: MetadataPartition,
  next: PartitionUpdate,
  minIsr: MinIsrSetting,
  hasLog: (broker: number) => boolean,
): readonly number[] {
  const { replicas = before.replicas, isr = before.isr, leader = before.leader, lost = [] } = next;
  const { adding = before.adding, missing = before.missing } = next;
  if (!isUnderMinIsr({ replicas, isr, adding, missing }, minIsr)) return [];
  const hadAllRecords = (id: number): boolean => before.isr.includes(id) || before.eligible.includes(id);
  return replicas.filter(
    (id) => hadAllRecords(id) && !isr.includes(id) && !lost.includes(id) && (leader === -1 || hasLog(id)),
  );
}

function isSame(one: readonly number[], other: readonly number[]): boolean {
  return one.length === other.length && one.every((id, n) => id === other[n]);
}
