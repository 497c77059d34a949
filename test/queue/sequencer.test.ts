import { setImmediate } from 'node:timers/promises';
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { Sequencer } from '../../src/queue/client/sequencer.ts';

/** A sequencer with batches of two, whose work ends only when the test says so. */
function newSequencer() {
  const running = new Map<string, (error?: Error) => void>();
  const run = (name: string) =>
    new Promise<void>((resolve, reject) => running.set(name, (error) => (error ? reject(error) : resolve())));
  const idsOf = (items: readonly { id: string }[]): string => items.map(({ id }) => id).join('');
  const sequencer = new Sequencer({
    nowMs: () => 0,
    sends: { shareOf: () => 0.5, run: (jobs) => run(`send ${idsOf(jobs)}`).then(() => []) },
    changes: {
      shareOf: () => 0.5,
      run: (changes) =>
        run(`change ${idsOf(changes)}`).then(() => Promise.allSettled(changes.map(() => true))),
    },
  });
  return {
    sequencer,
    run,
    send: (id: string) => sequencer.send([{ id, hasOwnId: true }]),
    change: (id: string) => sequencer.change({ id }),
    /** Ends the work with this name, and resolves to what runs afterwards. */
    async end(name?: string, error?: Error): Promise<string[]> {
      if (name !== undefined) {
        running.get(name)?.(error);
        assert.ok(running.delete(name), `${name} is not running.`);
      }
      await setImmediate();
      return [...running.keys()].sort();
    },
  };
}

test('a send waits only for the changes of its own id, and the other way round', async () => {
  const { send, change, end } = newSequencer();
  const calls = [...[...'abc'].map(change), send('x'), send('c'), change('c')];
  assert.equal(await end(), ['change ab', 'send x']);
  assert.equal(await end('send x'), ['change ab']);
  assert.equal(await end('change ab'), ['change c']);
  assert.equal(await end('change c'), ['send c']);
  assert.equal(await end('send c'), ['change c']);
  await Promise.all([end('change c'), ...calls]);
});

test('a batch that fails rejects its own calls, and lets the next go on', async () => {
  const { send, change, end } = newSequencer();
  const calls = Promise.allSettled([send('a'), change('a')]);
  await end();
  assert.equal(await end('send a', new Error('failed')), ['change a']);
  await end('change a');
  assert.equal(
    (await calls).map(({ status }) => status),
    ['rejected', 'fulfilled'],
  );
});

test('an exclusive call waits for both lanes, and a first call only for sends', async () => {
  const { sequencer, run, send, change, end } = newSequencer();
  const calls = [
    change('a'),
    sequencer.first(() => run('first')),
    send('b'),
    sequencer.exclusive(() => run('alone')),
    send('c'),
  ];
  assert.equal(await end(), ['change a', 'first']);
  assert.equal(await end('first'), ['change a', 'send b']);
  assert.equal(await end('send b'), ['change a']);
  assert.equal(await end('change a'), ['alone']);
  assert.equal(await end('alone'), ['send c']);
  await Promise.all([end('send c'), ...calls]);
});

test('only the first page of a walk holds up other calls, and only a flush without an id waits for the last', async () => {
  const { sequencer, run, send, change, end } = newSequencer();
  let pages = 0;
  const flushed: string[] = [];
  const calls = [
    sequencer.walk(() => run(`page ${++pages}`).then(() => pages < 2)),
    send('a'),
    change('b'),
    sequencer.flush().then(() => flushed.push('all')),
    sequencer.flush('a').then(() => flushed.push('a')),
  ];
  assert.equal(await end(), ['page 1']);
  assert.equal(await end('page 1'), ['change b', 'send a']);
  assert.equal([await end('change b'), flushed], [['page 2', 'send a'], []]);
  assert.equal([await end('send a'), flushed], [['page 2'], ['a']]);
  await Promise.all([end('page 2'), ...calls]);
});

test.run();
