// Each scenario runs in a process of its own. The scenarios of a group alternate round by round: on a noisy
// machine only rates that were measured next to each other can be compared.
import { join } from 'node:path';
import type { Progress } from './progress.ts';
import {
  type Details,
  type MeasuredRound,
  Missing,
  RECORD_BYTES,
  type Result,
  rateOf,
  summarise,
} from './scenario.ts';
import { ScenarioProcess } from './scenario-process.ts';
import { groupsOf, PACED_BY, scenarioNamed } from './scenarios.ts';
import { median } from './statistics.ts';

export interface Pace {
  readonly rounds: number;
  readonly roundMs: number;
  /** The overhead of each round, for example to start another program. */
  readonly roundOverheadMs?: number;
  /**
   * How long a scenario runs before its round counts. Periodic work, such as housekeeping every few seconds,
   * is due at once when a stopped cluster continues, and would else fall into every round.
   */
  readonly runInMs: number;
  /** The warm-up ends when the rate no longer rises from round to round, or after `warmUpMaxMs`. */
  readonly warmUpRoundMs: number;
  readonly warmUpMaxMs: number;
  /** The longest warm-up for scenarios that must write a certain number of records. */
  readonly fillMaxMs: number;
  /** On a slow machine a run leaves out rounds to end in this time. */
  readonly limitMs: number;
}

const MIN_ROUNDS = 3;
/** The time to start a scenario and to compare its replicas. */
const SCENARIO_OVERHEAD_MS = 900;
const STEADY_ROUNDS = 3;
const STEADY_GAIN = 1.05;

export interface Run {
  readonly results: readonly Result[];
  /** Why scenarios did not run, by their names. */
  readonly skipped: Readonly<Record<string, string>>;
  readonly isPartial: boolean;
}

interface Running {
  readonly name: string;
  readonly process: ScenarioProcess;
  readonly rounds: MeasuredRound[];
}

export class Bench {
  readonly #pace: Pace;
  readonly #progress: Progress;
  readonly #interrupt: AbortSignal;
  readonly #profileDir: string | undefined;
  readonly #results: Result[] = [];
  readonly #skipped: Record<string, string> = {};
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
  async run(names: readonly string[]): Promise<Run> {
    const groups = groupsOf(names);
    for (const [index, group] of groups.entries()) {
      const later = groups.slice(index + 1).reduce((sum, other) => sum + this.#expectedMs(other), 0);
      if (group.length > 0 && !this.#interrupt.aborted) await this.#measure(group, later);
    }
    return { results: this.#results, skipped: this.#skipped, isPartial: this.#interrupt.aborted };
  }

  #expectedMs(group: readonly string[], rounds = this.#pace.rounds): number {
    const { warmUpRoundMs, runInMs, roundMs, roundOverheadMs = 0 } = this.#pace;
    const roundsMs = 4 * (warmUpRoundMs + roundOverheadMs) + rounds * (runInMs + roundMs + roundOverheadMs);
    return group.length * (SCENARIO_OVERHEAD_MS + roundsMs);
  }

  async #measure(names: readonly string[], laterMs: number): Promise<void> {
    const running: Running[] = [];
    this.#progress.expect(this.#expectedMs(names) + laterMs);
    try {
      for (const name of names) {
        const profileDir = this.#profileDir && join(this.#profileDir, name);
        const scenario = { name, process: new ScenarioProcess(name, profileDir), rounds: [] };
        running.push(scenario);
        if (!(await this.#start(scenario))) running.pop();
      }
      await this.#runRounds(running, laterMs);
      for (const { name, process, rounds } of running) {
        this.#progress.now(`compares replicas: ${scenarioNamed(name).what}`);
        const { isVerified, details } = await this.#orInterrupt(process.finish());
        this.#report(name, rounds, isVerified, details);
      }
    } catch (error) {
      if (!this.#interrupt.aborted) throw error;
      const isNew = ({ name }: Running): boolean => !this.#results.some(({ scenario }) => scenario === name);
      for (const { name, rounds } of running.filter(isNew)) this.#report(name, rounds, false);
    } finally {
      await Promise.all(running.map(({ process }) => process.close()));
    }
  }

  #report(name: string, rounds: readonly MeasuredRound[], isVerified: boolean, details?: Details): void {
    if (rounds.length === 0) return;
    const { recordBytes = RECORD_BYTES } = scenarioNamed(name);
    this.#results.push(summarise(name, recordBytes, rounds, isVerified, details));
  }

  /** Starts a scenario and warms it up. Returns false if this machine lacks what it needs. */
  async #start({ name, process }: Running): Promise<boolean> {
    const { warmUpRoundMs, warmUpMaxMs, fillMaxMs } = this.#pace;
    const { what, warmUpRecords = 0 } = scenarioNamed(name);
    this.#progress.now(`starts: ${what}`);
    try {
      await this.#orInterrupt(process.start());
    } catch (error) {
      await process.close();
      if (!(error instanceof Missing)) throw error;
      this.#skipped[name] = error.message;
      return false;
    }
    const startedMs = performance.now();
    let records = 0;
    let best = 0;
    let steadyRounds = 0;
    for (;;) {
      const round = await this.#orInterrupt(process.round(warmUpRoundMs, this.#rateFor(name)));
      const elapsedMs = performance.now() - startedMs;
      records += round.records;
      steadyRounds = rateOf(round) > best * STEADY_GAIN ? 0 : steadyRounds + 1;
      best = Math.max(best, rateOf(round));
      const isSteady = steadyRounds >= STEADY_ROUNDS || elapsedMs >= warmUpMaxMs;
      if (isSteady && (records >= warmUpRecords || elapsedMs >= fillMaxMs)) break;
      this.#progress.now(`warms up: ${what}`, rateOf(round));
    }
    await process.endWarmUp();
    return true;
  }

  async #runRounds(running: readonly Running[], laterMs: number): Promise<void> {
    const { rounds, roundMs, runInMs } = this.#pace;
    let lastRoundMs = 0;
    for (let completed = 0; completed < rounds; completed++) {
      const beganMs = performance.now();
      // With fewer rounds the spreads are wider, but the run keeps its time.
      if (completed >= MIN_ROUNDS && beganMs + lastRoundMs + laterMs > this.#endMs) break;
      this.#progress.expect(running.length * (rounds - completed) * (roundMs + runInMs) + laterMs);
      const measured: MeasuredRound[] = [];
      for (const { name, process } of running) {
        const round = await this.#orInterrupt(process.round(roundMs, this.#rateFor(name), runInMs));
        measured.push(round);
        this.#progress.now(scenarioNamed(name).what, rateOf(round));
      }
      // A round counts only once all scenarios have run it, so that their rounds stay aligned.
      running.forEach((scenario, index) => {
        scenario.rounds.push(measured[index]);
      });
      lastRoundMs = performance.now() - beganMs;
    }
  }

  #rateFor(name: string): number {
    const base = this.#results.find(({ scenario }) => scenario === PACED_BY)?.rates ?? [];
    return (scenarioNamed(name).pace ?? 0) * (base.length === 0 ? 0 : median(base));
  }

  /** Rejects as soon as the run is interrupted. */
  #orInterrupt<T>(work: Promise<T>): Promise<T> {
    return Promise.race([work, this.#interrupted]);
  }
}
