// The order, repetition and time limit of rounds, on a simulated machine.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Environment } from '../../bench/measure/group-run.ts';
import { type Plan, redoPlanOf, runPlan, withRedone } from '../../bench/measure/run.ts';
import { check } from '../../bench/measure/scenario.ts';
import type { Task } from '../../bench/measure/scenario-process.ts';
import { chosenScenarios } from '../../bench/options.ts';
import { kafkaWarmUpMs } from '../../bench/peers/apache-kafka.ts';
import {
  hasFailed,
  NO_TIME_LEFT,
  pointsOf,
  type Result,
  spoiledOf,
  wrongOf,
} from '../../bench/report/report.ts';
import { remarksOf } from '../../bench/report/tables.ts';
import { SCENARIOS } from '../../bench/workload/presets.ts';
import { atRates, PACE, report, round } from './report-fixtures.ts';

const PAIR = ['standalone.acksAll', 'cluster.acksAll'];

interface Machine {
  /** How many times longer all work takes, after this many measured rounds. */
  slowdown?(rounds: number): number;
  readonly isBusy?: boolean;
  /** The changes to a round of 1,000 records per second. */
  changes?(index: number | undefined, nowMs: number, setting?: string): Parameters<typeof round>[1];
  /** When the run's signal aborts. */
  readonly abortMs?: number;
}

async function simulate(plan: Partial<Plan>, machine: Machine = {}) {
  const { slowdown = () => 1, isBusy = false, changes, abortMs = Number.POSITIVE_INFINITY } = machine;
  const abort = new AbortController();
  const measured: string[] = [];
  const notes: string[] = [];
  const estimatesMs: number[] = [];
  let [nowMs, open] = [0, 0];
  const perform = (name: string, task: Task): unknown => {
    if (task.do === 'round' && task.index !== undefined) measured.push(name);
    const factor = slowdown(measured.length);
    nowMs = Math.min(
      abortMs,
      nowMs + 300 * factor + (task.do === 'round' ? task.runInMs + task.durationMs : 0),
    );
    if (nowMs === abortMs) abort.abort();
    abort.signal.throwIfAborted();
    return task.do === 'round' ? round(1000 / factor, changes?.(task.index, nowMs, task.setting)) : true;
  };
  const environment: Environment = {
    progress: {
      expect: (ms) => estimatesMs.push(ms),
      note: (text) => notes.push(text),
      begin: () => undefined,
      now: () => undefined,
    },
    signal: abort.signal,
    nowMs: () => nowMs,
    sampleMachine: async (maxWaitMs) => {
      nowMs += isBusy ? maxWaitMs : 100;
      return { workMs: 30 * slowdown(measured.length), isBusy };
    },
    spawn: (name) => {
      open++;
      return { perform: async <T>(task: Task) => perform(name, task) as T, close: async () => void open-- };
    },
  };
  const { results, skipped } = await runPlan({ scenarios: PAIR, pace: PACE, ...plan }, environment);
  assert.is(open, 0);
  // Whether the temporary directory is in memory depends on the real machine.
  const own = results.map((result) => ({
    ...result,
    caveats: result.caveats.filter((one) => one !== 'tmpfs'),
  }));
  return { results: own, skipped, measured, notes, estimatesMs, nowMs };
}

const ratesOf = ({ rounds }: Result): number[] => rounds.map(({ rate }) => rate);

test('on a steady machine each round runs once, in alternating order', async () => {
  const { results, measured } = await simulate({});
  assert.is(measured.map((name) => name[0]).join(''), 'sccssccssc');
  assert.equal(
    results.map(({ caveats, isVerified }) => [caveats, isVerified]),
    [
      [[], true],
      [[], true],
    ],
  );
});

test("a round during which the machine's speed changed is repeated, and leaves no trace", async () => {
  const { results, measured } = await simulate({}, { slowdown: (rounds) => (rounds === 4 ? 2 : 1) });
  assert.ok(measured.length > 10);
  for (const result of results) assert.equal([ratesOf(result), result.caveats], [Array(5).fill(1000), []]);
});

