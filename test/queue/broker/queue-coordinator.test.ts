// Workers at real brokers, which run an iteration when the test says so. Time is the test's too.

import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { errorCode } from '../../../src/engine/common/errors.ts';
import { CODECS } from '../../../src/engine/log/batch/record-batch.ts';
import { JobOutcome, JobState, receiveJobs, settleJobs } from '../../../src/queue/protocol/queues.ts';
import { leadAnew, type SentJob, type Stage, TestWorker, values, withQueue } from './queue-fixtures.ts';

/** Sends 60 jobs: more bytes than a broker reads at once. */
async function sendLarge({ brokers }: Stage): Promise<void> {
  for (let sent = 0; sent < 60; sent++) {
    brokers.append(0, 1, 50_000);
    await brokers.settle();
  }
}

test('each job goes to one worker, and the next worker gets the next jobs', () =>
  withQueue(async (stage) => {
    await stage.send(['a', 'b', 'c', 'd', 'e']);
    const [one, other] = [stage.worker(), stage.worker()];
    assert.equal(values(await one.receive({ maxJobs: 2 })), ['a', 'b']);
    assert.equal(values(await other.receive({ maxJobs: 2 })), ['c', 'd']);
    assert.equal(values(await one.receive()), ['e']);
    assert.equal(await other.receive(), []);
  }));

test('only the worker that holds a job can settle it, once, and at its attempt', () =>
  withQueue(async (stage) => {
    await stage.send(['a']);
    const [one, other] = [stage.worker(), stage.worker()];
    const [job] = await one.receive();
    assert.equal(await other.settle([job], 'DONE'), [121]);
    assert.equal(await one.settle([{ ...job, attempt: 2 }], 'DONE'), [121]);
    assert.equal(await one.settle([job], 'DONE'), [0]);
    assert.equal(await one.settle([job], 'DONE'), [121]);
  }));

test('when a lease ends, the job goes to the next worker, and the late settlement is rejected', () =>
  withQueue(async (stage) => {
    await stage.send(['a', 'b']);
    const [one, other] = [stage.worker(), stage.worker()];
    const [late, extended] = await one.receive({ leaseMs: 1_000 });
    assert.equal(await one.settle([extended], 'EXTEND', 5_000), [0]);
    stage.clock.advance(1_000);
    const jobs = await other.receive();
    assert.equal(
      jobs.map(({ value, attempt }) => [value, attempt]),
      [['a', 2]],
    );
    assert.equal(await one.settle([late, extended], 'DONE'), [121, 0]);
  }));

test('a worker that was blocked settles its job after the end of the lease, unless another worker has taken it', () =>
  withQueue(async (stage) => {
    await stage.send(['a', 'b', 'c']);
    const [blocked, other] = [stage.worker(), stage.worker()];
    const [a, b, c] = await blocked.receive({ leaseMs: 1_000 });
    stage.clock.advance(5_000);
    assert.equal(await other.settle([a], 'DONE'), [121]);
    assert.equal(await blocked.settle([a, b], 'DONE'), [0, 0]);
    assert.equal(await blocked.settle([a], 'DONE'), [121]);
    assert.equal(await blocked.settle([c], 'EXTEND', 10_000), [0]);
    stage.clock.advance(9_000);
    assert.equal(await other.receive(), []);
    stage.clock.advance(1_000);
    assert.equal(values(await other.receive()), ['c']);
    assert.equal(await blocked.settle([c], 'DONE'), [121]);
  }));

test('a worker that was blocked settles its job after its last attempt too, unless the dead letter has been decided', () =>
  withQueue(async (stage) => {
    await stage.send(['done', 'extended', 'rejected', 'resent']);
    const [blocked, other] = [stage.worker(), stage.worker()];
    const [done, extended, rejected, resent] = await blocked.receive({ leaseMs: 1_000 });
    assert.equal(await blocked.settle([rejected], 'REJECT'), [0]);
    stage.clock.advance(1_000);
    assert.equal(await other.receive({ maxAttempts: 1 }), []);
    assert.is((await other.list(JobState.DEAD)).dead, 4);
    assert.equal(await new TestWorker('', other.ask).settle([resent], 'RETRY'), [0]);
    leadAnew(stage);
    assert.equal(await other.settle([done], 'DONE'), [121]);
    assert.equal(await blocked.settle([done, extended], 'EXTEND', 5_000), [0, 0]);
    assert.equal(await blocked.settle([rejected, resent], 'EXTEND', 5_000), [121, 121]);
    leadAnew(stage);
    assert.equal(await blocked.settle([done], 'DONE'), [0]);
    const { dead, running, waiting } = await other.list(JobState.RUNNING);
    assert.equal([dead, running, waiting], [1, 1, 1]);
  }));

