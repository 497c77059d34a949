// The model of one job id, and a linearizability check: all that the processes have seen of an id must fit one
// order of steps, in which each step lies within its interval and is allowed by the model.
import type { Change, Period, QueueName, Seen } from './history.ts';
import { type Call, type EntryOf, groupBy, NEVER, type Run, type Send, type Timeline } from './timeline.ts';

const DEFAULT_MAX_STALLS = 4;
/** Each call without a response doubles the search. Beyond this size, the rest of an id's steps stay unchecked. */
const MAX_POSSIBILITIES = 20_000;
/** The other queues forget jobs, which the model does not. */
const MODELLED: readonly QueueName[] = ['jobs', 'ordered', 'turns', 'rated'];

export const MODEL_CHECKS = [
  '1 no job is lost',
  '2 reads show the state',
  '2 changes fit the state',
  '2 a job ends once',
  '4 only failures cost attempts',
  '4 only dead workers stall',
  '4 a job that kills fails',
  '6 an id is taken',
  '9 outcomes are stored',
] as const;
type Check = (typeof MODEL_CHECKS)[number];

interface Job {
  /** 'queued' stands for waiting and delayed. */
  readonly state: 'absent' | 'queued' | 'running' | 'completed' | 'failed' | 'cancelled';
  readonly token?: string;
  /** The job that runs once more after this one. */
  readonly successor?: string;
  readonly isDelayed?: boolean;
  readonly hasStarted?: boolean;
  /** The run that has the lease, or may take it up again after a stall. Undefined if no handler has got the job. */
  readonly run?: string;
  readonly failures: number;
  readonly stalls: number;
  readonly progress?: string;
  readonly result?: string;
  readonly errors: readonly string[];
  readonly finished?: Period;
  /** How many events the id has had. */
  readonly events: number;
}

/** A step whose period never ends need not happen. */
interface Step extends Period {
  readonly check: Check;
  readonly seen: object;
  /** Returns what the job can be afterwards. That is nothing if the model does not allow the step. */
  apply(job: Job, nowMs: number): Job[];
}

const ABSENT: Job = { state: 'absent', failures: 0, stalls: 0, errors: [], events: 0 };
const isOpen = ({ state }: Job): boolean => state === 'queued' || state === 'running';
const only = (isAllowed: boolean, job: Job): Job[] => (isAllowed ? [job] : []);

function created(token: string, { events }: Job, isDelayed = false): Job {
  return { ...ABSENT, state: 'queued', token, isDelayed, events };
}

function finished(job: Job, state: Job['state'], { fromMs, toMs }: Period): Job {
  if (job.successor !== undefined) return created(job.successor, job);
  return { ...job, state, run: undefined, finished: { fromMs, toMs } };
}

/** The steps of one id. */
class Model {
  readonly steps: Step[] = [];
  readonly #timeline: Timeline;
  readonly #events: readonly EntryOf<'event'>[];
  readonly #runs: ReadonlyMap<string | undefined, Run>;

  constructor(timeline: Timeline, runs: readonly Run[], events: readonly EntryOf<'event'>[]) {
    this.#timeline = timeline;
    this.#events = events;
    this.#runs = new Map(runs.map((run) => [run.run, run]));
    for (const run of runs) this.#start(run);
    for (const [index, event] of events.entries()) this.#event(event, index);
  }

  /** Returns what a job can become without any process seeing it. */
  unseen(job: Job, nowMs: number): Job[] {
    if (job.state === 'queued') {
      // A response with the job may be lost, and a worker that has stalled may take its lease up again.
      const running = { ...job, state: 'running', hasStarted: true } as const;
      return [running, { ...running, run: undefined }];
    }
    const run = this.#runs.get(job.run);
    const isReleased =
      run === undefined ||
      (run.end === 'postponed' && run.toMs <= nowMs) ||
      this.#timeline.isClosing(run.process, nowMs);
    if (job.state !== 'running' || !isReleased) return [];
    // If no handler has got the job, its start can be undone. Its successor then replaces it at once.
    const replaced = run === undefined && job.successor !== undefined ? [created(job.successor, job)] : [];
    return [{ ...job, state: 'queued', run: undefined }, ...replaced];
  }

