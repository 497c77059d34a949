// The scenarios of a group alternate round by round: on a noisy machine, only rates that were measured next to each
// other can be compared. The machine is sampled between rounds, and a round that it has disturbed is repeated.
import { tmpdir } from 'node:os';
import {
  type Caveat,
  isMostlyReached,
  type Result,
  type Summary,
  summarise,
  WRONG,
} from '../report/report.ts';
import { hasRisen, isRising, median } from '../report/statistics.ts';
import { scenarioNamed } from '../workload/presets.ts';
import { isInMemory, type MachineSample } from './machine.ts';
import type { Progress } from './progress.ts';
import { hasOwnLoads, Missing, type Pace, rateOf, type ScenarioEntry, Wrong } from './scenario.ts';
import type { MeasuredRound, ScenarioProcess, Task } from './scenario-process.ts';

const MIN_ROUNDS = 3;
/** Roughly the time to start and warm up a scenario, and to check what a round wrote. */
const START_MS = 3_000;
const CHECK_MS = 400;
/** A curve ends after a round that has acknowledged less than this share of its load. */
const SATURATED_SHARE = 0.8;
/** A shared core changes its speed by 1.4 from second to second. Rounds average that out, and repeats cannot avoid it. */
const MAX_SPEED_CHANGE = 1.5;
/** A group's repeats are bounded by this multiple of its rounds. A lasting change of speed can need almost two. */
const MAX_REPEATS_PER_ROUND = 2;
/** Warm-ups may take this much of a group's share of the time limit. What one leaves over goes to the next. */
const WARM_UP_SHARE = 0.7;

/** The effects of a run. Tests simulate them. */
export interface Environment {
  readonly progress: Pick<Progress, 'expect' | 'begin' | 'note' | 'now'>;
  /** Ends the run at once, even during a round. */
  readonly signal: AbortSignal;
  nowMs(): number;
  sampleMachine(maxWaitMs: number): Promise<MachineSample>;
  spawn(name: string): Pick<ScenarioProcess, 'perform' | 'close'>;
}

interface Budget {
  /** The group's share of the time. It takes more only for the rounds that it needs to have a result. */
  readonly shareMs: number;
  /** No round begins after this time. */
  readonly endMs: number;
}

/** Whether a group may end before its last round. */
export type IsConclusive = (results: readonly Summary[]) => boolean;

export interface Measured {
  readonly result: Result;
  readonly rounds: readonly MeasuredRound[];
  readonly warmUpRates: readonly number[];
}

interface SampledRound extends MeasuredRound {
  /** The machine before and after the round. */
  readonly samples: readonly MachineSample[];
}

interface Running {
  readonly name: string;
  readonly entry: ScenarioEntry;
  readonly pace: Pace;
  readonly process: ReturnType<Environment['spawn']>;
  readonly rounds: SampledRound[];
  /** The speeds of the warm-up, by their settings. */
  readonly trials: Map<string | undefined, number[]>;
  /** The speed of the fastest setting, in each round of the warm-up. */
  readonly warmUpRates: number[];
  warmUpMs: number;
  repeats: number;
  isWarm: boolean;
  /** In any round, including the warm-up. A failed send may be committed, and then hide a lost record from the check. */
  hasFailedSends: boolean;
  isVerified?: true;
}

type DueRound = readonly [scenario: Running, index: number];

const isRepeat = ([{ rounds }, index]: DueRound): boolean => index < rounds.length;

export function expectedMs(paces: readonly Pace[]): number {
  return paces.reduce(
    (sum, { rounds, roundMs, runInMs, warmUpMinMs }) =>
      sum + START_MS + warmUpMinMs + rounds * (runInMs + roundMs + CHECK_MS),
    0,
  );
}

/** Whether this round ends a curve. */
function isFinal({ kind }: ScenarioEntry, round: MeasuredRound): boolean {
  return kind === 'curve' && !round.isReached && rateOf(round) < SATURATED_SHARE * (round.offered as number);
}

