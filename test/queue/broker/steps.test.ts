// Steps, events and calls in the logs of two queues: replay, cleaning, repeated messages, lost tails and corruption.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicConfig } from '../../../src/engine/common/config.ts';
import { QueueLog } from '../../../src/queue/broker/queue-log.ts';
import { Encoder } from '../../../src/queue/core/codec.ts';
import { digest } from '../../../src/queue/core/job-options.ts';
import { MAX_JOB_RESULT_BYTES } from '../../../src/queue/limits.ts';
import {
  alterQueue,
  decodeJson,
  encodeJson,
  type Report,
  settleJobs,
  writeReport,
} from '../../../src/queue/protocol/requests.ts';
import { finish } from '../core/test-queue.ts';
import { readEntries } from '../protocol/read-entries.ts';
import { callReport, codeOf, JOIN, ServedQueue, stepReport } from './served-queue.ts';
import { EMPTY_LOG, type LogCopy, withLostBit } from './test-leader.ts';

const LAG_MS = 2_000;
const HOUR = 3_600_000;
const SUSPENDED: Report = { type: 'suspended', events: 0 };
const NOTHING_KEPT = { type: 'configure', settings: { keep: { completed: { count: 0 } } } };

class Family {
  readonly parents = new ServedQueue({ 'max.compaction.lag.ms': LAG_MS });
  readonly children = new ServedQueue({ 'max.compaction.lag.ms': LAG_MS });

  constructor() {
    this.parents.peer = this.children;
    this.children.peer = this.parents;
  }

  /** Sends a parent that calls these children, and is suspended. */
  call(parent: string, ...children: string[]): void {
    this.parents.send(parent);
    this.parents.run(...children.map((child) => callReport(child, this.children.topicId)), SUSPENDED);
  }

  /** Each second is long enough for a queue to notice that the other has a new leader. */
  async pass(seconds = 2): Promise<void> {
    for (let left = seconds; left > 0; left--)
      for (const queue of [this.parents, this.children]) await queue.pass(1_100);
    assert.equal([...this.parents.errors, ...this.children.errors], []);
  }

  /** Returns the state of each child that the parent has heard of, with its result or the code of its error. */
  outcomes(parent = 'p'): string[] {
    return Object.entries(this.parents.entries(parent))
      .filter(([name]) => name.startsWith('child '))
      .map(([name, event]) => {
        const { state, content = '' } = JSON.parse(event as string);
        return `${name.slice('child '.length)} ${state} ${content.code ?? content}`.trim();
      })
      .sort();
  }

  /** The messages in the two logs that still await their outcome or their delivery. */
  get messages(): string[] {
    return this.records.filter((name) => !name.endsWith('ended'));
  }

  get records(): string[] {
    return [this.parents, this.children].flatMap(({ leader: { queues, replica } }) => {
      const log = new QueueLog(queues.broker, replica);
      while (log.hasUnscanned) finish(log.scan(true, () => undefined));
      return [...log.records]
        .filter(([name]) => /^(call|outcome) /.test(name))
        .map(([name, { value }]) => ((value as { hasOutcome?: true }).hasOutcome ? `${name} ended` : name));
    });
  }
}

function signal(queue: ServedQueue, id: string, name: string): unknown {
  return queue.command({ type: 'signal', id, name: `signal ${name}`, content: `{"content":"of ${name}"}` });
}

/** Flips a bit in the head or in the content of the last entry with content that has this name or part. */
function corrupted(copy: LogCopy, what: string, where: 'head' | 'content', kind = 'update'): LogCopy {
  const found = copy.batches.flatMap((batch, index) =>
    readEntries(batch)
      .filter(
        (entry) => entry.kind === kind && (entry.job?.part ?? entry.name) === what && entry.content?.length,
      )
      .map(({ position, bytes }) => [index, where === 'head' ? position : position + bytes - 1]),
  );
  const [index, at] = found[found.length - 1];
  const batch = withLostBit(copy.batches[index], at);
  return { ...copy, batches: copy.batches.with(index, batch) };
}

