// The workflows of the queue's model test. A job's plan lists its actions, and its handler notes each run of a
// step's function, and each outcome that it gets once that is stored.
import { setMaxListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Job, TidemarkError } from '../../../src/index.ts';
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
    const step = async (name: string, throws = false): Promise<string> => {
      const result = await job.step(name, async () => {
        const result = history.newName();
        history.note({ what: 'ran', run, token, step: name, result });
        await sleep(this.#random(10) === 0 ? LONG_MS : this.#random(4), undefined, { signal }).catch(
          () => undefined,
        );
        if (throws) throw new Error(result);
        return result;
      });
      got(name, result);
      return result;
    };
    const call = (name: string, actions: Action[], target = this.#pick([flows, tasks])) =>
      job
        .call(
          name,
          target,
          { token: `${token}/${name}`, workMs: 0, plan: actions },
          { backoff: { baseMs: 0 } },
        )
        .catch((error: TidemarkError) =>
          error.code.startsWith('JOB_') ? error.code : Promise.reject(error),
        );
    const someCall = async (name: string) => {
      const last = this.#pick(['step', 'step', 'sleep', 'fail'] as const);
      return [name, await call(name, [this.#pick(OF_ALL), last])];
    };
    const messageOf = (error: Error): string => error.message;

    /** Each resolves to pairs of a name and an outcome. */
    const actions: Record<Action, (name: string) => Promise<unknown[][]>> = {
      step: async () => [],
      parallel: (name) => Promise.all([step(`${name} a`), step(`${name} b`)]).then(() => []),
      flaky: (name) => Promise.all([step(`${name} a`), step(`${name} b`, job.attempt === 1)]).then(() => []),
      caught: async (name) => [[`${name} a`, await step(`${name} a`, true).catch(messageOf)]],
      race: async (name) => {
        const racers = [false, true].map((throws) =>
          job.step(`${name} ${throws}`, async () => {
            await sleep(this.#random(3));
            if (throws) throw new Error('failed');
            return 'returned';
          }),
        );
        const winner = await Promise.race(racers).catch(messageOf);
        await Promise.allSettled(racers);
        return [[`${name} winner`, winner]];
      },
      async sleep(name) {
        history.note({ what: 'sleep', token, step: `${name} timer` });
        got(`${name} timer`, await job.sleep(`${name} timer`, SLEEP_MS));
        return [];
      },
      wait: async (name) => {
        // This signal arrives at about the time at which the job is suspended.
        if (this.#random(2) === 0 && !signal.aborted)
          void sleep(this.#random(3)).then(() => history.signal(queue, job.id, `${name} signal`));
        return [[`${name} signal`, await job.waitFor(`${name} signal`)]];
      },
      async timeout(name) {
        await step(`${name} before`);
        return [[`${name} signal`, await job.waitFor(`${name} signal`, { timeoutMs: TIMEOUT_MS })]];
      },
      call: async (name) => [await someCall(`${name} child`)],
      'fan out': (name) => Promise.all([0, 1, 2].map((index) => someCall(`${name} child ${index}`))),
      async abandon(name) {
        const racers = [call(`${name} loser`, ['hang']), job.sleep(`${name} limit`, TIMEOUT_MS)];
        return [[`${name} winner`, await Promise.race(racers)]];
      },
      doomed: async (name) => [[`${name} child`, await call(`${name} child`, ['step', 'hang'])]],
      hang: (name) => job.waitFor(`${name} signal`),
      fail: () => Promise.reject(new Error('as planned')),
    };
    for (const [index, action] of plan.entries()) {
      const name = stepOf(action, index);
      const outcomes = await actions[action](name);
      // A failure is stored only before the next step.
      await step(name);
      for (const [each, outcome] of outcomes) got(each as string, outcome);
    }
    return `result of ${token}`;
  }

  #pick<T>(list: readonly T[]): T {
    return list[this.#random(list.length)];
  }
}
