import type { TopicPartitions } from '../assignors/assignor.ts';
import type { HeldPartitions, MemberProgress } from './records.ts';

export const NOTHING_HELD: HeldPartitions = new Map();

export interface Reconciliation {
  readonly target: TopicPartitions;
  readonly targetEpoch: number;
  /** The partitions that the member reports as owned, or undefined if this heartbeat omits them. */
  readonly owned: TopicPartitions | undefined;
  /** Whether no other member owns the partition. */
  isFree(topicId: string, partition: number): boolean;
}

/**
 * Computes a member's next step toward its target. The member first revokes what it should no longer own, and
 * then gets what the others have revoked, so no partition ever has two owners. Returns the same object if
 * there is no step to take.
 */
export function reconcile(before: MemberProgress, to: Reconciliation): MemberProgress {
  const { target, targetEpoch, owned, isFree } = to;
  if (before.phase === 'stable' && before.epoch === targetEpoch) return before;
  if (before.phase === 'revoking' && hasAny(owned, before.revoking)) return before;
  const assigned = new Map<string, Map<number, number>>();
  const revoking = new Map<string, Map<number, number>>();
  for (const [topicId, partitions] of before.assigned) {
    const wanted = new Set(target.get(topicId));
    for (const [partition, epoch] of partitions)
      put(wanted.has(partition) ? assigned : revoking, topicId, partition, epoch);
  }
  if (hasAny(owned, revoking)) return { ...before, phase: 'revoking', assigned, revoking };
  let isWaiting = false;
  let isNew = false;
  for (const [topicId, partitions] of target) {
    for (const partition of partitions) {
      if (assigned.get(topicId)?.has(partition)) continue;
      if (isFree(topicId, partition)) put(assigned, topicId, partition, targetEpoch);
      else isWaiting = true;
      isNew ||= isFree(topicId, partition);
    }
  }
  const phase = isWaiting ? 'waiting' : 'stable';
  if (!isNew && revoking.size === 0 && before.phase === phase && before.epoch === targetEpoch) return before;
  return {
    epoch: targetEpoch,
    previousEpoch: before.epoch === targetEpoch ? before.previousEpoch : before.epoch,
    phase,
    // Keep the same object if nothing changed, so that the assignment is not sent again.
    assigned: isNew || revoking.size > 0 ? assigned : before.assigned,
    revoking: NOTHING_HELD,
  };
}

export function holdsAll({ assigned }: MemberProgress, owned: TopicPartitions): boolean {
  for (const [topicId, partitions] of owned)
    if (!partitions.every((partition) => assigned.get(topicId)?.has(partition))) return false;
  return true;
}

/** Whether the member still owns any of `partitions`. If its heartbeat omitted `owned`, assumes that it does. */
function hasAny(owned: TopicPartitions | undefined, partitions: HeldPartitions): boolean {
  if (partitions.size === 0) return false;
  if (owned === undefined) return true;
  for (const [topicId, numbers] of owned)
    if (numbers.some((number) => partitions.get(topicId)?.has(number))) return true;
  return false;
}

function put(
  held: Map<string, Map<number, number>>,
  topicId: string,
  partition: number,
  epoch: number,
): void {
  const partitions = held.get(topicId);
  if (partitions === undefined) held.set(topicId, new Map([[partition, epoch]]));
  else partitions.set(partition, epoch);
}
