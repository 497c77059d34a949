// The order, repetition and time limit of rounds, on a simulated machine.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Environment } from '../../bench/measure/group-run.ts';
import { check } from '../../bench/measure/scenario.ts';
import type { Task } from '../../bench/measure/scenario-process.ts';
import { kafkaWarmUpMs } from '../../bench/peers/apache-kafka.ts';
import { chosenScenarios } from '../../bench/plan.ts';
import { groupsOf, PRESETS } from '../../bench/presets.ts';
import { hasFailed, NO_TIME_LEFT, type Result, wrongOf } from '../../bench/report/report.ts';
import { remarksOf } from '../../bench/report/rows.ts';
import { type Plan, runPlan } from '../../bench/run.ts';
import { PACE, planFor, report, round } from './report-fixtures.ts';

const PAIR = ['standalone.acksAll', 'cluster.acksAll'];

interface Machine {
  /** How many times longer all work takes, after this many measured rounds. */
  slowdown?(rounds: number): number;
  readonly isBusy?: boolean;
  /** The machine is also busy after each of these numbers of measured rounds. */
  readonly busyAfter?: readonly number[];
  /** The changes to a round of 1,000 records per second. */
  changes?(index: number | undefined, nowMs: number, setting?: string): Parameters<typeof round>[1];
  /** When the run's signal aborts. */
  readonly abortMs?: number;
}

async function simulate(
  { scenarios = PAIR, ...plan }: Partial<Plan> & { scenarios?: string[] },
  machine: Machine = {},
) {
  const { slowdown = () => 1, changes, abortMs = Number.POSITIVE_INFINITY } = machine;
  const abort = new AbortController();
  const measured: string[] = [];
  const notes: string[] = [];
  const estimatesMs: number[] = [];
  let [nowMs, open] = [0, 0];
  const perform = (name: string, task: Task): unknown => {
    // The time of each round includes its check.
    if (task.do === 'check' && !task.isLast) return undefined;
    if (task.do === 'round' && task.index !== undefined) measured.push(name);
    const factor = slowdown(measured.length);
    nowMs = Math.min(
      abortMs,
      nowMs + 300 * factor + (task.do === 'round' ? task.runInMs + task.durationMs : 0),
    );
    if (nowMs === abortMs) abort.abort();
    abort.signal.throwIfAborted();
    if (task.do !== 'round') return undefined;
    const { index, setting, durationMs } = task;
    const made = round(1000 / factor, { setting, ...changes?.(index, nowMs, setting) });
    // A round of a second stands for its rate, however long the task is.
    return made.elapsedMs === 1000
      ? { ...made, records: (made.records * durationMs) / 1000, elapsedMs: durationMs }
      : made;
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
      const isBusy = machine.isBusy ?? machine.busyAfter?.includes(measured.length) ?? false;
      nowMs += isBusy ? maxWaitMs : 100;
      return { workMs: 30 * slowdown(measured.length), isBusy };
    },
    spawn: (name) => {
      open++;
      return { perform: async <T>(task: Task) => perform(name, task) as T, close: async () => void open-- };
    },
  };
  const { results, skipped, warnings } = await runPlan(
    { groups: groupsOf(scenarios), pace: PACE, ...plan },
    environment,
  );
  assert.is(open, 0);
  // Whether the temporary directory is in memory depends on the real machine.
  const own = results.map((result) => ({
    ...result,
    caveats: result.caveats.filter((one) => one !== 'tmpfs'),
  }));
  return { results: own, skipped, warnings, measured, notes, estimatesMs, nowMs };
}

const ratesOf = ({ rounds }: Result): number[] => rounds.map(({ rate }) => Math.round(rate));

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

test('an ISR that shrinks spoils only a row without a fault', async () => {
  const { results } = await simulate(planFor('--fault none,kill-follower'), {
    changes: () => ({ hasIsrShrunk: true }),
  });
  assert.equal(
    results.map(({ caveats }) => caveats),
    [['ISR shrank'], []],
  );
});

