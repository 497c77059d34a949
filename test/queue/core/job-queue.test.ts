// The jobs of a partition against a model that knows each job by itself.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { type JobChange, type JobMove, JobQueue } from '../../../src/queue/core/job-queue.ts';
import type { Holder, JobState } from '../../../src/queue/core/job-spans.ts';
import { Dice } from '../../sim/dice.ts';

interface ModelJob {
  readonly id: number;
  readonly priority: number;
  readonly key: number | undefined;
  state: JobState;
  attempts: number;
  untilMs: number;
  worker: string;
  isSuspect: boolean;
}

const SEEDS = 60;
const STEPS = 400;
const LEASE_MS = 50;

/** Applies each change to the queue and to the model, and keeps it for a second queue. */
class Simulation {
  readonly queue = new JobQueue();
  readonly jobs = new Map<number, ModelJob>();
  readonly log: ((queue: JobQueue) => void)[] = [];
  readonly #dice: Dice;
  readonly #keys = new Map<number, number | undefined>();
  readonly #isOrdered: boolean;
  #end = 0;
  #nowMs = 1;

  constructor(seed: number) {
    this.#dice = new Dice(seed);
    this.#isOrdered = this.#dice.percent(50);
    if (this.#isOrdered) this.queue.orderByKey(this.#keyOf);
  }

  step(): void {
    const act = this.#dice.below(10);
    if (act < 3) this.#append();
    else if (act < 6) this.#take();
    else if (act < 9) this.#settle();
    else if (this.#dice.percent(70)) this.#advance();
    else this.#move();
  }

  check(): void {
    const counts = { waiting: 0, delayed: 0, running: 0, dead: 0 };
    for (const { state } of this.jobs.values()) counts[state]++;
    assert.equal(this.queue.counts, counts);
    assert.is(this.queue.oldest?.from, this.#offsets()[0]);
    const { sent, sinceMs } = this.queue.longestWaiting();
    const waiting = [...this.jobs.values()].filter(({ state }) => state === 'waiting');
    const others = waiting.filter(({ untilMs }) => untilMs > 0).map(({ untilMs }) => untilMs);
    assert.is(sinceMs, Math.min(Number.POSITIVE_INFINITY, ...others));
    const ids = waiting.filter(({ untilMs }) => untilMs === 0).map(({ id }) => id);
    assert.is(sent === undefined ? -1 : sent.from + sent.idShift, ids.length === 0 ? -1 : Math.min(...ids));
    const dueMs = [...this.jobs.values()].filter(({ state }) => state === 'delayed' || state === 'running');
    assert.is(this.queue.dueMs, Math.min(Number.POSITIVE_INFINITY, ...dueMs.map(({ untilMs }) => untilMs)));
  }

  checkIds(): void {
    const places = new Map(Array.from(this.jobs, ([offset, { id, state }]) => [id, { offset, state }]));
    for (let id = 0; id <= this.#end; id++) assert.equal(this.queue.find(id), places.get(id), `id ${id}`);
  }

  readonly #keyOf = (offset: number): number | undefined => this.#keys.get(offset);

  #offsets(): number[] {
    return [...this.jobs.keys()].sort((one, other) => one - other);
  }

  #record(change: (queue: JobQueue) => void): void {
    change(this.queue);
    this.log.push(change);
  }

  #append(): void {
    // Control batches leave gaps.
    const from = this.#end + this.#dice.below(2);
    const to = from + 1 + this.#dice.below(10);
    const priority = this.#dice.percent(20) ? this.#dice.below(10) : 0;
    const untilMs = this.#dice.percent(20) ? this.#nowMs + 1 + this.#dice.below(100) : 0;
    this.#end = to;
    this.#record((queue) => queue.append(from, to, priority, untilMs));
    for (let offset = from; offset < to; offset++) {
      const key = this.#dice.percent(70) ? this.#dice.below(4) : undefined;
      this.#keys.set(offset, key);
      const state = untilMs === 0 ? 'waiting' : 'delayed';
      this.jobs.set(offset, {
        id: offset,
        priority,
        key,
        state,
        attempts: 0,
        untilMs,
        worker: '',
        isSuspect: false,
      });
    }
  }

  /** Of two jobs with a key, the first one that is looked at may come before a more urgent one. */
  #checkNext(from: number): void {
    const jobs = [...this.jobs.values()];
    const isSuspectRunning = jobs.some(({ state, isSuspect }) => state === 'running' && isSuspect);
    const waiting = [...this.jobs].filter(
      ([, { state, isSuspect }]) => state === 'waiting' && !(isSuspect && isSuspectRunning),
    );
    if (!this.#isOrdered) {
      const [best] = waiting.sort(([, one], [, other]) => other.priority - one.priority || one.id - other.id);
      assert.is(from, best?.[0] ?? -1, 'another job comes first');
      return;
    }
    const rivals = ({ key, id }: ModelJob): ModelJob[] =>
      key === undefined
        ? []
        : jobs.filter((each) => each.key === key && each.id !== id && each.state !== 'dead');
    if (from === -1) {
      const isBlocked = ({ state, attempts }: ModelJob): boolean => state !== 'waiting' || attempts > 0;
      const isFree = ([, job]: [number, ModelJob]): boolean => !rivals(job).some(isBlocked);
      assert.not(waiting.some(isFree), 'there is a job that may run');
    } else {
      const next = this.jobs.get(from) as ModelJob;
      assert.not(
        rivals(next).some(({ state }) => state === 'running'),
        'another job has the key',
      );
      assert.not(next.isSuspect && isSuspectRunning, 'another suspect is running');
    }
  }