  send(send: Send): void {
    const { value, ifExists, delayMs = 0 } = send;
    const outcomesOf = (job: Job): Job[] => {
      const added = created(value.token, job, delayMs > 0);
      if (isOpen(job) && ifExists !== 'replace') return [job];
      if (isOpen(job) && job.hasStarted) return [{ ...job, successor: value.token }];
      if (job.finished === undefined || ifExists === 'replace') return [added];
      const { uniqueForMs = 0 } = this.#sendOf(job);
      const mayBeFree = this.#timeline.elapsedMs(job.finished.fromMs, send.toMs).max >= uniqueForMs;
      const mayBeTaken = this.#timeline.elapsedMs(job.finished.toMs, send.fromMs).min < uniqueForMs;
      return [...only(mayBeFree, added), ...only(mayBeTaken && uniqueForMs > 0, job)];
    };
    const tellsOutcome = ifExists === 'reject' && send.toMs < NEVER;
    this.#add('6 an id is taken', send, send, (job) =>
      outcomesOf(job).filter((after) => !tellsOutcome || (after === job) === send.isRejected),
    );
  }

  change(call: Call<Change>): void {
    const response = call.error ?? call.result;
    const isKnown = [true, false, 'JOB_NOT_FOUND', 'INVALID_JOB_STATE'].includes(response as string);
    const period = { fromMs: call.fromMs, toMs: isKnown ? call.toMs : NEVER };
    this.#add('2 changes fit the state', period, call, (job) =>
      this.#changed(job, call.op, period).flatMap(([expected, after]) =>
        only(!isKnown || expected === response, after),
      ),
    );
  }

  read(call: Call, seen: Seen | undefined): void {
    const isOutcome = seen !== undefined && ['completed', 'failed', 'cancelled'].includes(seen.state);
    const check = isOutcome ? '9 outcomes are stored' : seen ? '2 reads show the state' : '1 no job is lost';
    this.#add(check, call, { op: call.op, process: call.process, ...seen }, (job) => {
      if (seen === undefined) return only(job.state === 'absent', job);
      const state = seen.state === 'waiting' || seen.state === 'delayed' ? 'queued' : seen.state;
      const attempts = job.failures + Number(state === 'running' || state === 'completed');
      const fields = ['token', 'stalls', 'progress', 'result', 'errors'] as const;
      const isSame = fields.every((field) => String(seen[field]) === String(job[field]));
      return only(state === job.state && seen.attempts === attempts && isSame, job);
    });
  }

  /** If the job has been removed meanwhile, the outcome may come from an event from before the call. */
  result(call: Call): void {
    const state = { none: 'completed', JOB_FAILED: 'failed', JOB_CANCELLED: 'cancelled' }[
      call.error ?? 'none'
    ];
    if (state === undefined || call.toMs === NEVER) return;
    this.#add('9 outcomes are stored', { fromMs: 0, toMs: call.toMs }, call, (job) => {
      const last = this.#events[job.events - 1];
      return only(last?.type === state && (state !== 'completed' || last.content === call.result), job);
    });
  }

  /** Returns each possible response, with the job afterwards. */
  #changed(job: Job, op: Change, period: Period): [response: boolean | string, after: Job][] {
    const { state } = job;
    const emit = (type: string, after: Job): [true, Job][] =>
      this.#events[job.events]?.type === type ? [[true, { ...after, events: job.events + 1 }]] : [];
    if (state === 'absent') return [[op !== 'remove' && 'JOB_NOT_FOUND', job]];
    if (op === 'remove' && state !== 'running') return emit('removed', ABSENT);
    if (op === 'cancel' && state === 'cancelled') return [[false, job]];
    if (op === 'cancel' && isOpen(job))
      return emit('cancelled', finished({ ...job, successor: undefined }, 'cancelled', period));
    if (op === 'retry' && !isOpen(job))
      return [[true, { ...created(job.token as string, job), progress: job.progress, errors: job.errors }]];
    if (op !== 'promote' || state !== 'queued') return [['INVALID_JOB_STATE', job]];
    return [true, false].map((response) => [response, { ...job, isDelayed: false }]);
  }

  #start(run: Run): void {
    const check = run.id === run.token ? '4 only failures cost attempts' : '6 an id is taken';
    this.#add(check, { fromMs: 0, toMs: run.fromMs }, run, (job) => {
      if (job.state !== 'queued' || job.token !== run.token || run.attempt !== job.failures + 1) return [];
      const { fromMs, delayMs = 0 } = this.#sendOf(job);
      const isDue = !job.isDelayed || this.#timeline.elapsedMs(fromMs, run.fromMs).max >= delayMs;
      return only(isDue, { ...job, state: 'running', run: run.run, hasStarted: true });
    });
  }

  #event(event: EntryOf<'event'>, index: number): void {
    const { type, content, atMs } = event;
    const source = this.#runs.get(content);
    const period = { fromMs: (type === 'progress' ? source?.fromMs : source?.toMs) ?? 0, toMs: atMs };
    const add = (check: Check, apply: (job: Job, run: Run | undefined, nowMs: number) => Job[]): void =>
      this.#add(check, period, event, (job, nowMs) =>
        job.events === index && job.state === 'running'
          ? apply({ ...job, events: index + 1 }, this.#runs.get(job.run), nowMs)
          : [],
      );
    const errorsOf = (job: Job): string[] => [...job.errors, content as string];

    if (type === 'cancelled' || type === 'removed')
      this.#add('2 a job ends once', period, event, (job) => only(job.events > index, job));
    else if (type === 'progress')
      add('9 outcomes are stored', (job) => only(job.run === content, { ...job, progress: content }));
    else if (type === 'completed')
      add('2 a job ends once', (job, run) =>
        only(run === source && run?.end === 'returned', finished({ ...job, result: content }, type, period)),
      );
    else if (type === 'stalled' || content === 'JOB_STALLED')
      add(type === 'stalled' ? '4 only dead workers stall' : '4 a job that kills fails', (job, run, toMs) => {
        const mayStall = run
          ? this.#timeline.mayLoseLeases(run.process, { fromMs: run.fromMs, toMs })
          : !this.#timeline.isCalm({ fromMs: 0, toMs });
        const stalls = job.stalls + 1;
        const { maxStalls = DEFAULT_MAX_STALLS } = this.#sendOf(job);
        if (type === 'stalled')
          return only(mayStall && stalls <= maxStalls, { ...job, stalls, state: 'queued' });
        const failed = finished({ ...job, stalls, errors: errorsOf(job) }, 'failed', period);
        return only(mayStall && stalls === maxStalls + 1, failed);
      });
    else
      add('4 only failures cost attempts', (job, run) => {
        const hasTimedOut = content === 'JOB_TIMED_OUT' && run?.abort?.code === content;
        const hasFailed = hasTimedOut || (run === source && run?.end === 'threw');
        const after = { ...job, run: undefined, failures: job.failures + 1, errors: errorsOf(job) };
        const isLast = after.failures === this.#sendOf(job).attempts;
        if (type === 'failed') return only(hasFailed && isLast, finished(after, type, period));
        return only(hasFailed && !isLast, { ...after, state: 'queued' });
      });
  }

  #sendOf({ token }: Job): Send {
    return this.#timeline.sends.get(token as string) as Send;
  }

  #add(check: Check, { fromMs, toMs }: Period, seen: object, apply: Step['apply']): void {
    this.steps.push({ check, fromMs, toMs, seen, apply });
  }
}

