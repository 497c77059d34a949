// One round: a new cluster under load and faults for some seconds, and then the checks.
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { isAllCommitted, replicasEqual } from '../../bench/measure/verify.ts';
import { terminateSafely } from '../../src/engine/platform/thread-end.ts';
import { Cluster, type TopicConfigInput } from '../../src/index.ts';
import { seededRandom } from '../engine/log/seeded-random.ts';
import { sleep, until } from '../threads/fixtures.ts';
import { type Anomaly, check } from './checker.ts';
import type { WorkerTask } from './client-worker.ts';
import { ChaosClient, type ClientHistory, type ClientTask, TOPIC } from './clients.ts';
import { type Crash, lacksWorkingDirectory, takeCrashes } from './crashes.ts';
import { HostileApplication } from './faults.ts';
import { drain, type Handled, newHandled, readGroup } from './group.ts';
import {
  checkHealth,
  type HealthAnomaly,
  type HealthResult,
  newSuccesses,
  POLL_INTERVAL_MS,
  STALL_MS,
} from './health-check.ts';
import type { FinalLog, GroupHistory, History, WriterSetup } from './history.ts';
import { readLogs } from './logs.ts';
import { Nemesis } from './nemesis.ts';
import { checkTransactions, type TransactionAnomaly, TransactionClients } from './transactions.ts';

const STOP_LIMIT_MS = 60_000;
const DELIVERY_TIMEOUT_MS = 6_000;
/** The broker session in a round with a hang. No broker is fenced, so the states of the brokers show nothing. */
const HANG_SESSION_MS = 60_000;

export interface Round {
  readonly seed: number;
  readonly durability: 'memory' | 'os' | 'fsync';
  readonly brokers: number;
  readonly acknowledged: number;
  readonly faults: Readonly<Record<string, number>>;
  readonly errors: Readonly<Record<string, number>>;
  readonly anomalies: readonly (Anomaly | TransactionAnomaly | HealthAnomaly | Crash)[];
  /** How often the writes or the reads of a partition stopped for ten seconds. */
  readonly stalls: number;
  readonly transactions: number;
  readonly replicasEqual: boolean;
  /** Of the consumer group: how often its partitions were shared out, and how many offsets were committed. */
  readonly generations: number;
  readonly commits: number;
  /** Why the cluster did not recover, or undefined if it did. */
  readonly trouble: string | undefined;
  readonly story: readonly string[];
  /** How long the parts of the round took. */
  readonly times: string;
}

interface Plan {
  readonly durability: 'memory' | 'os' | 'fsync';
  readonly brokers: number;
  readonly partitions: number;
  readonly sessionMs: number;
}

/** The state of a round while it runs. */
export interface Progress {
  readonly plan: Plan;
  readonly acknowledged: number;
  readonly faults: Readonly<Record<string, number>>;
}

function drawPlan(random: (below: number) => number): Plan {
  return {
    durability: (['os', 'os', 'fsync', 'memory'] as const)[random(4)],
    brokers: random(3) === 0 ? 5 : 3,
    partitions: 2 + random(5),
    sessionMs: 1_000 + random(1_500),
  };
}

function topicConfigOf({ durability }: Plan): TopicConfigInput {
  return {
    'min.insync.replicas': 2,
    // So short that what hangs or is slow leaves the ISR by time, long before it is missed for its silence.
    'replica.lag.time.max.ms': 700,
    'segment.bytes': 1 << 20,
    // Memory cannot keep everything, but it keeps more than a round writes.
    'retention.bytes': durability === 'memory' ? 1 << 30 : -1,
  };
}

function startCluster({ durability, brokers, sessionMs }: Plan): Promise<Cluster> {
  const config = { 'broker.session.timeout.ms': sessionMs };
  return Cluster.start({ brokers, durability, config, deliveryTimeoutMs: DELIVERY_TIMEOUT_MS });
}

/** Blocks all brokers for long enough that the health check sees a stall. Random faults rarely last that long. */
async function hang(cluster: Cluster): Promise<void> {
  const ids = cluster.status().brokers.map(({ id }) => id);
  for (const id of ids) await cluster.faults.pause(id);
  // In the steps of the check, so that a busy machine delays both alike.
  for (let ms = 0; ms < 1.2 * STALL_MS; ms += POLL_INTERVAL_MS) await sleep(POLL_INTERVAL_MS);
  for (const id of ids) await cluster.faults.resume(id);
}

