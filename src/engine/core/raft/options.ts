import { assert } from './assert.ts';

export interface RaftOptions {
  /** A voter campaigns after this time without a leader, or after up to twice as long, at random. */
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /**
   * After a death that leaves voters without a leader, they campaign within this time, at random, so that
   * votes are not split. Messages have to be faster than that.
   */
  readonly lostLeaderDelayMs: number;
  /** The limits of one append message. An entry that is larger travels alone. */
  readonly appendMaxEntries: number;
  readonly appendMaxBytes: number;
  /** The limits for entries that were sent to one peer and not confirmed yet. */
  readonly inFlightMaxEntries: number;
  readonly inFlightMaxBytes: number;
  /** The limits for uncommitted proposals. Beyond them the leader answers BUSY. */
  readonly uncommittedMaxEntries: number;
  readonly uncommittedMaxBytes: number;
  /** How many reads may wait for a round of heartbeats. */
  readonly readsMax: number;
  /** How many entries below a snapshot are kept, for peers that are a little behind. */
  readonly tailEntries: number;
  /** How long a new voter may take to catch up before it is rejected. */
  readonly catchUpLimitMs: number;
}

const KIB = 1024;
const MIB = 1024 * KIB;

export const defaultRaftOptions: RaftOptions = {
  // A voter answers only after its disk has, so the timeout has to allow for slow syncs. Hundreds of
  // milliseconds are not rare. Deaths do not wait for it, because the host reports them: the timeout is for
  // voters that hang and for cut links.
  electionTimeoutMs: 2_000,
  heartbeatMs: 200,
  lostLeaderDelayMs: 30,
  appendMaxEntries: 256,
  appendMaxBytes: MIB,
  inFlightMaxEntries: 4_096,
  inFlightMaxBytes: 8 * MIB,
  uncommittedMaxEntries: 4_096,
  uncommittedMaxBytes: 8 * MIB,
  readsMax: 4_096,
  tailEntries: 1_000,
  catchUpLimitMs: 30_000,
};

export function checkedOptions(given: Partial<RaftOptions> | undefined): RaftOptions {
  const options = { ...defaultRaftOptions, ...given };
  for (const [name, value] of Object.entries(options)) {
    assert(Number.isFinite(value) && value >= 0, `option ${name} is ${value}`);
  }
  const { electionTimeoutMs, heartbeatMs } = options;
  assert(
    heartbeatMs > 0 && heartbeatMs * 2 <= electionTimeoutMs,
    'one lost heartbeat would end a leadership',
  );
  assert(options.lostLeaderDelayMs <= electionTimeoutMs, 'lostLeaderDelayMs is above electionTimeoutMs');
  assert(options.appendMaxEntries >= 1 && options.appendMaxBytes >= 1, 'an append message has no room');
  assert(
    options.appendMaxEntries <= options.inFlightMaxEntries,
    'appendMaxEntries is above inFlightMaxEntries',
  );
  assert(options.appendMaxBytes <= options.inFlightMaxBytes, 'appendMaxBytes is above inFlightMaxBytes');
  assert(options.uncommittedMaxEntries >= 1, 'uncommittedMaxEntries is 0');
  return options;
}
