import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { topicDefaults } from '../../../../src/engine/common/config.ts';
import { TidemarkError } from '../../../../src/engine/common/errors.ts';
import { Controller } from '../../../../src/engine/coordinator/metadata/controller.ts';
import type { Voter } from '../../../../src/engine/coordinator/metadata/voter.ts';
import type { Command } from '../../../../src/engine/core/metadata/commands.ts';
import type { BrokerRegistration, MetadataImage } from '../../../../src/engine/core/metadata/image.ts';
import { defaultRaftOptions } from '../../../../src/engine/core/raft/index.ts';
import type { Disk } from '../../../../src/engine/log/files/disk.ts';
import { MemoryDisk } from '../../../../src/engine/log/files/memory-disk.ts';
import { newUuid } from '../../../../src/engine/platform/random.ts';
import { backgroundErrorsDuring } from '../../../tools/background-errors.ts';
import { isQuick } from '../../../tools/quick.ts';
import { isSameImage } from '../../core/metadata/same-image.ts';
import { FaultyDisk } from '../../log/files/faulty-disk.ts';
import { seededRandom } from '../../log/seeded-random.ts';
import { openStore, settled, TestClock } from './quorum-fixtures.ts';

function codeOf(error: unknown): string {
  return error instanceof TidemarkError ? error.code : String(error);
}

interface Beginning {
  readonly disks?: readonly Disk[];
  readonly directoryIds?: readonly string[];
  readonly snapshotIntervalEntries?: number;
  readonly mayLoseUrgent?: boolean;
}

interface Published {
  readonly offset: number;
  readonly records: number | undefined;
}

/** An election takes one to two timeouts, and may have to be repeated. */
const ELECTION_MS = 3 * defaultRaftOptions.electionTimeoutMs;

class TestController {
  readonly clock = new TestClock();
  readonly disks: readonly Disk[];
  readonly published: Published[] = [];
  readonly controller: Controller;
  readonly #directoryIds: readonly string[];
  readonly #mayLoseUrgent: boolean;
  isLinked = (): boolean => true;
  /** Called when something is committed. */
  listen: () => void = () => undefined;

