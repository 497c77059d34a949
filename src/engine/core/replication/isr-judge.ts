import type { Follower, Mark, Pace, Replica } from './replica.ts';

/** A burst of records is over within this many checks. */
const CHECKS_BEHIND_MAX = 3;

/** How many earlier log ends are remembered within `replica.lag.time.max.ms`. */
const MARKS = 16;

/** Called for each follower: how long it has not been caught up, and how many records it lacks. */
export type OnFollower = (follower: number, behindMs: number, records: number) => void;

/**
 * Decides for a leader which ISR members no longer keep up.
 *
 * At each check the leader remembers where its log ended. A follower that has reached such an end was caught
 * up at that check, whatever has been written since. So a follower that is always a little behind stays in
 * the ISR. One that has not been caught up with any check of the last `replica.lag.time.max.ms` is lagging.
 * (Kafka remembers a single fetch. A follower that waits for its disk would always be one check behind that.)
 * If `replica.lag.max.messages` is set, a follower that is further behind at several checks in a row is
 * lagging too. One check is not enough, because of bursts.
 *
 * Checks are rare and only cover partitions with uncommitted records: in all others, every ISR member is
 * caught up. The clock stops while the leader itself is blocked, because it cannot see followers catch up
 * then.
 */
export class IsrJudge {
  readonly #everyMs: number;
  #check = 0;
  #clockMs = 0;
  #beganMs: number | undefined;

  /** `everyMs`: the intended time between two checks. */
  constructor(everyMs: number) {
    this.#everyMs = everyMs;
  }

  /** Begins a round of checks, one for each partition with uncommitted records. */
  begin(nowMs: number): void {
    const passedMs = this.#beganMs === undefined ? 0 : nowMs - this.#beganMs;
    this.#beganMs = nowMs;
    this.#check += 1;
    this.#clockMs += Math.min(passedMs, 2 * this.#everyMs);
  }

  /** Returns the lagging ISR members. `leoOf` returns a follower's LEO in this epoch, or -1 for none. */
  check(
    replica: Replica,
    leoOf: (brokerId: number, partitionId: number) => number,
    onFollower: OnFollower,
  ): readonly number[] {
    const { leo } = replica.log;
    const pace = this.#paceOf(replica, leo);
    const lagging: number[] = [];
    for (const id of pace.followers.keys()) if (!replica.isAwaited(id)) pace.followers.delete(id);
    for (const id of replica.info.replicas) {
      if (id === replica.brokerId) continue;
      const followerLeo = leoOf(id, replica.id);
      const records = leo - Math.max(0, followerLeo);
      if (!replica.isAwaited(id)) {
        onFollower(id, 0, records);
        continue;
      }
      const follower = this.#update(pace, id, followerLeo, leo);
      onFollower(id, this.#clockMs - follower.caughtUpMs, records);
      if (this.#isLagging(replica, follower, records)) lagging.push(id);
    }
    this.#mark(pace, { ms: this.#clockMs, leo }, replica.config['replica.lag.time.max.ms']);
    return lagging;
  }

  /** Without a previous check everything was committed, so every follower starts as caught up. */
  #paceOf(replica: Replica, leo: number): Pace {
    const known = replica.pace;
    if (known !== undefined && known.check === this.#check - 1) return known;
    const last = { ms: this.#clockMs, leo };
    const pace = { check: this.#check, last, marks: [last], followers: new Map() };
    replica.pace = pace;
    return pace;
  }

  #mark(pace: Pace, mark: Mark, timeMaxMs: number): void {
    const { marks } = pace;
    pace.check = this.#check;
    pace.last = mark;
    if (mark.ms - marks[marks.length - 1].ms < timeMaxMs / MARKS) return;
    marks.push(mark);
    if (marks.length > MARKS + 1) marks.shift();
  }

  #update(pace: Pace, id: number, followerLeo: number, leo: number): Follower {
    let follower = pace.followers.get(id);
    if (follower === undefined) {
      follower = { caughtUpMs: this.#clockMs, checksBehind: 0, reportedMs: Number.NEGATIVE_INFINITY };
      pace.followers.set(id, follower);
    }
    if (followerLeo >= leo) follower.caughtUpMs = this.#clockMs;
    else follower.caughtUpMs = Math.max(follower.caughtUpMs, lastReached(pace, followerLeo));
    return follower;
  }

  #isLagging({ config }: Replica, follower: Follower, records: number): boolean {
    const timeMaxMs = config['replica.lag.time.max.ms'];
    const messagesMax = config['replica.lag.max.messages'];
    follower.checksBehind = messagesMax !== -1 && records > messagesMax ? follower.checksBehind + 1 : 0;
    const isLate = this.#clockMs - follower.caughtUpMs > timeMaxMs;
    if (!isLate && follower.checksBehind < CHECKS_BEHIND_MAX) return false;
    // Report it once, and again only if it is still in the ISR after that time.
    if (this.#clockMs - follower.reportedMs <= timeMaxMs) return false;
    follower.reportedMs = this.#clockMs;
    return true;
  }
}

/** The last check at which the leader's log ended at or below `leo`. */
function lastReached({ last, marks }: Pace, leo: number): number {
  if (leo >= last.leo) return last.ms;
  for (let n = marks.length - 1; n >= 0; n--) if (leo >= marks[n].leo) return marks[n].ms;
  return Number.NEGATIVE_INFINITY;
}