function hasEnded({ entry, pace, rounds }: Running): boolean {
  return rounds.length >= pace.rounds || rounds.some((round) => isFinal(entry, round));
}

/** With fewer rounds the intervals are less certain, but there is a result. A curve needs all its rounds. */
function hasEnough(scenario: Running): boolean {
  const { entry, rounds } = scenario;
  return hasEnded(scenario) || (!hasOwnLoads(entry) && rounds.length >= MIN_ROUNDS);
}

/** An open loop always has the rate that it is offered, so its speed shows only in the processor time. */
function speedOf(round: MeasuredRound): number {
  return round.offered === undefined ? rateOf(round) : round.records / round.processCpuMs;
}

/**
 * A warm-up takes a while to notice that the rate has settled, and may reach its time limit before that.
 * Then the measured rounds decide, if there are enough of them with the same load.
 */
function hasSettled({ entry, rounds, isWarm }: Running): boolean {
  return isWarm || (!hasOwnLoads(entry) && rounds.length >= MIN_ROUNDS && !hasRisen(rounds.map(speedOf)));
}

/** The fastest setting is judged by the second half of the warm-up, because the first is cold. */
function settingOf({ entry, trials }: Running, index: number): string | undefined {
  if (entry.kind === 'sweep') return entry.settings?.[index % trials.size];
  const warmSpeedOf = (speeds: readonly number[]): number => median(speeds.slice(speeds.length >> 1));
  return [...trials].reduce((best, next) => (warmSpeedOf(next[1]) > warmSpeedOf(best[1]) ? next : best))[0];
}

export class GroupRun {
  /** Why scenarios have no result: what this machine lacks, or a failed check. */
  readonly skipped = new Map<string, string>();
  readonly #paces: ReadonlyMap<string, Pace>;
  readonly #budget: Budget;
  readonly #environment: Environment;
  readonly #isConclusive: IsConclusive | undefined;
  readonly #running: Running[] = [];
  /** All samples of the machine, including those of rounds that were repeated. */
  readonly #samples: MachineSample[] = [];
  /** How much longer than its load the last round took. */
  #checkMs = CHECK_MS;

  constructor(
    paces: ReadonlyMap<string, Pace>,
    budget: Budget,
    environment: Environment,
    isConclusive?: IsConclusive,
  ) {
    this.#paces = paces;
    this.#budget = budget;
    this.#environment = environment;
    this.#isConclusive = isConclusive;
  }