  constructor(voters: number, beginning: Beginning = {}) {
    const { disks = [], directoryIds = [], snapshotIntervalEntries, mayLoseUrgent = false } = beginning;
    this.#mayLoseUrgent = mayLoseUrgent;
    const draw = seededRandom(3);
    this.disks = Array.from({ length: voters }, (_, n) => disks[n] ?? new MemoryDisk());
    this.#directoryIds = this.disks.map((_, n) => directoryIds[n] ?? newUuid());
    this.controller = new Controller({
      clock: this.clock,
      random: () => draw(1 << 20) / (1 << 20),
      bootstrap: { voters: this.#directoryIds.map((directoryId, n) => ({ id: n + 1, directoryId })) },
      isLinked: () => this.isLinked(),
      snapshotIntervalEntries,
      onFailure: (_voter, cause) => {
        throw cause;
      },
      context: {
        isAlive: () => true,
        isDraining: () => false,
        freeBytes: () => Number.POSITIVE_INFINITY,
        hasLog: () => true,
        logEnd: () => ({ leo: 0, lastEpoch: 0 }),
        newUuid,
        defaults: topicDefaults('os'),
      },
      onPublish: ({ offset }, _before, records) => {
        this.published.push({ offset, records: records?.length });
        this.listen();
      },
    });
  }

  get image(): MetadataImage {
    return this.controller.image;
  }

  get directoryIds(): readonly string[] {
    return this.#directoryIds;
  }

  async startVoter(id: number): Promise<void> {
    const member = { id, directoryId: this.#directoryIds[id - 1] };
    const store = await openStore(this.disks[id - 1], member, this.#mayLoseUrgent);
    this.controller.start({ member, store });
  }

  async start(): Promise<this> {
    for (let id = 1; id <= this.disks.length; id++) await this.startVoter(id);
    this.controller.quorum.elect();
    await this.clock.advance(2_000);
    return this;
  }

  async startCluster(brokers = 3): Promise<this> {
    await this.done(this.controller.submit({ type: 'create-cluster', clusterId: 'test' }));
    const registration = Array.from({ length: brokers }, (_, n) => ({
      broker: n + 1,
      directoryId: this.#directoryIds[n] ?? newUuid(),
      rack: null,
    }));
    await this.done(
      this.controller.submit({ type: 'start-cluster', brokers: registration, found: new Map() }),
    );
    return this;
  }

  /** Moves the clock until the promise is settled. */
  async done<T>(result: Promise<T>, limitMs = 60_000): Promise<T> {
    let isSettled = false;
    const settled = (): void => {
      isSettled = true;
    };
    result.then(settled, settled);
    for (let passedMs = 0; !isSettled && passedMs < limitMs; passedMs += 10) await this.clock.advance(10);
    return result;
  }

  createTopic(name: string, limitMs?: number): Promise<unknown> {
    return this.controller.submit({ type: 'create-topic', name, partitions: 2 }, limitMs);
  }
}

test('commands of one tick share an entry, and each gets its own response', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  const { offset } = test.image;
  const results = Promise.allSettled([
    test.createTopic('a'),
    test.createTopic('b'),
    test.createTopic('a'),
    test.createTopic('no/path'),
  ]);
  const [a, b, again, illegal] = await test.done(results);
  assert.is(test.image.offset, offset + 1);
  assert.is(a.status, 'fulfilled');
  assert.is(b.status, 'fulfilled');
  assert.is(codeOf((again as PromiseRejectedResult).reason), 'TOPIC_ALREADY_EXISTS');
  assert.is(codeOf((illegal as PromiseRejectedResult).reason), 'INVALID_TOPIC_EXCEPTION');
  assert.equal(
    test.image.topics().map(({ name }) => name),
    ['a', 'b'],
  );
  await test.controller.close();
});

test('the controller returns to the event loop between the entries of a backlog', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  const { offset } = test.image;
  const entriesAtYields: number[] = [];
  test.clock.yieldToEventLoop = () => {
    entriesAtYields.push(test.image.offset - offset);
    return settled();
  };
  await test.done(Promise.all(Array.from({ length: 1024 }, (_, n) => test.createTopic(`t${n}`))));
  assert.equal(entriesAtYields, [1, 2, 3]);
  await test.controller.close();
});

test('every entry is published once and in order, whichever voter leads', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  for (let n = 0; n < 5; n++) {
    await test.done(test.createTopic(`topic-${n}`));
    const leader = test.controller.quorum.leader?.voter.self.id as number;
    test.controller.quorum.kill(leader);
    await test.startVoter(leader);
  }
  assert.is(test.image.fields.topics.size, 5);
  const offsets = test.published.map(({ offset }) => offset);
  assert.equal(
    offsets,
    offsets.map((_, n) => 1 + n),
  );
  assert.ok(test.published.every(({ records }) => records !== undefined));
  await test.controller.close();
});

test('with two of three voters dead a change is rejected in time as retriable, and succeeds once one is back', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  test.controller.quorum.kill(1);
  test.controller.quorum.kill(2);
  const calledAtMs = test.clock.nowMs();
  const first = await test.done(
    test.createTopic('maybe', 1_000).catch((error) => error),
    5_000,
  );
  assert.ok(['NOT_CONTROLLER', 'REQUEST_TIMED_OUT'].includes(codeOf(first)));
  assert.ok(test.clock.nowMs() - calledAtMs <= 1_100);
  const second = await test.done(
    test.createTopic('never', 1_000).catch((error) => error),
    5_000,
  );
  assert.is(codeOf(second), 'NOT_CONTROLLER');
  assert.ok((second as { retriable: boolean }).retriable);
  await test.startVoter(2);
  await test.done(test.createTopic('back'), ELECTION_MS);
  assert.ok(test.image.topic('back') !== undefined);
  assert.is(test.image.topic('never'), undefined);
  await test.controller.close();
});

test('the next decision includes a change whose outcome was unknown', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  test.isLinked = () => false;
  const unknown = await test.done(
    test.createTopic('a', 50).catch((error) => error),
    5_000,
  );
  assert.is(codeOf(unknown), 'REQUEST_TIMED_OUT');
  test.isLinked = () => true;
  const again = await test.done(test.createTopic('a').catch((error) => error));
  assert.ok(test.image.topic('a') !== undefined);
  // Either the first change was made and this one rejected because of it, or this one was made.
  if (again instanceof Error) assert.is(codeOf(again), 'TOPIC_ALREADY_EXISTS');
  await test.controller.close();
});