/** Calls `expect` for each step of each id, up to the first that no order explains. */
export function checkModel(
  timeline: Timeline,
  expect: (check: Check, holds: boolean, describe: () => string) => void,
): void {
  for (const queue of MODELLED)
    for (const [id, model] of modelsOf(timeline, queue)) {
      const { steps } = model;
      let possible: Possibility[] = [{ job: ABSENT, done: 0n }];
      for (const step of steps
        .filter(({ toMs }) => toMs < NEVER)
        .sort((one, other) => one.toMs - other.toMs)) {
        const before = possible;
        const after = advance(model, before, step);
        if (after === undefined) break;
        possible = after;
        // The first send of an id cannot fail, so it does not count as checked.
        if (step.check === '6 an id is taken' && !id.startsWith('shared')) continue;
        const describe = (): string =>
          `${queue} ${id}: ${JSON.stringify(step.seen)} at ${Math.round(step.toMs)} does not follow from ${JSON.stringify(before[0].job)}`;
        expect(step.check, possible.length > 0, describe);
        if (possible.length === 0) break;
      }
    }
}

/** A state that the job can be in, with one bit for each step that has led to it. */
interface Possibility {
  readonly job: Job;
  readonly done: bigint;
}

/** Takes all orders of the steps that have begun, each up to `due`, whose interval ends now. */
function advance(model: Model, before: readonly Possibility[], due: Step): Possibility[] | undefined {
  const bitOf = (step: Step): bigint => 1n << BigInt(model.steps.indexOf(step));
  const begun = model.steps
    .filter(({ fromMs, toMs }) => fromMs <= due.toMs && toMs >= due.toMs)
    .map((step) => ({ step, bit: bitOf(step) }));
  const reached = new Map<string, Possibility>();
  const reach = (job: Job, done: bigint): void => {
    const fields = Object.entries(job).filter(([, value]) => value !== undefined);
    const key = `${done} ${JSON.stringify(fields.sort(([one], [other]) => (one < other ? -1 : 1)))}`;
    if (!reached.has(key)) reached.set(key, { job, done });
  };
  for (const { job, done } of before) reach(job, done);
  const dueBit = bitOf(due);
  // The loop also visits what it adds to the map.
  for (const { job, done } of reached.values()) {
    if (reached.size > MAX_POSSIBILITIES) return undefined;
    if (done & dueBit) continue;
    for (const next of model.unseen(job, due.toMs)) reach(next, done);
    for (const { step, bit } of begun)
      if (!(done & bit)) for (const next of step.apply(job, due.toMs)) reach(next, done | bit);
  }
  return [...reached.values()].filter(({ done }) => done & dueBit);
}

