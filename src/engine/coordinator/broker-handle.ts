import { TidemarkError } from '../common/errors.ts';
import {
  BROKER_EXIT_TIMEOUT_MS,
  BROKER_START_TIMEOUT_MS,
  BROKER_STOP_TIMEOUT_MS,
  BROKER_STORE_TIMEOUT_MS,
  CONTROL_TIMEOUT_MS,
} from '../common/limits.ts';
import type { BrokerState } from '../common/status-types.ts';
import { remedyOf } from '../log/files/disk.ts';
import type { Clock } from '../platform/ports.ts';
import { timeLimit } from '../platform/timers.ts';
import type { Background } from '../pool/background.ts';
import type { TaskMessage, TaskReply } from '../pool/background-client.ts';
import type {
  BrokerNotice,
  BrokerThreadData,
  ControlReply,
  ControlRequest,
} from '../shared/control-messages.ts';
import type { BrokerThread } from './environment.ts';

/**
 * Requests of clients and administrators. They reach a broker even while it is cut off from the coordinator.
 */
const UNHELD = new Set<ControlRequest['type']>([
  'attach',
  'detach',
  'inspect',
  'inject-disk-fault',
  'measure',
  'close',
]);

/**
 * What can happen to a broker: its owner asks for something, its thread reports something, or it falls
 * silent.
 */
type BrokerEvent =
  | 'joined'
  | 'silent'
  | 'heard'
  | 'disk failed'
  | 'leaves'
  | 'stays'
  | 'told to end'
  | 'ended'
  | 'left down';

/**
 * The states of an incarnation, and how events change them. An event that is not listed for a state is
 * ignored.
 */
const LIFE: { readonly [state in BrokerState]: { readonly [event in BrokerEvent]?: BrokerState } } = {
  starting: { joined: 'running', 'disk failed': 'offline', 'told to end': 'closing', ended: 'failed' },
  running: {
    silent: 'fenced',
    'disk failed': 'offline',
    leaves: 'stopping',
    'told to end': 'closing',
    ended: 'failed',
  },
  fenced: { heard: 'running', 'disk failed': 'offline', 'told to end': 'closing', ended: 'failed' },
  offline: { 'told to end': 'closing', ended: 'failed' },
  stopping: {
    stays: 'running',
    silent: 'fenced',
    'disk failed': 'offline',
    'told to end': 'closing',
    ended: 'failed',
  },
  closing: { ended: 'closed' },
  closed: {},
  failed: { 'left down': 'closed' },
};

interface PendingControl {
  resolve(value: unknown): void;
  reject(error: Error): void;
  /** Whether the answer arrives even while the broker is cut off from the coordinator. */
  readonly isUnheld: boolean;
  /** Whether fencing the broker ends the wait for the answer. */
  readonly isLimited: boolean;
}

/** Receives the events of a broker's handle. */
export interface HandleOwner {
  /** Whether brokers start again by themselves after a failure. */
  readonly revivesBrokers?: boolean | undefined;
  changed(broker: BrokerHandle, previous: BrokerState): void;
  /** The thread has ended unexpectedly. */
  failed(broker: BrokerHandle, cause: Error): void;
  noticed(broker: BrokerHandle, notice: BrokerNotice): void;
}

export interface HandleTools {
  readonly clock: Clock;
  readonly owner: HandleOwner;
  readonly background: Background;
}

/** The main thread's side of one broker thread: sends it requests, notices its death, ends it. */
export class BrokerHandle {
  readonly id: number;
  /** Unique among the threads of all brokers. Later threads have larger numbers. */
  readonly incarnation: number;
  /** Resolves when the thread has ended and the pool has finished the broker's tasks. */
  readonly exited: Promise<void>;
  /** Messages that wait while the broker is cut off from the coordinator. */
  readonly messages = new HeldMessages();
  readonly #thread: BrokerThread;
  /** Resolves when the thread has ended. */
  readonly #ending: Promise<void>;
  readonly #clock: Clock;
  readonly #pending = new Map<number, PendingControl>();
  readonly #owner: HandleOwner;
  readonly #background: Background;
  /** Tasks that the broker has given to the pool, by the broker's task number. */
  readonly #tasks = new Map<number, AbortController>();
  readonly #serving = new Set<Promise<void>>();
  readonly #stopLimitMs: number;
  #state: BrokerState = 'starting';
  #error: string | undefined;
  #diskError: string | undefined;
  #killedFor: Error | undefined;
  #closing: Promise<void> | undefined;
  #sequence = 0;

