/** How often the groups are read, so that waits are known even if nobody else asks. */
export const WAIT_CHECK_INTERVAL_MS = 30_000;

interface Position {
  readonly offset: number;
  /** Records from here on wait. Without a commit, the group may have skipped the earlier ones on purpose. */
  readonly from: number;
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

  /** `key` names a group and a partition. `offset` is -1 without a commit. */
  waitedMs(
    key: string,
    offset: number,
    { logStart, hwm }: { logStart: number; hwm: number },
    nowMs: number,
  ): number {
    let position = this.#positions.get(key);
    if (position?.offset !== offset) {
      position = { offset, from: offset === -1 ? hwm : offset, waitingSinceMs: undefined, seenAtMs: nowMs };
      this.#positions.set(key, position);
    }
    position.seenAtMs = nowMs;
    const hasRecords = hwm > Math.max(position.from, logStart);
    position.waitingSinceMs = hasRecords ? (position.waitingSinceMs ?? nowMs) : undefined;
    return nowMs - (position.waitingSinceMs ?? nowMs);
  }

  /** Keeps positions that are only missing briefly, as while their coordinator fails over. */
  forgetUnseen(nowMs: number): void {
    for (const [key, { seenAtMs }] of this.#positions)
      if (nowMs - seenAtMs > 3 * WAIT_CHECK_INTERVAL_MS) this.#positions.delete(key);
  }
}
