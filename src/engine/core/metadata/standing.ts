import type { MetadataPartition } from './image.ts';
import type { PartitionChangeRecord } from './records.ts';

/** The fields of a partition that a decision changes. */
export interface PartitionStanding {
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
 * Returns a record of the differences, or undefined if there are none. `least` is the min.insync.replicas of
 * the partition. `hasLog` says which replicas have a usable log; others get a new one from the leader.
 */
export function changeOf(
  before: MetadataPartition,
  next: PartitionStanding,
  least: number,
  hasLog: (broker: number) => boolean,
  beginsEpoch = false,
): PartitionChangeRecord | undefined {
  const { leader = before.leader } = next;
  const eligible = eligibleAfter(before, next, least, hasLog);
  const record: Draft = {
    type: 'partition-change',
    id: before.id,
    partitionEpoch: before.partitionEpoch + 1,
  };
  for (const name of ['replicas', 'isr', 'adding', 'removing'] as const) {
    const list = next[name];
    if (list !== undefined && !isSame(list, before[name])) record[name] = list;
  }
  if (!isSame(eligible, before.eligible)) record.eligible = eligible;
  if (leader !== before.leader || beginsEpoch) record.leader = leader;
  if (next.throttle !== undefined && next.throttle !== before.throttle) record.throttle = next.throttle;
  const { lostDirectory, missing } = next;
  if (missing !== undefined && missing !== before.missing) record.missing = missing;
  if (lostDirectory !== undefined && lostDirectory !== before.lostDirectory)
    record.lostDirectory = lostDirectory;
  return Object.keys(record).length === IDENTITY ? undefined : record;
}

/**
 * Completes a reassignment: if all new replicas are in sync and one of the final ones can lead, the others
 * are removed. The preferred leader leads from then on, if it can. Final replicas that were there before have
 * to be in sync too, unless their brokers are down: they may stay so for good.
 */
export function reassigned(
  before: MetadataPartition,
  next: PartitionStanding,
  { canLead, isUp }: { canLead(broker: number): boolean; isUp(broker: number): boolean },
): PartitionStanding {
  const { adding = before.adding, removing = before.removing } = next;
  if (adding.length === 0 && removing.length === 0) return next;
  const { replicas = before.replicas, isr = before.isr, leader = before.leader } = next;
  const wanted = replicas.filter((id) => !removing.includes(id));
  const isReady = (id: number): boolean => isr.includes(id) || (!adding.includes(id) && !isUp(id));
  if (leader === -1 || !wanted.every(isReady)) return next;
  const [preferred] = wanted;
  const heir = canLead(preferred) ? preferred : wanted.includes(leader) ? leader : wanted.find(canLead);
  if (heir === undefined) return next;
  const inSync = wanted.filter((id) => isr.includes(id));
  return { ...next, replicas: wanted, isr: inSync, leader: heir, adding: [], removing: [], throttle: null };
}

type Draft = { -readonly [name in keyof PartitionChangeRecord]: PartitionChangeRecord[name] };

/** The number of fields of a record without changes. */
const IDENTITY = 3;

/**
 * Replicas that left the ISR when it shrank below min.insync.replicas, or later. Nothing was committed since,
 * so they still have all committed records (KIP-966). While there are any, the leader commits nothing.
 */
function eligibleAfter(
  before: MetadataPartition,
  { replicas = before.replicas, isr = before.isr, leader = before.leader, lost = [] }: PartitionStanding,
  least: number,
  hasLog: (broker: number) => boolean,
): readonly number[] {
  if (isr.length >= least) return [];
  const had = (id: number): boolean => before.isr.includes(id) || before.eligible.includes(id);
  return replicas.filter(
    (id) => had(id) && !isr.includes(id) && !lost.includes(id) && (leader === -1 || hasLog(id)),
  );
}

function isSame(one: readonly number[], other: readonly number[]): boolean {
  return one.length === other.length && one.every((id, n) => id === other[n]);
}
