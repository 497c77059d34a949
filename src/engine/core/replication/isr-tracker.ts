import type { FollowerState, LagState, Mark, Replica } from './replica.ts';

/** A burst of records is assumed to be over within this many checks. */
const MAX_CHECKS_BEHIND = 3;

/** How many of the leader's earlier log ends are kept. They are spread over `replica.lag.time.max.ms`. */
const MARKS = 16;

/** Reports how long a follower has not been caught up, and how many records it lacks. */
export type OnFollower = (follower: number, behindMs: number, records: number) => void;

/**
 * Finds the ISR members that no longer keep up with their leader.
 *
 * Each check records the leader's log end. A follower that has reached such an end was caught up as of that
 * check, so one that is always slightly behind stays in the ISR. A follower lags if it has reached none of the ends
 * recorded in the last `replica.lag.time.max.ms`. Several ends are kept, because a follower that waits for its
 * disk never reaches the latest. With `replica.lag.max.messages`, a follower that exceeds it at
 * several consecutive checks is lagging too. One check is not enough, because of bursts.
 *
 * Checks are rare and cover only partitions with uncommitted records: in all others, every ISR member is
 * caught up. The clock stops while the leader itself is blocked, because it cannot see followers catch up
 * then.
 */
export class IsrTracker {
  readonly #intervalMs: number;
  #round = 0;
  /** The time that has passed, without that in which the leader was blocked. */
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

  /** Returns the ISR members to report as lagging. `leoOf` returns a follower's LEO in this epoch, or -1 for none. */
  check(
    replica: Replica,
    leoOf: (brokerId: number, partitionId: number) => number,
    onFollower: OnFollower,
  ): readonly number[] {
    const maxLagMs = replica.config['replica.lag.time.max.ms'];
    const maxLagMessages = replica.config['replica.lag.max.messages'];
    // Followers are compared with the stored end: one that has reached it delays no commit.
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

  /** Returns the partition's state if the previous round has checked it, in the same leader epoch. */
  #continuedLag({ lag, info }: Replica): LagState | undefined {
    return lag?.leaderEpoch === info.epoch && lag.round === this.#round - 1 ? lag : undefined;
  }

  /** A partition that the previous round has skipped had everything committed, so every follower starts as caught up. */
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

  /** A lagging follower is reported once, and again only if it is still in the ISR after another `maxLagMs`. */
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
