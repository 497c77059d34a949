// One of the processes of the queue's model test. It processes jobs and makes random calls until it gets the message
// 'drain', and closes its queues after the message 'close'.
//   node member-child.js DATA_DIR HISTORY NAME SEED
import { setTimeout as sleep } from 'node:timers/promises';
import { nowMs } from '../../../src/engine/platform/clock.ts';
import { type Job, openQueue, type TidemarkError } from '../../../src/index.ts';
import { seededRandom } from '../../engine/log/seeded-random.ts';
import { recordCrashes } from '../crashes.ts';
import {
  type Change,
  CONCURRENCY,
  LEASE_MS,
  QUEUES,
  type QueueName,
  type Queues,
  Recorder,
  type Sent,
  seenOf,
  type TestQueue,
  type Value,
} from './history.ts';
import { Workflows } from './workflows.ts';

recordCrashes(process.ppid);

const HEARTBEAT_MS = 25;
/** At this interval, one worker gets another concurrency. */
const STEERING_MS = 300;
const TIMEOUT_MS = 60;
const HANG_MS = 200;
/** Some jobs take so long that they see a takeover. */
const LONG_MS = 1_200;
const FLOOD_JOBS = 12;
/** How many calls the process has in flight at most. */
const CALLERS = 3;
const WORKFLOW_CONCURRENCY = 8;

const [dataDir, path, name, seed] = process.argv.slice(2);
const history = new Recorder(path, name);
const random = seededRandom(Number(seed));
const pick = <T>(list: readonly T[]): T => list[random(list.length)];
let isDraining = false;
process.once('disconnect', () => process.exit(1));

const queues = {} as Queues;
for (const each of QUEUES)
  queues[each] = await openQueue(each, { dataDir, leaseMs: LEASE_MS, hostTimeoutMs: 120_000 });
const workflows = new Workflows(history, queues, random);
/** The jobs that this process has lately sent or run, which its calls aim at. */
const recent: { queue: TestQueue; id: string }[] = [{ queue: queues.jobs, id: 'never sent' }];

let beatMs = nowMs();
setInterval(() => {
  if (nowMs() - beatMs > 2 * HEARTBEAT_MS) history.note({ what: 'lag', fromMs: beatMs + HEARTBEAT_MS });
  beatMs = nowMs();
}, HEARTBEAT_MS);

function remember(queue: QueueName, id: string): void {
  if (queue !== 'jobs' && queue !== 'ordered') return;
  if (recent.push({ queue: queues[queue], id }) > 12) recent.shift();
}

async function handle(queue: QueueName, job: Job<Value>) {
  const { id, key, attempt, signal, value } = job;
  const run = history.newName();
  history.note({ what: 'start', run, queue, id, key, token: value.token, attempt });
  signal.onabort = () => history.note({ what: 'abort', run, code: (signal.reason as TidemarkError).code });
  if (!value.killsProcess) remember(queue, id);
  if (random(4) === 0) void job.progress(run);
  const workMs = value.hangs && attempt === 1 ? HANG_MS : value.workMs;
  if (workMs > 0 && (!isDraining || value.killsProcess)) await sleep(workMs);
  if (value.killsProcess) process.kill(process.pid, 'SIGKILL');
  const end =
    value.postpones && random(2) === 0 ? 'postponed' : attempt <= (value.throws ?? 0) ? 'threw' : 'returned';
  history.note({ what: 'end', run, end });
  if (end === 'threw') throw new Error(run, { cause: new Error(run) });
  return end === 'postponed' ? job.postpone(random(30)) : run;
}

function plainJob(workMs: number, options: Partial<Sent> = {}): Sent {
  const token = history.newName();
  return { id: token, attempts: 3, ...options, value: { token, workMs, ...options.value } };
}

function randomJob(options: Partial<Sent>): Sent {
  const job = plainJob(random(60) === 0 ? LONG_MS : random(3) * random(15), options);
  const kind = random(10);
  const value = {
    ...job.value,
    throws: kind < 3 ? 1 + random(3) : 0,
    hangs: kind === 3,
    postpones: kind === 4,
  };
  const backoff = { baseMs: random(20), maxMs: 40 };
  return {
    ...job,
    value,
    backoff,
    attempts: 1 + random(3),
    maxStalls: pick([undefined, 0, 1]),
    ...(value.hangs && { timeoutMs: TIMEOUT_MS }),
  };
}

