import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { findingsOf, summaryOf } from '../../bench/summary.ts';
import { scenarioNameOf, workloadTable } from '../../bench/workload.ts';
import { report, result } from './report-fixtures.ts';

const latencyMs = { p50: 9.1, p95: 15, p99: 19.45, p999: 30, max: 31 };
const steady = (rate: number): number[] => [0.98, 0.99, 1, 1.01, 1.02].map((factor) => rate * factor);

const lineWith = (text: string, words: string): string =>
  text.split('\n').find((line) => line.includes(words)) ?? '';

test('throughput of three brokers is a share of one broker with the same acks', () => {
  const summary = summaryOf(
    report([
      result('standalone.acks1', { rates: steady(8_000_000) }),
      result('standalone.acksAll', { rates: steady(5_000_000) }),
      result('cluster.acks1', { rates: steady(4_000_000) }),
      result('cluster.acksAll', { rates: steady(4_000_000) }),
    ]),
  );
  const [, , alone, acks1, acksAll] = summary.split('\n');
  assert.match(alone, /acks=all .*5,000,000$/);
  assert.match(acks1, /three brokers +acks=1 .*4,000,000 .*50 %/);
  assert.match(acksAll, /acks=all .*4,000,000 .*80 %/);
});

test('a ratio whose range includes 1 is no difference', () => {
  const rates = [900, 1100, 1000, 950, 1050];
  const summary = summaryOf(report([result('standalone.acksAll'), result('cluster.acksAll', { rates })]));
  assert.match(lineWith(summary, 'three brokers'), /no clear difference/);
});

test('each finding comes from the scenario that it is about', () => {
  const results = [
    result('limit.3', { rates: steady(7_000_000) }),
    result('cluster.acksAll', { rates: steady(3_500_000) }),
    result('callers.128.standalone', { rates: steady(61_946) }),
    result('callers.1', { latencyMs: { ...latencyMs, p50: 0.25 } }),
    result('callers.128', { rates: steady(50_238), latencyMs }),
    result('lag.half', { lagMs: { p50: 0.271, p99: 4.607, max: 20 }, latencyMs }),
    result('failover.kill', { latencyMs, latencySamples: 14 }),
  ];
  const numbers = findingsOf(report(results)).map(([, finding]) => finding.match(/[\d.,]*\d/g));
  assert.equal(numbers, [
    ['50', '50', '50'],
    ['50,000', '99', '19', '62,000'],
    ['0.25', '99', '19', '31'],
    ['0.27', '99', '4.6'],
    ['9.1', '31', '14'],
    null,
  ]);
});

test('what was not measured is left out', () => {
  assert.equal(findingsOf(report([])), []);
  assert.is(findingsOf(report([result('cluster.acks1')])).length, 1);
});

test('scenarios whose replicas differ are named, and those of an interrupted run are not called equal', () => {
  const results = [result('cluster.acks1'), result('cluster.acksAll', { verified: false })];
  assert.match(findingsOf(report(results))[0][1], /^WRONG\b.*cluster\.acksAll$/);
  const config = { quick: true, roundMs: 100, isPartial: true };
  assert.match(summaryOf(report(results, { config })), /^Interrupted/);
  assert.not.match(summaryOf(report(results, { config })), /WRONG|the same bytes/);
});

test('a client has one row for both systems, with the processor time of their brokers', () => {
  const summary = summaryOf(
    report([
      result('java.tidemark', { rates: steady(90_000), cpuNsPerRecord: [1_500], serverMemoryMiB: 200 }),
      result('java.kafka', { rates: steady(45_000), cpuNsPerRecord: [4_000], serverMemoryMiB: 1_700 }),
      result('kafkajs.tidemark', { rates: steady(50_000) }),
    ]),
  );
  assert.match(lineWith(summary, 'Java producer'), /90,000 \/ 45,000 .* 2\.00 .* 1\.5 \/ 4\.0 .* 200 MiB/);
  assert.not.match(summary, /kafkajs, 8 callers/);
});

test('the table of a workload compares its clusters, and tells how much was acknowledged', () => {
  const workload = { callers: 128, size: 256, acks: 'all', over: 'memory' } as const;
  const [one, three] = [1, 3].map((brokers) => scenarioNameOf(workload, brokers));
  const results = [
    result(one, { rates: steady(200), latencyMs }),
    result(three, { rates: steady(100), records: 999, failed: 1 }),
  ];
  const [, , , first, second] = workloadTable(results, workload).split('\n');
  assert.match(first, /1 +200 +9\.10 +19\.45 +100 %$/);
  assert.match(second, /3 +100 .* 99\.9 % +round by round 50 % of the first row/);
});

test('a noisy machine is called noisy, and a quiet one is not', () => {
  const { host } = report([]);
  const uneven = result('cluster.acksAll', { rates: [500, 1000, 900, 1000, 950] });
  assert.not.match(summaryOf(report([result('cluster.acksAll')])), /noisy/);
  assert.match(summaryOf(report([uneven])), /noisy.* 2\.0/s);
  assert.match(summaryOf(report([], { host: { ...host, busyShare: 0.6 } })), /noisy.* 60 %/s);
});

test('what this machine lacks is skipped with the reason', () => {
  const summary = summaryOf(report([], { skipped: { 'streams.redis': 'redis-server is missing' } }));
  assert.match(summary, /streams\.redis +redis-server is missing/);
});

test.run();
