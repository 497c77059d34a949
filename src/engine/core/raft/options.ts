import { assert } from './assert.ts';

export interface RaftOptions {
  /** A voter that hears from no leader starts an election after a random time between this value and twice as much. */
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  /**
   * When the leader is reported dead, each voter waits for a random time up to this value before it campaigns. This
   * avoids split votes, provided that messages arrive in less time.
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
  /** How many entries are kept although a snapshot covers them. A slightly lagging peer then needs no snapshot. */
  readonly tailEntries: number;
  /** How long a new voter may take to catch up before it is rejected. */
  readonly catchUpTimeoutMs: number;
}

const KIB = 1024;
const MIB = 1024 * KIB;

export const defaultRaftOptions: RaftOptions = {
  // The timeout is long because a voter responds only after a sync, which can take hundreds of milliseconds. It matters
  // only for hung voters and broken links, because the driver reports a dead voter immediately.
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
