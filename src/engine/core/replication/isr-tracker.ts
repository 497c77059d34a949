import type { FollowerState, LagState, Mark, Replica } from './replica.ts';

/** A follower lags if it exceeds `replica.lag.max.messages` at this many checks in a row. Fewer may be just a burst. */
const MAX_CHECKS_BEHIND = 3;

/** The leader's earlier log ends are kept at intervals of at least `replica.lag.time.max.ms` / MARKS. */
const MARKS = 16;

/** Receives the time since a follower was last caught up, and the number of records that it lacks. */
export type OnFollower = (follower: number, behindMs: number, records: number) => void;

/**
 * Finds the in-sync replicas (ISR) that no longer keep up with their leader.
 *
 * Each check records the leader's log end as a "mark". A follower lags if it has reached none of the marks from the
 * last `replica.lag.time.max.ms`. Older marks count too, because under steady load a healthy follower is always
 * slightly behind the latest mark. If `replica.lag.max.messages` is set, a follower also lags if it is more than that
 * many records behind at several checks in a row.
 *
 * Only partitions with uncommitted records are checked. In all other partitions, every ISR member is caught up. Time in
 * which the leader's thread was blocked does not count, because the leader could not see followers catch up.
 */
export class IsrTracker {
  readonly #intervalMs: number;
  #round = 0;
  /** The tracker's own clock. It leaves out the time in which the leader's thread was blocked. */
  #clockMs = 0;
  #roundStartMs: number | undefined;

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /** Starts a round of checks, one for each partition with uncommitted records. */
  startRound(nowMs: number): void {
    const elapsedMs = this.#roundStartMs === undefined ? 0 : nowMs - this.#roundStartMs;
    this.#roundStartMs = nowMs;
    this.#round += 1;
    this.#clockMs += Math.min(elapsedMs, 2 * this.#intervalMs);
  }

  /**
   * Checks one partition, and returns the ISR members to report as lagging. `leoOf` returns a follower's log end offset
   * (LEO), or -1 if the follower has not published one in this leader epoch.
   */
  check(
    replica: Replica,
    leoOf: (brokerId: number, partitionId: number) => number,
    onFollower: OnFollower,
  ): readonly number[] {
    const maxLagMs = replica.config['replica.lag.time.max.ms'];
    const maxLagMessages = replica.config['replica.lag.max.messages'];
    // Compare followers with what the leader has stored. A follower that has that much is not delaying any commit.
    const leo = replica.storedEnd;
    const lag = this.#continuedLag(replica) ?? this.#newLag(replica, leo);
    replica.lag = lag;
    const lagging: number[] = [];
    for (const id of lag.followers.keys()) if (!replica.isAwaited(id)) lag.followers.delete(id);
    for (const id of replica.info.replicas) {
      if (id === replica.brokerId) continue;
      const followerLeo = leoOf(id, replica.id);
      const records = Math.max(0, leo - Math.max(0, followerLeo));
      if (!replica.isAwaited(id)) {
        onFollower(id, 0, records);
        continue;
      }
      const follower = this.#updateCaughtUp(lag, id, followerLeo, leo);
      const isFarBehind = maxLagMessages !== -1 && records > maxLagMessages;
      follower.checksBehind = isFarBehind ? follower.checksBehind + 1 : 0;
      onFollower(id, this.#clockMs - follower.caughtUpMs, records);
      if (!this.#isReportDue(follower, maxLagMs)) continue;
      follower.reportedMs = this.#clockMs;
      lagging.push(id);
    }
    this.#addMark(lag, { ms: this.#clockMs, leo }, maxLagMs);
    return lagging;
  }

  /** Returns the partition's lag state, provided that it is from the previous round and the current leader epoch. */
  #continuedLag({ lag, info }: Replica): LagState | undefined {
    return lag?.leaderEpoch === info.epoch && lag.round === this.#round - 1 ? lag : undefined;
  }

  /**
   * Starts tracking a partition. Every follower starts as caught up, because either the leader epoch is new, or all
   * records were committed at the previous round.
   */
  #newLag({ info }: Replica, leo: number): LagState {
    const last = { ms: this.#clockMs, leo };
    return { leaderEpoch: info.epoch, round: this.#round, last, marks: [last], followers: new Map() };
  }

  #addMark(lag: LagState, mark: Mark, maxLagMs: number): void {
    const { marks } = lag;
    lag.round = this.#round;
    lag.last = mark;
    if (mark.ms - marks[marks.length - 1].ms < maxLagMs / MARKS) return;
    marks.push(mark);
    if (marks.length > MARKS + 1) marks.shift();
  }

  #updateCaughtUp(lag: LagState, id: number, followerLeo: number, leo: number): FollowerState {
    let follower = lag.followers.get(id);
    if (follower === undefined) {
      follower = { caughtUpMs: this.#clockMs, checksBehind: 0, reportedMs: Number.NEGATIVE_INFINITY };
      lag.followers.set(id, follower);
    }
    if (followerLeo >= leo) follower.caughtUpMs = this.#clockMs;
    else follower.caughtUpMs = Math.max(follower.caughtUpMs, lastReached(lag, followerLeo));
    return follower;
  }

  /** Whether the follower lags and should be reported now. A report is repeated at most once per `maxLagMs`. */
  #isReportDue({ caughtUpMs, checksBehind, reportedMs }: FollowerState, maxLagMs: number): boolean {
    const isLagging = this.#clockMs - caughtUpMs > maxLagMs || checksBehind >= MAX_CHECKS_BEHIND;
    return isLagging && this.#clockMs - reportedMs > maxLagMs;
  }
}

/** Returns the time of the last check at which the leader's log ended at or below `leo`. */
function lastReached({ last, marks }: LagState, leo: number): number {
  if (leo >= last.leo) return last.ms;
  for (let n = marks.length - 1; n >= 0; n--) if (leo >= marks[n].leo) return marks[n].ms;
  return Number.NEGATIVE_INFINITY;
}