test('jobs of the last minute are counted, and the oldest waits since it could begin', () =>
  withQueue(async (stage) => {
    await stage.send([
      { value: 'delayed', delayMs: 30_000 },
      'done',
      'failed',
      'rejected',
      'released',
      'kept',
    ]);
    const worker = stage.worker();
    const [done, failed, rejected, released, kept] = await worker.receive({ leaseMs: 100_000 });
    assert.is((await worker.list(JobState.WAITING, 0)).oldestWaitingMs, 0);
    await worker.settle([done], 'DONE');
    stage.clock.advance(20_000);
    await worker.settle([failed], 'RETRY', 100_000);
    await worker.settle([rejected], 'REJECT');
    await worker.settle([released], 'RELEASE');
    await worker.settle([kept], 'EXTEND', 100_000);
    const activity = async (): Promise<number[]> => {
      const found = await worker.list(JobState.WAITING, 0);
      return [found.donePerMinute, found.failedPerMinute, found.oldestWaitingMs];
    };
    stage.clock.advance(15_000);
    assert.equal(await activity(), [1, 2, 15_000]);
    assert.equal(values(await worker.receive({ maxJobs: 1 })), ['delayed']);
    assert.equal(values(await worker.receive({ maxJobs: 1 })), ['released']);
    await stage.send(['new', 'newer']);
    stage.clock.advance(26_000);
    assert.equal(await activity(), [0, 2, 26_000]);
    stage.clock.advance(20_000);
    assert.equal((await activity()).slice(0, 2), [0, 0]);
  }));

test('the jobs of a worker whose thread has ended go to others at once', () =>
  withQueue(async (stage) => {
    const [one, other] = [stage.worker(), stage.worker()];
    await stage.send(['a']);
    assert.equal(values(await one.receive()), ['a']);
    stage.brokers.get(1).detach(1);
    assert.equal(values(await other.receive()), ['a']);
  }));

test('only a worker that has left a request to show that it is there can lose its jobs with a connection', () =>
  withQueue(async (stage) => {
    await stage.send(['a']);
    const [worker, receiving, staying, other] = ['w', 'w', 'w', 'other'].map((name) => stage.worker(name));
    assert.equal(values(await worker.receive({ leaseMs: 60_000 })), ['a']);
    const cut = async (client: number): Promise<void> => {
      await stage.brokers.settle();
      stage.brokers.get(1).detach(client);
      stage.clock.advance(6_000);
      await stage.brokers.settle();
    };
    void receiving.receive({ maxWaitMs: 60_000 }).catch(() => undefined);
    await cut(3);
    assert.equal(await other.receive(), []);
    void staying.receive({ partitions: [], maxWaitMs: 60_000 }).catch(() => undefined);
    await cut(4);
    assert.equal(values(await other.receive()), ['a']);
  }));

test('a delayed job waits for its time, and then comes first', () =>
  withQueue(async (stage) => {
    await stage.send([{ value: 'late', delayMs: 5_000 }, 'now']);
    const worker = stage.worker();
    assert.equal(values(await worker.receive()), ['now']);
    stage.clock.advance(4_999);
    assert.equal(await worker.receive(), []);
    stage.clock.advance(1);
    await stage.send(['new']);
    assert.equal(values(await worker.receive()), ['late', 'new']);
  }));

test('a worker that waits gets a delayed job, also if another request detects first that it is due', () =>
  withQueue(async (stage) => {
    const [one, other] = [stage.worker(), stage.worker()];
    await stage.send([{ value: 'late', delayMs: 5_000 }]);
    const waiting = one.receive({ maxWaitMs: 60_000 });
    assert.is((await other.list(JobState.WAITING)).delayed, 1);
    stage.clock.lag(5_000);
    assert.is((await other.list(JobState.WAITING)).waiting, 1);
    assert.equal(values(await waiting), ['late']);
  }));

test('a worker that wants no more jobs gets none, also through a request that waits', () =>
  withQueue(async (stage) => {
    const [one, other] = [stage.worker(), stage.worker()];
    const [ended, waiting] = [one, other].map((worker) => worker.receive({ maxWaitMs: 60_000 }));
    assert.equal(await other.list(JobState.WAITING).then((response) => response.waiting), 0);
    await stage.worker(one.name).receive({ maxJobs: 0 });
    assert.equal(await ended, []);
    await stage.send(['a']);
    assert.equal(values(await waiting), ['a']);
  }));