function send(queue: QueueName, job: Sent): Promise<void> {
  remember(queue, job.id);
  return history.send(queues[queue], job);
}

function change(op: Change): Promise<unknown> {
  const { queue, id } = pick(recent);
  return history.call(queue, { op, id }, () => queue[op](id));
}

/** Each operation, with its weight. */
const OPERATIONS: [number, () => Promise<unknown>][] = [
  [20, () => send('jobs', randomJob({ key: pick([undefined, 'a', 'b']), delayMs: pick([0, 0, 0, 300]) }))],
  [12, () => send('ordered', randomJob({ key: pick(['a', 'b', 'c', 'd']) }))],
  [
    20,
    () => {
      // All processes compete for this id. It changes soon, which keeps the search of the model short.
      const id = `shared ${Math.floor(nowMs() / 500)}`;
      const ifExists = pick(['ignore', 'reject', 'replace'] as const);
      return send(
        'jobs',
        randomJob({ id, ifExists, delayMs: pick([0, 0, 50]), uniqueForMs: pick([0, 200]) }),
      );
    },
  ],
  // The newest job runs first, so the time of its sending says closely when it can have been leased.
  [6, () => send('rated', plainJob(0, { priority: Math.floor(nowMs() / 10) % 1_000_000 }))],
  [4, () => send('brief', plainJob(0))],
  [6, () => workflows.send()],
  [
    2,
    async () => {
      const key = history.newName();
      await history.send(queues.turns, ...Array.from({ length: FLOOD_JOBS }, () => plainJob(3, { key })));
      const options = [{ key: history.newName() }, { key, priority: 1 }];
      await history.send(queues.turns, ...options.map((each) => plainJob(0, each)));
    },
  ],
  [6, () => change('cancel')],
  [5, () => change('retry')],
  [3, () => change('remove')],
  [2, () => change('promote')],
  [
    25,
    () => {
      const { queue, id } = pick(recent);
      return history.call(queue, { op: 'get', id }, () => queue.get(id).then((job) => job && seenOf(job)));
    },
  ],
  [
    3,
    () => {
      const { queue, id } = pick(recent);
      return history.call(queue, { op: 'result', id }, () =>
        queue.result(id, { signal: AbortSignal.timeout(50) }),
      );
    },
  ],
  [
    4,
    () => {
      const { queue } = pick(recent);
      const options = { state: pick(['waiting', 'delayed', 'running', 'failed'] as const), limit: 5 };
      return history.call(queue, { op: 'list' }, async () => (await queue.list(options)).map(seenOf));
    },
  ],
  [
    4,
    () =>
      history.call(queues.jobs, { op: 'stats' }, async () => ({
        ...(await queues.jobs.stats()),
        processes: undefined,
      })),
  ],
  [3, () => history.call(queues.jobs, { op: 'settings' }, () => queues.jobs.settings())],
];
const weighted = OPERATIONS.flatMap(([weight, operation]) => Array.from({ length: weight }, () => operation));

history.listen(queues.ordered);
for (const each of QUEUES) {
  history.noteWarnings(queues[each]);
  const queue = queues[each];
  if (each === 'dead') {
    queue.process(({ value }) => value.token);
    continue;
  }
  const worker =
    each === 'flows' || each === 'tasks'
      ? queue.process((job) => workflows.handle(queue, job), { concurrency: WORKFLOW_CONCURRENCY })
      : queue.process((job) => handle(each, job), { concurrency: CONCURRENCY });
  worker.on('failed', () => undefined);
  if (each === 'ordered') setInterval(() => (worker.concurrency = 1 + random(CONCURRENCY)), STEERING_MS);
}
process.on('message', async (message) => {
  isDraining = true;
  workflows.drain();
  if (message !== 'close') return;
  history.note({ what: 'closing' });
  await Promise.all(Object.values(queues).map((queue) => queue.close({ timeoutMs: 10 })));
  process.exit(0);
});
process.send?.('ready');
const callers = Array.from({ length: CALLERS }, async () => {
  for (await sleep(10); !isDraining; await sleep(random(120))) await pick(weighted)();
});
await Promise.all(callers);
process.send?.('drained');
