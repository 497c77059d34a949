import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Dice } from '../sim/dice.ts';
import { commandOf, type Job, type JobEnd, type Source, soak } from './soak.ts';
import { sourcesIn } from './sources.ts';

const SOURCES = sourcesIn(fileURLToPath(new URL('../../../', import.meta.url)));
const named = (...names: string[]): Source[] => SOURCES.filter(({ name }) => names.includes(name));

/** Soaks for 100 simulated seconds. `perform` returns how a job ends, and after how many seconds. */
async function simulate(sources: readonly Source[], perform: (job: Job) => [JobEnd['outcome'], number]) {
  let nowMs = 0;
  const jobs: Job[] = [];
  const run = async (job: Job): Promise<JobEnd> => {
    const [outcome, seconds] = perform(job);
    jobs.push(job);
    nowMs += 1000 * seconds;
    return { outcome, output: '' };
  };
  const replays = await soak(sources, 100_000, new Dice(1), {
    nowMs: () => nowMs,
    run,
    print: () => undefined,
  });
  return { jobs, replays };
}

test('each kind of test gets an equal share of the time, and each run a fresh seed', async () => {
  const { jobs, replays } = await simulate(named('sim quorum', 'chaos life'), ({ script }) => [
    'passed',
    script === 'sim' ? 5 : 25,
  ]);
  assert.equal([jobs.filter(({ script }) => script === 'sim').length, jobs.length, replays], [10, 12, []]);
  assert.is(new Set(jobs.map(commandOf)).size, jobs.length);
});

test('a soak goes on after a failure or a hang, and names the command that replays each', async () => {
  const outcomes: JobEnd['outcome'][] = ['failed', 'passed', 'timed out', 'passed'];
  const { jobs, replays } = await simulate(named('chaos queue'), () => [outcomes.shift() ?? 'failed', 25]);
  assert.equal(replays, [commandOf(jobs[0]), commandOf(jobs[2])]);
  assert.match(replays[0], /^npm run chaos -- --queue --seconds 20 --seed \d+$/);
});

test('a search for a planted fault that runs out of time is no failure', async () => {
  assert.equal((await simulate(named('planted sim'), () => ['timed out', 90])).replays, []);
  assert.is((await simulate(named('planted sim'), () => ['failed', 90])).replays.length, 2);
});

test('a soak prints the stale seeds that a search has found', async () => {
  const lines: string[] = [];
  await soak(named('planted sim'), 1, new Dice(1), {
    nowMs: () => lines.length,
    run: async () => ({ outcome: 'passed', output: 'a table\nstale seed: 3 instead of 2\n' }),
    print: (line) => lines.push(line.trim()),
  });
  assert.is(lines[1], 'stale seed: 3 instead of 2');
});

test('an interrupted soak begins no other run', async () => {
  const { jobs, replays } = await simulate(SOURCES, () => ['interrupted', 1]);
  assert.equal([jobs.length, replays], [1, []]);
});

test('arguments with spaces and quotes are quoted for a shell', () => {
  const job: Job = { script: 'sim', args: ['--planted', "a leader's log"], limitMs: 0 };
  assert.is(commandOf(job), "npm run sim -- --planted 'a leader'\\''s log'");
});

test('the swarms get at least half of the time, and the one with sockets about half of theirs', async () => {
  const { jobs } = await simulate(SOURCES, () => ['passed', 0.5]);
  const ofSwarms = jobs.filter(({ args }) => args[0] === '--only' && args[1].startsWith('swarm'));
  assert.ok(ofSwarms.length >= jobs.length / 2, `${ofSwarms.length} of ${jobs.length}`);
  const withSockets = ofSwarms.filter(({ args }) => args[1] === 'swarm-api');
  assert.ok(withSockets.length >= ofSwarms.length * 0.48, `${withSockets.length} of ${ofSwarms.length}`);
});

test('npm test runs once as each other machine would, whether it passes or fails', async () => {
  const machines = SOURCES.filter(({ name }) => name.startsWith('machine'));
  for (const [sources, outcome] of [
    [SOURCES, 'passed'],
    [machines, 'failed'],
  ] as const) {
    const { jobs } = await simulate(sources, () => [outcome, 0.5]);
    assert.equal(
      jobs
        .filter(({ args }) => args.includes('--linked-tmpdir'))
        .map(({ args }) => args.includes('--reverse')),
      [false, true],
    );
  }
});

test.run();
