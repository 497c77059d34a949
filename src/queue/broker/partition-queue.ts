import type { BrokerServices } from '../../engine/broker/broker-services.ts';
import { type ErrorCode, show, TidemarkError } from '../../engine/common/errors.ts';
import { MAX_IDEMPOTENT_DELIVERY_MS } from '../../engine/common/limits.ts';
import type { Replica, WaitingRead } from '../../engine/core/replication/replica.ts';
import { DiskError } from '../../engine/log/files/disk.ts';
import { CorruptSegmentError } from '../../engine/log/segments/segment.ts';
import { DeadlineTimer } from '../../engine/platform/timers.ts';
import type { RequestClient } from '../../rpc/broker/context.ts';
import type { Permissions } from '../../rpc/broker/permissions.ts';
import type { Api } from '../../rpc/protocol/schema/message.ts';
import type { Fields, Message } from '../../rpc/protocol/schema/types.ts';
import { Encoder } from '../core/codec.ts';
import { requireName } from '../core/job-options.ts';
import { type MemoryUsage, QueueStateMachine } from '../core/state-machine.ts';
import { atomically, type Task } from '../core/task.ts';
import { isQueue } from '../core/topic-policy.ts';
import {
  type alterQueue,
  type Commands,
  decodeJobs,
  decodeJson,
  encodeJson,
  type pollJobs,
  type Queries,
  type QueueCounts,
  type readQueue,
  type sendJobs,
  type settleJobs,
  type Tagged,
  type watchJobs,
} from '../protocol/requests.ts';
import { Dispatcher, type Leased, parsed } from './dispatcher.ts';
import { Inbox } from './inbox.ts';
import type { JobLimit, SizedQueue } from './job-limit.ts';
import { countJobs, orError, type PeerCommand, runCommand, runPeerCommand, runQuery } from './operations.ts';
import { QueueLog, type QueueLogServices, READ_BYTES } from './queue-log.ts';
import { ChildRelay, LetterRelay, type RelaySource } from './relay.ts';
import { type Slice, TaskRunner } from './task-runner.ts';
import { type Events, Watchers } from './watchers.ts';

/** If the queue runs more than this much later than planned, it assumes that the broker was blocked or suspended. */
const STALL_MS = 500;
/** How long to wait before another try, if the log cannot be written or cleaned now. */
const RETRY_MS = 200;
/** Error messages are truncated to this length. They may quote a long argument, and must fit into a response. */
export const MAX_MESSAGE_LENGTH = 2_000;

export type Respond<T> = (response: T | TidemarkError) => void;
export type RequestOf<A> = A extends Api<infer Q, Fields> ? Message<Q> : never;

/**
 * The stored result of a client's last request. If the request was rejected, `code` is set and `result` is the message.
 */
type Applied = readonly [sequence: number, result: unknown, code?: ErrorCode];

/** The result of a task that sends its response itself, later. */
const WAITING = Symbol('waiting');

type Work<T> = (loaded: Loaded, nowMs: number) => Task<T | typeof WAITING>;

/** Registers a long poll. `client` is undefined if it disconnected while the request was queued. */
type StartPoll = (loaded: Loaded, client: RequestClient | undefined, nowMs: number) => void;

interface Loaded {
  readonly jobs: QueueStateMachine;
  readonly dispatcher: Dispatcher;
}

/** What all queues on a broker share: the broker's services, the limit on jobs, and time in the broker loop. */
export interface QueueLoop {
  readonly broker: QueueLogServices &
    Pick<
      BrokerServices,
      | 'mayHaveBeenReplaced'
      | 'handleReadError'
      | 'handleRequestError'
      | 'metadata'
      | 'peerMessages'
      | 'sync'
      | 'warn'
    >;
  readonly limit: JobLimit;
  /** Whether a client id belongs to an earlier start of the cluster, so that the client no longer exists. */
  isStale(client: string): boolean;
  /** Makes the broker loop call `run` of this queue. */
  schedule(queue: PartitionQueue): void;
  /** Returns the time slice that all requests in the current iteration of the broker loop share. */
  requestSlice(): Slice;
  unloadLargestIfOverfull(): void;
}

/**
 * Serves one queue for one leader epoch of its partition. Each request runs as a task: the state machine makes the
 * changes, the changes are appended to the log, and the response waits until they are committed. So no client sees
 * anything that a failover could undo. A long task is spread over several time slices.
 */
