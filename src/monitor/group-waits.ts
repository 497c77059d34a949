/** How often ClusterReader takes a reading by itself, so that waits are measured even if nobody requests metrics. */
export const WAIT_CHECK_INTERVAL_MS = 30_000;

export interface Position {
  readonly offset: number;
  /**
   * The offset from which records count as waiting. If the group has never committed, it starts at the high watermark,
   * because the group may have skipped the earlier records on purpose.
   */
  from: number;
  /**
   * Whether the leader found a record at or after `from` that a consumer would receive. Undefined before any search.
   */
  isFound?: boolean;
  /** The time of the reading at which the wait began. Undefined while nothing is waiting. */
  waitingSinceMs: number | undefined;
  seenAtMs: number;
}

/**
 * Measures how long records have been waiting for a consumer group, by comparing the group's committed offsets between
 * readings. The timestamps of the records are of no use for this, because a producer can set any timestamp.
 */
export class GroupWaits {
  readonly #positions = new Map<string, Position>();

  /**
   * Records a group's committed `offset` in a partition, which is -1 if the group has never committed. `key` identifies
   * the group and the partition. Returns the group's position, or undefined if the log has nothing after it.
   */
  observe(
    key: string,
    offset: number,
    { logStart, hwm }: { logStart: number; hwm: number },
    nowMs: number,
  ): Position | undefined {
    let position = this.#positions.get(key);
    if (position?.offset !== offset) {
      position = { offset, from: offset === -1 ? hwm : offset, waitingSinceMs: undefined, seenAtMs: nowMs };
      this.#positions.set(key, position);
    }
    position.seenAtMs = nowMs;
    if (hwm <= Math.max(position.from, logStart)) {
      position.waitingSinceMs = undefined;
      position.isFound &&= false;
      return undefined;
    }
    // Start timing now, before the leader has confirmed that a record is waiting. The leader is asked only if a later
    // reading finds the same offset, so a group that keeps committing causes no search.
    if (position.isFound === undefined) position.waitingSinceMs ??= nowMs;
    return position;
  }

  /** Applies the result of the leader's search from `position.from`. */
  onSearched(position: Position, { offset, isFound }: { offset: number; isFound: boolean }): void {
    position.from = offset;
    position.isFound = isFound;
    position.waitingSinceMs = isFound ? (position.waitingSinceMs ?? position.seenAtMs) : undefined;
  }

  /**
   * Forgets the positions that no reading has seen for three intervals. The delay preserves a wait across a
   * coordinator's failover or a member's restart.
   */
  forgetUnseen(nowMs: number): void {
    for (const [key, { seenAtMs }] of this.#positions)
      if (nowMs - seenAtMs > 3 * WAIT_CHECK_INTERVAL_MS) this.#positions.delete(key);
  }
}

/** Returns how long a record has been waiting at the position, or 0 if the leader has not found any record there. */
export function waitedMs({ isFound, waitingSinceMs, seenAtMs }: Position): number {
  return isFound ? seenAtMs - (waitingSinceMs ?? seenAtMs) : 0;
}