test('all workers together begin no more jobs in a period than the limit allows', () =>
  withQueue(async (stage) => {
    await stage.send(['a', 'b', 'c', 'd', 'e', 'f']);
    const [one, other] = [stage.worker(), stage.worker()];
    const limit = { limitJobs: 3, limitPerMs: 1_000 };
    assert.equal(values(await one.receive({ ...limit, maxJobs: 2 })), ['a', 'b']);
    assert.equal(values(await other.receive(limit)), ['c']);
    assert.equal(await one.receive(limit), []);
    const waiting = other.receive({ ...limit, maxWaitMs: 5_000 });
    await stage.brokers.settle();
    stage.clock.advance(1_000);
    assert.equal(values(await waiting), ['d', 'e', 'f']);
  }));

test('an urgent job passes all others, also those of other partitions', () =>
  withQueue(async (stage) => {
    stage.brokers.addPartition({ 'cleanup.policy': 'queue' });
    await stage.send(['a', { value: 'urgent', priority: 3 }, 'b']);
    await stage.send(['c', { value: 'most urgent', priority: 9 }], 1);
    const worker = stage.worker();
    const jobs = await worker.receive({ partitions: [0, 1], maxJobs: 2 });
    assert.equal(values(jobs), ['most urgent', 'c']);
    assert.equal(values(await worker.receive({ partitions: [0, 1] })), ['urgent', 'a', 'b']);
  }));

test('a failed job is tried again after its delay, or becomes a dead letter with its reason', () =>
  withQueue(async (stage) => {
    await stage.send(['a', 'b']);
    const worker = stage.worker();
    const [a, b] = await worker.receive();
    assert.equal(await worker.settle([a], 'RETRY', 1_000), [0]);
    assert.equal(await worker.settle([b], 'REJECT', 0, 'broken'), [0]);
    assert.equal(await worker.receive(), []);
    stage.clock.advance(1_000);
    const [again] = await worker.receive();
    assert.equal([again.value, again.attempt], ['a', 2]);
    const { dead, running, jobs } = await worker.list(JobState.DEAD);
    assert.equal([dead, running, jobs[0].reason, jobs[0].attempt], [1, 1, 'broken', 1]);
  }));

test('a dead letter can be sent again, and begins with its first attempt', () =>
  withQueue(async (stage) => {
    await stage.send(['a']);
    const worker = stage.worker();
    const [job] = await worker.receive();
    await worker.settle([job], 'REJECT');
    const administrator = stage.worker('');
    assert.equal(await administrator.settle([job], 'RETRY'), [0]);
    const [again] = await worker.receive();
    assert.equal([again.value, again.attempt], ['a', 1]);
  }));

test('a job that its workers never settle becomes a dead letter after the last attempt', () =>
  withQueue(async (stage) => {
    await stage.send(['a']);
    const worker = stage.worker();
    for (let attempt = 1; attempt <= 3; attempt++) {
      const [job] = await worker.receive({ maxAttempts: 3, leaseMs: 100 });
      assert.is(job.attempt, attempt);
      stage.clock.advance(100);
    }
    assert.equal(await worker.receive({ maxAttempts: 3 }), []);
    assert.is((await worker.list(JobState.DEAD)).dead, 1);
  }));

test('a job is tried as often as its sender wants, whatever its workers want', () =>
  withQueue(async (stage) => {
    await stage.send([{ value: 'once', attempts: 1 }, 'ordinary', { value: 'often', attempts: 3 }]);
    const worker = stage.worker();
    const receive = async (): Promise<string[]> => {
      const jobs = values(await worker.receive({ maxAttempts: 2, leaseMs: 100 }));
      stage.clock.advance(100);
      return jobs;
    };
    assert.equal(await receive(), ['once', 'ordinary', 'often']);
    leadAnew(stage);
    // The new leader gives the worker its leases again.
    assert.equal(await receive(), []);
    assert.equal(await receive(), ['ordinary', 'often']);
    assert.equal(await receive(), ['often']);
    assert.equal(await receive(), []);
    assert.is((await worker.list(JobState.DEAD)).dead, 3);
  }));