function modelsOf(timeline: Timeline, queue: QueueName): Map<string, Model> {
  const byId = <T extends { id: string; queue: QueueName }>(items: readonly T[]): Map<string, T[]> =>
    groupBy(
      items.filter((item) => item.queue === queue),
      ({ id }) => id,
    );
  const [runs, events] = [byId(timeline.runs), byId(timeline.events)];
  const models = new Map<string, Model>();
  const modelOf = (id: string): Model => {
    if (!models.has(id)) models.set(id, new Model(timeline, runs.get(id) ?? [], events.get(id) ?? []));
    return models.get(id) as Model;
  };
  for (const id of [...runs.keys(), ...events.keys()]) modelOf(id);
  for (const send of timeline.sends.values()) if (send.queue === queue) modelOf(send.id).send(send);
  for (const op of ['cancel', 'retry', 'remove', 'promote'] as const)
    for (const call of timeline.callsOf(op, queue)) modelOf(call.id).change(call);
  for (const call of timeline.callsOf('result', queue)) modelOf(call.id).result(call);
  for (const call of timeline.callsOf('get', queue))
    if (call.toMs < NEVER && call.error === undefined) modelOf(call.id).read(call, call.result as Seen);
  for (const call of timeline.callsOf('list', queue)) {
    const listed = new Map(((call.result ?? []) as Seen[]).map((seen) => [seen.id, seen]));
    for (const id of new Set([...listed.keys(), ...(call.isFinal && call.result ? models.keys() : [])]))
      modelOf(id).read(call, listed.get(id));
  }
  return models;
}
