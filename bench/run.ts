// Each scenario runs in a process of its own. The scenarios of a group alternate round by round: on a noisy
// machine only rates that were measured next to each other can be compared.
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { busyShare, isInMemory } from './machine.ts';
import { withKafka } from './peers/apache-kafka.ts';
import type { Progress } from './progress.ts';
import { type Caveat, GROUP_FAILED, type Report, type Result, summarise } from './report.ts';
import { Missing, type Pace, rateOf, type ScenarioEntry } from './scenario.ts';
import { type MeasuredRound, ScenarioProcess, type Task } from './scenario-process.ts';
import { groupsOf, scenarioNamed } from './scenarios.ts';
import { hgrmOf, isRising } from './statistics.ts';

const MIN_ROUNDS = 3;
/** Roughly the time to start and warm up a scenario, and to check what a round wrote. */
const START_MS = 3_000;
const CHECK_MS = 300;
const MAX_BUSY_SHARE = 0.25;
/** A curve ends after a round that has acknowledged less than this share of its load. */
const SATURATED_SHARE = 0.8;

export interface Run extends Pick<Report, 'results' | 'skipped' | 'isPartial'> {
  /** The contents of the `.hgrm` files, by their names. */
  readonly histograms: ReadonlyMap<string, string>;
  readonly hasFailed: boolean;
}

/** Whether a group may end before its last round. */
type IsConclusive = (results: readonly Omit<Result, 'caveats'>[]) => boolean;

interface Running {
  readonly name: string;
  readonly entry: ScenarioEntry;
  readonly pace: Pace;
  readonly process: ScenarioProcess;
  readonly rounds: MeasuredRound[];
  readonly caveats: Caveat[];
  isVerified?: boolean;
}

function hasEnded({ entry, pace, rounds }: Running): boolean {
  const last = rounds.at(-1);
  const isSaturated = last?.isReached === false && rateOf(last) < SATURATED_SHARE * (last.offered as number);
  return rounds.length >= pace.rounds || (entry.kind === 'curve' && isSaturated);
}

/** An open loop always has the rate that it is offered, so its speed shows only in the processor time. */
function speedOf(round: MeasuredRound): number {
  return round.offered === undefined ? rateOf(round) : round.records / round.usage.cpuMs;
}

export class Bench {
  readonly #pace: Pace;
  readonly #progress: Progress;
  readonly #interrupt: AbortSignal;
  readonly #profileDir: string | undefined;
  readonly #results: Result[] = [];
  readonly #skipped: Record<string, string> = {};
  readonly #histograms = new Map<string, string>();
  #hasFailed = false;
  readonly #endMs: number;
  readonly #interrupted: Promise<never>;

