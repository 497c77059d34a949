/** How often the groups are read, so that waits are known even if nobody else asks. */
export const WAIT_CHECK_INTERVAL_MS = 30_000;

export interface Position {
  readonly offset: number;
  /** Records from here on wait. Without a commit, the group may have skipped the earlier ones on purpose. */
  from: number;
  /** Whether the leader has found a record there that a consumer would get. Undefined until it is asked. */
  isFound?: boolean;
  /** When a reading first found such a record. */
  waitingSinceMs: number | undefined;
  seenAtMs: number;
}

/**
 * Measures how long records have waited at the committed offsets of groups, by comparing readings. A record's
 * timestamp cannot tell, because its producer chooses it.
 */
export class GroupWaits {
  readonly #positions = new Map<string, Position>();

  /** `key` names a group and a partition. `offset` is -1 without a commit. Returns undefined if nothing follows it. */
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
    // The first wait begins before the leader is asked, so that a group that keeps committing causes no search.
    if (position.isFound === undefined) position.waitingSinceMs ??= nowMs;
    return position;
  }

  /** Applies the result of the leader's search from `position.from`. */
  onSearched(position: Position, { offset, isFound }: { offset: number; isFound: boolean }): void {
    position.from = offset;
    position.isFound = isFound;
    position.waitingSinceMs = isFound ? (position.waitingSinceMs ?? position.seenAtMs) : undefined;
  }

  /** Keeps positions that are only missing briefly, as while their coordinator fails over or a member restarts. */
  forgetUnseen(nowMs: number): void {
    for (const [key, { seenAtMs }] of this.#positions)
      if (nowMs - seenAtMs > 3 * WAIT_CHECK_INTERVAL_MS) this.#positions.delete(key);
  }
}

/** Returns how long a record has waited, or 0 unless the leader has found one. */
export function waitedMs({ isFound, waitingSinceMs, seenAtMs }: Position): number {
  return isFound ? seenAtMs - (waitingSinceMs ?? seenAtMs) : 0;
}