test('a change that times out while it waits is not made, and others go on waiting', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  test.controller.quorum.kill(1);
  test.controller.quorum.kill(2);
  await test.clock.advance(1_000);
  const beganMs = test.clock.nowMs();
  const patient = test.createTopic('patient', 30_000);
  await test.clock.advance(5);
  const hasty = await test.done(test.createTopic('hasty', 1_000).catch((error) => error));
  assert.is(codeOf(hasty), 'NOT_CONTROLLER');
  const tookMs = test.clock.nowMs() - beganMs;
  assert.ok(tookMs >= 1_000 && tookMs <= 1_050, `${tookMs} ms`);
  await test.startVoter(1);
  await test.done(patient);
  assert.is(test.image.topic('hasty'), undefined);
  assert.ok(test.image.topic('patient') !== undefined);
  await test.controller.close();
});

test('two changes of one entry have separate time limits', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  test.isLinked = () => false;
  const beganMs = test.clock.nowMs();
  const patient = test.createTopic('patient', 30_000);
  const hasty = await test.done(test.createTopic('hasty', 50).catch((error) => error));
  assert.is(codeOf(hasty), 'REQUEST_TIMED_OUT');
  assert.ok(test.clock.nowMs() - beganMs <= 60);
  test.isLinked = () => true;
  await test.done(patient);
  // It was in the same entry, which is committed although its caller has stopped waiting.
  assert.ok(test.image.topic('hasty') !== undefined);
  await test.controller.close();
});

test('after an unknown outcome, only commands before the first change get a response', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  const leader = test.controller.quorum.leader?.voter.self.id as number;
  test.isLinked = () => false;
  const results = Promise.allSettled([
    test.createTopic('no/path'),
    test.createTopic('a'),
    test.createTopic('a'),
    test.createTopic('no/path'),
  ]);
  await test.clock.advance(100);
  test.controller.quorum.kill(leader);
  const codes = (await test.done(results)).map((each) => codeOf((each as PromiseRejectedResult).reason));
  assert.equal(codes, [
    'INVALID_TOPIC_EXCEPTION',
    'REQUEST_TIMED_OUT',
    'REQUEST_TIMED_OUT',
    'REQUEST_TIMED_OUT',
  ]);
  test.isLinked = () => true;
  await test.done(test.createTopic('b'));
  assert.is(test.image.topic('a'), undefined, 'no other voter had the entry');
  await test.controller.close();
});

test('a change that is committed after its timeout does not disturb the next one', async () => {
  const disk = new FaultyDisk();
  const test = await (
    await new TestController(1, { disks: [disk], snapshotIntervalEntries: 5 }).start()
  ).startCluster();
  const voter = test.controller.quorum.voter(1);
  for (let n = 0; (voter?.applied ?? 0) - (voter?.node.snapshotIndex ?? 0) < 4; n++)
    await test.done(test.createTopic(`topic-${n}`));
  // The entry that causes the snapshot, and the snapshot itself, for which the next proposal waits.
  const last = test.createTopic('last');
  let isMade = false;
  last.then(() => {
    isMade = true;
  });
  disk.holdSyncs();
  for (let iteration = 0; !isMade && iteration < 100; iteration++) {
    await settled();
    disk.releaseSyncs(1);
  }
  await settled();
  assert.is(disk.heldSyncs, 1, 'the snapshot is on its way');
  const first = await test.done(test.createTopic('a', 50).catch((error) => error));
  assert.is(codeOf(first), 'REQUEST_TIMED_OUT');
  const second = test.createTopic('a').catch((error) => error);
  await test.clock.advance(100);
  disk.releaseSyncs();
  assert.is(codeOf(await test.done(second)), 'TOPIC_ALREADY_EXISTS');
  await test.controller.close();
});

for (const mayLoseUrgent of [true, false])
  test(`a failed broker is replaced ${mayLoseUrgent ? 'before' : 'once'} the change is on the device`, async () => {
    const disks = [1, 2, 3].map((seed) => new FaultyDisk({ seed }));
    const test = await (await new TestController(3, { disks, mayLoseUrgent }).start()).startCluster();
    for (const disk of disks) disk.holdSyncs();
    const { epoch } = test.image.broker(1) as BrokerRegistration;
    const fenced = test.controller.submit({ type: 'fence-broker', broker: 1, epoch });
    await test.clock.advance(100);
    assert.is(test.image.broker(1)?.state, mayLoseUrgent ? 'fenced' : 'active');
    const made = test.controller.submit({ type: 'create-topic', name: 'a', assignments: [[2, 3]] });
    await test.clock.advance(100);
    assert.is(test.image.topic('a'), undefined);
    for (const disk of disks) disk.releaseSyncs();
    await test.done(Promise.all([fenced, made]));
    assert.is(test.image.broker(1)?.state, 'fenced');
    assert.ok(test.image.topic('a') !== undefined);
    await test.controller.close();
  });