test('a job that is given back unbegun keeps its number of attempts', () =>
  withQueue(async (stage) => {
    await stage.send(['a']);
    const worker = stage.worker();
    await worker.settle(await worker.receive(), 'RELEASE');
    assert.is((await worker.receive())[0].attempt, 1);
  }));

test('the jobs of a key run one after the other, and others side by side', () =>
  withQueue(async (stage) => {
    const jobs = ['k1', 'k2', 'k1', '', 'k1', 'k2'].map((key, n) => ({
      value: `${key}:${n}`,
      key: key || undefined,
    }));
    await stage.send(jobs as SentJob[]);
    const [one, other] = [stage.worker(), stage.worker()];
    const first = await one.receive({ byKey: true });
    assert.equal(values(first), ['k1:0', 'k2:1', ':3']);
    assert.equal(await other.receive({ byKey: true }), []);
    await one.settle(first.slice(0, 1), 'RETRY', 1_000);
    assert.equal(await other.receive({ byKey: true }), []);
    await one.settle(first.slice(1, 2), 'DONE');
    assert.equal(values(await other.receive({ byKey: true })), ['k2:5']);
    stage.clock.advance(1_000);
    const [again] = await one.receive({ byKey: true });
    assert.is(again.value, 'k1:0');
    await one.settle([again], 'DONE');
    assert.equal(values(await other.receive({ byKey: true })), ['k1:2']);
  }));

test('a worker gets its jobs out of large batches, compressed ones too', () =>
  withQueue(async (stage) => {
    const all = Array.from({ length: 50 }, (_, n) => `${n}`.padEnd(30, '.'));
    await stage.send(all.slice(0, 25), 0, CODECS.lz4);
    await stage.send(all.slice(25));
    const worker = stage.worker();
    const found: string[] = [];
    for (
      let jobs = await worker.receive({ maxJobs: 7 });
      jobs.length > 0;
      jobs = await worker.receive({ maxJobs: 7 })
    )
      found.push(...values(jobs));
    assert.equal(found, all);
  }));

test('a response keeps to the bytes that the worker asks for, but has one job at least', () =>
  withQueue(async (stage) => {
    await stage.send(Array.from({ length: 10 }, (_, n) => `${n}`.padEnd(1_000, '.')));
    const worker = stage.worker();
    assert.is((await worker.receive({ maxBytes: 1 })).length, 1);
    assert.is((await worker.receive({ maxBytes: 3_500 })).length, 3);
    assert.is((await worker.receive()).length, 6);
  }));

test('an old job moves to the end of the log, so that the jobs around it free their space, and no others', () =>
  withQueue(
    async (stage) => {
      const [worker, administrator] = [stage.worker(), stage.worker('')];
      const sendMany = (name: string): Promise<void> =>
        stage.send(Array.from({ length: 15 }, (_, n) => `${name}${n}`.padEnd(1_000, '.')));
      const poll = async (): Promise<void> => {
        for (let polls = 0; polls < 5; polls++) {
          stage.clock.advance(200);
          await stage.brokers.settle();
        }
      };
      await stage.send([{ value: 'old', attempts: 2 }]);
      const [old] = await worker.receive();
      await worker.settle([old], 'RETRY', 3_600_000);
      for (const name of ['a', 'b', 'c']) {
        await sendMany(name);
        await worker.settle(await worker.receive(), 'DONE');
      }
      // These have not been examined yet.
      await sendMany('new');
      await poll();
      const { log } = stage.brokers.replica(1, 0);
      assert.ok(log.logStart > 15, `the log begins at ${log.logStart}`);
      assert.is(stage.brokers.replica(2, 0).log.logStart, log.logStart);
      assert.is((await worker.receive()).length, 15);
      const { jobs } = await administrator.list(JobState.DELAYED);
      assert.equal([jobs.length, jobs[0].firstId, jobs[0].attempt], [1, old.id, 1]);
      assert.ok(jobs[0].firstOffset > old.offset);
      const { state, jobs: found } = await administrator.find(old.id);
      assert.equal([state, found], [JobState.DELAYED, jobs]);
      stage.clock.advance(3_600_000);
      const [again] = await worker.receive({ maxJobs: 1 });
      assert.equal([again.value, again.id, again.attempt], ['old', old.id, 2]);
      stage.clock.advance(3_600_000);
      await worker.receive({ maxJobs: 1 });
      assert.is((await administrator.find(old.id)).state, JobState.DEAD, 'that was its last attempt');
    },
    { 'segment.bytes': 16_384, 'retention.ms': -1, 'retention.bytes': -1 },
  ));