test('steps, events, timers and pending calls survive cleaning and replay', async () => {
  const family = new Family();
  const { parents, children } = family;
  parents.isIsolated = true;
  parents.send('p');
  signal(parents, 'p', 'early');
  const timer = { name: 'nap', delayMs: 20_000 };
  parents.run(stepReport('a'), callReport('c'), { type: 'suspended', events: 1, timer });
  const [entries, { leo }] = [parents.entries('p'), parents.leader.log];
  assert.equal(Object.keys(entries).sort(), ['signal early', 'step a', 'step c']);
  parents.send('removed');
  parents.command({ type: 'change', action: 'remove', id: 'removed' });
  await family.pass(4);
  assert.ok(parents.leader.log.logStart >= leo);
  parents.restart();
  assert.equal([parents.entries('p'), parents.query('stats', {}).suspended], [entries, 1]);
  await parents.pass(20_000);
  assert.is(JSON.parse(`${parents.entries('p').timer}`).content, 'nap');
  parents.run({ type: 'suspended', events: 2 });
  parents.isIsolated = false;
  await family.pass();
  assert.equal(children.work(), ['c']);
  await family.pass();
  assert.equal(
    [family.outcomes(), parents.describe(), family.messages],
    [['c completed 1'], ['p waiting'], []],
  );
});

test('a removed parent leaves nothing on either disk', async () => {
  const family = new Family();
  const { parents, children } = family;
  children.command({
    type: 'configure',
    settings: { keep: { completed: { count: 0 }, cancelled: { count: 0 } } },
  });
  parents.send('p');
  signal(parents, 'p', 'secret');
  parents.run(stepReport('secret'), callReport('secret 1'), callReport('secret 2'), {
    ...SUSPENDED,
    events: 1,
  });
  await family.pass();
  children.work(1, '"secret"');
  await family.pass(1);
  assert.equal(family.messages, ['call secret 2']);
  parents.command({ type: 'change', action: 'remove', id: 'p' });
  await family.pass(8);
  assert.equal([family.records, parents.isOnDisk('secret'), children.isOnDisk('secret')], [[], false, false]);
  const { length } = parents.sent;
  await family.pass();
  assert.is(parents.sent.length, length);
});

test('a retried child is cancelled each time its parent ends, and only then, whenever the leader changes', async () => {
  const family = new Family();
  const { parents, children } = family;
  const change = (queue: ServedQueue, action: string, id: string) =>
    queue.command({ type: 'change', action, id });
  const childAfter = async (act: () => unknown): Promise<string[]> => {
    parents.isIsolated = true;
    act();
    parents.restart();
    parents.isIsolated = false;
    await family.pass();
    return children.describe();
  };
  family.call('p', 'c');
  await family.pass(1);
  children.work();
  for (const action of ['cancel', 'cancel', 'remove']) {
    await family.pass(1);
    assert.equal(await childAfter(() => change(children, 'retry', 'c')), ['c waiting']);
    if (parents.query('stats', {}).cancelled === 1) change(parents, 'retry', 'p');
    assert.equal(await childAfter(() => change(parents, action, 'p')), ['c cancelled']);
  }
  assert.equal(family.records, []);
});

test("a retried child is cancelled if its first outcome arrives after its parent's end", async () => {
  const family = new Family();
  const { parents, children } = family;
  family.call('p', 'c');
  await family.pass(1);
  children.work();
  children.command({ type: 'change', action: 'retry', id: 'c' });
  parents.isIsolated = true;
  parents.command({ type: 'change', action: 'cancel', id: 'p' });
  await children.pass(100);
  parents.isIsolated = false;
  await family.pass();
  assert.equal([family.outcomes(), children.describe()], [['c completed 1'], ['c cancelled']]);
});

