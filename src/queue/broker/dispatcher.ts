import { argumentError, requireInteger, TidemarkError } from '../../engine/common/errors.ts';
import { InFlight } from '../../engine/common/in-flight.ts';
import type { RequestClient } from '../../rpc/broker/context.ts';
import type { Permissions } from '../../rpc/broker/permissions.ts';
import type { Message } from '../../rpc/protocol/schema/types.ts';
import type { NewChild } from '../core/children.ts';
import { Encoder } from '../core/codec.ts';
import type { IndexedJob, LeaseLoss } from '../core/job.ts';
import { requireName } from '../core/job-options.ts';
import { queueError } from '../core/outcomes.ts';
import type { QueueStateMachine } from '../core/state-machine.ts';
import type { LastEntry } from '../core/steps.ts';
import type { Task } from '../core/task.ts';
import type { Worker } from '../core/workers.ts';
import {
  MAX_JOB_ERROR_BYTES,
  MAX_JOB_PROGRESS_BYTES,
  MAX_JOB_RESULT_BYTES,
  MAX_JOB_TIMEOUT_MS,
  MAX_JOBS_PER_WORKER,
  MAX_QUEUE_REQUEST_BYTES,
  MAX_QUEUE_RESPONSE_BYTES,
  MIN_JOB_LEASE_MS,
} from '../limits.ts';
import { NO_CONTENT } from '../protocol/entries.ts';
import {
  decodeJson,
  encodeJson,
  HEARTBEAT,
  type Join,
  type pollJobs,
  type ReadReport,
  readReports,
  type settleJobs,
} from '../protocol/requests.ts';
import type { QueueLog } from './queue-log.ts';

/** How long a worker keeps its leases at most after its connection has closed, unless it reconnects. */
const RECONNECT_MS = 5_000;
/** An allowance for a job's fields in a response. */
const JOB_FIELD_BYTES = 64;
const MAX_REPORT_BYTES: Readonly<Record<string, number>> = {
  completed: MAX_JOB_RESULT_BYTES,
  progress: MAX_JOB_PROGRESS_BYTES,
  step: MAX_JOB_RESULT_BYTES,
};

export interface Leased {
  readonly jobs: Uint8Array;
  readonly losses: Uint8Array;
}

type SettleRequest = Message<typeof settleJobs.request.fields>;
type StepReport = Extract<ReadReport['report'], { type: 'step' }>;
type PollRequest = Message<typeof pollJobs.request.fields>;

/**
 * The leader's state for a worker since its last join. It is not stored, because workers join each new leader again.
 */
interface WorkerSession {
  readonly worker: Worker;
  readonly batchSize: number;
  /** How many slots (handler calls) the worker allows the leader to fill since the join, and how many were filled. */
  slots: number;
  filled: number;
}

interface Poll {
  readonly deadlineMs: number;
  readonly end: (leased: Leased | TidemarkError) => void;
}

const NOTHING: Leased = { jobs: NO_CONTENT, losses: NO_CONTENT };

/** Serves the workers of a queue: applies their reports, and fills their free slots. */
export class Dispatcher {
  readonly #queue: QueueStateMachine;
  readonly #log: QueueLog;
  readonly #sessions = new WeakMap<Worker, WorkerSession>();
  /** The polls that wait, the oldest first, so that idle workers take turns. */
  readonly #polls = new InFlight<WorkerSession, Poll>();
  readonly #onDisconnect: () => void;

  /** `onDisconnect` is called after a worker's connection has closed, because its leases may now expire earlier. */
  constructor(queue: QueueStateMachine, log: QueueLog, onDisconnect: () => void) {
    this.#onDisconnect = onDisconnect;
    this.#queue = queue;
    this.#log = log;
  }

