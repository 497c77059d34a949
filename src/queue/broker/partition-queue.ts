import type { BrokerHost } from '../../engine/broker/broker-host.ts';
import { isQueue } from '../../engine/common/config.ts';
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
import { JobQueue } from '../core/job-queue.ts';
import {
  type alterQueue,
  type Call,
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
  type watchJobs,
} from '../protocol/requests.ts';
import { Dispatcher, type Leased, parsed } from './dispatcher.ts';
import { Inbox } from './inbox.ts';
import { LetterRelay } from './letter-relay.ts';
import { countJobs, orError, runCommand, runQuery } from './operations.ts';
import { type LogHost, QueueLog } from './queue-log.ts';
import { Relay, type RelayHost } from './relay.ts';
import { type Events, Watchers } from './watchers.ts';

/** A timer that fires this late shows that the broker was not running. */
const STALL_MS = 500;
/** How long to wait before another try, if the log cannot be written or cleaned now. */
const RETRY_MS = 200;
/** Keeps a request that repeats a long argument within the limit of a string in a response. */
export const MAX_MESSAGE_LENGTH = 2_000;

export type Respond<T> = (response: T | TidemarkError) => void;
export type RequestOf<A> = A extends Api<infer Q, Fields> ? Message<Q> : never;

/** The last request of a client. With a code it was rejected, and the result is the error's message. */
type Applied = readonly [sequence: number, result: unknown, code?: ErrorCode];

interface Loaded {
  readonly jobs: JobQueue;
  readonly dispatcher: Dispatcher;
}

export interface QueueHost {
  readonly broker: LogHost &
    Pick<
      BrokerHost,
      'clock' | 'mayHaveBeenReplaced' | 'handleRequestError' | 'metadata' | 'peerMessages' | 'sync' | 'warn'
    >;
  /** Whether a client was a thread of an earlier start of the process. */
  isStale(client: string): boolean;
  /** Makes the broker loop call `run` of this queue. */
  wake(queue: PartitionQueue): void;
}

/**
 * A queue while this broker leads its partition in one epoch. Each request is a step: the state machine
 * decides, its changes are appended, and the response waits until they are committed. So no client sees anything
 * that a failover could undo.
 */
export class PartitionQueue {
  readonly #host: QueueHost;
  readonly #replica: Replica;
  readonly #log: QueueLog;
  readonly #inbox: Inbox;
  readonly #watchers: Watchers;
  readonly #relay: Relay;
  readonly #letterRelay: LetterRelay;
  readonly #timer: DeadlineTimer;
  /** Wakes the queue when a producer has written to its topic. */
  readonly #nextRecord: WaitingRead;
  /** Each of its steps loads a slice of the queue. */
  readonly #loading = this.#load();
  #loaded: Loaded | undefined;
  /** What waits for the broker loop: the relay's steps, and requests that arrive while the log is replayed. */
  readonly #early: (() => void)[] = [];
  /** The responses of the current step. */
  #responses: ((error: TidemarkError | undefined) => void)[] = [];
  /** When the queue expected to run next. */
  #dueMs = Number.POSITIVE_INFINITY;
  #cleanAfterMs = 0;
  #error: TidemarkError | undefined;

  constructor(host: QueueHost, replica: Replica) {
    const wake = (): void => host.wake(this);
    this.#host = host;
    this.#replica = replica;
    this.#log = new QueueLog(host.broker, replica);
    this.#inbox = new Inbox(this.#log);
    this.#watchers = new Watchers(this.#log, replica, wake);
    const relayHost: RelayHost = {
      sync: () => this.#sync(),
      broker: host.broker,
      topic: replica.info.topic,
      isOpen: () => this.error === undefined,
      step: (work) =>
        new Promise((resolve) => {
          if (this.error !== undefined) return resolve(this.error);
          this.#early.push(() => this.#step(resolve, ({ jobs }) => work(jobs)));
          wake();
        }),
    };
    this.#relay = new Relay(relayHost);
    this.#letterRelay = new LetterRelay(relayHost);
    this.#timer = new DeadlineTimer(host.broker.clock, wake);
    this.#nextRecord = {
      offset: 0,
      respond: () => {
        replica.reads.delete(this.#nextRecord);
        wake();
      },
    };
    wake();
  }

