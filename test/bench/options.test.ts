// real threads
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import {
  type BenchOptions,
  benchmarkModule,
  chosenScenarios,
  UsageError,
  workloadOf,
} from '../../bench/options.ts';
import { groupsOf, RATIOS, SCENARIOS, scenarioNamed } from '../../bench/scenarios.ts';
import { scenarioNameOf } from '../../bench/workload.ts';

const chosen = (options: BenchOptions): string[] => chosenScenarios(options, SCENARIOS);

test('options add scenarios to a run', () => {
  const standard = chosen({});
  assert.equal(standard, ['send.128.standalone', 'send.128', 'tcp.standalone', 'tcp.cluster', 'crash']);
  const kindsOf = (options: BenchOptions) => [
    ...new Set(chosen(options).map((name) => SCENARIOS[name].only)),
  ];
  assert.equal(kindsOf({}), [undefined]);
  assert.equal(kindsOf({ all: true }), [undefined, 'all']);
  assert.equal(kindsOf({ peers: true }), ['peers']);
  assert.equal(kindsOf({ all: true, peers: true }), [undefined, 'all', 'peers']);
});

test('the scenarios of each ratio alternate in one group', () => {
  for (const [of, to] of RATIOS)
    assert.equal(
      groupsOf([of, to]).map(({ length }) => length),
      [2],
      of,
    );
  for (const name of RATIOS.flat()) assert.ok(SCENARIOS[name], name);
});

test('--only takes names and groups of them', () => {
  assert.equal(chosen({ only: 'send.128' }), ['send.128']);
  assert.equal(chosen({ only: 'crash, failover' }), ['crash', 'failover.kill', 'failover.hang']);
});

test('the benchmarks that --help lists exist, and get the arguments after their names', () => {
  const main = fileURLToPath(new URL('../../bench/main.js', import.meta.url));
  const help = (...args: string[]): string =>
    spawnSync(process.execPath, [main, ...args, '--help'], { encoding: 'utf8', timeout: 30_000 }).stdout;
  const names =
    help()
      .split('Other benchmarks')[1]
      .match(/(?<=^ {2})\w+/gm) ?? [];
  assert.is(names.length, 10);
  for (const name of names) assert.ok(existsSync(join(dirname(main), benchmarkModule(name))), name);
  assert.match(help('steps'), /^npm run bench -- steps/);
});

test('an unknown benchmark is a usage error that suggests the nearest name', () => {
  assert.throws(
    () => benchmarkModule('grwoth'),
    (error: Error) => error instanceof UsageError && error.message.includes("'growth'"),
  );
});

test('a workload needs only what is unusual', () => {
  assert.is(workloadOf({}), undefined);
  const usual = { callers: 128, size: 256, seconds: 10, brokers: [1, 3], acks: 'all', over: 'memory' };
  assert.equal(workloadOf({ callers: 128 }), usual);
  assert.equal(workloadOf({ over: 'tcp', brokers: [3] }), { ...usual, over: 'tcp', brokers: [3] });
  assert.throws(
    () => workloadOf({ callers: 1_000_000, size: 1_000_000 }),
    (error: Error) => error instanceof UsageError && /--callers/.test(error.message),
  );
});

test('each cluster of a workload is a scenario that its name describes', () => {
  const workload = workloadOf({ callers: 5, size: 10 });
  const names = workload?.brokers.map((brokers) => scenarioNameOf(workload, brokers)) ?? [];
  for (const name of names) assert.ok(scenarioNamed(name));
  assert.equal(groupsOf([...names, 'crash']), [['crash'], names]);
  assert.throws(() => scenarioNamed('brokers=0.5'));
});

test('an unknown scenario is rejected with the nearest known one', () => {
  const isHelpful = (error: Error): boolean =>
    error instanceof UsageError && /'tcp\.acks1'/.test(error.message);
  assert.throws(() => chosen({ only: 'tcp.akcs1' }), isHelpful);
});

test.run();