test('the replacement of a child is intact, although deleting the child reads its parent from the log', async () => {
  const family = new Family();
  const { children } = family;
  family.call('p', 'c');
  await family.pass(1);
  children.ask(settleJobs, { worker: 'w', join: encodeJson(JOIN), slots: 1 });
  children.send('c', 'the new value', { ifExists: 'replace', delayMs: HOUR });
  children.ask(settleJobs, { worker: 'w', isLeaving: true });
  await family.pass();
  assert.equal([children.describe(), family.outcomes()], [['c delayed'], ['c removed']]);
});

test('the eviction of a completed parent deletes its calls, and spares a child that was retried since', async () => {
  const family = new Family();
  const { parents, children } = family;
  family.call('p', 'c');
  await family.pass(1);
  children.work();
  await family.pass(1);
  parents.work();
  await family.pass(1);
  children.command({ type: 'change', action: 'retry', id: 'c' });
  assert.equal(family.records, ['call c ended']);
  parents.command(NOTHING_KEPT);
  await family.pass();
  assert.equal([family.records, children.describe()], [[], ['c waiting']]);
});

test("a child with its parent's key fails if the leader changes right after key order is turned on", async () => {
  const family = new Family();
  const { parents, children } = family;
  parents.send('p', '', { key: 'k' });
  parents.run(
    callReport('same', 'first', { key: 'k' }),
    callReport('other', 'first', { key: 'o' }),
    SUSPENDED,
  );
  await family.pass(1);
  children.command({ type: 'configure', settings: { orderBy: 'key' } });
  children.restart();
  await family.pass();
  assert.equal(family.outcomes(), ['same failed INVALID_STEP']);
});

test('an event that the run has not seen resumes its job at once', () => {
  const queue = new ServedQueue();
  queue.send('p');
  signal(queue, 'p', 'a');
  queue.restart();
  queue.run(SUSPENDED);
  assert.equal(queue.describe(), ['p waiting']);
  queue.run({ ...SUSPENDED, events: 1 });
  assert.equal([signal(queue, 'p', 'a'), queue.describe()], [false, ['p suspended']]);
});

test('a worker cannot store a step once another has had its job', async () => {
  const queue = new ServedQueue();
  queue.send('p');
  const join = { ...JOIN, leaseMs: 1_000 };
  queue.ask(settleJobs, { worker: 'stale', join: encodeJson(join), slots: 1 });
  await queue.pass(1_100);
  queue.run(stepReport('a', '{"result":1}'), { type: 'released' });
  const reports = new Encoder();
  for (const report of [stepReport('a'), callReport('c')]) writeReport(reports, 0, report, false);
  const again = { worker: 'stale', epoch: 1, join: encodeJson({ ...join, held: [[0, 'p']] }) };
  const response = queue.ask(settleJobs, { ...again, reports: reports.written });
  assert.equal(
    [decodeJson(response?.losses as Uint8Array), queue.entries('p')],
    [[[0, 'lost']], { 'step a': '{"result":1}' }],
  );
});

test('an outcome that was rejected does not pass for stored if the response is lost, even after a restart', () => {
  const queue = new ServedQueue();
  for (const id of ['stored', 'cancelled']) queue.send(id);
  queue.ask(settleJobs, { worker: 'w', join: encodeJson(JOIN), slots: 2 });
  queue.command({ type: 'change', action: 'cancel', id: 'cancelled' });
  const encoder = new Encoder();
  for (const lease of [0, 1]) writeReport(encoder, lease, { type: 'completed', result: '1' }, false);
  const request = { worker: 'w', reports: encoder.written };
  queue.ask(settleJobs, request);
  const join = encodeJson({ ...JOIN, held: [...['stored', 'cancelled'].entries()] });
  for (const epoch of [1, 2]) {
    queue.restart();
    const { losses } = queue.ask(settleJobs, { ...request, epoch, join }) ?? {};
    assert.equal(decodeJson(losses as Uint8Array), [...['settled', 'cancelled'].entries()]);
  }
});