test('jobs whose records a user deletes are gone', () =>
  withQueue(async (stage) => {
    await stage.send(['a', 'b']);
    const worker = stage.worker();
    assert.is((await worker.list(JobState.WAITING)).waiting, 2);
    const deleted = stage.brokers.get(1).deleteRecords(0, 1, 1_000);
    await stage.brokers.settle();
    stage.clock.advance(1_000);
    await deleted;
    assert.equal(values(await worker.receive()), ['b']);
  }));

test('a worker keeps its jobs when the leader is confirmed, also while the queue is loading', () =>
  withQueue(async (stage) => {
    await sendLarge(stage);
    await stage.send([{ value: 'urgent', priority: 9 }]);
    const worker = stage.worker();
    let jobs = await worker.receive({ maxJobs: 1 });
    while (jobs[0].value !== 'urgent') jobs = await worker.receive({ maxJobs: 1 });
    leadAnew(stage);
    const settled = worker.settle(jobs, 'DONE');
    stage.brokers.get(1).runOnce();
    leadAnew(stage);
    assert.equal(await settled, [0]);
  }));

test('all jobs are counted, also if more were sent than a broker reads at once', () =>
  withQueue(async (stage) => {
    const worker = stage.worker();
    assert.is((await worker.list(JobState.WAITING, 0)).waiting, 0);
    await sendLarge(stage);
    assert.is((await worker.list(JobState.WAITING, 0)).waiting, 60);
  }));

test('a client that has gone while the queue was loading takes no job', () =>
  withQueue(async (stage) => {
    await stage.send(['a']);
    const [gone, other] = [stage.worker(), stage.worker()];
    assert.is((await other.list(JobState.WAITING)).waiting, 1);
    leadAnew(stage);
    void gone.receive().catch(() => undefined);
    stage.brokers.get(1).runOnce();
    stage.brokers.get(1).detach(2);
    const [job] = await other.receive();
    assert.equal([job?.value, job?.attempt], ['a', 1]);
  }));

test('a queue that cannot be loaded for want of replicas sets no timers', () =>
  withQueue(async (stage) => {
    const { brokers, clock } = stage;
    await stage.send(['a']);
    const [one, other] = [stage.worker(), stage.worker()];
    await one.receive({ leaseMs: 1_000 });
    void other.receive({ maxWaitMs: 60_000 }).catch(() => undefined);
    await brokers.settle();
    brokers.append(0);
    leadAnew(stage);
    let timers = 0;
    const schedule = clock.schedule.bind(clock);
    clock.schedule = (delayMs, callback) => {
      timers++;
      return schedule(delayMs, callback);
    };
    for (let iterations = 0; iterations < 2_000; iterations++) {
      clock.advance(1);
      brokers.get(1).runOnce();
      await Promise.resolve();
    }
    assert.ok(timers < 100, `${timers} timers`);
  }));

test('invalid requests are rejected', () =>
  withQueue(async (stage) => {
    await stage.send(['a']);
    const { ask } = stage.worker();
    const codes: string[] = [];
    for (const request of [
      { worker: '' },
      { worker: 'w', leaseMs: 0 },
      { worker: 'w', maxJobs: -1 },
      { worker: 'w', topic: 'x' },
    ]) {
      const { partitions } = await ask(receiveJobs, { topic: 't', partitions: [0], ...request });
      codes.push(errorCode(partitions[0].errorCode));
    }
    assert.equal(codes, [...Array(3).fill('INVALID_ARGUMENT'), 'UNKNOWN_TOPIC_OR_PARTITION']);
    const settle = async (worker: string, outcome: number, lastOffset = 0): Promise<string> => {
      const jobs = [{ firstOffset: 0, lastOffset, attempt: 0, outcome, delayMs: 0, reason: null }];
      const { partitions } = await ask(settleJobs, {
        topic: 't',
        worker,
        partitions: [{ partition: 0, jobs }],
      });
      return errorCode(partitions[0].jobErrorCodes[0]);
    };
    assert.is(await settle('', 99), 'INVALID_ARGUMENT');
    assert.is(await settle('', JobOutcome.EXTEND), 'INVALID_RECORD_STATE');
    assert.is(await settle('', JobOutcome.RELEASE), 'INVALID_RECORD_STATE');
    assert.is(await settle('', JobOutcome.DONE, -1), 'INVALID_RECORD_STATE');
    assert.is(await settle('', JobOutcome.DONE), 'NONE');
  }));

test.run();
