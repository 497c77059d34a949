// The rows that a command line gives.
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { assignmentsOf } from '../../bench/measure/bench-cluster.ts';
import { missingSpaceOf } from '../../bench/measure/beside.ts';
import { benchmarkModule, UsageError } from '../../bench/options.ts';
import { withoutMissing } from '../../bench/peers/requirements.ts';
import { chosenScenarios, recipeOf } from '../../bench/plan.ts';
import { entryOf, groupsOf, PRESETS } from '../../bench/presets.ts';
import { labelAmong } from '../../bench/report/rows.ts';
import { optionsOf, type Workload } from '../../bench/workload/settings.ts';
import { planFor } from './report-fixtures.ts';

function rowsOf(args: string, warnings?: string[]) {
  const { groups, pace } = planFor(args, warnings);
  return groups
    .flatMap((group) => Object.values(group))
    .map((entry) => ({ workload: entry.workload as Workload, pace: { ...pace, ...entry.pace?.(pace) } }));
}

const labelsOf = (args: string, warnings?: string[]): string[] =>
  rowsOf(args, warnings).map((row, _, rows) => labelAmong(row, rows));
const usageError = (text: string) => (error: Error) =>
  error instanceof UsageError && error.message.includes(text);

test('options add scenarios to a run', () => {
  assert.equal(chosenScenarios({}), [
    'send.128.keys.standalone',
    'send.128.keys',
    'tcp.standalone',
    'tcp.cluster',
    'crash',
  ]);
  const kindsOf = (options: object) => [
    ...new Set(chosenScenarios(options).map((name) => PRESETS[name].only)),
  ];
  assert.equal(kindsOf({ all: true }), [undefined, 'all']);
  assert.equal(kindsOf({ peers: true }), ['peers']);
  assert.equal(kindsOf({ all: true, peers: true }), [undefined, 'all', 'peers']);
});

test('--only takes names and groups of them, and an unknown name gets a suggestion', () => {
  assert.equal(chosenScenarios({ only: 'send.128, failover' }), [
    'send.128',
    'failover.kill',
    'failover.hang',
  ]);
  assert.throws(() => chosenScenarios({ only: 'tcp.akcs1' }), usageError("'tcp.acks1'"));
  assert.throws(() => benchmarkModule('grwoth'), usageError("'growth'"));
});

test('each scenario alternates with its baseline', () => {
  for (const [name, { baseline }] of Object.entries(PRESETS))
    if (baseline)
      assert.equal(
        groupsOf([name, baseline]).map((group) => Object.keys(group).length),
        [2],
        name,
      );
});

test('the options that --list shows reproduce each preset, with its warm-up and rounds', () => {
  const shown = (args: string) => rowsOf(args).map(({ workload, pace }) => [optionsOf(workload), pace]);
  const presets = Object.entries(PRESETS).filter(([, { what }]) => what === undefined);
  assert.ok(presets.length > 40);
  for (const [name, entry] of presets) assert.equal(shown(recipeOf(entry)), shown(`--only ${name}`), name);
});

test('every combination gets a row, which is labelled by what differs', () => {
  assert.equal(labelsOf('--acks all,0,all --size 10'), [
    'one broker, acks=all',
    'one broker, acks=0',
    'three brokers, acks=all',
    'three brokers, acks=0',
  ]);
  assert.equal(labelsOf('--brokers 3 --rate 25%,50%'), [
    'full load',
    '25 % of full load',
    '50 % of full load',
  ]);
  assert.equal(
    labelsOf('--brokers 1 --config segment.ms=9000 --config retention.ms=-1 --config segment.ms=8000'),
    ['segment.ms=9000 retention.ms=-1', 'segment.ms=8000 retention.ms=-1'],
  );
});

test("--seconds is the total of a row's rounds", () => {
  for (const [args, rounds, roundMs] of [
    ['--acks 1', 10, 1_000],
    ['--seconds 2', 5, 400],
    ['--seconds 1200', 300, 4_000],
    ['--seconds 300 --rounds 1', 1, 300_000],
    ['--acks 1 --rounds 20', 20, 1_000],
    ['--fault kill-leader', 3, 12_000],
    ['--fault kill-leader --seconds 10', 1, 10_000],
    ['--acks 1 --quick', 5, 200],
    ['--beside retention', 3, 10_000],
    ['--beside retention --seconds 25', 2, 12_500],
    ['--beside retention --quick', 1, 10_000],
  ] as const) {
    const [{ pace }] = rowsOf(args);
    assert.equal([pace.rounds, pace.roundMs], [rounds, roundMs], args);
  }
});