test('a run keeps its lease, even an expired one, only if the log has its last entry', async () => {
  const [old, stored, next] = ['{"attempts":1}', '{"attempts":2}', '{"attempts":3}'];
  for (const isExpired of [false, true])
    for (const [name, contents, isKept] of [
      ['step a', [stored], true],
      ['step a', [old, stored], true],
      ['step a', [next], false],
      ['step b', [stored], false],
      ['signal go', ['{}'], false],
    ] as const) {
      const queue = new ServedQueue();
      const [join, reports] = [{ ...JOIN, leaseMs: 1_000 }, new Encoder()];
      queue.send('p');
      queue.ask(settleJobs, { worker: 'w', join: encodeJson(join), slots: 1 });
      writeReport(reports, 0, stepReport('a', stored), false);
      queue.ask(settleJobs, { worker: 'w', reports: reports.written });
      if (isExpired) await queue.pass(1_100);
      const held = [[0, 'p', [name, ...contents.map((content) => digest([content]))]]];
      // The second join follows a lost response.
      for (const epoch of [1, 2]) {
        const { losses = [] } =
          queue.ask(settleJobs, { worker: 'w', epoch, join: encodeJson({ ...join, held }) }) ?? {};
        assert.equal(
          [Buffer.from(losses).toString(), queue.describe()],
          isKept ? ['', ['p running']] : ['[[0,"lost"]]', ['p waiting']],
        );
      }
    }
});

test('a job that nothing can wake fails instead of being suspended', () => {
  const queue = new ServedQueue();
  for (const id of ['called', 'lost']) {
    queue.send(id);
    queue.run(...(id === 'called' ? [callReport('c')] : []), { ...SUSPENDED, needsChild: true });
  }
  assert.equal(queue.describe(), ['called suspended', 'lost failed INVALID_STEP']);
});

test('a worker reads steps only under its lease', async () => {
  const queue = new ServedQueue();
  queue.send('p');
  queue.run(stepReport('a'), { type: 'released' });
  queue.ask(settleJobs, { worker: 'stale', join: encodeJson({ ...JOIN, leaseMs: 1_000 }), slots: 1 });
  const read = () => queue.query('entries', { id: 'p', after: '', lease: { worker: 'stale', number: 0 } });
  queue.restart();
  assert.equal(read(), { names: ['step a'] });
  await queue.pass(1_100);
  assert.equal(read(), { names: [], loss: 'lost' });
});

test('a child that its parent has given up is cancelled after a replay too, or never added', async () => {
  for (const isDelivered of [true, false]) {
    const family = new Family();
    const { parents, children } = family;
    parents.isIsolated = !isDelivered;
    parents.send('p');
    parents.run(callReport('c1'), callReport('c2'), { type: 'released' });
    await family.pass(1);
    parents.isIsolated = true;
    parents.run({ type: 'cancel', child: 'c1' }, SUSPENDED);
    parents.restart();
    parents.isIsolated = false;
    await family.pass();
    assert.equal(
      [children.work(), family.outcomes()],
      [['c2'], [`c1 ${isDelivered ? 'cancelled' : 'removed'}`]],
    );
  }
});

test('a retry survives an error whose step is not a name', () => {
  const queue = new ServedQueue();
  queue.send('p');
  queue.run({ type: 'unrecoverable', error: { name: 'E', message: '', step: { toString: 1 } } as never });
  queue.command({ type: 'change', action: 'retry', id: 'p' });
  assert.equal([queue.describe(), queue.errors], [['p waiting'], []]);
});

