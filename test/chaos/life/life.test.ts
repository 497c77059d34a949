// time limit: 120 s
// only in test:all: it kills and restarts processes
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Life } from './life.ts';

test('a life goes on through deletions, crashes and clocks that step', async () => {
  const life = await Life.live(async (each) => {
    for (const name of [
      'create',
      'send',
      'kill-broker',
      'consume',
      'make-again',
      'send',
      'consume',
      'kill-process',
    ])
      await each.take({ name, a: 0, b: 50 });
  });
  assert.ok(life.longest.tookMs > 0);
});

test('a new queue takes jobs over TCP while a disk fills up', async () => {
  await Life.live(async (life) => {
    await life.take({ name: 'work', a: 0, b: 1 });
    await life.take({ name: 'create', a: 1, b: 0 });
    await life.take({ name: 'under-load', a: 969, b: 565 });
  });
});

test('the model notices what is missing', async () => {
  const failure = Life.live(async (life) => {
    await life.createTopic('t', 1);
    await life.withTopic(0, async (name, topic) => {
      await life.send(name, topic, 10);
      topic.committed.add('never sent');
      await life.compare(name, topic);
    });
  });
  const error = await failure.catch((reason: Error) => reason);
  assert.match((error as Error).message, 'lost never sent');
});

test.run();
