// time limit: 180 s
// real threads
// The scenarios that a usual run leaves out would break unnoticed.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Progress } from '../../bench/progress.ts';
import { realEnvironment, runPlan } from '../../bench/run.ts';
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
  ...sampleOf(
    [
      'curve.standalone',
      'crash',
      'connections.thin',
      'connections.bare',
      'brokers=3 callers=4 size=16 acks=1 over=tcp',
      'cluster.fsync',
      'limit.wakeUps',
      'end-to-end.1000',
      'consume.records',
      'consume.batches',
      'consume.run',
      'failover.hang',
      'jobs128.cold',
      'jobs128.floor',
      'jobsSend.tidemark',
    ],
    4,
  ),
];

test('each kind of scenario writes records, and its replicas are equal', async () => {
  const progress = new Progress();
  const { results } = await runPlan(
    { scenarios: NAMES, pace: SHORT },
    realEnvironment(progress, new AbortController().signal),
  );
  progress.end();
  assert.equal(results.map(({ scenario }) => scenario).sort(), [...NAMES].sort());
  for (const { scenario, records, isVerified } of results) {
    assert.ok(isVerified, `${scenario} is not verified`);
    assert.ok(records > 0, `${scenario} has no records`);
  }
});

test.run();