export class PartitionQueue implements SizedQueue {
  readonly #loop: QueueLoop;
  readonly #replica: Replica;
  readonly #log: QueueLog;
  readonly #inbox: Inbox;
  readonly #watchers: Watchers;
  readonly #childRelay: ChildRelay;
  readonly #letterRelay: LetterRelay;
  readonly #timer: DeadlineTimer;
  /** Wakes the queue when a producer has written to its topic. */
  readonly #nextRecord: WaitingRead;
  /** Runs the queue's tasks in order. The first task loads the queue from its log. */
  readonly #tasks: TaskRunner;
  #loaded: Loaded | undefined;
  /** Whether the task that `wake` adds is already queued. */
  #isWoken = false;
  /** The responses of the current task. */
  #responses: ((error: TidemarkError | undefined) => void)[] = [];
  /** When the queue plans to run next. `#serve` compares this with the actual time to detect a blocked broker. */
  #dueMs = Number.POSITIVE_INFINITY;
  #cleanAfterMs = 0;
  /** The size that this queue last reported to the broker's JobLimit. */
  #reportedSize = 0;
  #error: TidemarkError | undefined;

  constructor(loop: QueueLoop, replica: Replica) {
    const { wake } = this;
    this.#loop = loop;
    this.#replica = replica;
    this.#log = new QueueLog(loop.broker, replica);
    this.#tasks = new TaskRunner(this.#log, this.#load());
    this.#inbox = new Inbox(this.#log);
    this.#watchers = new Watchers(this.#log, replica, wake);
    const source: RelaySource = {
      sync: () => this.#sync(),
      broker: loop.broker,
      topic: replica.info.topic,
      isOpen: () => this.error === undefined,
      run: (work) =>
        new Promise((resolve) => {
          this.#addTask(resolve, ({ jobs }) => work(jobs));
          loop.schedule(this);
        }),
    };
    this.#childRelay = new ChildRelay(source);
    this.#letterRelay = new LetterRelay(source);
    this.#timer = new DeadlineTimer(loop.broker.clock, wake);
    this.#nextRecord = {
      offset: 0,
      respond: () => {
        replica.reads.delete(this.#nextRecord);
        wake();
      },
    };
    wake();
  }

  /**
   * The error with which the queue was closed, if any. Reading this property closes the queue if this broker is no
   * longer the leader, or the topic is no longer a queue.
   */
  get error(): TidemarkError | undefined {
    if (!this.#log.isCurrent || !isQueue(this.#replica.config))
      this.close(this.#replica.state === 'online' ? 'NOT_LEADER_OR_FOLLOWER' : 'KAFKA_STORAGE_ERROR');
    return this.#error;
  }

  get name(): string {
    return this.#replica.info.topic;
  }

  get size(): number {
    return this.#error === undefined ? this.#log.size + (this.#loaded?.jobs.deadLetters.size ?? 0) : 0;
  }

  get evictableSize(): number {
    return this.#error === undefined ? (this.#loaded?.jobs.evictableSize ?? 0) : 0;
  }

  get usage(): MemoryUsage | undefined {
    return this.#error === undefined ? this.#loaded?.jobs.usage : undefined;
  }

  /** Makes the queue evict its oldest completed and cancelled jobs whenever `evictableSize` exceeds this bound. */
  limitEvictable(maxSize: number): void {
    if (this.#loaded === undefined) return;
    const { jobs } = this.#loaded;
    jobs.maxEvictableSize = maxSize;
    if (jobs.nextEarlyEviction !== undefined) this.wake();
  }

  /**
   * Reports this queue's size to the JobLimit, which sums the sizes of all queues. Call this before checking the limit,
   * and before another queue can run.
   */
  #reportSize(): void {
    const { size } = this;
    this.#loop.limit.onResized(size - this.#reportedSize);
    this.#reportedSize = size;
  }

  #isFull(): boolean {
    this.#reportSize();
    return this.#loop.limit.isFull(this);
  }

  #requireCapacity(): void {
    this.#reportSize();
    this.#loop.limit.requireCapacity(this);
  }