test('after a lasting change of speed, all rounds are from the same machine', async () => {
  for (const from of [2, 5, 6, 9]) {
    const { results } = await simulate({}, { slowdown: (rounds) => (rounds >= from ? 2 : 1) });
    assert.is(new Set(results.flatMap(ratesOf)).size, 1, `from round ${from}`);
    assert.equal(
      results.flatMap(({ caveats }) => caveats),
      [],
    );
  }
});

test('the usual variation of a shared core repeats no round', async () => {
  const { results, measured } = await simulate({}, { slowdown: (rounds) => (rounds % 3 === 0 ? 1.4 : 1) });
  assert.equal([measured.length, results.flatMap(({ caveats }) => caveats)], [10, []]);
});

test('on a machine whose speed keeps changing, the repeats end and the rows are spoiled', async () => {
  const { results, measured } = await simulate({}, { slowdown: (rounds) => 1 + (rounds % 2) });
  assert.is(measured.length, 30);
  assert.equal(
    results.map(({ caveats }) => caveats),
    [['speed changed'], ['speed changed']],
  );
});

test('a round with failed sends is not repeated, even if it was disturbed', async () => {
  const changes = (index?: number) => ({ failed: index === 1 ? 7 : 0 });
  const { results } = await simulate({}, { changes, slowdown: (rounds) => (rounds === 3 ? 2 : 1) });
  assert.equal(
    [results[1].failed, results[1].repeats, results[1].caveats],
    [7, 0, ['speed changed', 'sends failed']],
  );
  assert.ok(hasFailed(report(results)));
});

test('failed sends fail the run, also in the warm-up and in a round that did not keep up', async () => {
  for (const failing of [undefined, 1]) {
    const changes = (index?: number) => (index === failing ? { failed: 1, isReached: false } : {});
    const { results } = await simulate({}, { changes });
    assert.equal(results[0].caveats, ['sends failed']);
    assert.ok(hasFailed(report(results)));
  }
});

test('a failover under a load that was not reached keeps its time, and is spoiled', async () => {
  const changes = () => ({ isReached: false, latenciesMs: [40], stallMs: 900 });
  const { results } = await simulate({ scenarios: ['crash'] }, { changes });
  assert.equal(
    [Math.round(Number(results[0].latencyMs?.p50)), results[0].caveats],
    [40, ['load not reached']],
  );
});

test('a failed check is reported although the run is stopped before its end', async () => {
  const changes = (index?: number) => {
    check(index !== 1, 'this failure is expected');
    return {};
  };
  const { nowMs } = await simulate({});
  const { results, skipped } = await simulate({}, { changes, abortMs: nowMs - 2_000 });
  assert.equal(wrongOf(report(results, { skipped })), [PAIR[1]]);
  assert.ok(hasFailed(report(results, { skipped })));
});

test('every scenario has a result or is named as skipped, whenever the time is over', async () => {
  for (let limitMs = 500; limitMs < 15_000; limitMs += 500) {
    const { results, skipped } = await simulate({ limitMs });
    assert.equal(
      [...results.map(({ scenario }) => scenario), ...Object.keys(skipped)],
      PAIR,
      `${limitMs} ms`,
    );
  }
});

test('on a machine that never gets quiet, the default run ends in time and names every row', async () => {
  const scenarios = chosenScenarios({}, SCENARIOS);
  for (const factor of [1, 4, 16]) {
    const machine = { isBusy: true, slowdown: () => factor, abortMs: 106_000 };
    const { results, skipped, nowMs } = await simulate({ scenarios, limitMs: 98_000 }, machine);
    assert.ok(nowMs <= 106_500, `${nowMs} ms`);
    assert.equal(spoiledOf(report(results, { skipped })).sort(), [...scenarios].sort());
    assert.ok(Object.values(skipped).every((reason) => reason === NO_TIME_LEFT));
    // On the slowest machine, only the first group fits.
    const checked = scenarios.slice(0, factor < 16 ? 4 : 2);
    assert.equal(
      results.slice(0, checked.length).map(({ scenario, isVerified }) => [scenario, isVerified]),
      checked.map((name) => [name, true]),
    );
  }
});