test('a long unbroken round is not repeated on a busy machine', async () => {
  const { measured } = await simulate(planFor('--brokers 3 --seconds 300 --rounds 1'), { isBusy: true });
  assert.is(measured.length, 1);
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

test('on a machine that never gets quiet, the default run ends in time, and measures its failover', async () => {
  const scenarios = chosenScenarios({});
  for (const factor of [1, 4, 6, 8, 16]) {
    const machine = { isBusy: true, slowdown: () => factor, abortMs: 115_000 };
    const { results, skipped } = await simulate(planFor(''), machine);
    const checked = results.filter(({ isVerified }) => isVerified).map(({ scenario }) => scenario);
    assert.equal(
      [...results.map(({ scenario }) => scenario), ...Object.keys(skipped)].sort(),
      scenarios.toSorted(),
    );
    // On the slowest machine, only the first group is sure to fit.
    if (factor < 16) assert.equal(checked, scenarios, `${factor} times slower`);
    else assert.equal(checked.slice(0, 2), scenarios.slice(0, 2));
  }
});

test('the default run measures and checks every row in time, even if no warm-up ends by itself', async () => {
  const scenarios = chosenScenarios({});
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
  const [first, second] = PRESETS['librdkafka1.redis'].settings ?? [];
  const changes = (_: unknown, nowMs: number, setting?: string) => ({
    records: setting === first ? 2_000 : setting === second && nowMs > 12_000 ? 3_000 : 1_000,
  });
  const { results } = await simulate({ scenarios: ['librdkafka1.redis'] }, { changes });
  assert.equal(
    results[0].rounds.map(({ setting, rate }) => [setting, rate]),
    Array(5).fill([second, 3_000]),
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
  const stalled = await simulate({ scenarios }, { changes: () => ({ records: 29_600, elapsedMs: 30_000 }) });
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

test('a rate that still rises in the measured rounds is marked', async () => {
  const { results } = await simulate({}, { changes: risingUntil(30_000) });
  assert.equal(
    results.map(({ caveats }) => caveats),
    [['still warming up'], ['still warming up']],
  );
});

test("the scenarios of a run share Apache Kafka's warm-up", () => {
  const runs = [
    ['java.tidemark', 'java.kafka'],
    ['java.kafka', 'kafkajs.kafka'],
  ];
  assert.equal(
    runs.map((run) => kafkaWarmUpMs('java.kafka', run, PACE)),
    [210_000, 105_000],
  );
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

test('each repeated round prints a line with its row in words, and the reason', async () => {
  assert.equal((await simulate({})).notes, []);
  const { results, notes } = await simulate({}, { slowdown: (rounds) => (rounds === 4 ? 2 : 1) });
  assert.ok(notes.length > 0);
  for (const [at, line] of [/one broker, .*: speed changed$/, /three brokers, .*: speed changed$/].entries())
    assert.is(notes.filter((note) => line.test(note)).length, results[at].repeats);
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

type Changes = () => Parameters<typeof round>[1];
const SPOILED: Changes = () => ({ hasIsrShrunk: true });
const CLEAN: Changes = () => ({});

/** Runs one group as the long run does. Its first attempt has 1,000 records/s, its second 2,000, and so on. */
async function attempts(each: readonly Changes[], abortMs?: number) {
  let rounds = 0;
  const changes = (index?: number) => {
    if (index === undefined) return {};
    const attempt = Math.floor(rounds++ / 10);
    return { records: 1000 * (attempt + 1), ...each[attempt]() };
  };
  const { repeatsGroups } = planFor('--all --peers');
  const run = await simulate({ repeatsGroups, limitMs: 1e6 }, { changes, abortMs });
  const rows = run.results.map((result) => `${ratesOf(result)[0]} ${result.caveats}`.trim());
  return { ...run, outcome: [Math.ceil(rounds / 10), ...rows] };
}

test('the long run repeats a spoiled group at most twice, says so, and keeps the mark of a row that stays spoiled', async () => {
  assert.equal((await attempts([CLEAN])).outcome, [1, '1000', '1000']);
  assert.equal((await attempts([SPOILED, CLEAN])).outcome, [2, '2000', '2000']);
  const { outcome, warnings } = await attempts([SPOILED, SPOILED, SPOILED, CLEAN]);
  assert.equal([outcome, warnings.length], [[3, '1000 ISR shrank', '1000 ISR shrank'], 2]);
});

test('no attempt hides a failed check or a failed send, whether it comes before or after it', async () => {
  const wrong: Changes = () => void check(false, 'this failure is expected');
  for (const failing of [wrong, () => ({ failed: 1, hasIsrShrunk: true })])
    for (const before of [[], [SPOILED]]) {
      const { outcome, results, skipped } = await attempts([...before, failing, CLEAN]);
      assert.equal([outcome[0], hasFailed(report(results, { skipped }))], [before.length + 1, true]);
    }
});

test('an interrupted repeat leaves the results of the attempt before it', async () => {
  const { nowMs } = await attempts([CLEAN]);
  for (const share of [1.1, 1.8]) {
    const { outcome } = await attempts([SPOILED, CLEAN], share * nowMs);
    assert.equal(outcome.slice(1), ['1000 ISR shrank', '1000 ISR shrank']);
  }
});

test('on a machine that never gets quiet, repeats leave time for every row of the long run', async () => {
  const { results, skipped } = await simulate(planFor('--all'), { isBusy: true });
  assert.equal([skipped, results.filter(({ isVerified }) => !isVerified)], [{}, []]);
});

test('a round that lost or duplicated records is not repeated, even if it was disturbed', async () => {
  for (const found of [{ lost: 7 }, { duplicated: 7 }]) {
    const { results } = await simulate(
      {},
      { changes: () => found, slowdown: (rounds) => (rounds === 3 ? 2 : 1) },
    );
    assert.equal([results[1].repeats, results[1].caveats], [0, ['speed changed']]);
  }
});

test('a repeat that finds the machine busy again is the last of its group, which the long run still repeats', async () => {
  const roundsOf = async (repeatsGroups: boolean) =>
    (await simulate({ limitMs: 1e6, repeatsGroups }, { isBusy: true })).measured.length;
  assert.equal([await roundsOf(false), await roundsOf(true)], [11, 33]);
});

test('a short burst of other work spoils no row, because the repeats come after it', async () => {
  const { results } = await simulate({ limitMs: 1e6 }, { busyAfter: [6, 7] });
  assert.equal(
    results.map(({ caveats }) => caveats),
    [[], []],
  );
});

test.run();