  constructor(pace: Pace, progress: Progress, interrupt: AbortSignal, profileDir?: string) {
    this.#pace = pace;
    this.#profileDir = profileDir;
    this.#progress = progress;
    this.#interrupt = interrupt;
    this.#endMs = performance.now() + pace.limitMs;
    this.#interrupted = new Promise((_, reject) => {
      interrupt.addEventListener('abort', () => reject(new Error('interrupted')), { once: true });
    });
    this.#interrupted.catch(() => undefined);
  }

  /** Runs these scenarios. After an interruption it returns what has been measured. */
  async run(names: readonly string[], isConclusive?: IsConclusive): Promise<Run> {
    const groups = groupsOf(names);
    const print = (line: string): void => this.#progress.begin(line);
    for (const [index, group] of groups.entries()) {
      if (this.#interrupt.aborted) break;
      const laterMs = this.#expectedMs(groups.slice(index + 1).flat());
      this.#progress.expect(this.#expectedMs(group) + laterMs);
      await withKafka(group, print, this.#interrupt, () => this.#measure(group, laterMs, isConclusive)).catch(
        (error: Error) => {
          // The minutes that the other groups take must not be lost.
          console.error(`bench: ${error.stack}`);
          this.#hasFailed = true;
          for (const name of group) this.#skipped[name] ??= GROUP_FAILED;
        },
      );
    }
    const isPartial = this.#interrupt.aborted;
    return {
      results: this.#results,
      skipped: this.#skipped,
      isPartial,
      histograms: this.#histograms,
      hasFailed: this.#hasFailed,
    };
  }

  #paceOf(name: string): Pace {
    return { ...this.#pace, ...scenarioNamed(name).pace?.(this.#pace) };
  }

  #expectedMs(names: readonly string[]): number {
    return names.reduce((sum, name) => {
      const { rounds, roundMs, runInMs, warmUpMinMs } = this.#paceOf(name);
      return sum + START_MS + warmUpMinMs + rounds * (runInMs + roundMs + CHECK_MS);
    }, 0);
  }

  async #measure(names: readonly string[], laterMs: number, isConclusive?: IsConclusive): Promise<void> {
    const running: Running[] = [];
    const busyShares: number[] = [];
    try {
      for (const name of names) {
        busyShares.push(await busyShare());
        const process = new ScenarioProcess(name, this.#profileDir && join(this.#profileDir, name));
        const scenario = {
          name,
          entry: scenarioNamed(name),
          pace: this.#paceOf(name),
          process,
          rounds: [],
          caveats: [],
        };
        running.push(scenario);
        if (await this.#start(scenario)) await this.#warmUp(scenario);
        else await running.pop()?.process.close();
      }
      for (let index = 0, lastMs = 0; !running.every(hasEnded); index++) {
        const beganMs = performance.now();
        // With fewer rounds the intervals are less certain, but the run keeps its time. A curve needs all its rounds.
        const isLate = beganMs + lastMs + laterMs > this.#endMs;
        if (isLate && index >= MIN_ROUNDS && running[0].entry.kind !== 'curve') break;
        if (index >= MIN_ROUNDS && isConclusive?.(running.map(({ name, rounds }) => summarise(name, rounds))))
          break;
        busyShares.push(await busyShare());
        const active = running.filter((scenario) => !hasEnded(scenario));
        const measured: MeasuredRound[] = [];
        for (const scenario of active) measured.push(await this.#round(scenario, index));
        // A round counts only once all scenarios have run it, so that their rounds stay aligned.
        for (const [at, { rounds }] of active.entries()) rounds.push(measured[at]);
        lastMs = performance.now() - beganMs;
      }
      for (const scenario of running)
        scenario.isVerified = await this.#perform<boolean>(scenario, { do: 'verify' });
    } catch (error) {
      if (!this.#interrupt.aborted) throw error;
    } finally {
      await Promise.all(running.map(({ process }) => process.close()));
    }
    const isBusy = busyShares.reduce((sum, share) => sum + share, 0) > MAX_BUSY_SHARE * busyShares.length;
    for (const scenario of running) {
      // A load that was not reached has no figures to spoil.
      if (scenario.rounds.some(({ failed, isReached }) => failed > 0 && isReached !== false))
        scenario.caveats.push('sends failed');
      if (isBusy) scenario.caveats.push('busy machine');
      if (!scenario.entry.isInMemory && isInMemory(tmpdir())) scenario.caveats.push('tmpfs');
      if (scenario.rounds.length > 0) this.#report(scenario);
    }
  }

  #report({ name, entry, rounds, caveats, isVerified }: Running): void {
    const result = { ...summarise(name, rounds), caveats, ...(isVerified !== undefined && { isVerified }) };
    this.#results.push(result);
    const add = (file: string, samples: readonly number[]): void => {
      if (samples.length > 0) this.#histograms.set(`${file}.hgrm`, hgrmOf(samples));
    };
    if (entry.kind !== 'curve') {
      if (result.isReached)
        add(
          name,
          rounds.flatMap(({ latenciesMs }) => latenciesMs),
        );
      return;
    }
    for (const { offered, latenciesMs, lagsMs = [] } of rounds.filter(({ isReached }) => isReached)) {
      add(`${name}.${offered}`, latenciesMs);
      add(`${name}.${offered}.lag`, lagsMs);
    }
  }

  /** Returns false if this machine lacks what the scenario needs. */
  async #start(scenario: Running): Promise<boolean> {
    this.#progress.begin(`starts ${scenario.name}`);
    try {
      await this.#perform(scenario, { do: 'start' });
      return true;
    } catch (error) {
      if (!(error instanceof Missing)) throw error;
      this.#skipped[scenario.name] = error.message;
      return false;
    }
  }

  async #warmUp(scenario: Running): Promise<void> {
    const { warmUpMinMs, warmUpMaxMs } = scenario.pace;
    const startedMs = performance.now();
    const rates: number[] = [];
    for (
      let ms = 0;
      ms < warmUpMaxMs && (ms < warmUpMinMs || isRising(rates));
      ms = performance.now() - startedMs
    )
      rates.push(speedOf(await this.#round(scenario)));
    // One fault warms up a failover, whose rate does not matter.
    if (isRising(rates) && scenario.entry.kind !== 'failover') scenario.caveats.push('still warming up');
  }

  /** A round without an index belongs to the warm-up. */
  async #round(scenario: Running, index?: number): Promise<MeasuredRound> {
    const { roundMs, runInMs, warmUpRoundMs } = scenario.pace;
    const times =
      index === undefined ? { durationMs: warmUpRoundMs, runInMs: 0 } : { durationMs: roundMs, runInMs };
    const round = await this.#perform<MeasuredRound>(scenario, { do: 'round', ...times, index });
    this.#progress.now(`${scenario.name}${index === undefined ? ' warms up' : ''}`, rateOf(round));
    return round;
  }

  /** Rejects as soon as the run is interrupted. */
  #perform<T>({ process }: Running, task: Task): Promise<T> {
    return Promise.race([process.perform<T>(task), this.#interrupted]);
  }
}