test('the default run measures and checks every row in time, even if no warm-up ends by itself', async () => {
  const scenarios = chosenScenarios({}, SCENARIOS);
  const { results, nowMs } = await simulate(
    { scenarios, limitMs: 100_000 },
    { changes: risingUntil(200_000) },
  );
  assert.ok(nowMs <= 101_000, `${nowMs} ms`);
  assert.equal(
    results.map(({ scenario, caveats }) => [scenario, caveats.includes('ended early')]),
    scenarios.map((name) => [name, false]),
  );
});

test('a peer is measured with the setting that is fastest once it is warm', async () => {
  const [first, second] = SCENARIOS['librdkafka1.redis'].settings ?? [];
  const changes = (_: unknown, nowMs: number, setting?: string) => ({
    records: setting === first ? 2_000 : setting === second && nowMs > 12_000 ? 3_000 : 1_000,
  });
  const { results } = await simulate({ scenarios: ['librdkafka1.redis'] }, { changes });
  assert.equal(
    results[0].rounds.map(({ setting, rate }) => [setting, rate]),
    Array(5).fill([second, 3_000]),
  );
});

test('a sweep measures each number of callers as often as other scenarios are measured', async () => {
  const changes = (_: unknown, __: number, callers?: string) => ({ records: Number(callers) });
  const { results } = await simulate({ scenarios: ['callers.cluster'] }, { changes });
  assert.equal(
    Array.from(pointsOf(results[0]).values(), ratesOf),
    [1, 8, 32, 128, 512, 2_048].map((callers) => Array(5).fill(callers)),
  );
});

test('a run that is stopped during a round keeps the earlier ones, as unchecked', async () => {
  const { nowMs } = await simulate({});
  const { results } = await simulate({}, { abortMs: nowMs - 2_000 });
  assert.equal(
    results.map(({ rounds, caveats, isVerified }) => [rounds.length, caveats, isVerified]),
    [
      [5, ['ended early'], undefined],
      [4, ['ended early'], undefined],
    ],
  );
  assert.ok(hasFailed(report(results)));
});

test('a run that has measured nothing has failed, and one on a busy machine has not', async () => {
  const { results, skipped } = await simulate({ limitMs: 500 });
  assert.equal([results, hasFailed(report(results, { skipped }))], [[], true]);
  const busy = report((await simulate({}, { isBusy: true })).results);
  assert.equal([busy.results[0].caveats, hasFailed(busy)], [['busy machine'], false]);
});

test('a sustained rate has three whole rounds, and a stall costs only its own duration', async () => {
  const scenarios = ['sustained.cluster'];
  const stalled = await simulate(
    { scenarios },
    { changes: () => ({ records: 29_600, elapsedMs: 30_000, latenciesMs: [400] }) },
  );
  assert.equal([ratesOf(stalled.results[0]), stalled.results[0].caveats], [[987, 987, 987], []]);
  const full = await simulate({ scenarios }, { changes: () => ({ elapsedMs: 9_000 }) });
  assert.equal(full.results[0].caveats, ['disk too small']);
});

const risingUntil = (endMs: number) => (_: unknown, nowMs: number) => ({
  records: 1000 * 1.1 ** (Math.min(nowMs, endMs) / 1000),
});

test('a rate that settles just before the time limit of its warm-up counts as settled', async () => {
  const { results } = await simulate({ scenarios: [PAIR[0]] }, { changes: risingUntil(PACE.warmUpMaxMs) });
  assert.ok(results[0].warmUpMs >= PACE.warmUpMaxMs);
  assert.equal(results[0].caveats, []);
});

test('a redo measures the groups of spoiled rows again, with a longer warm-up where it was too short', async () => {
  const first = await simulate({}, { changes: risingUntil(30_000) });
  assert.equal(
    first.results.map(({ caveats }) => caveats),
    [['still warming up'], ['still warming up']],
  );
  const crash = atRates('crash', [1]);
  const saved = report([crash, ...first.results], { skipped: { 'consume.run': NO_TIME_LEFT } });
  const plan = redoPlanOf(saved);
  assert.equal(plan.scenarios, [...PAIR, 'consume.run']);
  assert.equal(
    PAIR.map((name) => plan.warmUpsMs?.get(name)),
    first.results.map(({ warmUpMs }) => 2 * warmUpMs),
  );
  const updated = withRedone(saved, await simulate(plan, { changes: risingUntil(30_000) }));
  assert.equal(
    updated.results.map(({ scenario }) => scenario),
    ['crash', ...PAIR, 'consume.run'],
  );
  assert.equal([updated.results[0], spoiledOf(updated)], [crash, []]);
});

