// The plan of a run, drawn from its seed: the size of the quorum, its settings, and the rates of faults.
import type { RaftOptions } from '../../src/engine/core/raft/index.ts';
import type { Dice } from './dice.ts';

/** The average time between two faults of a kind, in milliseconds. Infinity means never. */
export interface FaultRates {
  readonly kill: number;
  readonly powerLoss: number;
  readonly powerLossOfAll: number;
  readonly pause: number;
  readonly partition: number;
  readonly lostDirectory: number;
  readonly diskFault: number;
  readonly membership: number;
  readonly transfer: number;
}

export interface Plan {
  /** Each voter in its own process with its own clock, or all voters in one thread, as in the product. */
  readonly layout: 'processes' | 'one thread';
  readonly voters: number;
  readonly nodes: number;
  /** Whether voters sync their files. If not, there are no power failures. */
  readonly isDurable: boolean;
  readonly options: RaftOptions;
  readonly snapshotIntervalEntries: number;
  readonly segmentBytes: number;
  readonly driftPercent: number;
  readonly network: {
    readonly delayMs: readonly [number, number];
    /** So many percent of the messages are delayed by up to `lateMs`, and so reordered. */
    readonly latePercent: number;
    readonly lateMs: number;
    readonly lossPercent: number;
    readonly doublePercent: number;
  };
  readonly syncMs: readonly [number, number];
  readonly rates: FaultRates;
  readonly clients: number;
  readonly clientWaitMs: number;
}

export function drawPlan(dice: Dice): Plan {
  const voters = dice.pick([1, 3, 3, 3, 3, 3, 5, 5]);
  const isDurable = dice.percent(90);
  const electionTimeoutMs = dice.pick([250, 500, 1_000]);
  const maxAppendEntries = dice.pick([1, 3, 64]);
  const isCalm = dice.percent(30);
  const maybe = (share: number, meanMs: number): number =>
    dice.percent(share) ? meanMs * dice.between(0.6, 1.5) : Number.POSITIVE_INFINITY;
  return {
    layout: dice.percent(40) ? 'one thread' : 'processes',
    voters,
    nodes: Math.max(voters, dice.pick([3, 4, 5])),
    isDurable,
    options: {
      electionTimeoutMs,
      heartbeatMs: electionTimeoutMs / dice.pick([3, 4]),
      lostLeaderDelayMs: 30,
      maxAppendEntries,
      maxAppendBytes: dice.pick([1, 400, 1 << 20]),
      maxInFlightEntries: maxAppendEntries * dice.pick([1, 2, 16]),
      maxInFlightBytes: 8 << 20,
      maxUncommittedEntries: dice.pick([2, 20, 4_096]),
      maxUncommittedBytes: dice.pick([600, 8 << 20]),
      tailEntries: dice.pick([0, 2, 20]),
      catchUpTimeoutMs: 3_000,
    },
    snapshotIntervalEntries: dice.pick([3, 10, 40, 10_000]),
    segmentBytes: dice.pick([16_384, 1 << 20]),
    driftPercent: dice.pick([0, 0.1, 5]),
    network: {
      delayMs: dice.pick([
        [0.05, 0.5],
        [0.05, 0.5],
        [0.5, 5],
        [5, 30],
      ] as const),
      latePercent: isCalm ? 0 : dice.pick([0, 2, 10]),
      lateMs: electionTimeoutMs,
      lossPercent: isCalm ? 0 : dice.pick([0, 0, 2, 10]),
      doublePercent: isCalm ? 0 : dice.pick([0, 5]),
    },
    syncMs: dice.pick([
      [0.1, 0.5],
      [0.5, 8],
      [0.2, 60],
    ] as const),
    rates: {
      kill: maybe(60, 2_500),
      powerLoss: isDurable ? maybe(60, 2_500) : Number.POSITIVE_INFINITY,
      powerLossOfAll: isDurable ? maybe(30, 8_000) : Number.POSITIVE_INFINITY,
      pause: maybe(40, 3_000),
      partition: maybe(65, 2_000),
      lostDirectory: maybe(30, 5_000),
      diskFault: isDurable ? maybe(35, 4_000) : Number.POSITIVE_INFINITY,
      membership: maybe(50, 2_000),
      transfer: maybe(40, 2_500),
    },
    clients: dice.pick([1, 2, 4]),
    clientWaitMs: dice.pick([200, 500, 1_000]),
  };
}

/** The network after the end of all faults. */
export const healedNetwork: Plan['network'] = {
  delayMs: [0.05, 0.5],
  latePercent: 0,
  lateMs: 0,
  lossPercent: 0,
  doublePercent: 0,
};

export const healedSyncMs: Plan['syncMs'] = [0.1, 0.5];