  /** Why the queue serves no more requests. It closes itself once this broker no longer leads. */
  get error(): TidemarkError | undefined {
    if (!this.#log.isCurrent || !isQueue(this.#replica.config))
      this.close(this.#replica.state === 'online' ? 'NOT_LEADER_OR_FOLLOWER' : 'KAFKA_STORAGE_ERROR');
    return this.#error;
  }

  send(request: RequestOf<typeof sendJobs>, respond: Respond<{ rejected: number[] }>): void {
    this.#step(respond, ({ jobs }) => {
      const sent = parsed(() => decodeJobs(request.jobs));
      const rejected = this.#once(request, () => {
        const indexes: number[] = [];
        for (const [index, job] of sent.entries())
          if (!jobs.send(job, job.body) && job.ifExists === 'reject') indexes.push(index);
        return indexes;
      });
      return { rejected };
    });
  }

  alter(
    request: RequestOf<typeof alterQueue>,
    respond: Respond<{ result: Uint8Array }>,
    permissions?: Permissions,
  ): void {
    const command = orError(() => parsed(() => decodeJson<Call<Commands>>(request.command)));
    if (command instanceof TidemarkError) {
      respond(command);
      return;
    }
    // The sender of dead letters deletes them next, so a power failure must not take them from this queue.
    this.#step(command?.type === 'deliverLetters' ? this.#afterSync(respond) : respond, ({ jobs }, nowMs) => {
      const run = () => runCommand(jobs, this.#log.toWall(nowMs), command);
      if (command?.type === 'configure') requireWritable(command.settings?.deadLetter, permissions);
      if (command?.type !== 'deliver' && command?.type !== 'deliverLetters')
        return { result: encodeJson(this.#once(request, run)) };
      if (permissions !== undefined)
        throw new TidemarkError(
          'CLUSTER_AUTHORIZATION_FAILED',
          'Only brokers deliver the messages of queues.',
        );
      // The sender must start over with a new leader, which may lack the calls before these.
      if (command.type === 'deliver' && command.epoch !== this.#replica.info.epoch)
        throw new TidemarkError('NOT_LEADER_OR_FOLLOWER', 'The queue has another leader.');
      return { result: encodeJson(run()) };
    });
  }

  read(
    request: RequestOf<typeof readQueue>,
    respond: Respond<{ result: Uint8Array; data: Uint8Array }>,
  ): void {
    const work = ({ jobs }: Loaded) => {
      const data = new Encoder();
      const query = parsed(() => decodeJson<Call<Queries>>(request.query));
      return { result: encodeJson(runQuery(jobs, this.#log, query, data)), data: data.written };
    };
    this.#step(respond, work, true);
  }

  settle(
    request: RequestOf<typeof settleJobs>,
    client: RequestClient,
    respond: Respond<Leased>,
    permissions?: Permissions,
  ): void {
    this.#step(respond, ({ dispatcher }, nowMs) => dispatcher.settle(request, client, nowMs, permissions));
  }

  poll(request: RequestOf<typeof pollJobs>, client: RequestClient, respond: Respond<Leased>): void {
    const end: Respond<Leased> = (leased) => {
      // An empty response must not wait for a slow disk, because the next poll renews the worker's leases.
      if (leased instanceof TidemarkError || leased.jobs.length + leased.losses.length === 0) respond(leased);
      else this.#responses.push((error) => respond(error ?? leased));
    };
    this.#step(respond, ({ dispatcher }, nowMs) => void dispatcher.poll(request, client, nowMs, end));
  }

  watch(request: RequestOf<typeof watchJobs>, client: RequestClient, respond: Respond<Events>): void {
    this.#step(respond, (_, nowMs) => void this.#watchers.watch(request, client, nowMs, respond), true);
  }

  /** Resolves to undefined if the queue cannot be loaded. */
  measure(): Promise<QueueCounts | undefined> {
    return new Promise((resolve) => {
      const count = ({ jobs }: Loaded) => void resolve(countJobs(jobs));
      this.#step(() => resolve(undefined), count, true);
    });
  }

  /** Expires the leases of a client that has ended, so that other workers get its jobs at once. */
  onClientClosed(client: string): void {
    if (this.#loaded === undefined) this.#early.push(() => this.onClientClosed(client));
    else this.#expireClients(this.#loaded.jobs, (each) => each === client);
    this.#host.wake(this);
  }

  /** Does a slice of the work that no request has asked for: the replay, what is due, and cleaning. */
  run(): void {
    if (this.error !== undefined) return;
    try {
      if (this.#loaded !== undefined) this.#clean();
      else if (this.#loading.next().done !== true) this.#host.wake(this);
    } catch (error) {
      this.#fail(error);
    }
    if (this.#loaded === undefined) return;
    this.#step(
      () => undefined,
      () => undefined,
      true,
    );
    for (const serve of this.#early.splice(0)) serve();
  }

  close(code: ErrorCode, message = `The broker does not serve the queue: ${code}.`): void {
    if (this.#error !== undefined) return;
    const error = new TidemarkError(code, message);
    this.#error = error;
    this.#timer.clear();
    this.#replica.reads.delete(this.#nextRecord);
    this.#watchers.close(error);
    this.#loaded?.dispatcher.close(error);
    for (const respond of this.#responses.splice(0)) respond(error);
    for (const serve of this.#early.splice(0)) serve();
  }

  *#load(): Generator<void> {
    const log = this.#log;
    for (;;) {
      log.scan(true, this.#inbox.add);
      if (log.scannedTo >= this.#replica.log.leo) break;
      yield;
    }
    const nowMs = log.nowMs();
    const { topic } = this.#replica.info;
    const warn = (text: string): void => {
      const message = `Queue '${topic}': ${text}`;
      this.#host.broker.warn(message, message);
    };
    const jobs = new JobQueue(topic, log, log.jobs, nowMs, log.toWall(nowMs), warn);
    yield* jobs.restore(log.records, this.#replica.info.epoch);
    log.append();
    this.#dueMs = nowMs;
    this.#expireClients(jobs, (client) => this.#host.isStale(client));
    this.#loaded = { jobs, dispatcher: new Dispatcher(jobs, log, () => this.#host.wake(this)) };
  }

  #expireClients({ workers }: JobQueue, hasEnded: (client: string) => boolean): void {
    for (const worker of workers.values())
      if (hasEnded(worker.identity.client)) workers.expireAt(worker, Number.NEGATIVE_INFINITY);
  }

  #clean(): void {
    const nowMs = this.#log.nowMs();
    if (this.#writeError !== undefined || Math.max(this.#log.cleanDueMs, this.#cleanAfterMs) > nowMs) return;
    if (!this.#log.clean(Math.min(this.#inbox.oldest, this.#watchers.oldest)))
      this.#cleanAfterMs = nowMs + RETRY_MS;
  }

  get #writeError(): ErrorCode | undefined {
    if (this.#replica.successor !== undefined) return 'NOT_LEADER_OR_FOLLOWER';
    return this.#replica.hasMinIsr ? undefined : 'NOT_ENOUGH_REPLICAS';
  }

  /** Runs `work`, and responds with what it returns or throws. If it returns undefined, it responds itself. */
  #step<T>(
    respond: Respond<T>,
    work: (loaded: Loaded, nowMs: number) => T | undefined,
    isRead = false,
  ): void {
    const loaded = this.#loaded;
    const writeError = this.#writeError;
    if (this.error !== undefined) respond(this.error);
    else if (loaded === undefined) this.#early.push(() => this.#step(respond, work, isRead));
    else if (writeError !== undefined && !isRead) respond(unwritableError(writeError));
    else {
      let response: T | TidemarkError | undefined;
      this.#responses.push((error) => respond(error ?? (response as T)));
      try {
        this.#host.broker.steadyClock.tick();
        const nowMs = this.#log.nowMs();
        if (writeError === undefined) this.#advance(loaded.jobs, nowMs);
        response = orError(() => work(loaded, nowMs));
        if (response === undefined) this.#responses.shift();
        if (writeError === undefined) loaded.dispatcher.dispatch(nowMs);
        this.#log.append();
        this.#watchers.serve(nowMs);
        this.#respondOnCommit();
        this.#setTimer(loaded, nowMs);
        const { routes } = loaded.jobs.children;
        if (routes.size > 0) this.#relay.wake(routes.values());
        if (loaded.jobs.deadLetters.size > 0) this.#letterRelay.wake(loaded.jobs.deadLetters);
      } catch (error) {
        this.#fail(error);
      }
    }
  }

  #advance(jobs: JobQueue, nowMs: number): void {
    // Workers could not renew their leases while this broker was stalled, or could not write.
    if (nowMs - this.#dueMs > STALL_MS)
      for (const worker of jobs.workers.values())
        if (worker.untilMs >= this.#dueMs) worker.untilMs = nowMs + worker.identity.leaseMs;
    jobs.advance(nowMs, this.#log.toWall(nowMs));
    this.#log.scan(false, this.#inbox.add);
    this.#inbox.drain(jobs);
  }

  /**
   * Applies a client's request unless it has already been applied, and returns its result either way. A rejection
   * is stored too, or a late copy of the request could take effect after its caller was told otherwise.
   */
  #once<T>({ client, sequence }: RequestOf<typeof sendJobs | typeof alterQueue>, apply: () => T): T {
    const name = `client ${requireName('The id of a client', client)}`;
    let last = this.#log.records.get(name)?.value as Applied | undefined;
    if (last !== undefined && last[0] > sequence)
      throw new TidemarkError('OUT_OF_ORDER_SEQUENCE_NUMBER', 'The client has given this request up.');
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
    await this.#host.broker.sync(this.#replica);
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
      // A leader that has been replaced could answer a query from old state, without writing anything.
      const isCurrent = this.#log.isCurrent && !this.#host.broker.mayHaveBeenReplaced(this.#replica);
      const failure = code === 'NONE' && !isCurrent ? 'NOT_LEADER_OR_FOLLOWER' : code;
      const error =
        failure === 'NONE' ? undefined : new TidemarkError(failure, `The queue's leader failed: ${failure}.`);
      for (const respond of responses) respond(error);
    });
  }

  #setTimer({ jobs, dispatcher }: Loaded, nowMs: number): void {
    const log = this.#log;
    const replica = this.#replica;
    let dueMs = this.#watchers.dueMs;
    if (this.#writeError === undefined) {
      const hasRecords = !this.#inbox.isEmpty || log.scannedTo < replica.log.leo;
      // A run shortly before a lease expires makes every stall that lasts until then long enough to be noticed.
      const checkMs = jobs.workers.expiryMs - STALL_MS - 1;
      const stallCheckMs = checkMs > nowMs ? checkMs : Number.POSITIVE_INFINITY;
      this.#dueMs = Math.max(nowMs, Math.min(jobs.dueMs, dispatcher.dueMs, stallCheckMs));
      dueMs = Math.min(dueMs, hasRecords ? nowMs : this.#dueMs, Math.max(log.cleanDueMs, this.#cleanAfterMs));
      this.#nextRecord.offset = log.scannedTo;
      replica.reads.add(this.#nextRecord);
    } else dueMs = Math.min(dueMs, nowMs + RETRY_MS);
    if (dueMs <= nowMs) this.#host.wake(this);
    else if (dueMs !== Number.POSITIVE_INFINITY)
      this.#timer.set(this.#host.broker.clock.nowMs() + dueMs - nowMs);
  }

  /** The state in memory may now differ from the log, so it is dropped. The next request loads it again. */
  #fail(error: unknown): void {
    const { broker } = this.#host;
    if (error instanceof CorruptSegmentError || error instanceof DiskError)
      this.close(broker.handleReadError(this.#replica, error), `The queue cannot be read. ${error.message}`);
    else if (this.error === undefined) {
      broker.handleRequestError('a queue', error);
      this.close('UNKNOWN_SERVER_ERROR');
    }
  }
}

/** The broker adds dead letters to the other queue on behalf of the user who has set `deadLetter`. */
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