  #take(): void {
    const holder = { worker: `w${this.#dice.below(3)}`, host: '', leaseMs: LEASE_MS };
    for (let left = 1 + this.#dice.below(5); left > 0; left--) {
      let from = -1;
      for (let span = this.queue.next; span !== undefined && from === -1; span = this.queue.next)
        if (this.queue.admit(span, span.from + 1, this.#keyOf) > span.from) from = span.from;
      this.#checkNext(from);
      const job = this.jobs.get(from);
      if (job === undefined) return;
      this.#change(
        from,
        from + 1,
        { state: 'running', attempts: job.attempts + 1, untilMs: this.#nowMs + LEASE_MS },
        holder,
      );
    }
  }

  #settle(): void {
    const offsets = this.#offsets();
    if (offsets.length === 0) return;
    const from = this.#dice.pick(offsets);
    const to = from + 1 + this.#dice.below(4);
    const { attempts, worker } = this.jobs.get(from) as ModelJob;
    const range = Array.from({ length: to - from }, (_, n) => this.jobs.get(from + n));
    const isHeld = range.every((job) => job?.attempts === attempts && job.worker === worker);
    assert.is(this.queue.isHeld(from, to, worker, attempts), isHeld);
    assert.not(this.queue.isHeld(from, to, worker, attempts + 1));
    assert.not(this.queue.isHeld(from, to, 'nobody', attempts));
    if (!isHeld) return;
    const state = this.#dice.pick(['done', 'done', 'waiting', 'delayed', 'dead'] as const);
    const untilMs = this.#nowMs + (state === 'delayed' ? 1 + this.#dice.below(100) : 0);
    this.#change(from, to, { state, attempts, untilMs });
  }

