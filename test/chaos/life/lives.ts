// `npm run chaos -- --life`: lives one after the other, and cuts the first that fails down to the steps that matter.
import { seededRandom } from '../../engine/log/seeded-random.ts';
import { drawStep, Life, type Step } from './life.ts';

/** Steps in a life: enough for each kind, and few enough to read. */
const STEPS = 60;
/** How long a failed life is made shorter. */
const SHORTEN_MS = 300_000;

type Print = (line: string) => void;

/** Resolves to the exit code. */
export async function liveFor(runMs: number, firstSeed: number, print: Print): Promise<number> {
  const untilMs = performance.now() + runMs;
  let lives = 0;
  for (let seed = firstSeed; lives === 0 || performance.now() < untilMs; seed++, lives++) {
    const random = seededRandom(seed);
    const steps = Array.from({ length: STEPS }, () => drawStep(random));
    const outcome = await tryLife(steps);
    if (outcome.error === undefined) {
      const { name, tookMs } = outcome.longest;
      print(`life ${seed} passed: ${STEPS} steps; ${name} took longest, ${tookMs.toFixed(0)} ms`);
      continue;
    }
    print(`life ${seed} FAILED after ${outcome.taken.length} steps: ${outcome.error}`);
    const shortest = await shorten(outcome.taken, print);
    print(`To live through the steps that matter: npm run chaos -- --steps '${textOf(shortest)}'`);
    return 1;
  }
  print(`${lives} lives passed, from seed ${firstSeed} on`);
  return 0;
}

/** Lives through the steps of a text such as 'create:1:2 send:1:30'. Resolves to the exit code. */
export async function liveThrough(text: string, print: Print): Promise<number> {
  const steps = text.split(' ').map((part) => {
    const [name, a, b] = part.split(':');
    return { name, a: Number(a), b: Number(b) };
  });
  const { error } = await tryLife(steps, (step) => print(textOf([step])));
  print(error === undefined ? 'passed' : `FAILED: ${error}`);
  return error === undefined ? 0 : 1;
}

function textOf(steps: readonly Step[]): string {
  return steps.map(({ name, a, b }) => `${name}:${a}:${b}`).join(' ');
}

interface Outcome {
  readonly taken: readonly Step[];
  readonly longest: Life['longest'];
  readonly error: string | undefined;
}

async function tryLife(steps: readonly Step[], report?: (step: Step) => void): Promise<Outcome> {
  const taken: Step[] = [];
  try {
    const { longest } = await Life.live(async (life) => {
      for (const step of steps) {
        taken.push(step);
        report?.(step);
        await life.take(step);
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
      const { error, taken } = await tryLife(rest);
      if (error === undefined) at += size;
      else {
        steps = taken;
        print(`${steps.length} steps fail too: ${error.split('\n')[0]}`);
      }
    }
  }
  return steps;
}