  send(request: RequestOf<typeof sendJobs>, respond: Respond<{ rejected: number[] }>): void {
    const add = (jobs: QueueStateMachine): number[] => {
      this.#requireCapacity();
      const rejected: number[] = [];
      for (const [index, job] of parsed(() => decodeJobs(request.jobs)).entries())
        if (!jobs.send(job, job.body) && job.ifExists === 'reject') rejected.push(index);
      return rejected;
    };
    this.#request(respond, ({ jobs }) =>
      atomically(() => ({ rejected: this.#once(request, () => add(jobs)) })),
    );
  }

  alter(
    request: RequestOf<typeof alterQueue>,
    respond: Respond<{ result: Uint8Array }>,
    permissions?: Permissions,
  ): void {
    const command = orError(() => parsed(() => decodeJson<Tagged<Commands>>(request.command)));
    if (command instanceof TidemarkError) {
      respond(command);
      return;
    }
    if (command?.type === 'deliver' || command?.type === 'deliverLetters') {
      // Sync dead letters before responding. The sender then deletes its copies, so ours must survive a power failure.
      const end = command.type === 'deliverLetters' ? this.#afterSync(respond) : respond;
      this.#request(end, ({ jobs }) => this.#receive(jobs, command, permissions));
      return;
    }
    const run = (jobs: QueueStateMachine) => {
      if (command?.type === 'configure') requireWritable(command.settings?.deadLetter, permissions);
      const result = this.#once(request, () => {
        if (command?.type === 'restore') this.#requireCapacity();
        return runCommand(jobs, command);
      });
      return { result: encodeJson(result) };
    };
    this.#request(respond, ({ jobs }) => atomically(() => run(jobs)));
  }

