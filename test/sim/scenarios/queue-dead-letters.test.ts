// Dead letters while their queue is missing, and while brokers and the power fail.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Queue } from '../../../src/index.ts';
import { countsOf, ignore, named, numbers, SILENT } from '../../queue/api-fixtures.ts';
import { isQuick } from '../../tools/quick.ts';
import { simulate, sleep, until } from './fixtures.ts';
import { withQueues } from './queue-fixtures.ts';

const fail = () => Promise.reject(new Error('on purpose'));
const NOT_KEPT = { attempts: 1, keep: { failed: { count: 0 } } };

function untilHeld(queue: Pick<Queue, 'stats'>, count: number): Promise<void> {
  return until(`${count} letters are held`, async () => {
    const { heldDeadLetters, waiting, running } = await queue.stats();
    return heldDeadLetters === count && waiting + running === 0;
  });
}

async function valuesOf<Value>(queue: Queue<Value>): Promise<Value[]> {
  return (await queue.list({ limit: 10_000 })).map(({ value }) => value);
}

test('letters for a queue that is missing or deleted are held with a warning, until it exists', () => {
  const warnings: unknown[] = [];
  const logger = { ...SILENT, warn: (_: object, message: string) => void warnings.push(message) };
  return withQueues({ logger }, async ({ cluster, open, simulation }) => {
    simulation.host.expectedWarning = /dead letters/;
    const queue = open({ deadLetter: 'dead', ...NOT_KEPT });
    queue.process(fail);
    for (const ids of [['a', 'b'], ['c']]) {
      warnings.length = 0;
      await queue.sendBatch(named(...ids));
      await sleep(61_000);
      await cluster.faults.restart(1);
      await untilHeld(queue, ids.length);
      assert.ok(warnings.some((message) => String(message).includes("'dead'")));
      const dead = open({}, 'dead');
      await dead.ready();
      await untilHeld(queue, 0);
      assert.equal(await valuesOf(dead), ids);
      await cluster.admin.deleteTopic('dead');
    }
  });
});

test('held letters follow a corrected setting, and outlive its removal', () =>
  withQueues({}, async ({ cluster, open }) => {
    await cluster.admin.createTopic('not-a-queue');
    const [queue, dead] = [open({ deadLetter: 'not-a-queue', ...NOT_KEPT }), open()];
    queue.process(fail);
    await Promise.all([dead.ready(), queue.send('a')]);
    await untilHeld(queue, 1);
    await queue.configure({ deadLetter: dead.name });
    await untilHeld(queue, 0);
    await queue.configure({ deadLetter: 'later' });
    await queue.send('b');
    await untilHeld(queue, 1);
    await queue.configure({ deadLetter: null });
    await queue.send('c');
    await untilHeld(queue, 1);
    const later = open({}, 'later');
    await later.ready();
    await untilHeld(queue, 0);
    assert.equal([await valuesOf(dead), await valuesOf(later)], [['a'], ['b']]);
  }));

test('each letter arrives once and in order, while the brokers restart in turn', () =>
  withQueues({ brokers: 3 }, async ({ cluster, open }) => {
    const dead = open<number>();
    const queue = open<number>({ deadLetter: dead.name, ...NOT_KEPT });
    await Promise.all([dead.ready(), queue.sendBatch(numbers(300))]);
    queue.process(() => sleep(20).then(fail));
    for (const broker of [1, 2, 3, 1, 2, 3]) {
      await sleep(500);
      await cluster.faults.restart(broker);
    }
    await untilHeld(queue, 0);
    assert.equal(await valuesOf(dead), [...Array(300).keys()]);
  }));

test('whenever the power fails, each job that has failed has exactly one letter', async () => {
  const options = { brokers: 1, durability: 'os', logger: SILENT } as const;
  for (let faultAfterMs = 0; faultAfterMs < 1_500; faultAfterMs += isQuick ? 500 : 125)
    await simulate(async (simulation) => {
      const { storage } = simulation.host;
      const before = await simulation.start(options);
      await before.queue('dead').ready();
      const first = before.queue<number>('q', { deadLetter: 'dead', ...NOT_KEPT });
      await first.sendBatch(numbers(40));
      await sleep(3_000);
      first.process(() => sleep(30).then(fail)).on('failed', ignore);
      await sleep(faultAfterMs);
      const disks = storage.crashed();
      await before.close();
      storage.restore(disks);

      const cluster = await simulation.start(options);
      const [queue, dead] = [cluster.queue<number>('q'), cluster.queue<number>('dead')];
      queue.process(fail).on('failed', ignore);
      await untilHeld(queue, 0);
      const values = (await valuesOf(dead)).sort((one, other) => one - other);
      assert.equal([await countsOf(queue), values], [{}, [...Array(40).keys()]], `after ${faultAfterMs} ms`);
    });
});

test.run();
