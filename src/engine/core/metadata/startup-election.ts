export interface LogEnd {
  readonly leo: number;
  /** The newest leader epoch in the log. -1 if there is none. */
  readonly lastEpoch: number;
}

/** A replica's log end and high watermark after recovery. */
export interface RecoveredReplica extends LogEnd {
  readonly broker: number;
  readonly hwm: number;
  readonly logStart?: number;
  /** The end of the committed batches, according to the replica's checkpoint. */
  readonly committed?: LogEnd | undefined;
}

export interface LeaderAndIsr {
  readonly leader: number;
  readonly isr: readonly number[];
}

/**
 * A comparator that puts the most up-to-date ("longest") log first. It compares the last epoch first, because a log
 * with an older epoch may end with records that were never acknowledged. Of two logs with the same last epoch, the log
 * with the higher end offset contains the other.
 */
export function longestFirst(one: LogEnd, other: LogEnd): number {
  return other.lastEpoch - one.lastEpoch || other.leo - one.leo;
}

/**
 * Elects a leader at startup, among the ISR members whose logs could be opened. The log that ends in the highest epoch
 * wins. A tie goes to the longest log, and then to the previous leader. The logs are compared because each replica can
 * lose a different number of records in a power failure. An acknowledged record survives if any member whose log ends
 * in that highest epoch has it.
 *
 * A member that lacks records known to be committed leaves the ISR. If no member's log could be opened, the partition
 * gets no leader and keeps its ISR, because any other replica may lack acknowledged records.
 */
export function electAtStart(before: LeaderAndIsr, found: readonly RecoveredReplica[]): LeaderAndIsr {
  const members = found.filter(({ broker }) => before.isr.includes(broker));
  if (members.length === 0) return { leader: -1, isr: before.isr };
  const rank = (replica: RecoveredReplica): number => (replica.broker === before.leader ? 1 : 0);
  const [first] = [...members].sort((one, other) => longestFirst(one, other) || rank(other) - rank(one));
  const committed = Math.min(first.leo, Math.max(...members.map(({ hwm }) => hwm)));
  const inSync = members.filter(({ leo }) => leo >= committed).map(({ broker }) => broker);
  return { leader: first.broker, isr: before.isr.filter((broker) => inSync.includes(broker)) };
}

/**
 * Looks for a replica outside the ISR with committed batches that the elected leader lacks. This can happen after a
 * power failure, or if a directory was replaced by an older copy. Such a replica should lead instead, because as a
 * follower it would have to drop those batches.
 */
export function replicaAhead(
  { leader, isr }: LeaderAndIsr,
  found: readonly RecoveredReplica[],
): RecoveredReplica | undefined {
  const elected = found.find(({ broker }) => broker === leader);
  if (elected === undefined) return undefined;
  const isAhead = ({ broker, committed, logStart = 0 }: RecoveredReplica): boolean =>
    committed !== undefined &&
    !isr.includes(broker) &&
    committed.leo > (elected.logStart ?? 0) &&
    // If all its committed batches were deleted, a replica has none to lose, and its epoch may never have had one.
    (committed.leo > logStart || committed.leo > elected.leo) &&
    longestFirst(committed, elected) < 0;
  const ahead = found.filter(isAhead);
  // Find the replica whose committed batches reach furthest. Prefer a longer log only if it has the same last epoch as
  // that replica. A log with a different last epoch may have diverged, and lack some of those batches.
  const [first] = ahead.toSorted((one, other) =>
    longestFirst(one.committed as LogEnd, other.committed as LogEnd),
  );
  return ahead
    .filter(({ lastEpoch }) => lastEpoch === first.lastEpoch)
    .sort(longestFirst)
    .at(0);
}
