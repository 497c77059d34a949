// time limit: 360 s
// real threads
// The scenarios that a usual run leaves out would break unnoticed.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BenchCluster } from '../../bench/measure/bench-cluster.ts';
import { cpuMsOf } from '../../bench/measure/machine.ts';
import { Progress } from '../../bench/measure/progress.ts';
import { realEnvironment, runPlan } from '../../bench/measure/run.ts';
import { Wrong } from '../../bench/measure/scenario.ts';
import { replicasEqual } from '../../bench/measure/verify.ts';
import { numberedRecords } from '../../bench/workload/records.ts';
import { Cluster } from '../../src/index.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { until } from '../threads/fixtures.ts';
import { sampleOf } from '../tools/quick.ts';

const SHORT = {
  rounds: 1,
  roundMs: 50,
  runInMs: 0,
  warmUpRoundMs: 20,
  longRoundMs: 5,
  warmUpMinMs: 0,
  warmUpMaxMs: 0,
  quietWaitMs: 0,
};

/** One for each kind of scenario. */
const NAMES = [
  'tcp.cluster',
  'cluster.acksAll',
  'curve.cluster.control',
  ...sampleOf(
    [
      'curve.standalone',
      'crash',
      'send.128',
      'fixed.cluster',
      'connections.cluster',
      'callers.standalone',
      'brokers=3 callers=4 size=16 acks=1 over=tcp',
      'cluster.fsync',
      'end-to-end',
      'consume.records',
      'consume.batches',
      'consume.run',
      'failover.hang',
      'jobs128.cold',
      'jobs128.floor',
      'jobsLatency.tcp',
    ],
    4,
  ),
];

test('each kind of scenario writes records, and its replicas are equal', async () => {
  const progress = new Progress();
  const { results } = await runPlan(
    { scenarios: NAMES, pace: SHORT, limitMs: Number.POSITIVE_INFINITY },
    realEnvironment(progress, new AbortController().signal),
  );
  progress.end();
  assert.equal(results.map(({ scenario }) => scenario).sort(), [...NAMES].sort());
  for (const { scenario, records, isVerified } of results) {
    assert.ok(isVerified, `${scenario} is not verified`);
    assert.ok(records > 0, `${scenario} has no records`);
  }
  // Processes report their own CPU time on every system. That of a single thread needs /proc.
  const [overTcp, inProcess] = NAMES.map(
    (name) => results.find(({ scenario }) => scenario === name)?.rounds[0],
  );
  assert.ok((overTcp?.clientNs ?? 0) > 0 && (overTcp?.brokersNs ?? 0) > 0);
  assert.is(inProcess?.brokersNs !== undefined, process.platform === 'linux');
});

test('a process that the operating system does not report has no CPU time', () => {
  assert.is(cpuMsOf(process.pid, -1), undefined);
});

test('the leaders are spread, unless one broker is to have them all', async () => {
  for (const [setting, expected] of [
    [{}, 3],
    [{ hasOneLeader: true }, 1],
  ] as const) {
    const bench = await BenchCluster.start({ brokers: 3, durability: 'memory', ...setting });
    const leaders = new Set(bench.partitions.map(({ leader }) => leader));
    await bench.close();
    assert.is(leaders.size, expected);
  }
});

test('the check finds a loss and a duplicate that cancel out, within a partition and across two', async () => {
  const bench = await BenchCluster.start({ brokers: 3, durability: 'memory' });
  const [producer, records] = [bench.cluster.producer(), numberedRecords(0, 3)];
  /** Sends the records with these numbers to these partitions, and returns the error of the check, if any. */
  const errorAfter = async (numbers: number[], partitions: number[]): Promise<unknown> => {
    for (const [at, number] of numbers.entries())
      await producer.send(bench.topic, { ...records[number], partition: partitions[at] });
    bench.count({ records: numbers.length, failed: 0 });
    return bench.replaceTopic().catch((error) => error);
  };
  try {
    assert.is(await errorAfter([2, 0, 1], [0, 0, 1]), undefined);
    assert.instance(await errorAfter([0, 0, 2], [0, 1, 1]), Wrong);
    await bench.cluster.admin.createTopic('t');
    await producer.sendBatch('t', [records[0], records[2], records[2]]);
    assert.equal(
      [await replicasEqual(bench.cluster, 't', 3), await replicasEqual(bench.cluster, 't', 3, 3)],
      [true, false],
    );
  } finally {
    await bench.close();
  }
});

test('the check of a single broker finds a record that is damaged on the disk', () =>
  withDirectory(async (dataDir) => {
    const cluster = await Cluster.start({ brokers: 1, dataDir });
    try {
      await cluster.admin.createTopic('t');
      await cluster.producer().send('t', { value: 'a value' });
      assert.ok(await replicasEqual(cluster, 't', 1));
      const directory = logPath(join(dataDir, 'broker-1'));
      const file = join(directory, readdirSync(directory).find((name) => name.endsWith('.log')) as string);
      const descriptor = openSync(file, 'r+');
      writeSync(descriptor, 'A', readFileSync(file).indexOf('a value'));
      closeSync(descriptor);
      assert.not.ok(await replicasEqual(cluster, 't', 1));
    } finally {
      await cluster.close();
    }
  }));

// On Windows, a signal ends a process without running its handlers.
(process.platform === 'win32' ? test.skip : test)('an interrupted named benchmark leaves no files', () =>
  withDirectory(async (TMPDIR) => {
    const main = fileURLToPath(new URL('../../bench/main.js', import.meta.url));
    const child = spawn(process.execPath, [main, 'steps'], { env: { ...process.env, TMPDIR } });
    const closed = once(child, 'close');
    try {
      const hasFiles = (name: string): boolean => readdirSync(join(TMPDIR, name)).length > 0;
      await until('the benchmark has begun', () => readdirSync(TMPDIR).some(hasFiles));
    } finally {
      child.kill('SIGTERM');
    }
    assert.equal([await closed, readdirSync(TMPDIR)], [[130, null], []]);
  }),
);

test.run();