test('while the leader rejects entries, a change is retried after pauses', async () => {
  const disks = [1, 2, 3].map((seed) => new FaultyDisk({ seed, syncIterations: 2 }));
  const test = await (await new TestController(3, { disks }).start()).startCluster();
  const leader = test.controller.quorum.leader?.voter as Voter;
  const other = [1, 2, 3].find((id) => id !== leader.self.id) as number;
  let proposals = 0;
  const propose = leader.propose.bind(leader);
  leader.propose = (data, after) => {
    proposals += 1;
    if (proposals > 1_000) throw new Error('it spins');
    return propose(data, after);
  };
  const moved = leader.transfer(other);
  const made = test.createTopic('a', 5_000);
  await test.done(Promise.all([moved, made]));
  assert.ok(proposals < 10, `${proposals} proposals`);
  assert.ok(test.image.topic('a') !== undefined);
  await test.controller.close();
});

test('a malformed command is rejected alone, and the others of its entry succeed', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  const mangled: unknown[] = [
    { type: 'delete-topic' },
    { type: 'create-topic', name: 'x', assignments: [[null]] },
    { type: 'no-such-command' },
    null,
  ];
  for (const [n, command] of mangled.entries()) {
    const results = Promise.allSettled([
      test.createTopic(`before-${n}`),
      test.controller.submit(command as Command),
      test.createTopic(`after-${n}`),
    ]);
    const [before, rejected, after] = await test.done(results);
    assert.equal([before.status, after.status], ['fulfilled', 'fulfilled']);
    assert.instance((rejected as PromiseRejectedResult).reason, TidemarkError);
  }
  await test.controller.close();
});

test('an error of a subscriber is reported, and ends no voter', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  const errors = await backgroundErrorsDuring(async () => {
    test.listen = () => {
      throw new Error('the listener fails');
    };
    await test.done(test.createTopic('a'));
    test.listen = () => undefined;
    await test.done(test.createTopic('b'));
  });
  assert.equal(errors, ['the listener fails']);
  assert.is(test.controller.quorum.members.length, 3);
  await test.controller.close();
});

test('close waits for the entry in progress, but only for a limited time', async () => {
  const test = await (await new TestController(3).start()).startCluster();
  const made = test.createTopic('a');
  await settled();
  const closed = test.controller.close();
  await test.done(closed);
  await made;
  const isolated = await (await new TestController(3).start()).startCluster();
  isolated.isLinked = () => false;
  const stuck = isolated.createTopic('a').catch((error) => error);
  await isolated.clock.advance(10);
  const waiting = isolated.createTopic('b').catch((error) => error);
  await isolated.done(isolated.controller.close(), 5_000);
  assert.is(codeOf(await stuck), 'REQUEST_TIMED_OUT');
  assert.is(codeOf(await waiting), 'CLOSED');
});

test('thousands of topics are restored from a snapshot and the rest of the log', async () => {
  const topics = isQuick ? 1_000 : 10_000;
  const test = await new TestController(3, { snapshotIntervalEntries: topics }).start();
  await test.startCluster();
  for (let n = 0; n < topics; n += 250) {
    const some = Array.from({ length: 250 }, (_, k) => test.createTopic(`topic-${n + k}`));
    await test.done(Promise.all(some));
  }
  const before = test.image;
  await test.controller.close();
  const again = await new TestController(3, test).start();
  await again.done(again.createTopic('topic-0').catch(() => undefined));
  assert.is(again.image.fields.topics.size, topics);
  assert.equal(again.image.topic('topic-77'), before.topic('topic-77'));
  const { offset, term } = again.image;
  assert.ok(offset >= before.offset && term >= before.term);
  assert.is(again.image.fields.nextPartition, before.fields.nextPartition);
  for (const { machine } of [again.controller.quorum.leader].filter((each) => each !== undefined))
    assert.ok(isSameImage(machine.image, again.image));
  await again.controller.close();
});

test('after close every command is rejected, including one that waits for a leader', async () => {
  const test = new TestController(3);
  const waiting = test.createTopic('a').catch((error) => error);
  const closed = test.controller.close();
  assert.is(codeOf(await test.done(waiting)), 'CLOSED');
  await closed;
  assert.is(codeOf(await test.createTopic('b').catch((error) => error)), 'CLOSED');
});

test.run();