test('a failed attempt of a step that is reported twice is one event, and still counts after a restart', () => {
  const queue = new ServedQueue();
  const failure = { ...stepReport('a'), error: '{"message":"no"}' } as Report;
  queue.send('p');
  queue.run(failure, failure, { ...SUSPENDED, isRetrying: true });
  queue.restart();
  const events = queue.leader
    .copy()
    .batches.flatMap((batch) => readEntries(batch).flatMap(({ event }) => event ?? []));
  assert.equal([events, queue.query('stats', {}).retrying], [['retrying'], 1]);
  queue.command({ type: 'change', action: 'cancel', id: 'p' });
  assert.is(queue.query('stats', {}).retrying, 0);
});

test('a step that is reported twice sends its child once', async () => {
  const family = new Family();
  family.children.command(NOTHING_KEPT);
  family.call('p', 'c');
  await family.pass();
  assert.equal(family.children.work(), ['c']);
  await family.pass();
  family.parents.run(callReport('c'));
  await family.pass();
  assert.equal([family.children.work(), family.outcomes()], [[], ['c completed 1']]);
});

test('messages that come again, in any order, change nothing', async () => {
  const family = new Family();
  const { parents, children } = family;
  children.command(NOTHING_KEPT);
  for (const id of ['1', '2', '3']) {
    family.call(`p${id}`, `c${id}`);
    await family.pass(1);
  }
  parents.command({ type: 'change', action: 'cancel', id: 'p3' });
  await family.pass(1);
  assert.equal(children.work(1), ['c1']);
  await family.pass(1);
  const state = () => [children.describe(), ['p1', 'p2', 'p3'].flatMap((id) => family.outcomes(id))];
  const before = state();
  assert.equal(before[1], ['c1 completed 1', 'c3 cancelled']);
  for (const [from, to] of [
    [parents, children],
    [children, parents],
  ])
    for (const command of [...from.sent.toReversed(), ...from.sent]) {
      assert.is(codeOf(to.ask(alterQueue, { command })), 'NONE');
      await family.pass(1);
    }
  assert.equal([state(), family.messages], [before, ['call c2']]);
});

test('a call that comes after its cancellation adds no child', async () => {
  const family = new Family();
  const { parents, children } = family;
  parents.isIsolated = true;
  family.call('p', 'c');
  await family.pass(1);
  parents.command({ type: 'change', action: 'cancel', id: 'p' });
  parents.restart();
  parents.isIsolated = false;
  await family.pass();
  assert.is(codeOf(children.ask(alterQueue, { command: parents.sent[0] })), 'NONE');
  await family.pass();
  assert.equal([children.describe(), family.messages], [[], []]);
});

test("a new leader of the child's queue refuses what was meant for the old one", async () => {
  const family = new Family();
  const { parents, children } = family;
  family.call('p1', 'c1');
  await family.pass(1);
  family.call('p2', 'c2');
  await family.pass(1);
  children.restartWith(EMPTY_LOG);
  assert.is(codeOf(children.ask(alterQueue, { command: parents.sent[1] })), 'NOT_LEADER_OR_FOLLOWER');
  await family.pass();
  assert.equal(children.work(), ['c1', 'c2']);
});

test('wherever either log loses its tail, no parent is left waiting', async () => {
  for (const side of ['parents', 'children'] as const)
    for (let kept = 0, isWhole = false; !isWhole; kept++) {
      const family = new Family();
      const { parents, children } = family;
      family.call('p', 'c1', 'c2');
      await family.pass(1);
      children.work(1);
      await family.pass(1);
      const { batches } = family[side].leader.copy();
      isWhole = kept >= batches.length;
      family[side].restartWith({ start: 0, hwm: kept, batches: batches.slice(0, kept) });
      await family.pass();
      children.work();
      await family.pass();
      const expected = 'step c1' in parents.entries('p') ? ['c1 completed 1', 'c2 completed 1'] : [];
      assert.equal([family.outcomes(), family.messages], [expected, []], `${side}, ${kept} batches`);
    }
});