test('an impossible workload is rejected with the name of its option', () => {
  for (const args of [
    '--replicas 4 --brokers 3',
    '--fault kill-follower --replicas 1',
    '--fault-seconds 6 --fault pause-leader --seconds 10',
    '--fault-seconds 1',
    '--config min.insync.replicas=4',
    '--config cleanup.policy=compact',
    '--config cleanup.policy=queue',
    '--callers 1000000 --size 1000000',
    '--config num.partitions=30',
    '--config flush.messages=1',
    '--config num.io.threads=16',
    '--callers 5 --rate 100',
    '--producers 4 --callers 2',
    '--consumers 1 --size 4',
    '--batch 500 --rate 10',
    '--beside move --brokers 1',
    '--beside replay --durability memory',
    '--beside retention --seconds 5',
  ])
    assert.throws(() => planFor(args), usageError(args.split(' ')[0]), args);
});

test('impossible combinations are named and skipped', () => {
  const warnings: string[] = [];
  assert.is(labelsOf('--brokers 1,3 --replicas 1,3', warnings).length, 3);
  assert.match(warnings.join('\n'), /^Skipped one broker, three replicas: --replicas.*$/);
});

test('a follower under a fault follows every partition and leads none, also in the baseline', () => {
  const layouts = (args: string) => rowsOf(args).map(({ workload }) => assignmentsOf(workload).join(' '));
  assert.equal(layouts('--fault none,slow-follower'), Array(2).fill('1,2,3 2,3,1 1,2,3'));
  assert.equal(layouts('--fault kill-follower --brokers 5 --replicas 2'), ['1,5 2,5 3,5']);
  assert.equal(layouts('--fault kill-leader'), ['1,2,3 2,3,1 3,1,2']);
  assert.equal(layouts('--only tcp.oneLeader'), ['1,2,3 1,2,3 1,2,3']);
});

test('the rows of other work alternate, and share a full load that has no other work', () => {
  const namesOf = (args: string) => planFor(args).groups.map((group) => Object.keys(group));
  assert.equal(namesOf('--only beside'), [
    ['beside.none', 'beside.retention', 'beside.replay', 'beside.move', 'beside.bulk'],
  ]);
  assert.equal(namesOf('--rate 50% --beside none,bulk'), [
    ['brokers=3'],
    ['brokers=3,rate=50%,beside=none', 'brokers=3,rate=50%,beside=bulk'],
  ]);
});

test('the rounds of a move are longer than those of other work', () => {
  const roundsOf = (args: string): number[] => rowsOf(args).map(({ pace }) => pace.roundMs / 1_000);
  assert.equal(['--beside bulk', '--beside move'].flatMap(roundsOf), [10, 20]);
  assert.equal(roundsOf('--only beside'), [10, 10, 10, 20, 10]);
});

test('other work for which the disk is too small is skipped before the run', async () => {
  const [{ workload }] = rowsOf('--beside replay');
  assert.is(missingSpaceOf(workload, 6 * 2 ** 30), undefined);
  assert.match(`${missingSpaceOf(workload, 5 * 2 ** 30)}`, '--dir');
  const { 'beside.none': none, 'beside.replay': replay } = PRESETS;
  // No disk has the space for so many replicas.
  const huge = entryOf({ ...workload, replicas: 1e9 });
  const { groups, missing } = await withoutMissing([{ none, huge }], () => {}, new AbortController().signal);
  assert.equal([groups, Object.keys(missing), replay.needs?.length], [[{ none }], ['huge'], 1]);
});

test('a comparison of codecs sends varied values in all its rows', () => {
  assert.ok(rowsOf('--compression none,lz4').every(({ workload }) => workload.hasVariedValues));
});

test("the commands for the questions of the benchmark's README skip no row", () => {
  const path = fileURLToPath(new URL('../../../bench/README.md', import.meta.url));
  const commands = readFileSync(path, 'utf8').match(/(?<=\? \| `npm run bench -- )[^`]+/g) ?? [];
  assert.is(commands.length, 9);
  for (const args of commands) {
    const warnings: string[] = [];
    assert.ok(rowsOf(args.replace(/--payload \S+/, ''), warnings).length > 0);
    assert.equal(warnings, [], args);
  }
});

test.run();
