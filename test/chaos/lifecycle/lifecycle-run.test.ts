// time limit: 120 s
// real threads
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { LifecycleRun } from './lifecycle-run.ts';

test('a run goes on through deletions, crashes and clocks that step', async () => {
  const run = await LifecycleRun.execute(async (each) => {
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
      await each.apply({ name, a: 0, b: 50 });
  });
  assert.ok(run.longest.tookMs > 0);
});

test('a new queue takes jobs over TCP while a disk fills up', async () => {
  await LifecycleRun.execute(async (run) => {
    await run.apply({ name: 'work', a: 0, b: 1 });
    await run.apply({ name: 'create', a: 1, b: 0 });
    await run.apply({ name: 'under-load', a: 969, b: 565 });
  });
});

test('the model detects what is missing', async () => {
  const failure = LifecycleRun.execute(async (run) => {
    await run.createTopic('t', 1);
    await run.withTopic(0, async (name, topic) => {
      await run.send(name, topic, 10);
      topic.committed.add('never sent');
      await run.compare(name, topic);
    });
  });
  const error = await failure.catch((reason: Error) => reason);
  assert.match((error as Error).message, 'lost never sent');
});

test.run();