test('an event of a job with many children ends no timer, and leaves it to promote(), also after a restart', async () => {
  for (const isPromoted of [false, true]) {
    const queue = new ServedQueue();
    queue.send('p');
    const calls = Array.from({ length: 40 }, (_, index) => callReport(`c${index}`));
    queue.run(...calls, { ...SUSPENDED, timer: { name: 'nap', delayMs: HOUR } });
    signal(queue, 'p', 'go');
    queue.restart();
    if (isPromoted) assert.is(queue.command({ type: 'change', action: 'promote', id: 'p' }), true);
    await queue.pass(20);
    assert.equal([queue.describe(), 'timer' in queue.entries('p')], [['p waiting'], isPromoted]);
  }
});

test('a call that is made again after a lost tail gets the outcome of the child that exists', async () => {
  const family = new Family();
  const { parents, children } = family;
  parents.send('p');
  const copy = parents.leader.copy();
  parents.run(callReport('c'), SUSPENDED);
  await family.pass(1);
  children.isIsolated = true;
  children.work();
  await family.pass(1);
  parents.restartWith(copy);
  // The outcome reaches the parent before its call, and is confirmed only after that call has arrived.
  children.isIsolated = false;
  children.holdsResponses = true;
  await family.pass();
  parents.run(callReport('c'), SUSPENDED);
  await family.pass(1);
  children.holdsResponses = false;
  await family.pass();
  assert.equal([family.outcomes(), children.work()], [['c completed 1'], []]);
});

test('a step or an event with corrupt content is read as corrupt, also after cleaning', async () => {
  const queue = new ServedQueue();
  queue.send('p');
  queue.run(stepReport('a'), stepReport('b'), SUSPENDED);
  signal(queue, 'p', 'go');
  queue.restartWith(corrupted(corrupted(queue.leader.copy(), 'step a', 'content'), 'signal go', 'content'));
  const expected = { 'step a': undefined, 'step b': '{"result":"of b"}', 'signal go': undefined };
  assert.equal(queue.entries('p'), expected);
  await queue.pass(1_000);
  queue.restart();
  assert.equal([queue.entries('p'), queue.describe()], [expected, ['p waiting']]);
});

test('a job fails if corruption has cost it a whole step or event', async () => {
  for (const name of ['step a', 'step b', 'signal go']) {
    const queue = new ServedQueue();
    queue.send('p');
    queue.run(stepReport('a'), stepReport('b'), SUSPENDED);
    signal(queue, 'p', 'go');
    queue.restartWith(corrupted(queue.leader.copy(), name, 'head'));
    await queue.pass(1_000);
    queue.restart();
    assert.ok(queue.describe().includes('p failed CORRUPT_MESSAGE'), name);
    queue.command({ type: 'change', action: 'retry', id: 'p' });
    assert.equal(queue.work(), []);
  }
});

test('whichever part of a call is corrupt, the call or its job fails', async () => {
  for (const isDelivered of [false, true])
    for (const kind of ['update', 'put'])
      for (const where of ['head', 'content'] as const) {
        const family = new Family();
        const { parents } = family;
        parents.isIsolated = !isDelivered;
        family.call('p', 'c');
        await family.pass(1);
        parents.restartWith(corrupted(parents.leader.copy(), 'call c', where, kind));
        parents.isIsolated = false;
        await family.pass();
        const isLost = kind === 'update' && where === 'head';
        assert.equal(
          [parents.describe().find((job) => job.startsWith('p ')), family.outcomes(), family.messages],
          isLost ? ['p failed CORRUPT_MESSAGE', [], []] : ['p waiting', ['c failed CORRUPT_MESSAGE'], []],
          `${isDelivered} ${kind} ${where}`,
        );
      }
});

test('a corrupt result fails its call with that reason', async () => {
  const family = new Family();
  const { children } = family;
  children.isIsolated = true;
  family.call('p', 'c');
  await family.pass(1);
  children.work();
  children.restartWith(
    corrupted(corrupted(children.leader.copy(), 'result', 'content'), 'outcome c', 'content', 'put'),
  );
  children.isIsolated = false;
  await family.pass();
  assert.equal(family.outcomes(), ['c failed CORRUPT_MESSAGE']);
});

