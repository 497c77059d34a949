/** The end of a replica's log. */
export interface LogEnd {
  readonly leo: number;
  /** The newest leader epoch in the log. -1 if there is none. */
  readonly lastEpoch: number;
}

/** The end of a replica's log when it was opened, and the high watermark that it knew. */
export interface FoundReplica extends LogEnd {
  readonly broker: number;
  readonly hwm: number;
}

/** The leader of a partition, and its ISR. */
export interface Standing {
  readonly leader: number;
  readonly isr: readonly number[];
}

/**
 * Sorts the longest log first, by epoch and then by offset. With the same last epoch, the longer log contains
 * the other. A longer log with an older epoch may end with records that were never acknowledged.
 */
export function furthestFirst(one: LogEnd, other: LogEnd): number {
  return other.lastEpoch - one.lastEpoch || other.leo - one.leo;
}

/**
 * Elects a leader after a start, from the members of the ISR whose logs could be opened: the one with the
 * longest log, and among equals the previous leader. Its log contains those of the others with the same last
 * epoch, so an acknowledged record is kept if any of them has kept it. (A killed process loses nothing that
 * was written. A power cut may lose records, and not the same ones everywhere.)
 *
 * A member that lacks records known to be committed leaves the ISR. If no member could be opened, there is no
 * leader and the ISR stays: any other replica may lack acknowledged records.
 */
export function electAtStart(before: Standing, found: readonly FoundReplica[]): Standing {
  const members = found.filter(({ broker }) => before.isr.includes(broker));
  if (members.length === 0) return { leader: -1, isr: before.isr };
  const rank = (replica: FoundReplica): number => (replica.broker === before.leader ? 1 : 0);
  const [first] = [...members].sort((one, other) => furthestFirst(one, other) || rank(other) - rank(one));
  const committed = Math.min(first.leo, Math.max(...members.map(({ hwm }) => hwm)));
  const inSync = members.filter(({ leo }) => leo >= committed).map(({ broker }) => broker);
  return { leader: first.broker, isr: before.isr.filter((broker) => inSync.includes(broker)) };
}