  /** The scenarios that have completed a round. */
  get measured(): Measured[] {
    return this.#running
      .filter(({ rounds }) => rounds.length > 0)
      .map((scenario) => {
        const { name, rounds, warmUpMs, repeats, isVerified } = scenario;
        const facts = { warmUpMs: Math.round(warmUpMs), repeats, caveats: this.#caveatsOf(scenario) };
        const result = {
          ...summarise(name, rounds),
          ...facts,
          ...(isVerified !== undefined && { isVerified }),
        };
        return { result, rounds, warmUpRates: scenario.warmUpRates };
      });
  }

  async measure(): Promise<void> {
    const { nowMs, signal, progress } = this.#environment;
    const { shareMs, endMs } = this.#budget;
    const shareEndMs = nowMs() + shareMs;
    let warmUpEndMs = nowMs();
    try {
      for (const [name, pace] of this.#paces) {
        warmUpEndMs += (WARM_UP_SHARE * shareMs) / this.#paces.size;
        const scenario = await this.#start(name, pace);
        if (scenario !== undefined) await this.#warmUp(scenario, warmUpEndMs);
      }
      for (let due = this.#nextRounds(); due.length > 0; due = this.#nextRounds()) {
        const limitMs = this.#running.every(hasEnough) ? shareEndMs : endMs;
        // On a busy machine, a round waits for idle processors both before and after its load.
        const waits = this.#samples.at(-1)?.isBusy ? 2 : 0;
        const roundsMs = due.reduce(
          (sum, [{ pace }]) => sum + pace.runInMs + pace.roundMs + this.#checkMs + waits * pace.quietWaitMs,
          0,
        );
        if (nowMs() + roundsMs > limitMs) {
          if (due.some(isRepeat)) progress.note('the time limit allows no more repeats');
          break;
        }
        for (const [scenario, index] of due) await this.#measureRound(scenario, index);
      }
      for (const scenario of this.#running) {
        await this.#perform(scenario, { do: 'verify' });
        scenario.isVerified = true;
      }
    } catch (error) {
      if (!signal.aborted || error instanceof Wrong) throw error;
    } finally {
      await Promise.all(this.#running.map(({ process }) => process.close(signal.aborted)));
    }
  }

  /** First come the rounds that a result needs, then the repeats of disturbed ones, and then all others. */
  #nextRounds(): DueRound[] {
    const running = this.#running;
    const next = running.filter((one) => !hasEnded(one)).map((one): DueRound => [one, one.rounds.length]);
    // The order alternates, so that what a scenario leaves to the disk does not always slow down the same neighbour.
    if (next.length > 0 && next[0][1] % 2 === 1) next.reverse();
    if (!running.every(hasEnough)) return next;
    if (this.#isConclusive !== undefined)
      return this.#isConclusive(running.map(({ name, rounds }) => summarise(name, rounds))) ? [] : next;
    const all = running.flatMap((one) => one.rounds.map((_, index): DueRound => [one, index]));
    const repeats = running.reduce((sum, one) => sum + one.repeats, 0);
    if (repeats >= MAX_REPEATS_PER_ROUND * all.length) return next;
    const disturbed = all.find(
      ([{ rounds, hasFailedSends }, index]) => !hasFailedSends && this.#disturbanceOf(rounds[index].samples),
    );
    return disturbed === undefined ? next : [disturbed];
  }

  /** All rounds are held against one speed, so that the medians of two scenarios are from the same machine. */
  #disturbanceOf(samples: readonly MachineSample[]): Caveat | undefined {
    if (samples.some(({ isBusy }) => isBusy)) return 'busy machine';
    // An interpolated median could lie between two speeds, and be close enough to both.
    const usualMs = this.#samples.map(({ workMs }) => workMs).sort((a, b) => a - b)[
      this.#samples.length >> 1
    ];
    const hasChanged = samples.some(
      ({ workMs }) => Math.max(workMs / usualMs, usualMs / workMs) > MAX_SPEED_CHANGE,
    );
    return hasChanged ? 'speed changed' : undefined;
  }

  #caveatsOf(scenario: Running): Caveat[] {
    const { entry, rounds, isVerified } = scenario;
    const caveats = new Set(rounds.flatMap(({ samples }) => this.#disturbanceOf(samples) ?? []));
    if (!hasSettled(scenario)) caveats.add('still warming up');
    if (!hasEnough(scenario) || isVerified === undefined) caveats.add('ended early');
    if (scenario.hasFailedSends) caveats.add('sends failed');
    if (entry.kind === 'failover' && !isMostlyReached(rounds)) caveats.add('load not reached');
    // A round ends early if it would fill the disk.
    if (entry.kind === 'sustained' && rounds.some(({ elapsedMs }) => elapsedMs < scenario.pace.roundMs))
      caveats.add('disk too small');
    if (!entry.isInMemory && isInMemory(tmpdir())) caveats.add('tmpfs');
    return [...caveats];
  }

  /** Returns undefined if this machine lacks what the scenario needs. */
  async #start(name: string, pace: Pace): Promise<Running | undefined> {
    const { progress, spawn } = this.#environment;
    progress.begin(`starts ${name}`);
    const entry = scenarioNamed(name);
    const scenario: Running = {
      name,
      entry,
      pace,
      process: spawn(name),
      rounds: [],
      trials: new Map((entry.settings ?? [undefined]).map((setting) => [setting, []])),
      warmUpRates: [],
      warmUpMs: 0,
      repeats: 0,
      isWarm: false,
      hasFailedSends: false,
    };
    this.#running.push(scenario);
    try {
      await this.#perform(scenario, { do: 'start' });
      return scenario;
    } catch (error) {
      if (!(error instanceof Missing)) throw error;
      this.skipped.set(name, error.message);
      await this.#running.pop()?.process.close();
      return undefined;
    }
  }