  constructor(thread: BrokerThread, data: BrokerThreadData, incarnation: number, tools: HandleTools) {
    this.id = data.id;
    this.incarnation = incarnation;
    this.#thread = thread;
    this.#clock = tools.clock;
    this.#owner = tools.owner;
    this.#background = tools.background;
    this.#stopLimitMs = data.home?.isTemporary === false ? BROKER_STORE_TIMEOUT_MS : BROKER_STOP_TIMEOUT_MS;
    this.#ending = new Promise((resolve) => this.#thread.once('exit', () => resolve()));
    // The pool must be done with the broker's files before the next thread opens them.
    this.exited = this.#ending.then(() => Promise.allSettled(this.#serving)).then(() => undefined);
    this.#thread.on('message', (message: ControlReply | BrokerNotice | TaskMessage) => {
      if ('notice' in message) this.messages.pass(() => this.#take(message));
      else if ('task' in message) this.#work(message);
      else this.#settle(message);
    });
    this.#thread.on('error', (cause) => this.#ended(cause));
    this.#thread.on('exit', (code) => this.#ended(new Error(`the thread ended with code ${code}`)));
  }

  get state(): BrokerState {
    return this.#state;
  }

  /** Why the broker has failed, is fenced or is offline. */
  get error(): string | undefined {
    return this.#error;
  }

  /** The code with which the operating system refused to use the disk, such as ENOSPC. */
  get diskError(): string | undefined {
    return this.#diskError;
  }

  /** Whether the broker starts again by itself after a failure. */
  get isRevived(): boolean {
    return this.#owner.revivesBrokers === true;
  }

  /** Whether the thread takes requests, sends heartbeats and has a working disk. */
  get isRunning(): boolean {
    return this.#state === 'running' || this.#state === 'stopping';
  }

  /** Whether the thread takes requests. Its disk may have failed. */
  get isAlive(): boolean {
    return this.isRunning || this.#state === 'offline';
  }

  /** Whether the thread has ended, or is about to. */
  get isEnding(): boolean {
    return this.hasEnded || this.#state === 'closing';
  }

  get hasEnded(): boolean {
    return this.#state === 'failed' || this.#state === 'closed';
  }

  /** The broker has opened its logs and knows the leaders. */
  ready(): void {
    this.#note('joined', this.#error);
  }

  /** Marks a broker that is about to stop: it gets no new replicas and hands over its leaderships. */
  leave(): void {
    this.#note('leaves', this.#error);
  }

  /** Undoes leave(): the broker is not stopped after all. */
  stay(): void {
    this.#note('stays', this.#error);
  }

  /**
   * Fences a broker that has missed its heartbeats. It gets no more requests, and open requests with a time
   * limit are rejected.
   */
  fence(error: string): void {
    if (!this.#note('silent', error)) return;
    for (const { reject, isUnheld, isLimited } of this.#pending.values()) {
      const isReachable = isUnheld && this.messages.areHeld;
      if (isLimited && !isReachable) reject(new TidemarkError('BROKER_FAILED', error));
    }
  }

  /** Lets the broker take requests again, after its heartbeats have resumed. */
  unfence(): void {
    this.#note('heard', undefined);
  }

  /** Resolves when the thread is up, and rejects if it ends before. */
  async started(): Promise<void> {
    const online = new Promise<void>((resolve) => this.#thread.once('online', resolve));
    const ended = this.#ending.then(() => {
      throw new TidemarkError('BROKER_FAILED', this.#error ?? `Broker ${this.id} was stopped before it ran.`);
    });
    await timeLimit(
      this.#clock,
      Promise.race([online, ended]),
      BROKER_START_TIMEOUT_MS,
      () =>
        new TidemarkError(
          'BROKER_FAILED',
          `Broker ${this.id} did not start in ${BROKER_START_TIMEOUT_MS} ms.`,
        ),
    );
  }

  /**
   * Sends a request to the broker. With an infinite limit, only the answer or the end of the thread ends the
   * wait; fencing the broker does not. A broker that is closing gets no more requests. They fail only when
   * its thread has ended, because callers may then release memory that it uses.
   */
  request(request: ControlRequest, limitMs = CONTROL_TIMEOUT_MS): Promise<unknown> {
    if (this.hasEnded) {
      return Promise.reject(new TidemarkError('BROKER_FAILED', `Broker ${this.id} is not running.`));
    }
    const sequence = ++this.#sequence;
    const isUnheld = UNHELD.has(request.type);
    const isLimited = limitMs < Number.POSITIVE_INFINITY;
    const answered = new Promise<unknown>((resolve, reject) => {
      this.#pending.set(sequence, { resolve, reject, isUnheld, isLimited });
    });
    const post = (): void => this.#post(sequence, request);
    if (this.#state !== 'closing') {
      if (isUnheld) post();
      else this.messages.pass(post);
    }
    const tooLate = () =>
      new TidemarkError('REQUEST_TIMED_OUT', `Broker ${this.id} did not answer in ${limitMs} ms.`);
    const limited = isLimited ? timeLimit(this.#clock, answered, limitMs, tooLate) : answered;
    return limited.finally(() => this.#pending.delete(sequence));
  }

  /** Asks the thread to end, and terminates it if it does not. */
  close(): Promise<void> {
    if (!this.hasEnded) this.#closing ??= this.#close();
    return this.#closing ?? Promise.resolve();
  }

  async #close(): Promise<void> {
    const isHanging = this.#state === 'fenced' && !this.messages.areHeld;
    // A broker that has not joined yet has acknowledged nothing.
    const limitMs = this.#state === 'starting' ? BROKER_STOP_TIMEOUT_MS : this.#stopLimitMs;
    const closed = this.request({ type: 'close' }, Number.POSITIVE_INFINITY).catch(() => undefined);
    this.#note('told to end', this.#error);
    this.messages.drop();
    const slow = (): Error => new Error('slow');
    try {
      if (isHanging) throw slow();
      await timeLimit(this.#clock, closed, limitMs, slow);
      // The broker's files are in order now, whatever still keeps the thread alive.
      await timeLimit(this.#clock, this.#ending, BROKER_EXIT_TIMEOUT_MS, slow);
    } catch {
      await this.#thread.terminate();
    }
  }

  /** Counts a crashed broker as stopped, because nobody wants it to run. */
  leaveDown(): void {
    this.#note('left down', undefined);
  }

  /** Ends the thread at once, as a crash would. The status shows `reason`. */
  async kill(reason?: Error): Promise<void> {
    this.#killedFor ??= reason;
    await this.#thread.terminate();
    await this.exited;
  }

  /**
   * Changes the state; nothing else does. Returns whether it has changed. `error` says why the broker is in
   * its new state.
   */
  #note(event: BrokerEvent, error: string | undefined): boolean {
    const previous = this.#state;
    const state = LIFE[previous][event];
    if (state === undefined) return false;
    this.#state = state;
    this.#error = error;
    this.#owner.changed(this, previous);
    return true;
  }

  #post(sequence: number, request: ControlRequest): void {
    if (request.type !== 'peer-joined' || request.port === undefined) {
      this.#thread.postMessage({ sequence, request });
      return;
    }
    try {
      this.#thread.postMessage({ sequence, request }, [request.port]);
    } catch {
      // The new peer ended while this message was held back, and its port cannot be transferred any more.
      this.#thread.postMessage({ sequence, request: { ...request, port: undefined } });
    }
  }

  #take(notice: BrokerNotice): void {
    if (notice.notice === 'disk-failed') {
      this.#error = `${notice.message} ${remedyOf(notice, this.id, this.isRevived)}`;
      this.#diskError = notice.code;
      this.#note('disk failed', this.#error);
    }
    this.#owner.noticed(this, notice);
  }

  /** Runs a task of the broker in the pool. A reply to a thread that has ended is lost. */
  #work(message: TaskMessage): void {
    const post = (reply: TaskReply): void => this.#thread.postMessage(reply);
    const serving: Promise<void> = this.#background
      .serve(message, this.#tasks, post)
      .finally(() => this.#serving.delete(serving));
    this.#serving.add(serving);
  }

  #settle(reply: ControlReply): void {
    const pending = this.#pending.get(reply.sequence);
    if (pending === undefined || pending.isUnheld) this.#answer(pending, reply);
    else this.messages.pass(() => this.#answer(this.#pending.get(reply.sequence), reply));
  }

  #answer(pending: PendingControl | undefined, reply: ControlReply): void {
    if (reply.error !== undefined) {
      const { code = 'BROKER_FAILED', error } = reply;
      pending?.reject(new TidemarkError(code, `Broker ${this.id}: ${error}`));
    } else {
      pending?.resolve(reply.value);
    }
  }

  #ended(reason: Error): void {
    for (const task of this.#tasks.values()) task.abort();
    this.messages.drop();
    if (this.hasEnded) return;
    const isExpected = this.#state === 'closing';
    const cause = this.#killedFor ?? reason;
    const sentence = `Broker ${this.id} has ended: ${cause.message.replace(/\.?$/, '.')}`;
    const error = new TidemarkError('BROKER_FAILED', sentence, { cause });
    this.#note('ended', isExpected ? this.#error : error.message);
    for (const pending of this.#pending.values()) pending.reject(error);
    this.#pending.clear();
    if (!isExpected) this.#owner.failed(this, error);
  }
}

/**
 * Messages between the coordinator and a broker. While the two are cut off from each other, they wait here,
 * in order.
 */
export class HeldMessages {
  #waiting: (() => void)[] | undefined;

  get areHeld(): boolean {
    return this.#waiting !== undefined;
  }

  /** Delivers a message now, or after release(). */
  pass(deliver: () => void): void {
    if (this.#waiting === undefined) deliver();
    else this.#waiting.push(deliver);
  }

  hold(): void {
    this.#waiting ??= [];
  }

  release(): void {
    const waiting = this.#waiting;
    this.#waiting = undefined;
    for (const deliver of waiting ?? []) deliver();
  }

  /** Drops the waiting messages of a broker that has ended. */
  drop(): void {
    if (this.#waiting !== undefined) this.#waiting = [];
  }
}
