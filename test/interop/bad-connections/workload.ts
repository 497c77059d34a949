// Jobs with steps, and the record of what their senders, handlers and listeners have seen.
import { isDeepStrictEqual } from 'node:util';
import { type Job, type Queue, TidemarkError } from '../../../src/index.ts';
import { HeldJobs } from '../../queue/api-fixtures.ts';
import type { Dice } from '../../sim/dice.ts';
import { sleep } from '../../threads/fixtures.ts';

const STEPS = ['first', 'second', 'third'];
const MAX_STEP_MS = 300;
const MAX_PADDING_BYTES = 4_000;

export interface Task {
  readonly name: string;
  /** A long job stays in its second step until the round ends that step. */
  readonly kind: 'short' | 'sleeping' | 'long';
  readonly stepMs: number;
  /** Makes a job take time on a slow connection. */
  readonly padding: string;
}

export class Workload {
  /** The broken promises that were found so far. */
  readonly violations: string[] = [];
  /** The long jobs that have reached their second step. */
  readonly longJobs = new HeldJobs<Task>();
  readonly #dice: Dice;
  /** The names of the jobs whose `send()` has resolved, by id. */
  readonly #acknowledged = new Map<string, string>();
  /** How often each step has run. A step returns this number, so its result tells which run was stored. */
  readonly #runs = new Map<string, number>();
  /** The result of each step whose `job.step()` has resolved. */
  readonly #stored = new Map<string, number>();
  /** The results of jobs that `result()` and listeners have reported. */
  readonly #reports: { readonly id: string; readonly result: unknown }[] = [];
  #sentJobs = 0;

  constructor(dice: Dice) {
    this.#dice = dice;
  }

  listen(queue: Queue<Task>): void {
    queue.on('completed', (event) => this.#reports.push(event));
  }

  /** Sends a job and waits for its result. An outage or a close may reject either call. */
  async submit(queue: Queue<Task>, kind?: Task['kind']): Promise<void> {
    const dice = this.#dice;
    const task: Task = {
      name: `job ${++this.#sentJobs}`,
      kind: kind ?? dice.pick(['short', 'short', 'sleeping'] as const),
      stepMs: dice.below(MAX_STEP_MS),
      padding: 'x'.repeat(dice.below(MAX_PADDING_BYTES)),
    };
    try {
      const id = await queue.send(task);
      this.#acknowledged.set(id, task.name);
      this.#reports.push({ id, result: await queue.result(id) });
    } catch (error) {
      if (error instanceof TidemarkError && (error.retriable || error.code === 'CLOSED')) return;
      this.violations.push(
        `a call for ${task.name} has failed with ${(error as TidemarkError).code}: ${error}`,
      );
    }
  }

  readonly handler = async (job: Job<Task>): Promise<number[]> => {
    const { name, kind, stepMs } = job.value;
    // The handler of a stalled job goes on for a while, and cannot know of steps that another worker stores later.
    const storedAtStart = new Set(this.#stored.keys());
    const results: number[] = [];
    for (const step of STEPS) {
      const key = keyOf(name, step);
      const result = await job.step(step, async () => {
        const run = (this.#runs.get(key) ?? 0) + 1;
        this.#runs.set(key, run);
        if (storedAtStart.has(key)) this.violations.push(`${key} ran again after its result was stored`);
        await (kind === 'long' && step === 'second' ? this.longJobs.handler(job) : sleep(stepMs));
        return run;
      });
      if ((this.#stored.get(key) ?? result) !== result) this.violations.push(`${key} has two results`);
      this.#stored.set(key, result);
      results.push(result);
      if (kind === 'sleeping' && step === 'first') await job.sleep('pause', stepMs);
    }
    return results;
  };

  /** Checks that each acknowledged job has completed with the results of its steps, and that all reports agree. */
  async checkResults(queue: Queue<Task>): Promise<void> {
    for (const [id, name] of this.#acknowledged) {
      const job = await queue.get(id);
      const expected = STEPS.map((step) => this.#stored.get(keyOf(name, step)));
      const reports = this.#reports.filter((report) => report.id === id);
      if (job?.state !== 'completed')
        this.violations.push(
          `${name} is ${job?.state ?? 'lost'}, with errors ${JSON.stringify(job?.errors)}`,
        );
      else if (![job, ...reports].every(({ result }) => isDeepStrictEqual(result, expected)))
        this.violations.push(`${name} has a wrong result`);
    }
  }

  /** Resolves once each acknowledged job has finished, or is known to be lost. */
  async finished(queue: Queue<Task>): Promise<void> {
    await Promise.allSettled(Array.from(this.#acknowledged.keys(), (id) => queue.result(id)));
  }

  repeatedSteps(): string[] {
    return [...this.#runs].filter(([, runs]) => runs > 1).map(([key, runs]) => `${key} ran ${runs} times`);
  }
}

function keyOf(job: string, step: string): string {
  return `the ${step} step of ${job}`;
}
