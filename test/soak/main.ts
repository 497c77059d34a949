// `npm run soak`: spends a given time on fresh seeds. See --help.
import { randomInt } from 'node:crypto';
import { chmodSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { runProgram } from '../interop/programs.ts';
import { Dice } from '../sim/dice.ts';
import { type Job, type JobEnd, MAX_SEED, soak } from './soak.ts';
import { sourcesIn } from './sources.ts';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const TEMPORARY = tmpdir();
const SCRIPTS: Readonly<Record<Job['script'], string>> = {
  sim: 'dist/test/sim/main.js',
  chaos: 'dist/test/chaos/main.js',
  test: 'dist/test/run.js',
};

const USAGE = `Usage: npm run soak -- [options]

Runs the simulations, the chaos tests and the tests with random choices with fresh seeds, the searches for planted faults,
and the files that are only in the soak, each for an equal share of the time. Only the swarms get more: over half of
it together. It also runs npm test as two other machines would, and a busy service for five minutes, once each. It goes
on after a failure, and prints the command that replays each. It also prints the stale seeds of planted faults that it
finds; STORE=1 replaces them.

  --minutes N   no run begins after this time (default: 10)
  --only TEXT   only the kinds whose names contain this text: ${sourcesIn(ROOT)
    .map(({ name }) => name)
    .join(', ')}
`;

const print = (line: string): void => void process.stdout.write(`${line}\n`);

/** Each job has its own temporary directory, because one that is ended cannot clean up. */
async function runJob({ script, args, limitMs }: Job, signal: AbortSignal): Promise<JobEnd> {
  const directory = mkdtempSync(join(TEMPORARY, 'soak-'));
  // PostgreSQL runs as another user when root starts it.
  chmodSync(directory, 0o711);
  Object.assign(process.env, { TMPDIR: directory, TEMP: directory });
  const startedMs = performance.now();
  const end = await runProgram(process.execPath, [SCRIPTS[script], ...args], limitMs, ROOT, signal).then(
    ({ code, output, errors }): JobEnd => ({
      outcome: code === 0 ? 'passed' : 'failed',
      output: output + errors,
    }),
    ({ message }: Error): JobEnd => {
      // A timer may fire a little early.
      const isLate = performance.now() - startedMs > 0.99 * limitMs;
      return { outcome: signal.aborted ? 'interrupted' : isLate ? 'timed out' : 'failed', output: message };
    },
  );
  // A failed run may have left its histories there.
  if (end.outcome !== 'failed' || readdirSync(directory).length === 0)
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  return end;
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      minutes: { type: 'string', default: '10' },
      only: { type: 'string', default: '' },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    print(USAGE);
    return 0;
  }
  const minutes = Number(values.minutes);
  if (!(minutes > 0)) throw new Error(`--minutes must be a number above 0; got '${values.minutes}'.`);
  const sources = sourcesIn(ROOT).filter(({ name }) => name.includes(values.only));
  if (sources.length === 0) throw new Error(`No kind of test has '${values.only}' in its name.`);
  const interrupt = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.once(signal, () => interrupt.abort());
  const replays = await soak(sources, minutes * 60_000, new Dice(randomInt(MAX_SEED)), {
    nowMs: () => performance.now(),
    run: (job) => runJob(job, interrupt.signal),
    print,
  });
  print(replays.length === 0 ? '\nNothing failed.' : `\nTo replay the failures:\n${replays.join('\n')}`);
  return replays.length > 0 ? 1 : interrupt.signal.aborted ? 130 : 0;
}

try {
  process.exitCode = await main();
} catch (error) {
  process.stderr.write(`soak: ${(error as Error).message} See --help.\n`);
  process.exitCode = 2;
}
