import type { Percentiles } from '../src/engine/shared/metrics.ts';
import { median, percentilesOf, quantile } from './statistics.ts';

export const RECORD_BYTES = 256;

export interface RoundResult {
  /** Acknowledged records. */
  readonly records: number;
  readonly failed: number;
  readonly elapsedMs: number;
  /** Samples, from the call to its acknowledgement. */
  readonly latenciesMs: readonly number[];
  /** Processor time of the servers, if they are processes of their own. 0 if it is unknown. */
  readonly serverCpuMs?: number;
}

/** A round and what it cost the scenario's process. */
export interface MeasuredRound extends RoundResult {
  /** Processor time of all threads, or of the servers. */
  readonly cpuMs: number;
  /** How long garbage collections stopped the thread of the producer. */
  readonly gcMs: number;
}

/** One thing to measure. It is started once, and runs in several rounds. */
export interface Scenario {
  /** Throws `Missing` if this machine lacks what the scenario needs. */
  start(): Promise<void>;
  /** Runs for some time. Only paced loads use the rate. */
  round(durationMs: number, recordsPerSecond: number): Promise<RoundResult>;
  /** Discards what the warm-up rounds have measured. */
  endWarmUp?(): void;
  readonly details?: Details;
  /** Compares every follower's bytes with the leader's. */
  verify(): Promise<boolean>;
  close(): Promise<void>;
}

export interface ScenarioEntry {
  /** A few words, for every place that shows the scenario. */
  readonly what: string;
  readonly make: () => Scenario;
  /** The option that adds the scenario to a run. Without one it always runs. */
  readonly only?: 'html' | 'all' | 'peers';
  readonly recordBytes?: number;
  /** The scenario runs at this share of the highest rate of three brokers, which are measured before. */
  readonly pace?: number;
  /** How many records it writes before anything counts: until its logs use recycled files. */
  readonly warmUpRecords?: number;
}

/** Scenarios, by name, that alternate round by round. */
export type Group = Readonly<Record<string, ScenarioEntry>>;

/** The scenario is skipped, and its message says why. */
export class Missing extends Error {}

export interface Lags {
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
}

/** What only some scenarios measure. */
export interface Details {
  /** From the leader's append to the HWM. */
  readonly lagMs?: Lags;
  /** From the leader's append to a follower's LEO. */
  readonly followerLagMs?: Lags;
  /** `lagMs` in pieces of the measured time. */
  readonly lagOverTime?: readonly (Lags & { readonly atMs: number })[];
  /** The acknowledgements around one failure of a leader, which was the median one. */
  readonly failover?: FailoverTimeline;
  readonly serverMemoryMiB?: number;
}

export interface FailoverTimeline {
  /** The partition whose leader failed at 0 ms. */
  readonly partition: number;
  /** From the failure to the first acknowledgement by another leader. */
  readonly latencyMs: number;
  /** Maps each partition to when its records were acknowledged. */
  readonly acknowledgedMs: readonly (readonly number[])[];
}

/** A row of the report, as `--save` writes it. */
export interface Result extends Details {
  readonly scenario: string;
  readonly records: number;
  readonly failed: number;
  /** The median of the rounds. */
  readonly recordsPerSecond: number;
  readonly mbPerSecond: number;
  /** Records per second in each round. Scenarios of one group ran their first rounds next to each other, and so on. */
  readonly rates: readonly number[];
  /** The median latency in each round. */
  readonly medianLatenciesMs: readonly number[];
  readonly latencyMs: Percentiles | null;
  /** The 101 percentiles of the latency, from 0 % to 100 %. */
  readonly latencyCurveMs: readonly number[];
  readonly latencySamples: number;
  /** Processor time of all threads for one record, in each round. */
  readonly cpuNsPerRecord: readonly number[];
  /** The share of the time in which garbage collections stopped the producer's thread. */
  readonly gcShare: number;
  readonly verified: boolean;
}

export function rateOf({ records, elapsedMs }: RoundResult): number {
  return (records / elapsedMs) * 1000;
}

export function summarise(
  scenario: string,
  recordBytes: number,
  rounds: readonly MeasuredRound[],
  verified: boolean,
  details: Details = {},
): Result {
  const sum = (of: (round: MeasuredRound) => number): number =>
    rounds.reduce((total, round) => total + of(round), 0);
  const rates = rounds.map((round) => Math.round(rateOf(round)));
  const latencies = Float64Array.from(rounds.flatMap(({ latenciesMs }) => latenciesMs)).sort();
  const curve = Array.from({ length: 101 }, (_, percent) => quantile(latencies, percent / 100));
  return {
    scenario,
    records: sum(({ records }) => records),
    failed: sum(({ failed }) => failed),
    recordsPerSecond: Math.round(median(rates)),
    mbPerSecond: Math.round((median(rates) * recordBytes) / 1e5) / 10,
    rates,
    medianLatenciesMs: rounds.flatMap(({ latenciesMs }) =>
      latenciesMs.length === 0 ? [] : [percentilesOf(latenciesMs).p50],
    ),
    latencyMs: latencies.length === 0 ? null : percentilesOf([...latencies]),
    latencyCurveMs: latencies.length === 0 ? [] : curve,
    latencySamples: latencies.length,
    cpuNsPerRecord: rounds.map((round) => Math.round((round.cpuMs * 1e6) / Math.max(1, round.records))),
    gcShare: Math.round((sum(({ gcMs }) => gcMs) / sum(({ elapsedMs }) => elapsedMs)) * 1000) / 1000,
    verified,
    ...details,
  };
}