  async #warmUp(scenario: Running, endMs: number): Promise<void> {
    const { nowMs } = this.#environment;
    const startedMs = nowMs();
    const maxMs = Math.min(scenario.pace.warmUpMaxMs, endMs - startedMs);
    const rates = scenario.warmUpRates;
    // If time is short, the end of the warm-up is left for the rate to stop rising.
    const minMs = Math.min(scenario.pace.warmUpMinMs, 0.6 * maxMs);
    while (scenario.warmUpMs < maxMs && (scenario.warmUpMs < minMs || isRising(rates))) {
      for (const [setting, speeds] of scenario.trials)
        speeds.push(speedOf(await this.#round(scenario, setting)));
      rates.push(Math.max(...Array.from(scenario.trials.values(), (speeds) => speeds[rates.length])));
      scenario.warmUpMs = nowMs() - startedMs;
    }
    // One fault warms up a failover, whose rate does not matter. A scenario without a warm-up is meant to be cold.
    const mayStillRise = scenario.entry.kind === 'failover' || scenario.pace.warmUpMaxMs === 0;
    scenario.isWarm = mayStillRise || !isRising(rates);
  }

  async #measureRound(scenario: Running, index: number): Promise<void> {
    const { name, entry, rounds } = scenario;
    const disturbed = rounds.at(index);
    if (disturbed !== undefined)
      this.#environment.progress.note(
        `repeats round ${index + 1} of ${name}: ${this.#disturbanceOf(disturbed.samples)}`,
      );
    const last = this.#samples.at(-1);
    // A disturbed sample would spoil this round too, although the disturbance may be over.
    const before = last === undefined || this.#disturbanceOf([last]) ? await this.#sample(scenario) : last;
    const round = await this.#round(scenario, settingOf(scenario, index), index);
    if (disturbed !== undefined) scenario.repeats++;
    rounds[index] = { ...round, samples: [before, await this.#sample(scenario)] };
    if (isFinal(entry, round)) rounds.length = index + 1;
  }

  async #sample({ pace }: Running): Promise<MachineSample> {
    const { sampleMachine, progress } = this.#environment;
    const sample = await sampleMachine(pace.quietWaitMs);
    const isFirstBusy = sample.isBusy && !this.#samples.some(({ isBusy }) => isBusy);
    if (isFirstBusy && pace.quietWaitMs > 0)
      progress.note('the machine is busy, so each round waits a while for the processors to become idle');
    this.#samples.push(sample);
    return sample;
  }

  /** A round without an index belongs to the warm-up. */
  async #round(scenario: Running, setting: string | undefined, index?: number): Promise<MeasuredRound> {
    const { roundMs, runInMs, warmUpRoundMs } = scenario.pace;
    const times =
      index === undefined ? { durationMs: warmUpRoundMs, runInMs: 0 } : { durationMs: roundMs, runInMs };
    const { nowMs } = this.#environment;
    const loadEndMs = nowMs() + times.runInMs + times.durationMs;
    const round = await this.#perform<MeasuredRound>(scenario, { do: 'round', ...times, index, setting });
    // A curve overloads the brokers on purpose, and shows such rounds as not reached.
    if (round.failed > 0 && scenario.entry.kind !== 'curve') scenario.hasFailedSends = true;
    this.#checkMs = Math.max(CHECK_MS, nowMs() - loadEndMs);
    this.#environment.progress.now(
      `${scenario.name}${index === undefined ? ' warms up' : ''}`,
      rateOf(round),
    );
    return { ...round, ...(setting !== undefined && { setting }) };
  }

  async #perform<T>({ name, process }: Running, task: Task): Promise<T> {
    try {
      return await process.perform<T>(task, this.#environment.signal);
    } catch (error) {
      if (error instanceof Wrong) this.skipped.set(name, WRONG);
      throw error;
    }
  }
}
