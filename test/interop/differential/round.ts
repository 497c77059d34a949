// One round of the differential test: the same random operations on a data directory, Redis and PostgreSQL.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { inspect, isDeepStrictEqual } from 'node:util';
import type { PostgresQueueBackend } from 'bullmq';
import { systemClock } from '../../../src/engine/platform/clock.ts';
import { newShortId } from '../../../src/engine/platform/random.ts';
import { withTimeout } from '../../../src/engine/platform/timers.ts';
import { Cluster, openQueue, type Queue } from '../../../src/index.ts';
import { bullmq } from '../../../src/queue/backends/bullmq/index.ts';
import { Store } from '../../../src/queue/backends/bullmq/store.ts';
import { eventsOf, HOUR, ignore, SILENT } from '../../queue/api-fixtures.ts';
import { Dice } from '../../sim/dice.ts';
import { LONG_SESSION, until } from '../../threads/fixtures.ts';
import { ALLOWANCES, type Allowance, type Backend } from './differences.ts';
import { type JobView, type Observation, type Operation, randomOperation, Subject } from './operations.ts';

const OPERATIONS_PER_ROUND = 100;
const HANG_MS = 30_000;
/** No lease may expire, however busy the machine is. */
const OPTIONS = { leaseMs: HOUR, logger: SILENT };

/** A server, and the titles of the differences that are declared for it. */
export interface Target {
  readonly backend: Backend;
  readonly url: string;
  readonly declared: readonly string[];
}

const allowancesOf = ({ declared }: Target): Allowance[] => declared.map((title) => ALLOWANCES[title]);

const show = (value: unknown): string =>
  inspect(value, { depth: null, compact: true, breakLength: Number.POSITIVE_INFINITY });

const listOf = ({ jobs }: Observation): string => jobs.map(({ id, state }) => `${id} ${state}`).join(', ');

/** Runs a round for each seed. Resolves to the first undeclared difference, with the operations that lead to it. */
export async function findDifference(
  targets: readonly Target[],
  seeds: readonly number[],
): Promise<string | undefined> {
  for (const target of targets)
    for (const { sql } of allowancesOf(target)) if (sql !== undefined) await execute(target, sql);
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-differential-'));
  const cluster = await Cluster.start({ brokers: 1, dataDir, durability: 'os', config: LONG_SESSION });
  try {
    for (const seed of seeds) {
      const name = `round-${newShortId()}`;
      const queues: Queue[] = [
        cluster.queue(
          name,
          Object.assign({ ...OPTIONS }, ...targets.flatMap(allowancesOf).map(({ options }) => options)),
        ),
        ...(await Promise.all(
          targets.map(({ url }) => openQueue(name, { ...OPTIONS, backend: bullmq({ connection: url }) })),
        )),
      ];
      const history: Operation[] = [];
      const difference = await compare(targets, queues, new Dice(seed), history).finally(() =>
        Promise.all(queues.map((queue) => queue.close({ timeoutMs: 0 }))),
      );
      if (difference !== undefined)
        return [`The round with the seed ${seed}:`, ...history.map(show), difference].join('\n');
    }
    return undefined;
  } finally {
    await cluster.close();
    rmSync(dataDir, { recursive: true, force: true });
  }
}

/** Runs a statement in PostgreSQL, once BullMQ has created its tables and functions. */
async function execute({ url }: Target, sql: string): Promise<void> {
  const store = new Store(
    'setup',
    { connection: url, prefix: undefined, timeoutMs: HANG_MS, name: url, place: '' },
    { onWarning: ignore, warnThrottled: ignore },
  );
  try {
    await store.connected;
    await (store.backend as PostgresQueueBackend).connection.pool.query(sql);
  } finally {
    await store.close();
  }
}

/** The first queue is that of the data directory. */
async function compare(
  targets: readonly Target[],
  queues: readonly Queue[],
  dice: Dice,
  history: Operation[],
): Promise<string | undefined> {
  const subjects = queues.map((queue) => new Subject(queue));
  const events = await Promise.all(queues.map(eventsOf));
  let jobs: readonly JobView[] = [];
  while (history.length < OPERATIONS_PER_ROUND) {
    const operation = randomOperation(dice, jobs, subjects[0].running);
    if (targets.flatMap(allowancesOf).some(({ avoids }) => avoids?.(operation, { jobs, history }))) continue;
    history.push(operation);
    const applied = Promise.all(subjects.map((subject) => subject.apply(operation)));
    const seen = await withTimeout(
      systemClock,
      applied,
      HANG_MS,
      () => new Error(`${show(operation)} hangs.`),
    );
    const difference = differenceOf(
      targets,
      seen,
      (observation, { hide }): Observation => hide?.(observation) ?? observation,
    );
    if (difference !== undefined) return [...seen.map(listOf), difference].join('\n');
    ({ jobs } = seen[0]);
  }
  // The last event tells that the data directory has no more.
  for (const queue of queues) await queue.remove(await queue.send(0, { id: 'last' }));
  const differenceOfEvents = () =>
    differenceOf<readonly string[]>(targets, events, (each, { hideEvents }) => hideEvents?.(each) ?? each);
  await until('the last event has arrived', () => events[0].includes('removed last'));
  await until('the events agree', () => differenceOfEvents() === undefined, HANG_MS / 3).catch(
    () => undefined,
  );
  const difference = differenceOfEvents();
  return difference && [...events.map((each) => each.join(', ')), difference].join('\n');
}

/** Compares what each backend shows with what the data directory shows, after hiding its declared differences in both. */
function differenceOf<Seen>(
  targets: readonly Target[],
  [reference, ...others]: readonly Seen[],
  hide: (seen: Seen, allowance: Allowance) => Seen,
): string | undefined {
  for (const [index, target] of targets.entries()) {
    const [expected, actual] = [reference, others[index]].map((seen) =>
      allowancesOf(target).reduce(hide, seen),
    );
    const path = firstMismatch(expected, actual);
    if (path !== undefined) return `${target.backend} differs from the data directory at ${path}`;
  }
  return undefined;
}

function firstMismatch(expected: unknown, actual: unknown): string | undefined {
  if (isDeepStrictEqual(expected, actual)) return undefined;
  if (typeof expected !== 'object' || typeof actual !== 'object' || !expected || !actual)
    return `: ${show(actual)} instead of ${show(expected)}`;
  for (const field of Object.keys({ ...expected, ...actual })) {
    const rest = firstMismatch(expected[field as never], actual[field as never]);
    if (rest !== undefined) return `/${field}${rest}`;
  }
  return undefined;
}
