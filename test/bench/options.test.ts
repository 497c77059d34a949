// real threads
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { ClusterScenario } from '../../bench/measure/cluster-scenario.ts';
import {
  type BenchOptions,
  benchmarkModule,
  benchOptions,
  chosenScenarios,
  UsageError,
  workloadOf,
} from '../../bench/options.ts';
import { groupsOf, RATIOS, SCENARIOS, scenarioNamed } from '../../bench/workload/presets.ts';
import { scenarioNamesOf } from '../../bench/workload/settings.ts';
import type { Producer } from '../../src/index.ts';

const chosen = (options: BenchOptions): string[] => chosenScenarios(options, SCENARIOS);

/** The scenarios of the workload that a command line describes. */
function scenariosOf(args: string): string[] {
  const workload = workloadOf(benchOptions(args.split(' ')) ?? {});
  assert.ok(workload, args);
  return scenarioNamesOf(workload);
}

test('options add scenarios to a run', () => {
  const standard = chosen({});
  assert.equal(standard, [
    'send.128.keys.standalone',
    'send.128.keys',
    'tcp.standalone',
    'tcp.cluster',
    'crash',
  ]);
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
  const usual = {
    callers: 128,
    size: 256,
    seconds: 10,
    brokers: [1, 3],
    acks: ['all'],
    keys: 'random',
    over: 'memory',
  };
  assert.equal(workloadOf({ callers: 128 }), usual);
  assert.equal(workloadOf({ over: 'tcp', brokers: [3] }), { ...usual, over: 'tcp', brokers: [3] });
  assert.throws(
    () => workloadOf({ callers: 1_000_000, size: 1_000_000 }),
    (error: Error) => error instanceof UsageError && /--callers/.test(error.message),
  );
});

test('each cluster of a workload is a scenario that its name describes', () => {
  const names = scenariosOf('--callers 5 --size 10');
  for (const name of names) assert.ok(scenarioNamed(name));
  assert.equal(groupsOf([...names, 'crash']), [['crash'], names]);
  assert.throws(() => scenarioNamed('brokers=0.5'));
});

test('an unknown scenario is rejected with the nearest known one', () => {
  const isHelpful = (error: Error): boolean =>
    error instanceof UsageError && /'tcp\.acks1'/.test(error.message);
  assert.throws(() => chosen({ only: 'tcp.akcs1' }), isHelpful);
});

test('--acks takes a list, and each cluster runs with each level', () => {
  assert.equal(
    scenariosOf('--acks all,0,all').map((name) => name.match(/(?<=brokers=|acks=)\w+/g)?.join()),
    ['1,all', '1,0', '3,all', '3,0'],
  );
});

test('--keys decides whether the records of a workload have keys', async () => {
  for (const [args, hasKeys] of [
    ['--keys none', false],
    ['--keys random', true],
    ['--callers 1', true],
  ] as const) {
    const scenario = scenarioNamed(scenariosOf(args)[0]).make() as ClusterScenario;
    const seen = new Set<boolean>();
    const producer = { send: async (_topic: string, record: object) => seen.add('key' in record) };
    scenario.run = (load) => load(producer as unknown as Producer, 'topic', 0);
    await scenario.round(0);
    assert.equal([...seen], [hasKeys], args);
  }
});

test.run();
