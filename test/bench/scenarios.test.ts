// time limit: 360 s
// real threads
// The scenarios that a usual run leaves out would break unnoticed.
import { fork, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { cpuMsOf } from '../../bench/common/machine.ts';
import { percentilesOf } from '../../bench/common/statistics.ts';
import { BenchCluster } from '../../bench/measure/bench-cluster.ts';
import { LogScenario } from '../../bench/measure/log-scenario.ts';
import { Progress } from '../../bench/measure/progress.ts';
import { ReplicationWatch } from '../../bench/measure/replication-watch.ts';
import { CheckFailedError } from '../../bench/measure/scenario.ts';
import { partitionsOf, replicasEqual, verifyTopic } from '../../bench/measure/verify.ts';
import { groupsOf } from '../../bench/presets.ts';
import { realEnvironment, runPlan } from '../../bench/run.ts';
import { BULK, loadOf } from '../../bench/workload/load.ts';
import { workloadOf } from '../../bench/workload/settings.ts';
import { Cluster } from '../../src/index.ts';
import { logPath, withDirectory } from '../engine/data-directory/directory-fixtures.ts';
import { allInSync, until, withCluster } from '../threads/fixtures.ts';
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
  'fixed.cluster.control',
  ...sampleOf(
    [
      'curve.standalone.1000',
      'crash',
      'send.128',
      'fixed.cluster',
      'connections.cluster',
      'callers.standalone.8',
      'tcp.acks1',
      'cluster.fsync',
      'compression.lz4',
      'end-to-end',
      'consume.records',
      'consume.batches',
      'consume.run',
      'failover.hang',
      'jobs128.cold',
      'jobs128.floor',
      'jobsLatency.tcp',
      'jobsAdd.tidemark',
    ],
    4,
  ),
];

test('each kind of scenario writes records, and its replicas are equal', async () => {
  const progress = new Progress();
  const { results } = await runPlan(
    { groups: groupsOf(NAMES), pace: SHORT, limitMs: Number.POSITIVE_INFINITY },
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
  assert.ok(Number.isNaN(cpuMsOf(process.pid, -1)));
});

test('a slow follower shows in the lag, and a paused leader in the latency', async () => {
  const faults = { rate: 200, faultSeconds: 0.3, durability: 'os' } as const;
  const timesOf = async (fault: 'slow-follower' | 'pause-leader') => {
    const scenario = LogScenario.of(workloadOf({ ...faults, fault, leaders: 'all but the last' }));
    try {
      await scenario.start();
      await scenario.round(50);
      return await scenario.round(800, true);
    } finally {
      await scenario.close();
    }
  };
  assert.ok(percentilesOf((await timesOf('slow-follower')).lags).max >= 20);
  assert.ok(percentilesOf((await timesOf('pause-leader')).latencies).max >= 150);
});

test('only a round that exceeds the bound on the disk uses retention, and is only counted', async () => {
  const bench = await BenchCluster.start(workloadOf({ ...BULK, brokers: 1 }), true, 2 << 20);
  const [load, producer] = [loadOf({ ...BULK, callers: 1 }), bench.cluster.producer()];
  const isOnlyCounted = async (isDone: () => boolean) => {
    const counts = { records: 0, failed: 0 };
    await bench.beginRound(1_000, true);
    await until('the round is long enough', async () => {
      const { records } = await load(producer, bench.topic, 0);
      counts.records += records;
      return isDone();
    });
    await bench.endRound(counts);
    return (await bench.check(counts, true)).checked?.isOnlyCounted;
  };
  try {
    assert.is(await isOnlyCounted(() => partitionsOf(bench.cluster, bench.topic)[0].logStart > 0), true);
    assert.is(await isOnlyCounted(() => true), false);
  } finally {
    await bench.close();
  }
});

test('the check finds a loss and a duplicate that cancel out, and counts them if the workload may lose records', async () => {
  const cluster = await Cluster.start({ brokers: 3, durability: 'memory' });
  try {
    await cluster.admin.createTopic('t', { partitions: 2 });
    const records = [0, 0, 2].map((number, at) => ({
      partition: at % 2,
      value: Uint8Array.of(0, 0, 0, number),
    }));
    await cluster.producer().sendBatch('t', records);
    const expected = { records: 3, isNumbered: true };
    assert.ok(await replicasEqual(cluster, 't', 3));
    assert.instance(await verifyTopic(cluster, 't', expected).catch((error) => error), CheckFailedError);
    const { lost, duplicated } = await verifyTopic(cluster, 't', { ...expected, records: 4, mayLose: true });
    assert.equal([lost, duplicated], [2, 1]);
  } finally {
    await cluster.close();
  }
});

test('the check finds a value that has its number, but not its size', async () => {
  const bench = await BenchCluster.start(workloadOf({ brokers: 1, durability: 'memory', size: 8 }));
  try {
    await bench.cluster.producer().send(bench.topic, { value: new Uint8Array(7) });
    assert.instance(
      await bench.check({ records: 1, failed: 0 }, true).catch((error) => error),
      CheckFailedError,
    );
  } finally {
    await bench.close();
  }
});

test('a timeline shows a broker that rejoins the ISR after the load', () =>
  withCluster({ brokers: 3 }, async (cluster) => {
    await cluster.stopBroker(3);
    await until('the ISR has shrunk', () => partitionsOf(cluster, 't')[0].isr.length === 2);
    // The round is so long that its timer adds no point.
    const watch = new ReplicationWatch(cluster, 't', 1e9);
    watch.onLoadEnded();
    await cluster.startBroker(3);
    await allInSync(cluster);
    assert.equal(
      watch.end().timeline?.isr.map(([, size]) => size),
      [2, 3],
    );
  }));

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

test('the process of the brokers ends if its parent disconnects while it is still loading', async () => {
  const args = JSON.stringify([workloadOf({ brokers: 1, over: 'tcp', durability: 'memory' })]);
  const module = new URL('../../bench/measure/server-child.js', import.meta.url);
  const child = fork(module, [args], { timeout: 60_000 });
  child.disconnect();
  assert.equal(await once(child, 'exit'), [0, null]);
});

test.run();