test('a redo of another system measures only that workload, and Apache Kafka keeps its whole warm-up', () => {
  const names = ['java.tidemark', 'java.kafka', 'kafkajs.tidemark', 'kafkajs.kafka'];
  const results = names.map((name) =>
    atRates(name, [1], { caveats: name === 'java.kafka' ? ['busy machine'] : [] }),
  );
  const { scenarios } = redoPlanOf(report(results));
  assert.equal(scenarios, names.slice(0, 2));
  assert.equal(
    [scenarios, names].map((run) => kafkaWarmUpMs('java.kafka', run, PACE)),
    [210_000, 105_000],
  );
});

test('a redo of named scenarios measures them with their partners, and adds those that the run lacks', async () => {
  const saved = report(['jobs1.tidemark', 'jobs16.tidemark'].map((name) => atRates(name, [1])));
  const updated = withRedone(saved, await simulate(redoPlanOf(saved, ['jobs1.cold'])));
  assert.equal(
    updated.results.map((result) => [result.scenario, ratesOf(result)[0], result.caveats]),
    [
      ['jobs1.tidemark', 1000, []],
      ['jobs1.cold', 1000, []],
      ['jobs16.tidemark', 1, []],
    ],
  );
  const moved = withRedone(saved, await simulate(redoPlanOf(saved, ['jobs16.tidemark'])), '4 cores');
  assert.match(remarksOf(moved).join('\n'), /^2 cores\.\n.* 4 cores: jobs16\.tidemark\.$/m);
});

test('on a busy machine, a run ends within three times its estimate, with checked results', async () => {
  const pace = { ...PACE, quietWaitMs: 3_000 };
  const { results, estimatesMs, nowMs } = await simulate({ pace }, { isBusy: true });
  assert.ok(nowMs <= 3 * estimatesMs[0], `${nowMs} ms`);
  assert.equal(
    results.map(({ caveats, isVerified }) => [caveats, isVerified]),
    PAIR.map(() => [['busy machine'], true]),
  );
});

test('each repeated round prints a line with its scenario and the reason', async () => {
  assert.equal((await simulate({})).notes, []);
  const { results, notes } = await simulate({}, { slowdown: (rounds) => (rounds === 4 ? 2 : 1) });
  assert.ok(notes.length > 0);
  for (const { scenario, repeats } of results)
    assert.is(notes.filter((note) => note.endsWith(`${scenario}: speed changed`)).length, repeats);
});

test('a run that reaches its limit keeps its results, marks the rest, and names the busy machine', async () => {
  const scenarios = [PAIR[0], 'consume.run'];
  const { results, skipped } = await simulate({ scenarios }, { slowdown: () => 40 });
  assert.equal(
    [results.map(({ scenario }) => scenario), skipped],
    [[PAIR[0]], { 'consume.run': NO_TIME_LEFT }],
  );
  const remarks = remarksOf(report(results, { skipped })).join('\n');
  assert.match(remarks, /^Not measured: consume\.run/m);
  assert.match(remarks, /limit.*busy/);
  assert.not.match(remarksOf(report(results, { isPartial: true })).join('\n'), 'limit');
});

test('a redo of named scenarios leaves out the rows that no ratio ties to them, and the old warm-ups', () => {
  const saved = report(Object.keys(SCENARIOS).map((name) => atRates(name, [1])));
  assert.equal(redoPlanOf(saved, ['tcp.standalone']), {
    scenarios: ['tcp.standalone', 'tcp.cluster', 'tcp.oneLeader', 'tcp.acks1'],
    pace: PACE,
  });
  assert.equal(redoPlanOf(saved, ['curve.cluster']).scenarios, chosenScenarios({ only: 'curve' }, SCENARIOS));
});

test.run();