  #change(from: number, to: number, change: Omit<JobChange, 'from' | 'to'>, holder?: Holder): void {
    this.#record((queue) => queue.change({ from, to, ...change }, holder));
    const { state, attempts, untilMs } = change;
    for (let offset = from; offset < to; offset++) {
      const job = this.jobs.get(offset);
      if (job === undefined) continue;
      if (state === 'done') this.jobs.delete(offset);
      else {
        const isSuspect = state === 'running' && job.isSuspect;
        Object.assign(job, { state, attempts, untilMs, worker: holder?.worker ?? '', isSuspect });
      }
    }
  }

  #advance(): void {
    this.#nowMs += this.#dice.below(60);
    this.queue.tick(this.#nowMs);
    // The second queue learns of ended leases from the clock too.
    const nowMs = this.#nowMs;
    this.log.push((queue) => queue.tick(nowMs));
    for (const job of this.jobs.values()) {
      if ((job.state === 'running' || job.state === 'delayed') && job.untilMs <= nowMs)
        Object.assign(job, {
          state: 'waiting',
          worker: '',
          isSuspect: job.state === 'running' ? job.attempts >= 2 : job.isSuspect,
        });
    }
  }

  #move(): void {
    const from = this.#offsets()[0];
    const job = this.jobs.get(from);
    if (job === undefined || job.state === 'running') return;
    const { state, attempts, untilMs, id, priority } = job;
    const copy = this.#end++;
    const move: JobMove = { from, state, attempts, untilMs, copy, id, priority, maxAttempts: 0 };
    this.#keys.set(copy, job.key);
    this.#record((queue) => queue.move(move));
    this.jobs.delete(from);
    this.jobs.set(copy, { ...job, isSuspect: false });
  }
}

test('a queue hands out the jobs that the rules name, whatever happened to them', () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const simulation = new Simulation(seed);
    for (let step = 0; step < STEPS; step++) {
      simulation.step();
      simulation.check();
    }
    simulation.checkIds();
  }
});

test('the same changes give another queue the same jobs', () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const simulation = new Simulation(seed);
    for (let step = 0; step < STEPS; step++) simulation.step();
    const other = new JobQueue();
    for (const change of simulation.log) change(other);
    assert.equal(stateOf(other), stateOf(simulation.queue), `seed ${seed}`);
  }
});

function stateOf(queue: JobQueue): unknown[] {
  const found: unknown[] = [];
  for (let span = queue.since(0); span !== undefined; span = queue.since(span.to)) {
    const { from, to, state, attempts, untilMs, priority, idShift, holder } = span;
    for (let offset = from; offset < to; offset++)
      found.push({
        offset,
        state,
        attempts,
        untilMs,
        priority,
        id: offset + idShift,
        worker: holder?.worker,
      });
  }
  return found;
}

test('the jobs of a key keep their order when one of them moves to the end of the log', () => {
  const queue = new JobQueue();
  const holder = { worker: 'w', host: '', leaseMs: LEASE_MS };
  const running = { state: 'running', attempts: 1, untilMs: LEASE_MS } as const;
  const keyOf = (): number => 1;
  const take = (): number | undefined => {
    for (let span = queue.next; span !== undefined; span = queue.next) {
      const { from, idShift } = span;
      if (queue.admit(span, from + 1, keyOf) === from) continue;
      queue.change({ from, to: from + 1, ...running }, holder);
      return from + idShift;
    }
    return undefined;
  };
  queue.orderByKey(keyOf);
  queue.append(0, 3);
  assert.equal([take(), take()], [0, undefined]);
  queue.move({
    from: 1,
    state: 'waiting',
    attempts: 0,
    untilMs: 0,
    copy: 3,
    id: 1,
    priority: 0,
    maxAttempts: 0,
  });
  assert.is(take(), undefined);
  queue.change({ from: 0, to: 1, state: 'done', attempts: 1, untilMs: 0 });
  assert.is(take(), 1);
});

test('a worker can hold a job again after the lease of its last attempt has expired', () => {
  const queue = new JobQueue();
  queue.append(0, 1);
  const holder = { worker: 'w', host: '', leaseMs: LEASE_MS };
  queue.change({ from: 0, to: 1, state: 'running', attempts: 1, untilMs: LEASE_MS }, holder);
  queue.tick(LEASE_MS);
  queue.change({ from: 0, to: 1, state: 'dead', attempts: 1, untilMs: 0 });
  assert.is(queue.holdAgain(0, 1, 'w', 1, LEASE_MS), true);
  assert.is(queue.counts.running, 1);
});

test('a million waiting jobs are one span', () => {
  const queue = new JobQueue();
  for (let offset = 0; offset < 1_000_000; offset += 1_000) queue.append(offset, offset + 1_000);
  assert.equal([queue.next?.from, queue.next?.to], [0, 1_000_000]);
  assert.is(queue.counts.waiting, 1_000_000);
});

test.run();
