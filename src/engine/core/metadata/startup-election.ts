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
  /** The end of the batches that its checkpoint knows to be committed. */
  readonly committed?: LogEnd | undefined;
}

export interface LeaderAndIsr {
  readonly leader: number;
  readonly isr: readonly number[];
}

/**
 * Sorts the longest log first, by epoch and then by offset. With the same last epoch, the longer log contains
 * the other. A longer log with an older epoch may end with records that were never acknowledged.
 */
export function longestFirst(one: LogEnd, other: LogEnd): number {
  return other.lastEpoch - one.lastEpoch || other.leo - one.leo;
}

/**
 * Elects a leader at startup among the ISR members whose logs could be opened: the one with the longest log,
 * and on a tie the previous leader. Its log contains those of the others with the same last epoch, so an
 * acknowledged record survives if any of them has it. (A killed process loses nothing that was written. A
 * power failure may lose different records on each replica.)
 *
 * A member that lacks records known to be committed leaves the ISR. If no member could be opened, there is no
 * leader and the ISR stays: any other replica may lack acknowledged records.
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
 * Returns a replica outside the ISR that has committed batches which the elected leader lacks. That takes an older copy
 * of a directory, or a power loss. As a follower, the replica would have to drop them.
 */
export function replicaAhead(
  { leader, isr }: LeaderAndIsr,
  found: readonly RecoveredReplica[],
): RecoveredReplica | undefined {
  const elected = found.find(({ broker }) => broker === leader);
  if (elected === undefined) return undefined;
  const isAhead = ({ broker, committed }: RecoveredReplica): boolean =>
    committed !== undefined &&
    !isr.includes(broker) &&
    committed.leo > (elected.logStart ?? 0) &&
    longestFirst(committed, elected) < 0;
  const ahead = found.filter(isAhead);
  // The longest log may have diverged before the end of another's committed batches, unless their last epochs are equal.
  const [first] = ahead.toSorted((one, other) =>
    longestFirst(one.committed as LogEnd, other.committed as LogEnd),
  );
  return ahead
    .filter(({ lastEpoch }) => lastEpoch === first.lastEpoch)
    .sort(longestFirst)
    .at(0);
}
