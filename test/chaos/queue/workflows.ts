// The workflows of the queue's model test. A job's plan lists its actions, and its handler notes each run of a
// step's function, and each outcome that it gets once that is stored.
import { setMaxListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job, StepContext, TidemarkError } from '../../../src/index.ts';
import type { Random } from '../../engine/log/seeded-random.ts';
import {
  type Action,
  OF_ALL,
  OF_PARENTS,
  type Queues,
  type Recorder,
  type TestQueue,
  type Value,
} from './history.ts';

export const SLEEP_MS = 150;
const TIMEOUT_MS = 80;
/** Some steps take so long that their worker is killed or stopped meanwhile. */
const LONG_MS = 3_000;
/** How many generations of children a workflow may have. */
const MAX_DEPTH = 3;
const STEP_ATTEMPTS = 2;

/** The name of an action, and of its last step. */
export const stepOf = (action: Action, index: number): string => `${action} ${index}`;

export function signalsOf({ plan = [] }: Value): string[] {
  return plan.flatMap((action, index) =>
    action === 'wait' || action === 'timeout' ? [`${stepOf(action, index)} signal`] : [],
  );
}

export class Workflows {
  readonly #history: Recorder;
  readonly #queues: Queues;
  readonly #random: Random;
  readonly #draining = new AbortController();

  constructor(history: Recorder, queues: Queues, random: Random) {
    this.#history = history;
    this.#queues = queues;
    this.#random = random;
    setMaxListeners(0, this.#draining.signal);
  }

  /** Ends the long steps, and the calls to the queues. */
  drain(): void {
    this.#draining.abort();
  }

  /** Sends a workflow. Its signals or its cancellation follow a little later. */
  async send(): Promise<void> {
    const { flows } = this.#queues;
    const token = this.#history.newName();
    const plan: Action[] = [
      this.#pick(OF_ALL),
      this.#pick(OF_PARENTS),
      this.#pick([...OF_ALL, ...OF_PARENTS]),
    ];
    if (this.#random(6) === 0) plan[1] = 'doomed';
    const value = { token, workMs: 0, plan };
    await this.#history.send(flows, { id: token, value, backoff: { baseMs: 0 } });
    void sleep(this.#pick([0, 30, 300])).then(async () => {
      if (this.#draining.signal.aborted) return;
      if (plan[1] === 'doomed' || this.#random(10) === 0) await this.#history.cancel(flows, token);
      else for (const name of signalsOf(value)) await this.#history.signal(flows, token, name);
    });
  }

  async handle(queue: TestQueue, job: Job<Value>): Promise<string> {
    const [history, { flows, tasks }] = [this.#history, this.#queues];
    const { token, plan = [] } = job.value;
    const { signal } = this.#draining;
    const run = history.newName();
    history.note({ what: 'flow', run, id: job.id, token });
    if (job.id !== token && !plan.includes('hang') && !signal.aborted && this.#random(15) === 0)
      void history.cancel(queue, job.id);
    const got = (step: string, outcome: unknown): void =>
      history.note({ what: 'got', run, token, step, outcome: String(outcome) });
    const step = async (name: string, failures = 0): Promise<void> => {
      const work = async ({ attempt }: StepContext): Promise<string> => {
        const result = history.newName();
        history.note({ what: 'ran', run, token, step: name, result });
        await sleep(this.#random(10) === 0 ? LONG_MS : this.#random(4), undefined, { signal }).catch(
          () => undefined,
        );
        if (attempt <= failures) throw new Error(`${result} in attempt ${attempt}`);
        return result;
      };
      const result = await job.step(name, work, { attempts: STEP_ATTEMPTS }).catch((error: Error) => {
        history.note({
          what: 'caught',
          token,
          step: name,
          isFinal: error.message.endsWith(` ${STEP_ATTEMPTS}`),
        });
        return error.message;
      });
      got(name, result);
    };
    const call = (name: string, actions: Action[], target = this.#pick([flows, tasks])) =>
      job.call(
        name,
        target,
        { token: `${token}/${name}`, workMs: 0, plan: actions },
        { backoff: { baseMs: 0 } },
      );
    const codeOf = (error: TidemarkError) =>
      error.code.startsWith('JOB_') ? error.code : Promise.reject(error);
    const someCall = async (name: string) => {
      const last = this.#pick(['step', 'step', 'sleep', 'fail'] as const);
      const isParent = token.split('/').length < MAX_DEPTH && this.#random(2) === 0;
      got(name, await call(name, [isParent ? 'call' : this.#pick(OF_ALL), last]).catch(codeOf));
    };
    const race = async (name: string, waits: Record<string, Promise<unknown>>) =>
      got(`${name} winner`, await job.race(`${name} race`, waits).then(({ winner }) => winner, codeOf));

    const actions: Record<Action, (name: string) => Promise<unknown>> = {
      step: async () => undefined,
      parallel: (name) => Promise.all([step(`${name} a`), step(`${name} b`)]),
      flaky: (name) => Promise.all([step(`${name} a`), step(`${name} b`, 1)]),
      caught: (name) => step(`${name} a`, STEP_ATTEMPTS),
      race: async (name) => {
        const [soon, late] = [this.#random(5), this.#random(40)];
        // The signal may come after the race, and claims to have been the first.
        if (!signal.aborted)
          void sleep(late)
            .then(() => queue.backend.signal(job.id, `signal ${name} b`, '{"time":1}'))
            .catch(() => undefined);
        await race(name, { a: job.sleep(`${name} a`, soon), b: job.waitFor(`${name} b`) });
      },
      async sleep(name) {
        history.note({ what: 'sleep', token, step: `${name} timer` });
        got(`${name} timer`, await job.sleep(`${name} timer`, SLEEP_MS));
      },
      wait: async (name) => {
        // This signal arrives at about the time at which the job is suspended.
        if (this.#random(2) === 0 && !signal.aborted)
          void sleep(this.#random(3)).then(() => history.signal(queue, job.id, `${name} signal`));
        got(`${name} signal`, await job.waitFor(`${name} signal`));
      },
      async timeout(name) {
        await step(`${name} before`);
        got(`${name} signal`, await job.waitFor(`${name} signal`, { timeoutMs: TIMEOUT_MS }));
      },
      call: (name) => someCall(`${name} child`),
      'fan out': (name) => Promise.all([0, 1, 2].map((index) => someCall(`${name} child ${index}`))),
      abandon: (name) =>
        race(name, { loser: call(`${name} loser`, ['hang']), limit: job.sleep(`${name} limit`, TIMEOUT_MS) }),
      doomed: async (name) =>
        got(`${name} child`, await call(`${name} child`, ['step', 'hang']).catch(codeOf)),
      hang: (name) => job.waitFor(`${name} signal`),
      fail: () => Promise.reject(new Error('as planned')),
    };
    for (const [index, action] of plan.entries()) {
      const name = stepOf(action, index);
      await actions[action](name);
      await step(name);
    }
    return `result of ${token}`;
  }

  #pick<T>(list: readonly T[]): T {
    return list[this.#random(list.length)];
  }
}