  /** When the first poll times out. */
  get dueMs(): number {
    let dueMs = Number.POSITIVE_INFINITY;
    for (const { deadlineMs } of this.#polls.values()) dueMs = Math.min(dueMs, deadlineMs);
    return dueMs;
  }

  *settle(
    request: SettleRequest,
    client: RequestClient,
    nowMs: number,
    permissions?: Permissions,
  ): Task<Leased> {
    const queue = this.#queue;
    const reports = parsed(() => checkReports(request.reports));
    let losses = new Map<number, LeaseLoss>();
    if (request.join.length > 0) losses = yield* this.#join(request, client);
    const session = this.#sessionOf(request, nowMs);
    const { worker } = session;
    // Store which leases the worker has lost before the reports end those leases. A failover may keep only the first
    // writes of this task, and the new leader would take an ended lease without a loss for a stored outcome.
    const joinLosses = losses.size;
    for (const { lease } of reports)
      if (worker.leases.get(lease)?.job === undefined && !losses.has(lease)) losses.set(lease, 'cancelled');
    const storedLosses = losses.size;
    if (storedLosses > joinLosses) queue.workers.setLosses(worker, [...losses]);
    for (const each of reports) {
      const isAccepted = this.#apply(worker, each, permissions);
      if (!isAccepted && !losses.has(each.lease)) losses.set(each.lease, 'cancelled');
      if (this.#log.endsStride()) yield;
    }
    if (losses.size > storedLosses) queue.workers.setLosses(worker, [...losses]);
    worker.isActive = request.slots >= 0 && !request.isLeaving;
    session.slots = request.slots;
    if (request.isLeaving) {
      this.#polls.get(session)?.end(NOTHING);
      yield* queue.workers.leave(worker);
    }
    return {
      jobs: this.#canTake(session) ? yield* this.#take(session) : NO_CONTENT,
      losses: losses.size === 0 ? NO_CONTENT : encodeJson(worker.losses),
    };
  }

  /**
   * Registers a poll, to which `dispatch` responds later. A heartbeat gets its response immediately. `client` is
   * undefined if it has already disconnected.
   */
  poll(request: PollRequest, client: RequestClient | undefined, nowMs: number, respond: Poll['end']): void {
    const session = this.#sessionOf(request, nowMs);
    if (request.maxWaitMs === HEARTBEAT) {
      respond(NOTHING);
      return;
    }
    const { worker } = session;
    const forget = (): void => {
      this.#polls.delete(session);
      client?.waits.delete(onDisconnect);
    };
    const onDisconnect = (): void => {
      forget();
      this.#queue.workers.expireAt(worker, Math.min(worker.untilMs, this.#log.nowMs() + RECONNECT_MS));
      this.#onDisconnect();
    };
    this.#polls.get(session)?.end(NOTHING);
    if (client === undefined) {
      onDisconnect();
      return;
    }
    client.waits.add(onDisconnect);
    this.#polls.set(session, {
      deadlineMs: nowMs + request.maxWaitMs,
      end: (leased) => {
        forget();
        respond(leased);
      },
    });
  }

  /** Whether `dispatch` would respond to any poll now. */
  isDue(nowMs: number): boolean {
    for (const session of this.#polls.keys()) if (this.#isReady(session, nowMs)) return true;
    return false;
  }

  /** Responds to the polls that have jobs or cancellations to report, have timed out, or whose worker was removed. */
  *dispatch(nowMs: number): Task {
    for (const [session, { end }] of this.#polls.entries()) {
      const { worker } = session;
      if (this.#isGone(worker)) end(unknownWorker());
      else if (this.#isReady(session, nowMs)) {
        const jobs = this.#canTake(session) ? yield* this.#take(session) : NO_CONTENT;
        const losses = worker.cancelled.splice(0).map((lease) => [lease, 'cancelled']);
        end({ jobs, losses: losses.length === 0 ? NO_CONTENT : encodeJson(losses) });
      }
    }
  }

  #isReady(session: WorkerSession, nowMs: number): boolean {
    const { worker } = session;
    const isOver = (this.#polls.get(session) as Poll).deadlineMs <= nowMs;
    return isOver || worker.cancelled.length > 0 || this.#canTake(session) || this.#isGone(worker);
  }

  #isGone(worker: Worker): boolean {
    return this.#queue.workers.get(worker.identity.id) !== worker;
  }

  close(error: TidemarkError): void {
    for (const { end } of this.#polls.values()) end(error);
  }

  /** Applies a worker's report. Returns false if the report was not accepted, as when its lease is no longer valid. */
  #apply(worker: Worker, read: ReadReport, permissions?: Permissions): boolean {
    const queue = this.#queue;
    const { lease, report, isRunning } = read;
    if (report.type !== 'progress' && report.type !== 'cancel' && report.type !== 'step')
      return queue.workers.settle(worker, lease, report, isRunning);
    const job = worker.leases.get(lease)?.job;
    if (job === undefined) return false;
    if (report.type === 'step') return this.#storeStep(job, report, permissions);
    if (report.type === 'progress') queue.progress(job, report.progress);
    else queue.children.cancel(job, report.child);
    return true;
  }

  #storeStep(
    job: IndexedJob,
    { name, content, error, child }: StepReport,
    permissions?: Permissions,
  ): boolean {
    return this.#queue.step(job, name, content, child && (() => this.#call(job, child, permissions)), error);
  }

