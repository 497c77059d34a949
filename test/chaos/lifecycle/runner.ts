// `npm run chaos -- --life`: repeats lifecycle runs, and shrinks the first that fails to the steps that matter.
import { seededRandom } from '../../engine/log/seeded-random.ts';
import { drawStep, LifecycleRun, type Step } from './lifecycle-run.ts';

/** Steps in a run: enough for each kind, and few enough to read. */
const STEPS = 60;
/** The time limit for shrinking a failed run. */
const SHORTEN_MS = 300_000;

type Print = (line: string) => void;

/** Resolves to the exit code. */
export async function runLifecycles(runMs: number, firstSeed: number, print: Print): Promise<number> {
  const untilMs = performance.now() + runMs;
  let runs = 0;
  for (let seed = firstSeed; runs === 0 || performance.now() < untilMs; seed++, runs++) {
    const random = seededRandom(seed);
    const steps = Array.from({ length: STEPS }, () => drawStep(random));
    const outcome = await trySteps(steps);
    if (outcome.error === undefined) {
      const { name, tookMs } = outcome.longest;
      print(`run ${seed} passed: ${STEPS} steps; ${name} took longest, ${tookMs.toFixed(0)} ms`);
      continue;
    }
    print(`run ${seed} FAILED after ${outcome.taken.length} steps: ${outcome.error}`);
    const shortest = await shorten(outcome.taken, print);
    print(`To replay the steps that matter: npm run chaos -- --steps '${textOf(shortest)}'`);
    return 1;
  }
  print(`${runs} runs passed, from seed ${firstSeed} on`);
  return 0;
}

/** Replays the steps of a text such as 'create:1:2 send:1:30'. Resolves to the exit code. */
export async function replaySteps(text: string, print: Print): Promise<number> {
  const steps = text.split(' ').map((part) => {
    const [name, a, b] = part.split(':');
    return { name, a: Number(a), b: Number(b) };
  });
  const { error } = await trySteps(steps, (step) => print(textOf([step])));
  print(error === undefined ? 'passed' : `FAILED: ${error}`);
  return error === undefined ? 0 : 1;
}

function textOf(steps: readonly Step[]): string {
  return steps.map(({ name, a, b }) => `${name}:${a}:${b}`).join(' ');
}

interface Outcome {
  readonly taken: readonly Step[];
  readonly longest: LifecycleRun['longest'];
  readonly error: string | undefined;
}

async function trySteps(steps: readonly Step[], report?: (step: Step) => void): Promise<Outcome> {
  const taken: Step[] = [];
  try {
    const { longest } = await LifecycleRun.execute(async (run) => {
      for (const step of steps) {
        taken.push(step);
        report?.(step);
        await run.apply(step);
      }
    });
    return { taken, longest, error: undefined };
  } catch (error) {
    return { taken, longest: { name: '', tookMs: 0 }, error: (error as Error).message };
  }
}

/** Leaves out halves, then quarters and so on, as long as the rest still fails. */
async function shorten(failed: readonly Step[], print: Print): Promise<readonly Step[]> {
  const untilMs = performance.now() + SHORTEN_MS;
  let steps = failed;
  for (let size = Math.ceil(steps.length / 2); size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2)) {
    for (let at = 0; at < steps.length && performance.now() < untilMs; ) {
      const rest = [...steps.slice(0, at), ...steps.slice(at + size)];
      const { error, taken } = await trySteps(rest);
      if (error === undefined) at += size;
      else {
        steps = taken;
        print(`${steps.length} steps fail too: ${error.split('\n')[0]}`);
      }
    }
  }
  return steps;
}