/** `runMs` is how long random faults are injected. With 'hang', one long hang is injected instead. */
export async function runRound(
  seed: number,
  runMs: number | 'hang',
  progress: (now: Progress) => void,
): Promise<Round> {
  const random = seededRandom(seed);
  const plan = { ...drawPlan(random), ...(runMs === 'hang' && { sessionMs: HANG_SESSION_MS }) };
  const { durability, brokers, partitions, sessionMs } = plan;
  const cluster = await startCluster(plan);
  const counter = new Int32Array(new SharedArrayBuffer(4));
  const workers: Worker[] = [];
  const application = new HostileApplication();
  let transactions: TransactionClients | undefined;
  let stopHealthCheck: (() => Promise<HealthResult>) | undefined;
  try {
    await cluster.admin.createTopic(TOPIC, { partitions, replicationFactor: 3, config: topicConfigOf(plan) });
    const handled = newHandled(partitions);
    const successes = newSuccesses(partitions);
    const tasks = tasksOf(seed, partitions, brokers, handled).map((task) => ({ ...task, successes }));
    const clients = new ChaosClient(cluster, tasks[0], counter);
    transactions = await TransactionClients.start(cluster, { seed, partitions, config: topicConfigOf(plan) });
    for (const task of tasks.slice(1))
      workers.push(await startWorker({ handle: cluster.handle, task, counter }));
    const losesAll = durability === 'memory';
    const faultyMax = losesAll ? 1 : brokers === 3 ? 2 : 3;
    const nemesis = new Nemesis(
      cluster,
      { brokers, partitions, losesAll, sessionMs, faultyMax },
      random,
      application.faults(sessionMs, random),
    );
    const report = (): void => progress({ plan, acknowledged: counter[0], faults: nemesis.counts });
    const ticker = setInterval(report, 1_000);
    const watch = stopwatch();
    stopHealthCheck = checkHealth(cluster, successes, sleep);
    await (runMs === 'hang' ? hang(cluster) : nemesis.run(runMs));
    watch('faults');
    let trouble = await nemesis.heal();
    watch('healing');
    clearInterval(ticker);
    const health = await stopHealthCheck();
    if (runMs === 'hang' && health.stalls === 0) trouble ??= 'the health check has not seen the hang';
    const histories = await Promise.all([clients.stop(), ...workers.map(stopWorker)]);
    const ofTransactions = await transactions.stop(cluster);
    trouble ??= await nemesis.heal();
    // The last calls may have written records that are not replicated yet.
    await until('all records are committed', () => isAllCommitted(cluster)).catch((error: Error) => {
      trouble ??= error.message;
    });
    watch('last calls');
    const logs = await readLogs(cluster, partitions);
    const total = logs.reduce((sum, { hwm }) => sum + hwm, 0);
    const areEqual = await replicasEqual(cluster, TOPIC, total).catch((error: Error) => {
      trouble ??= `a replica cannot be read: ${error.message} ${JSON.stringify(cluster.status())}`;
      return false;
    });
    await drain(cluster, TOPIC, handled, logs).catch((error: Error) => {
      trouble ??= error.message;
    });
    const group = await readGroup(cluster, handled);
    const anomalies = [
      ...check(historyOf(tasks, histories, logs, group)),
      ...checkTransactions(ofTransactions),
      ...health.anomalies,
      // A thread cannot start if the working directory is deleted at that moment.
      ...takeCrashes().filter((crash) => !('deleted-cwd' in nemesis.counts && lacksWorkingDirectory(crash))),
    ];
    return {
      ...{ seed, durability, brokers, trouble, acknowledged: counter[0] },
      faults: nemesis.counts,
      story: nemesis.story,
      errors: addUp([...histories.map(({ errors }) => errors), transactions.errors]),
      transactions: ofTransactions.outcomes.size,
      anomalies,
      stalls: health.stalls,
      replicasEqual: areEqual,
      generations: group.generations.length,
      commits: group.commits.length,
      times: watch('checks'),
    };
  } finally {
    await application.end();
    await stopHealthCheck?.();
    transactions?.abandon();
    for (const worker of workers) await terminateSafely(() => worker.terminate());
    await cluster.close();
  }
}

/** Measures the parts of a round: each call ends a part, and returns the times of all parts so far. */
function stopwatch(): (part: string) => string {
  const parts: string[] = [];
  let sinceMs = performance.now();
  return (part) => {
    parts.push(`${part} ${((performance.now() - sinceMs) / 1_000).toFixed(1)} s`);
    sinceMs = performance.now();
    return parts.join(', ');
  };
}

/** The clients of this thread and of two others. */
function tasksOf(seed: number, partitions: number, brokers: number, handled: Handled): ClientTask[] {
  const all = (id: number): WriterSetup => ({ id, acks: 'all', isIdempotent: true });
  const one = (id: number): WriterSetup => ({ id, acks: 1, isIdempotent: false });
  const common = { partitions, brokers, members: { count: 1, handled, mayStall: true } };
  return [
    {
      ...common,
      seed,
      writers: [all(1), one(2)],
      readers: [{ name: 'reader a', asks: 'leaders' }],
      members: { count: 1, handled, mayStall: false },
    },
    {
      ...common,
      seed: seed + 1,
      writers: [all(3)],
      readers: [
        { name: 'attached reader b', asks: 'replicas' },
        { name: 'attached reader c', asks: 'leaders' },
      ],
    },
    {
      ...common,
      seed: seed + 2,
      writers: [all(4), all(5)],
      readers: [{ name: 'attached reader d', asks: 'replicas' }],
    },
  ];
}

async function startWorker(workerData: WorkerTask): Promise<Worker> {
  const worker = new Worker(new URL('./client-worker.js', import.meta.url), { workerData });
  await once(worker, 'message');
  return worker;
}

async function stopWorker(worker: Worker): Promise<ClientHistory> {
  worker.postMessage('stop');
  const [history] = await once(worker, 'message', { signal: AbortSignal.timeout(STOP_LIMIT_MS) });
  return history as ClientHistory;
}

function historyOf(
  tasks: readonly ClientTask[],
  histories: readonly ClientHistory[],
  logs: readonly FinalLog[],
  group: GroupHistory,
): History {
  return {
    writers: tasks.flatMap(({ writers }) => writers),
    begun: new Map(histories.flatMap(({ begun }) => [...begun])),
    acknowledged: histories.flatMap(({ acknowledged }) => acknowledged),
    polls: histories.flatMap(({ polls }) => polls),
    logs,
    group,
  };
}

/** Adds up counts by name. */
export function addUp(counts: readonly Readonly<Record<string, number>>[]): Record<string, number> {
  const sum: Record<string, number> = {};
  for (const each of counts)
    for (const [name, count] of Object.entries(each)) sum[name] = (sum[name] ?? 0) + count;
  return sum;
}
