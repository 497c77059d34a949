// What a check of the suite may use. It is the same wherever the jobs are kept.
import { isDeepStrictEqual } from 'node:util';
import * as assert from 'uvu/assert';
import type { Client, Queue, QueueOptions } from '../../../src/index.ts';
import { assertRejected } from '../../engine/client/error-assertions.ts';
import { runProgram } from '../../interop/programs.ts';

/** The columns of the table in src/docs/queue/backends.md. */
export const PLACES = ['data directory', 'Redis', 'PostgreSQL'] as const;
export type Cell = 'yes' | 'differs' | 'refused';

export interface Place {
  readonly name: (typeof PLACES)[number];
  /** A client for transactions, which the queues need not belong to. */
  readonly client: Pick<Client, 'producer'>;
  /** The data directory, or the URL of the server. */
  readonly address?: string;
  open<Value, Result>(name: string, options: QueueOptions<Value>): Promise<Queue<Value, Result>>;
}

export interface Check {
  (trial: Trial): Promise<void>;
  /** 'alone' changes the whole process, or keeps it busy. 'everywhere' runs in test/everywhere too. */
  readonly tag?: 'alone' | 'everywhere';
  /** Whether it needs threads, processes or the event loop of Node.js, which the simulator does not have. */
  readonly isReal?: boolean;
  /** Whether it takes seconds of CPU time, which keeps it out of `npm test`. */
  readonly isSlow?: boolean;
}

/** Checks by their names, under the rows of the table. */
export type Features = Readonly<Record<string, Readonly<Record<string, Check>>>>;
export type Trial = ReturnType<typeof newTrial>;

const urlOf = (path: string): string => JSON.stringify(new URL(`../../../src/${path}`, import.meta.url).href);

function newTrial(place: Place, prefix: string) {
  const opened: Pick<Queue, 'close'>[] = [];
  let names = 0;
  const trial = {
    place,
    opened,
    cell: 'yes' as Cell,

    /** Opens a new queue, or with a name another object of an earlier one. */
    async open<Value = string, Result = unknown>(
      options: QueueOptions<Value> = {},
      name = `${prefix}-${++names}`,
    ) {
      const queue = await place.open<Value, Result>(name, options);
      const warnings: string[] = [];
      opened.push(queue.on('warning', ({ code }) => warnings.push(code)));
      return Object.assign(queue, { warnings });
    },

    /** Returns what is expected in this place. If that is not the first argument, the table has to say so. */
    differs<T>(...expected: [embedded: T, redis: T, postgres?: T]): T {
      const here = expected[Math.min(PLACES.indexOf(place.name), expected.length - 1)] as T;
      if (!isDeepStrictEqual(here, expected[0])) trial.cell = 'differs';
      return here;
    },

    /** Runs a program in which `queue` is open, and resolves to its output once it has ended by itself. */
    async inProcess(name: string, options: QueueOptions, program: string): Promise<string> {
      const address = JSON.stringify(place.address);
      const where =
        place.name === PLACES[0] ? `dataDir: ${address}` : `backend: bullmq({ connection: ${address} })`;
      const source = `import { openQueue } from ${urlOf('index.js')};
        import { bullmq } from ${urlOf('queue/backends/bullmq/index.js')};
        const queue = await openQueue('${name}', { ...${JSON.stringify(options)}, ${where} });
        ${program}`;
      const { code, output, errors } = await runProgram(
        process.execPath,
        ['--input-type=module', '-e', source],
        50_000,
      );
      assert.is(code, 0, errors);
      return (output + errors).trim();
    },
  };
  return trial;
}

/** Runs a check on queues whose names have this prefix, and resolves to what it has shown. */
export async function runCheck(check: Check, place: Place, prefix: string): Promise<Cell> {
  const trial = newTrial(place, prefix);
  try {
    await check(trial);
    return trial.cell;
  } finally {
    await Promise.all(trial.opened.map((queue) => queue.close({ timeoutMs: 0 })));
  }
}

export const tagged = (tag: NonNullable<Check['tag']>, check: Check): Check => Object.assign(check, { tag });
export const real = (check: Check): Check => Object.assign(check, { isReal: true });
export const slow = (check: Check): Check => Object.assign(check, { isSlow: true });

/** Gives a check a new queue and another object of it, and lets it run through each kind of client too. */
export function everywhere<Value = string>(
  options: QueueOptions<Value>,
  check: (queue: Queue<Value>, other: Queue<Value>, trial: Trial) => Promise<void>,
): Check {
  return tagged('everywhere', async (trial) => {
    const queue = await trial.open<Value>(options);
    await check(queue, await trial.open<Value>({}, queue.name), trial);
  });
}

/** Returns checks that pass in a data directory, and on BullMQ end with an error that names the option. */
export function refused(option: RegExp, checks: Features[string]): Features[string] {
  const wrap = (check: Check): Check =>
    Object.assign(async (trial: Trial) => {
      if (trial.place.name === PLACES[0]) return check(trial);
      await assertRejected(check(trial), 'UNSUPPORTED', option);
      trial.cell = 'refused';
    }, check);
  return Object.fromEntries(Object.entries(checks).map(([name, check]) => [name, wrap(check)]));
}
