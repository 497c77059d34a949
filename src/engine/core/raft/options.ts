import { assert } from './assert.ts';

export interface RaftOptions {
  /** A voter campaigns after this time without a leader, or after up to twice as long, at random. */
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /**
   * When the leader is reported dead, voters campaign after a random delay of up to this time, to avoid split
   * votes. Messages must be faster than that.
   */
  readonly lostLeaderDelayMs: number;
  /** Limits of one append message. An oversized entry is sent alone. */
  readonly maxAppendEntries: number;
  readonly maxAppendBytes: number;
  /** Limits for unacknowledged entries, per peer. */
  readonly maxInFlightEntries: number;
  readonly maxInFlightBytes: number;
  /** Limits for uncommitted proposals. Beyond them the leader returns BUSY. */
  readonly maxUncommittedEntries: number;
  readonly maxUncommittedBytes: number;
  /** How many entries below a snapshot are kept for slightly lagging peers. */
  readonly tailEntries: number;
  /** How long a new voter may take to catch up before it is rejected. */
  readonly catchUpTimeoutMs: number;
}

const KIB = 1024;
const MIB = 1024 * KIB;

export const defaultRaftOptions: RaftOptions = {
  // A voter responds only after a sync, which can take hundreds of milliseconds. The driver reports deaths at
  // once, so the timeout matters only for hung voters and disconnected links.
  electionTimeoutMs: 2_000,
  heartbeatMs: 200,
  lostLeaderDelayMs: 30,
  maxAppendEntries: 256,
  maxAppendBytes: MIB,
  maxInFlightEntries: 4_096,
  maxInFlightBytes: 8 * MIB,
  maxUncommittedEntries: 4_096,
  maxUncommittedBytes: 8 * MIB,
  tailEntries: 1_000,
  catchUpTimeoutMs: 30_000,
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
  assert(
    options.maxAppendEntries >= 1 && options.maxAppendBytes >= 1,
    'an append message cannot hold an entry',
  );
  assert(
    options.maxAppendEntries <= options.maxInFlightEntries,
    'maxAppendEntries is above maxInFlightEntries',
  );
  assert(options.maxAppendBytes <= options.maxInFlightBytes, 'maxAppendBytes is above maxInFlightBytes');
  assert(options.maxUncommittedEntries >= 1, 'maxUncommittedEntries is 0');
  return options;
}
