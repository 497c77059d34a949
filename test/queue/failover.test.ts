// Leaders die and hang while jobs are sent and processed.
// time limit: 120 s
// only in test:all: it waits for several failovers under load
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { BROKER_SESSION_MS } from '../../src/engine/common/limits.ts';
import type { Job } from '../../src/index.ts';
import { partitionOf } from '../cluster/helpers.ts';
import { allInSync, assertReplicated, sleep, until, withCluster } from '../threads/fixtures.ts';
import { countsOf, eventsOf } from './api-fixtures.ts';

const KEYS = 20;

/** How often the job with this value runs. Those that run four times fail. */
const runsOf = (value: number): number => (value % 100 === 7 ? 4 : value % 10 === 3 ? 3 : 1);

test('across failovers each attempt runs once, keys keep their order, events come once, and replicas agree', () =>
  withCluster({ brokers: 3, sessionMs: BROKER_SESSION_MS }, async (cluster) => {
    const options = {
      attempts: 4,
      backoff: { baseMs: 1, maxMs: 20 },
      orderBy: 'key',
      keep: { completed: null },
    } as const;
    const queues = [1, 2, 3].map(() => cluster.queue<number>('q', options));
    const events = await eventsOf(queues[1]);
    const runs = Array.from({ length: KEYS }, (): string[] => []);
    const handler = async ({ value, attempt }: Job<number>): Promise<void> => {
      runs[value % KEYS].push(`start ${value} ${attempt}`);
      await sleep(value % 3);
      runs[value % KEYS].push(`end ${value} ${attempt}`);
      if (attempt < runsOf(value) || attempt === 4) throw new Error('as planned');
    };
    for (const queue of queues) queue.process(handler, { concurrency: 5 }).on('failed', () => undefined);
    await queues[0].ready();

    const ids: string[] = [];
    let isOver = false;
    const send = async (): Promise<void> => {
      while (!isOver) {
        const values = Array.from({ length: 10 }, (_, n) => ids.length + n);
        ids.push(...(await queues[0].sendBatch(values.map((value) => ({ value, key: `${value % KEYS}` })))));
        await sleep(10);
      }
    };
    const disturb = async (): Promise<void> => {
      for (const fault of ['kill', 'pause', 'kill', 'kill'] as const) {
        const before = events.length;
        await until('jobs are processed', () => events.length > before + 100);
        const { leader } = partitionOf(cluster, 0, 'q');
        await cluster.faults[fault](leader);
        await until('another broker leads', () => partitionOf(cluster, 0, 'q').leader !== leader);
        await cluster.faults[fault === 'kill' ? 'restart' : 'resume'](leader);
        await allInSync(cluster, 'q');
      }
    };
    await Promise.all([
      send(),
      disturb().finally(() => {
        isOver = true;
      }),
    ]);

    const expected = { runs: runs.map((): string[] => []), events: [] as string[], failed: 0 };
    for (const [value, id] of ids.entries())
      for (let attempt = 1; attempt <= runsOf(value); attempt++) {
        expected.runs[value % KEYS].push(`start ${value} ${attempt}`, `end ${value} ${attempt}`);
        const type = attempt < runsOf(value) ? 'retrying' : attempt === 4 ? 'failed' : 'completed';
        expected.events.push(`${type} ${id}`);
        if (type === 'failed') expected.failed++;
      }
    await until('all jobs have finished', () => events.length >= expected.events.length, 60_000);
    assert.equal(runs, expected.runs);
    assert.equal(events.sort(), expected.events.sort());
    assert.equal(await countsOf(queues[2]), {
      completed: ids.length - expected.failed,
      failed: expected.failed,
    });
    await Promise.all(queues.map((queue) => queue.close()));
    await assertReplicated(cluster, partitionOf(cluster, 0, 'q').hwm, 'q');
  }));

test.run();
