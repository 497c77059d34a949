// Dead letters in the logs of two queues: replay, cleaning, repeated requests, lost tails and corruption.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { findProblems } from '../../../src/monitor/problems.ts';
import { MAX_QUEUE_REQUEST_BYTES } from '../../../src/queue/limits.ts';
import { alterQueue, decodeJson } from '../../../src/queue/protocol/requests.ts';
import { codeOf, ServedQueue } from './served-queue.ts';

const LAG_MS = 2_000;

class Pair {
  readonly source = new ServedQueue({ 'max.compaction.lag.ms': LAG_MS });
  readonly dead = new ServedQueue();

  constructor() {
    this.source.peer = this.dead;
    this.configure({ deadLetter: 'dead', keep: { failed: { count: 0 } } });
  }

  configure(settings: object): void {
    this.source.command({ type: 'configure', settings });
  }

  fail(...ids: string[]): void {
    for (const id of ids) {
      this.source.send(id, `value of ${id}`);
      this.source.run({ type: 'unrecoverable', error: { name: 'Error', message: 'on purpose' } });
    }
  }

  /** Lets time pass, and returns the state and the error codes of each job that has arrived. */
  async arrived(durationMs = 1_000): Promise<string[]> {
    await this.source.pass(durationMs);
    assert.equal([...this.source.errors, ...this.dead.errors], []);
    return this.dead.describe().map((job) => job.slice(job.indexOf(' ') + 1));
  }

  get held(): number {
    return this.source.query('stats', {}).heldDeadLetters;
  }
}

test('a held letter survives cleaning and replay, and leaves the disk once it is delivered', async () => {
  const pair = new Pair();
  pair.source.isIsolated = true;
  pair.fail('a', 'b');
  assert.equal(await pair.arrived(5 * LAG_MS), []);
  assert.ok(pair.source.leader.log.logStart > 0);
  pair.source.restart();
  pair.source.isIsolated = false;
  assert.equal([await pair.arrived(5 * LAG_MS), pair.held], [['waiting', 'waiting'], 0]);
  assert.equal([pair.source.isOnDisk('value of a'), pair.dead.isOnDisk('value of a')], [false, true]);
});

test('held letters are a problem only if none is delivered for some time', async () => {
  const pair = new Pair();
  const heldAndProblems = () => [
    pair.held,
    findProblems({ queues: [{ name: 'source', counts: pair.source.query('stats', {}) }] }).length,
  ];
  pair.fail('a');
  assert.equal(heldAndProblems(), [1, 0]);
  await pair.arrived(10_000);
  assert.equal(heldAndProblems(), [0, 0]);
  pair.source.isIsolated = true;
  pair.fail('b');
  await pair.arrived(3_000);
  assert.equal(heldAndProblems(), [1, 0]);
  pair.fail('c');
  await pair.arrived(3_000);
  assert.equal(heldAndProblems(), [2, 1]);
  pair.source.restart();
  assert.equal(heldAndProblems(), [2, 1]);
});

test('letters that come again add nothing, even after their jobs are gone and the queue has restarted', async () => {
  const pair = new Pair();
  for (const id of ['a', 'b']) {
    pair.fail(id);
    await pair.arrived();
  }
  assert.is(pair.dead.work().length, 2);
  pair.dead.command({ type: 'changeAll', action: 'remove', filter: {} });
  pair.dead.restart();
  for (const command of pair.source.sent) pair.dead.ask(alterQueue, { command });
  assert.equal([pair.source.sent.length, await pair.arrived()], [2, []]);
});

test('a letter that may have arrived does not follow a new setting, and later ones do', async () => {
  const pair = new Pair();
  pair.source.isIsolated = true;
  pair.fail('a');
  await pair.arrived();
  pair.configure({ deadLetter: 'other' });
  pair.fail('b');
  pair.source.restart();
  Object.assign(pair.source, { isIsolated: false, sent: [], sentTo: [] });
  await pair.arrived();
  const counts = pair.source.sent.map(
    (command) => decodeJson<{ letters: unknown[] }>(command).letters.length,
  );
  assert.equal(
    [pair.source.sentTo, counts],
    [
      ['dead', 'other'],
      [1, 1],
    ],
  );
});

test('many held letters are spread over several requests', async () => {
  const pair = new Pair();
  for (const id of ['a', 'b', 'c']) {
    pair.source.send(id, 'x'.repeat(MAX_QUEUE_REQUEST_BYTES / 2));
    pair.source.run({ type: 'unrecoverable', error: { name: 'Error', message: 'on purpose' } });
  }
  assert.equal([(await pair.arrived()).length, pair.source.sent.length], [3, 2]);
});

// Each restore of a backup skips epochs, so they can be high.
for (const epoch of [2, 2 ** 20, 2 ** 20 + 1, 2 ** 31 - 1])
  test(`a new letter in epoch ${epoch} is not mistaken for one that the log has lost with its tail`, async () => {
    const pair = new Pair();
    pair.source.restartWith(pair.source.leader.copy(), epoch - 1);
    pair.fail('a');
    await pair.arrived();
    const copy = pair.source.leader.copy();
    pair.fail('b');
    await pair.arrived();
    pair.source.restartWith(copy);
    pair.fail('c');
    assert.is((await pair.arrived()).length, 3);
  });

test('letters keep different numbers in the highest leader epochs', async () => {
  const pair = new Pair();
  pair.source.restartWith(pair.source.leader.copy(), 2 ** 31 - 1);
  pair.fail('a', 'b', 'c');
  assert.is((await pair.arrived()).length, 3);
});

test('a corrupt letter arrives as a failed job, and does not hold up the others', async () => {
  const pair = new Pair();
  pair.source.isIsolated = true;
  pair.fail('a', 'b');
  pair.source.restart('value of a');
  pair.source.isIsolated = false;
  assert.equal([await pair.arrived(), pair.held], [['failed CORRUPT_MESSAGE', 'waiting'], 0]);
});

test('the letter of a job whose value is corrupt has its origin, and cannot run', async () => {
  const pair = new Pair();
  pair.source.send('a', 'value of a');
  pair.source.restart('value of a');
  assert.equal(pair.source.work(), []);
  assert.equal(await pair.arrived(), ['failed CORRUPT_MESSAGE']);
  assert.ok(pair.dead.isOnDisk('"id":"a"'));
  pair.dead.command({ type: 'changeAll', action: 'retry', filter: {} });
  assert.equal(pair.dead.work(), []);
});

test('malformed letters are rejected', () => {
  const dead = new ServedQueue();
  const valid = { type: 'deliverLetters', from: 'q', series: 1, letters: [[1, '']] };
  for (const change of [{ series: 0.5 }, { letters: 1 }, { letters: [1] }, { letters: [[1, {}]] }]) {
    const command = Buffer.from(JSON.stringify({ ...valid, ...change }));
    assert.is(codeOf(dead.ask(alterQueue, { command })), 'INVALID_ARGUMENT');
  }
  assert.equal([dead.describe(), dead.errors], [[], []]);
});

test.run();