  /** Sends a child job for `job.call`. The call fails if the worker lacks the permissions for the child's queue. */
  #call(parent: IndexedJob, child: NewChild, permissions?: Permissions): void {
    const { children } = this.#queue;
    const { queue } = child.to;
    children.call(parent, child);
    if (
      !permissions ||
      (permissions.allows('write', 'topic', queue) && permissions.allows('read', 'topic', queue))
    )
      return;
    const message = `A call needs 'read' and 'write' on the queue '${queue}'.`;
    children.fail(parent.id, child.job.id, queueError('ACCESS_DENIED', message));
  }

  *#join(request: SettleRequest, { clientHost }: RequestClient): Task<Map<number, LeaseLoss>> {
    const { epoch } = request;
    const { batchSize, nextLease, held: pairs, ...identity } = parsed(() => checkJoin(request.join));
    const { held, lastEntries } = yield* checkHeld(pairs);
    const id = requireName('The id of a worker', request.worker);
    const known = this.#queue.workers.get(id);
    const before = known && this.#sessions.get(known);
    if (known !== undefined && known.identity.epoch >= epoch) throw unknownWorker();
    if (before !== undefined) this.#polls.get(before)?.end(NOTHING);
    const { worker, losses } = yield* this.#queue.workers.join(
      { ...identity, id, client: clientHost, epoch },
      nextLease,
      held,
      this.#queue.nowMs,
      lastEntries,
    );
    this.#sessions.set(worker, { worker, batchSize, slots: 0, filled: 0 });
    return losses;
  }

  /** Finds the session of a request, and renews its worker's leases. */
  #sessionOf({ worker: id, epoch }: SettleRequest | PollRequest, nowMs: number): WorkerSession {
    const worker = this.#queue.workers.get(id);
    const session = worker && this.#sessions.get(worker);
    if (session === undefined || worker?.identity.epoch !== epoch) throw unknownWorker();
    worker.untilMs = nowMs + worker.identity.leaseMs;
    return session;
  }

  #canTake(session: WorkerSession): boolean {
    return roomOf(session) > 0 && this.#queue.next(session.worker) !== undefined;
  }

  /** Leases jobs for the free slots of a worker, and returns them encoded. */
  *#take(session: WorkerSession): Task<Uint8Array> {
    const queue = this.#queue;
    const { worker, batchSize } = session;
    const max = roomOf(session);
    const out = new Encoder(
      Math.min(max * ((queue.next(worker)?.bytes ?? 0) + JOB_FIELD_BYTES), MAX_QUEUE_REQUEST_BYTES),
    );
    let taken = 0;
    while (taken < max) {
      const job = queue.next(worker);
      if (job === undefined) break;
      if (taken > 0 && out.at + job.bytes + JOB_FIELD_BYTES > MAX_QUEUE_RESPONSE_BYTES) break;
      const body = this.#log.read(job);
      if (body === undefined) queue.rejectCorrupt(job);
      else {
        out.number(worker.nextLease).number((job.history?.failures ?? 0) + 1);
        out.data(job.id).data(job.key).data(job.options.text).data(body).number(queue.waitedMs(job));
        out.number(job.history?.entries?.size ?? 0);
        queue.start(job, worker);
        taken++;
      }
      if (body === undefined || this.#log.endsStride()) yield;
    }
    session.filled += Math.ceil(taken / batchSize);
    return out.written;
  }
}

/** Returns how many more jobs a worker may get. */
function roomOf({ worker, slots, filled, batchSize }: WorkerSession): number {
  return Math.min((slots - filled) * batchSize, MAX_JOBS_PER_WORKER - worker.leases.size);
}

function unknownWorker(): TidemarkError {
  return new TidemarkError('UNKNOWN_MEMBER_ID', "The worker has to join the queue's leader again.");
}

/** Runs a function that only decodes a request, and turns whatever it throws into an error for the client. */
export function parsed<T>(decode: () => T): T {
  try {
    return decode();
  } catch (cause) {
    if (cause instanceof TidemarkError) throw cause;
    throw new TidemarkError('INVALID_ARGUMENT', 'The request is malformed.', { cause });
  }
}

function checkReports(encoded: Uint8Array): ReadReport[] {
  const reports = readReports(encoded);
  for (const { report, bytes } of reports)
    if (bytes > (MAX_REPORT_BYTES[report.type] ?? MAX_JOB_ERROR_BYTES))
      throw argumentError(`A report of the type '${report.type}' has too many bytes`, bytes);
  return reports;
}

function checkJoin(encoded: Uint8Array) {
  const { name, concurrency, process, leaseMs, batchSize, nextLease, held } = decodeJson<Join>(encoded);
  // A worker can list twice as many leases as it may run. If the response to its outcomes is lost, it still lists the
  // finished jobs, and a poll may already have brought their replacements.
  requireInteger('The number of leases', held.length, 0, 2 * MAX_JOBS_PER_WORKER);
  return {
    name: name === undefined ? undefined : requireName('name', name),
    concurrency: requireInteger('concurrency', concurrency, 1, MAX_JOBS_PER_WORKER),
    process: requireName('process', process),
    leaseMs: requireInteger('leaseMs', leaseMs, MIN_JOB_LEASE_MS, MAX_JOB_TIMEOUT_MS),
    batchSize: requireInteger('size', batchSize, 1, MAX_JOBS_PER_WORKER),
    nextLease: requireInteger('nextLease', nextLease, 0, 2 ** 50),
    held: [...held],
  };
}

function* checkHeld(
  pairs: Join['held'],
): Task<{ held: Map<number, string>; lastEntries: Map<number, LastEntry> }> {
  const held = new Map<number, string>();
  const lastEntries = new Map<number, LastEntry>();
  for (const pair of pairs) {
    yield;
    parsed(() => held.set(requireInteger('A lease', pair[0], 0), requireName('id', pair[1])));
    if (Array.isArray(pair[2])) lastEntries.set(pair[0], pair[2] as LastEntry);
  }
  return { held, lastEntries };
}
