import { BroadcastChannel, threadId } from 'node:worker_threads';
import { closedError, TidemarkError } from '../common/errors.ts';
import { CONTROL_TIMEOUT_MS } from '../common/limits.ts';
import { systemClock } from '../platform/clock.ts';
import { randomFraction } from '../platform/random.ts';
import { withTimeout } from '../platform/timers.ts';

/**
 * How another thread finds a cluster: by a broadcast channel that is named after it. Unlike a port, a handle
 * is plain data, and can be passed on to any number of threads.
 */
export interface ClusterHandle {
  readonly kind: 'tidemark-cluster';
  readonly clusterId: string;
  /**
   * Shared memory. The first word says whether the cluster is open, because a closed cluster could not answer a
   * question about that. The second is random: a copy of a data directory has the same clusterId.
   */
  readonly state: Int32Array;
}

const OPEN = 1;

export function newClusterHandle(clusterId: string): ClusterHandle {
  const state = new Int32Array(new SharedArrayBuffer(8));
  state.set([OPEN, randomFraction() * 2 ** 31]);
  return { kind: 'tidemark-cluster', clusterId, state };
}

interface Question {
  readonly sequence: number;
  readonly name: string;
  readonly argument: unknown;
}

interface Asked {
  readonly question: Question;
  resolve(value: unknown): void;
  reject(error: Error): void;
}

interface Answer {
  readonly to: string;
  readonly sequence: number;
  readonly value?: unknown;
  readonly error?: { readonly code: TidemarkError['code']; readonly message: string };
}

interface Notice {
  readonly type: 'notice';
  readonly name: string;
  readonly argument: unknown;
}

const OPENED = 'opened';

/**
 * A message contains everything that one turn asks or answers, because every thread of the cluster receives
 * each message.
 */
type Message =
  | { readonly type: 'questions'; readonly from: string; readonly questions: readonly Question[] }
  | { readonly type: 'answers'; readonly answers: readonly Answer[] }
  | Notice;

function channelName({ clusterId, state }: ClusterHandle): string {
  return `tidemark ${clusterId} ${state[1]}`;
}

/** The cluster's side. It answers questions, and sends notices to all attached threads. */
export class AttachServer {
  readonly handle: ClusterHandle;
  readonly #channel: BroadcastChannel;
  readonly #answer: (name: string, argument: unknown) => unknown;
  #answers: Answer[] = [];
  #isClosed = false;

  constructor(handle: ClusterHandle, answer: (name: string, argument: unknown) => unknown) {
    this.handle = handle;
    this.#answer = answer;
    this.#channel = new BroadcastChannel(channelName(handle));
    this.#channel.unref();
    this.#channel.onmessage = (event) => {
      const message = (event as { data: Message }).data;
      if (message.type !== 'questions') return;
      for (const question of message.questions) void this.#take(message.from, question);
    };
    // Brokers may have asked before this thread could receive their questions.
    this.notify(OPENED, undefined);
  }

  async #take(to: string, { sequence, name, argument }: Question): Promise<void> {
    try {
      const answered = this.#answer(name, argument);
      // Answer at once if possible: no notice may come between the moment that the answer describes and the
      // answer itself.
      const value = answered instanceof Promise ? await answered : answered;
      this.#send({ to, sequence, value });
    } catch (cause) {
      const { code = 'BROKER_FAILED', message } = cause as TidemarkError;
      this.#send({ to, sequence, error: { code, message } });
    }
  }

  #send(answer: Answer): void {
    // An answer may be ready only after the end. Nobody waits for it any more.
    if (this.#isClosed) return;
    this.#answers.push(answer);
    if (this.#answers.length === 1) queueMicrotask(() => this.#flush());
  }

  #flush(): void {
    if (this.#answers.length === 0) return;
    const answers = this.#answers;
    this.#answers = [];
    this.#channel.postMessage({ type: 'answers', answers } satisfies Message);
  }

  notify(name: string, argument: unknown): void {
    this.#flush();
    this.#channel.postMessage({ type: 'notice', name, argument } satisfies Notice);
  }

  /** Prevents further threads from attaching, and notifies the attached ones. */
  announceEnd(): void {
    Atomics.store(this.handle.state, 0, 0);
    this.notify('closing', undefined);
  }

  close(): void {
    this.#flush();
    this.#isClosed = true;
    this.#channel.close();
  }
}

/** The side of an attached thread. It keeps that thread's event loop alive until it is closed. */
export class AttachClient {
  readonly threadId = threadId;
  readonly #handle: ClusterHandle;
  readonly #channel: BroadcastChannel;
  /** Unique among the threads of this process. A UUID would load node:crypto with every broker. */
  readonly #self = `${threadId} ${randomFraction()}`;
  readonly #asked = new Map<number, Asked>();
  #questions: Question[] = [];
  #sequence = 0;
  #isClosed = false;

  constructor(handle: ClusterHandle, notice: (name: string, argument: unknown) => void) {
    if (!isOpen(handle)) throw endedError(handle);
    this.#handle = handle;
    this.#channel = new BroadcastChannel(channelName(handle));
    this.#channel.onmessage = (event) => {
      const message = (event as { data: Message }).data;
      if (message.type === 'notice') {
        if (message.name === OPENED) this.#askAgain();
        else notice(message.name, message.argument);
      }
      if (message.type !== 'answers') return;
      for (const { to, sequence, value, error } of message.answers) {
        const asked = to === this.#self ? this.#asked.get(sequence) : undefined;
        if (error === undefined) asked?.resolve(value);
        else asked?.reject(new TidemarkError(error.code, error.message));
      }
    };
  }

  ask(name: string, argument: unknown): Promise<unknown> {
    if (this.#isClosed) return Promise.reject(endedError(this.#handle));
    const sequence = ++this.#sequence;
    const question = { sequence, name, argument };
    const answered = new Promise((resolve, reject) => {
      this.#asked.set(sequence, { question, resolve, reject });
    });
    this.#send(question);
    const late = () =>
      new TidemarkError(
        'REQUEST_TIMED_OUT',
        `The cluster did not answer within ${CONTROL_TIMEOUT_MS} ms. Is the thread that started it blocked?`,
      );
    return withTimeout(systemClock, answered, CONTROL_TIMEOUT_MS, late).finally(() =>
      this.#asked.delete(sequence),
    );
  }

  #askAgain(): void {
    for (const { question } of this.#asked.values())
      if (!this.#questions.includes(question)) this.#send(question);
  }

  #send(question: Question): void {
    this.#questions.push(question);
    if (this.#questions.length === 1) queueMicrotask(() => this.#flush());
  }

  #flush(): void {
    if (this.#questions.length === 0) return;
    const questions = this.#questions;
    this.#questions = [];
    this.#channel.postMessage({ type: 'questions', from: this.#self, questions } satisfies Message);
  }

  /** Rejects the questions that were not answered. */
  close(): void {
    this.#flush();
    this.#isClosed = true;
    this.#channel.close();
    for (const { reject } of this.#asked.values()) reject(endedError(this.#handle));
  }
}

function isOpen({ state }: ClusterHandle): boolean {
  return Atomics.load(state, 0) === OPEN;
}

function endedError(handle: ClusterHandle): TidemarkError {
  return closedError(isOpen(handle) ? 'client' : 'cluster');
}