test('a result that is not text does not hold up the outcomes of other children', async () => {
  const family = new Family();
  family.call('p', 'c1', 'c2');
  await family.pass(1);
  family.children.run({ type: 'completed', result: Buffer.alloc(MAX_JOB_RESULT_BYTES, 0xfe) });
  family.children.work();
  await family.pass(1);
  assert.equal(family.outcomes(), ['c1 failed CORRUPT_MESSAGE', 'c2 completed 1']);
});

test('repeated calls of children with large results do not become one huge batch', async () => {
  const family = new Family();
  const { parents, children } = family;
  family.call('p', 'c1', 'c2', 'c3');
  await family.pass(1);
  children.work(3, JSON.stringify('x'.repeat(100_000)));
  await family.pass(1);
  const { leo } = children.leader.log;
  children.ask(alterQueue, { command: parents.sent[0] });
  const sizes = children.leader.copy(leo).batches.map(({ length }) => length);
  assert.equal(
    sizes.map((size) => Math.floor(size / 100_000)),
    [1, 1, 1],
  );
});

test("a child whose parent's name is corrupt still reports to it", async () => {
  const family = new Family();
  const { children } = family;
  family.call('p', 'c');
  await family.pass(1);
  children.restartWith(corrupted(children.leader.copy(), 'parent', 'content'));
  await family.pass();
  assert.equal(children.work(), ['c']);
  await family.pass();
  assert.equal(family.outcomes(), ['c completed 1']);
});

test('calls arrive after the wall clock was set back, if the log has lost its tail or is a new one', async () => {
  for (const isNew of [false, true]) {
    const family = new Family();
    const { parents, children } = family;
    family.call('first', 'c1');
    const copy = parents.leader.copy();
    await family.pass(1);
    if (isNew) parents.restart();
    family.call('lost', 'c2');
    await family.pass(1);
    parents.stepClock(-HOUR);
    if (isNew) parents.restartWith(EMPTY_LOG, 0);
    else parents.restartWith(copy);
    family.call('p', 'c3');
    await family.pass();
    assert.equal(children.work(), ['c1', 'c2', 'c3']);
  }
});

test('messages for a topic that is no longer a queue are given up', async () => {
  const family = new Family();
  const { parents, children } = family;
  family.call('p', 'c');
  await family.pass(1);
  parents.leader.replica.config = topicConfig({});
  parents.leader.queues.tick();
  children.work();
  assert.equal(family.messages, ['call c', 'outcome c']);
  await family.pass(3);
  assert.equal(family.messages, ['call c']);
});

test('whichever entry of either log is corrupt, the parent fails or gets all its outcomes', async () => {
  const family = new Family();
  const { parents, children } = family;
  family.call('p', 'c1', 'c2', 'c3');
  for (const slots of [0, 1, 1]) {
    children.work(slots);
    await family.pass(1);
  }
  const copies = [parents, children].map(({ leader }) => leader.copy());
  for (const [side, { batches }] of copies.entries())
    for (const [index, batch] of batches.entries())
      for (const { name, job, position, content } of readEntries(batch)) {
        const flipped = batches.with(index, withLostBit(batch, position));
        for (const [each, queue] of [parents, children].entries())
          queue.restartWith(each === side ? { ...copies[side], batches: flipped } : copies[each]);
        await family.pass(1);
        children.work();
        await family.pass(1);
        const { state } = parents.query('get', { id: 'p' }).jobs[0];
        const isOver = state === 'failed' || (state === 'waiting' && family.outcomes().length === 3);
        assert.ok(isOver, `${name} ${job?.part} in batch ${index} of log ${side}`);
        if (job?.part === 'call c1' && content?.length === 0)
          assert.is(family.outcomes()[0], 'c1 completed 1');
      }
});

test.run();