  *#receive(
    jobs: QueueStateMachine,
    command: PeerCommand,
    permissions: Permissions | undefined,
  ): Task<{ result: Uint8Array }> {
    if (permissions !== undefined)
      throw new TidemarkError('CLUSTER_AUTHORIZATION_FAILED', 'Only brokers deliver the messages of queues.');
    // Reject a delivery that was meant for another leader epoch. A new leader may lack earlier deliveries, so the
    // sender must send all its messages again.
    if (command.type === 'deliver' && command.epoch !== this.#replica.info.epoch)
      throw new TidemarkError('NOT_LEADER_OR_FOLLOWER', 'The queue has another leader.');
    yield* runPeerCommand(jobs, command);
    return { result: encodeJson(null) };
  }

  read(
    request: RequestOf<typeof readQueue>,
    respond: Respond<{ result: Uint8Array; data: Uint8Array }>,
  ): void {
    this.#request(respond, ({ jobs }) => this.#query(jobs, request.query), true);
  }

  *#query(jobs: QueueStateMachine, encoded: Uint8Array): Task<{ result: Uint8Array; data: Uint8Array }> {
    const data = new Encoder();
    const query = parsed(() => decodeJson<Tagged<Queries>>(encoded));
    return { result: encodeJson(yield* runQuery(jobs, this.#log, query, data)), data: data.written };
  }

  settle(
    request: RequestOf<typeof settleJobs>,
    client: RequestClient,
    respond: Respond<Leased>,
    permissions?: Permissions,
  ): void {
    this.#request(respond, ({ dispatcher }, nowMs) => dispatcher.settle(request, client, nowMs, permissions));
  }

  poll(request: RequestOf<typeof pollJobs>, client: RequestClient, respond: Respond<Leased>): void {
    const end: Respond<Leased> = (leased) => {
      // An empty response must not wait for a slow disk, because the next poll renews the worker's leases.
      if (leased instanceof TidemarkError || leased.jobs.length + leased.losses.length === 0) respond(leased);
      else this.#responses.push((error) => respond(error ?? leased));
    };
    this.#longPoll(client, respond, ({ dispatcher }, connected, nowMs) =>
      dispatcher.poll(request, connected, nowMs, end),
    );
  }

  watch(request: RequestOf<typeof watchJobs>, client: RequestClient, respond: Respond<Events>): void {
    const start: StartPoll = (_, connected, nowMs) =>
      this.#watchers.watch(request, connected, nowMs, respond);
    this.#longPoll(client, respond, start, true);
  }

  /** Resolves to the queue's job counts, or to undefined if the queue cannot be loaded. */
  measure(): Promise<QueueCounts | undefined> {
    return new Promise((resolve) => {
      const count = ({ jobs }: Loaded) => waiting(() => resolve(countJobs(jobs)));
      this.#request(() => resolve(undefined), count, true);
    });
  }

  /** Expires the leases of a client that has closed, so that other workers get its jobs immediately. */
  onClientClosed(client: string): void {
    const expire = (): void => {
      this.#expireClients((this.#loaded as Loaded).jobs, (each) => each === client);
      this.wake();
    };
    if (this.#error !== undefined) return;
    this.#tasks.add({ task: atomically(expire), reject: ignore });
    this.#loop.schedule(this);
  }

  /** Schedules a task for background work, such as handling expired deadlines and cleaning the log. */
  readonly wake = (): void => {
    if (this.#error !== undefined) return;
    if (!this.#isWoken) this.#tasks.add({ task: this.#maintain(), reject: ignore });
    this.#isWoken = true;
    this.#loop.schedule(this);
  };

  /** Runs the queued tasks within a time slice. Schedules another run if any task remains. */
  run(isOver: Slice): void {
    if (this.error !== undefined) return;
    try {
      // Update the time before a paused task continues. Otherwise the jobs that it starts would be recorded with an old
      // time, and could exceed a rate limit.
      if (this.#tasks.isBusy && this.#writeError === undefined) this.#setTime();
      this.#tasks.run(isOver);
      if (this.#tasks.hasWork) this.#loop.schedule(this);
    } catch (error) {
      this.#fail(error);
    }
    this.#reportSize();
  }

  close(code: ErrorCode, message = `The broker does not serve the queue: ${code}.`): void {
    if (this.#error !== undefined) return;
    const error = new TidemarkError(code, message);
    this.#error = error;
    this.#reportSize();
    this.#timer.clear();
    this.#replica.reads.delete(this.#nextRecord);
    this.#watchers.close(error);
    this.#loaded?.dispatcher.close(error);
    for (const respond of this.#responses.splice(0)) respond(error);
    this.#tasks.close(error);
  }

  *#load(): Task {
    const log = this.#log;
    // Reuse one buffer for all reads. Every 64 MB of new buffers would trigger a garbage collection, in which V8 has to
    // mark the whole job index.
    const buffer = this.#replica.log.bytes > READ_BYTES ? Buffer.allocUnsafeSlow(READ_BYTES) : undefined;
    while (log.hasUnscanned) {
      yield* log.scan(true, this.#inbox.add, buffer);
      yield* log.countReleased();
      this.#reportSize();
      this.#loop.unloadLargestIfOverfull();
      if (this.#error !== undefined) return;
    }
    const nowMs = log.nowMs();
    const { topic } = this.#replica.info;
    const warn = (text: string): void => {
      const message = `Queue '${topic}': ${text}`;
      this.#loop.broker.warn(message, message);
    };
    const jobs = new QueueStateMachine(topic, log, log.jobs, nowMs, log.wallMs(), warn);
    yield* jobs.restore(log.records, this.#replica.info.epoch);
    log.append();
    jobs.maxEvictableSize = this.#loop.limit.evictableJobs;
    jobs.isFull = () => this.#isFull();
    this.#dueMs = nowMs;
    this.#expireClients(jobs, (client) => this.#loop.isStale(client));
    this.#loaded = { jobs, dispatcher: new Dispatcher(jobs, log, this.wake) };
  }

  #expireClients({ workers }: QueueStateMachine, hasEnded: (client: string) => boolean): void {
    for (const worker of workers.values())
      if (hasEnded(worker.identity.client)) workers.expireAt(worker, Number.NEGATIVE_INFINITY);
  }

  *#maintain(): Task {
    const log = this.#log;
    const nowMs = log.nowMs();
    this.#isWoken = false;
    if (this.#writeError === undefined && Math.max(log.cleanDueMs, this.#cleanAfterMs) <= nowMs) {
      const hasCleaned = yield* log.clean(Math.min(this.#inbox.oldest, this.#watchers.oldest));
      if (!hasCleaned) this.#cleanAfterMs = nowMs + RETRY_MS;
    }
    yield* this.#serve(ignore, () => waiting(ignore), true);
  }

  get #writeError(): ErrorCode | undefined {
    if (this.#replica.successor !== undefined) return 'NOT_LEADER_OR_FOLLOWER';
    return this.#replica.hasMinIsr ? undefined : 'NOT_ENOUGH_REPLICAS';
  }

  /**
   * Serves a request immediately if possible. If another task is in progress, or earlier requests have used up the time
   * slice, the broker loop runs the request later.
   */
  #request<T>(respond: Respond<T>, work: Work<T>, isRead = false): void {
    this.#addTask(respond, work, isRead);
    const isOver = this.#loop.requestSlice();
    if (this.#tasks.isBusy || isOver()) this.#loop.schedule(this);
    else this.run(isOver);
  }

  /**
   * Queues a task that registers a long poll with `start`. Tracks whether the client disconnects before that task runs.
   */
  #longPoll(client: RequestClient, respond: Respond<never>, start: StartPoll, isRead = false): void {
    let connected: RequestClient | undefined = client;
    const onDisconnect = (): void => {
      connected = undefined;
    };
    const reject: Respond<never> = (error) => {
      client.waits.delete(onDisconnect);
      respond(error);
    };
    const work: Work<never> = (loaded, nowMs) =>
      waiting(() => {
        client.waits.delete(onDisconnect);
        start(loaded, connected, nowMs);
      });
    client.waits.add(onDisconnect);
    this.#request(reject, work, isRead);
  }

  #addTask<T>(respond: Respond<T>, work: Work<T>, isRead = false): void {
    if (this.error !== undefined) respond(this.error);
    else this.#tasks.add({ task: this.#serve(respond, work, isRead), reject: respond });
  }

  /** Runs `work`, and responds with what it returns or throws. */
  *#serve<T>(respond: Respond<T>, work: Work<T>, isRead: boolean): Task {
    const loaded = this.#loaded as Loaded;
    const { jobs, dispatcher } = loaded;
    const writeError = this.#writeError;
    if (this.error !== undefined) return respond(this.error);
    if (writeError !== undefined && !isRead) return respond(unwritableError(writeError));
    let response: T | TidemarkError | typeof WAITING;
    this.#responses.push((error) => respond(error ?? (response as T)));
    const log = this.#log;
    const nowMs = writeError === undefined ? this.#setTime() : log.nowMs();
    // Most of the stages below usually have nothing to do. Checking that first avoids creating their generators.
    if (writeError === undefined) {
      // If the queue runs late, the broker was blocked, busy with a long task, or unable to write. Workers could not
      // renew their leases during that time, so extend the leases.
      if (nowMs - this.#dueMs > STALL_MS) jobs.workers.excuse(this.#dueMs, nowMs);
      if (jobs.isDue) yield* jobs.advance();
      if (log.hasUnscanned) yield* log.scan(false, this.#inbox.add);
      if (!this.#inbox.isEmpty) yield* this.#inbox.drain(jobs);
      if (log.hasLosses) yield* reportLosses(log, jobs);
    }
    try {
      response = yield* work(loaded, nowMs);
    } catch (error) {
      if (!(error instanceof TidemarkError)) throw error;
      response = error;
    }
    // If `work` will respond later by itself, remove the callback that was pushed above. It is the first in the list.
    if (response === WAITING) this.#responses.shift();
    if (writeError === undefined && dispatcher.isDue(nowMs)) yield* dispatcher.dispatch(nowMs);
    log.append();
    if (!this.#watchers.isEmpty) yield* this.#watchers.serve(nowMs);
    this.#respondOnCommit();
    if (log.hasReleased) yield* log.countReleased();
    this.#setTimer(loaded, nowMs);
    if (jobs.children.routes.size > 0) this.#childRelay.wake(jobs.children.routes.values());
    if (jobs.deadLetters.size > 0) this.#letterRelay.wake(jobs.deadLetters);
  }

  #setTime(): number {
    const nowMs = this.#log.nowMs();
    this.#loaded?.jobs.setTime(nowMs, this.#log.wallMs());
    return nowMs;
  }

  /**
   * Applies a client's request unless it has already been applied, and returns its result either way. Rejections are
   * stored too. Otherwise a delayed duplicate could succeed after the caller was told that the request had failed.
   */
  #once<T>({ client, sequence }: RequestOf<typeof sendJobs | typeof alterQueue>, apply: () => T): T {
    const name = `client ${requireName('The id of a client', client)}`;
    let last = this.#log.get(name)?.value as Applied | undefined;
    if (last !== undefined && last[0] > sequence)
      throw new TidemarkError('OUT_OF_ORDER_SEQUENCE_NUMBER', 'The client has abandoned this request.');
    if (last?.[0] !== sequence) {
      const result = orError(apply);
      last =
        result instanceof TidemarkError
          ? [sequence, result.message.slice(0, MAX_MESSAGE_LENGTH), result.code]
          : [sequence, result];
      this.#log.put(name, last, this.#log.nowMs() + MAX_IDEMPOTENT_DELIVERY_MS);
    }
    const [, result, code] = last;
    if (code !== undefined) throw new TidemarkError(code, result as string);
    return result as T;
  }

  async #sync(): Promise<TidemarkError | undefined> {
    await this.#loop.broker.sync(this.#replica);
    return this.error;
  }

  #afterSync<T>(respond: Respond<T>): Respond<T> {
    return async (response) =>
      respond(response instanceof TidemarkError ? response : ((await this.#sync()) ?? response));
  }

  #respondOnCommit(): void {
    const responses = this.#responses;
    if (responses.length === 0) return;
    this.#responses = [];
    this.#replica.whenCommitted((code) => {
      // Check that this broker is still the leader. A query writes nothing, so the wait for the commit would succeed
      // even on a replaced leader with stale state.
      const isCurrent = this.#log.isCurrent && !this.#loop.broker.mayHaveBeenReplaced(this.#replica);
      const failure = code === 'NONE' && !isCurrent ? 'NOT_LEADER_OR_FOLLOWER' : code;
      const error =
        failure === 'NONE' ? undefined : new TidemarkError(failure, `The queue's leader failed: ${failure}.`);
      for (const respond of responses) respond(error);
    });
  }

  /**
   * Schedules the queue's next run. `nowMs` is the time at which the current task started. If this task took long, the
   * next task therefore finds itself late, and extends the workers' leases.
   */
  #setTimer({ jobs, dispatcher }: Loaded, nowMs: number): void {
    const log = this.#log;
    const replica = this.#replica;
    let dueMs = this.#watchers.dueMs;
    if (this.#writeError === undefined) {
      const hasNewJobs = !this.#inbox.isEmpty || log.hasUnscanned || log.hasLosses;
      // Also run STALL_MS before a lease expires. If the broker is blocked from then until the expiry, that run is late
      // enough for `#serve` to notice, and to extend the lease.
      const checkMs = jobs.workers.dueMs - STALL_MS - 1;
      const stallCheckMs = checkMs > nowMs ? checkMs : Number.POSITIVE_INFINITY;
      this.#dueMs = Math.max(nowMs, Math.min(jobs.dueMs, dispatcher.dueMs, stallCheckMs));
      dueMs = Math.min(dueMs, hasNewJobs ? nowMs : this.#dueMs, Math.max(log.cleanDueMs, this.#cleanAfterMs));
      this.#nextRecord.offset = log.scannedTo;
      replica.reads.add(this.#nextRecord);
    } else dueMs = Math.min(dueMs, nowMs + RETRY_MS);
    const delayMs = dueMs - log.nowMs();
    if (delayMs <= 0) this.wake();
    else if (delayMs !== Number.POSITIVE_INFINITY) this.#timer.set(this.#loop.broker.clock.nowMs() + delayMs);
  }

  /**
   * Closes the queue after a task has thrown, because the state in memory may now differ from the log. The next request
   * loads the queue again.
   */
  #fail(error: unknown): void {
    const { broker } = this.#loop;
    if (error instanceof CorruptSegmentError || error instanceof DiskError)
      this.close(broker.handleReadError(this.#replica, error), `The queue cannot be read. ${error.message}`);
    else if (this.error === undefined) {
      broker.handleRequestError('a queue', error);
      this.close('UNKNOWN_SERVER_ERROR');
    }
  }
}

/**
 * Makes the task of a request that responds later, or never. It must not yield: if the queue closed during that pause,
 * the request would get two responses.
 */
// biome-ignore lint/correctness/useYield: see above
function* waiting(start: () => void): Task<typeof WAITING> {
  start();
  return WAITING;
}

function* reportLosses(log: QueueLog, jobs: QueueStateMachine): Task {
  for (const id of log.takeLosses()) {
    jobs.addCorrupt(id);
    yield;
  }
}

function ignore(): void {}

/**
 * Throws unless the user who sets `deadLetter` may write to that queue. The broker will write there on their behalf.
 */
function requireWritable(deadLetter: unknown, permissions: Permissions | undefined): void {
  if (typeof deadLetter === 'string' && permissions?.allows('write', 'topic', deadLetter) === false)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `Setting deadLetter needs 'write' on the queue ${show(deadLetter)}.`,
    );
}

function unwritableError(code: ErrorCode): TidemarkError {
  const reason =
    code === 'NOT_ENOUGH_REPLICAS'
      ? 'fewer replicas are in sync than min.insync.replicas requires. Start the brokers that are down'
      : code;
  return new TidemarkError(code, `The queue cannot be changed now: ${reason}.`);
}
