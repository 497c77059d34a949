import { threadId } from 'node:worker_threads';
import { closedError, reportUnhandled, TidemarkError } from '../common/errors.ts';
import { CONTROL_TIMEOUT_MS, REQUEST_GRACE_MS } from '../common/limits.ts';
import type { Channel, Platform } from '../platform/ports.ts';
import { randomInt32 } from '../platform/random.ts';
import { type ArgumentOf, type Caller, PendingCalls, type ResultOf } from './calls.ts';
import type { ClusterNotification } from './client-messages.ts';

/**
 * Lets another thread connect to a cluster. Unlike a port, a handle is plain data, and can be passed on to
 * any number of threads.
 */
export interface ClusterHandle {
  readonly kind: 'tidemark-cluster';
  readonly clusterId: string;
  /**
   * Three words of shared memory. The first says whether the cluster is open, because a closed cluster cannot be asked.
   * The second is a random number that tells two clusters apart if they have the same clusterId, as happens when a data
   * directory is copied. The third counts the clients, so that each gets a number of its own.
   */
  readonly state: Int32Array;
}

export type ChannelPlatform = Pick<Platform, 'clock' | 'openChannel'>;

const OPEN = 1;

export function newClusterHandle(clusterId: string): ClusterHandle {
  const state = new Int32Array(new SharedArrayBuffer(12));
  state.set([OPEN, randomInt32()]);
  return { kind: 'tidemark-cluster', clusterId, state };
}

interface AttachRequest {
  readonly sequence: number;
  readonly name: string;
  readonly argument: unknown;
  /** The name of the channel for the result, if other threads must not receive it. */
  readonly replyTo?: string;
}

interface AttachResponse {
  readonly to: string;
  readonly sequence: number;
  readonly value?: unknown;
  readonly error?: { readonly code: TidemarkError['code']; readonly message: string };
}

/**
 * A message on the broadcast channel. Every attached thread receives every message, so requests and responses are
 * batched per microtask.
 */
type Message =
  | { readonly type: 'requests'; readonly from: string; readonly requests: readonly AttachRequest[] }
  | { readonly type: 'responses'; readonly responses: readonly AttachResponse[] }
  | { readonly type: 'notification'; readonly notification: ClusterNotification }
  | { readonly type: 'opened' };

function channelName({ clusterId, state }: ClusterHandle): string {
  return `tidemark ${clusterId} ${state[1]}`;
}

/** The cluster's side of the broadcast channel. It serves requests, and notifies all attached threads. */
export class AttachServer {
  readonly handle: ClusterHandle;
  readonly #platform: ChannelPlatform;
  readonly #channel: Channel;
  readonly #handler: (name: string, argument: unknown) => unknown;
  #responses: AttachResponse[] = [];
  #isClosed = false;

  constructor(
    platform: ChannelPlatform,
    handle: ClusterHandle,
    handler: (name: string, argument: unknown) => unknown,
  ) {
    this.handle = handle;
    this.#platform = platform;
    this.#handler = handler;
    this.#channel = platform.openChannel(channelName(handle), (data) => {
      const message = data as Message;
      if (message.type !== 'requests') return;
      for (const request of message.requests) this.#serve(message.from, request).catch(reportUnhandled);
    });
    this.#channel.unref();
    // Brokers may have sent requests before this channel was open. This message makes them send those requests again.
    this.#channel.postMessage({ type: 'opened' } satisfies Message);
  }

  async #serve(to: string, { sequence, name, argument, replyTo }: AttachRequest): Promise<void> {
    try {
      const result = this.#handler(name, argument);
      // Do not await a synchronous result. A notification of a later change could otherwise overtake the response.
      const value = result instanceof Promise ? await result : result;
      if (replyTo === undefined) this.#send({ to, sequence, value });
      else this.#sendPrivately(replyTo, { to, sequence, value });
    } catch (cause) {
      const { code = 'BROKER_FAILED', message } = cause as TidemarkError;
      this.#send({ to, sequence, error: { code, message } });
    }
  }

  #send(response: AttachResponse): void {
    // Drop a response that becomes ready after close(), because nobody waits for it any more.
    if (this.#isClosed) return;
    this.#responses.push(response);
    if (this.#responses.length === 1) queueMicrotask(() => this.#flush());
  }

  #sendPrivately(replyTo: string, response: AttachResponse): void {
    // The result must not overtake the notification 'closing', which rejects the request.
    if (!isOpen(this.handle)) return;
    const channel = this.#platform.openChannel(replyTo, () => undefined);
    try {
      channel.postMessage({ type: 'responses', responses: [response] } satisfies Message);
    } finally {
      channel.close();
    }
  }

  #flush(): void {
    if (this.#responses.length === 0) return;
    const responses = this.#responses;
    this.#responses = [];
    this.#channel.postMessage({ type: 'responses', responses } satisfies Message);
  }

  notify(...notification: ClusterNotification): void {
    this.#flush();
    this.#channel.postMessage({ type: 'notification', notification } satisfies Message);
  }

  /** Prevents further threads from attaching, and notifies the attached ones. */
  announceClosing(): void {
    Atomics.store(this.handle.state, 0, 0);
    this.notify('closing', undefined);
  }

  close(): void {
    this.#flush();
    this.#isClosed = true;
    this.#channel.close();
  }
}

/**
 * An attached thread's side of the broadcast channel. It keeps that thread's event loop alive until it is
 * closed.
 */
export class AttachClient<Calls> implements Caller<Calls> {
  readonly threadId = threadId;
  readonly #handle: ClusterHandle;
  readonly #platform: ChannelPlatform;
  readonly #channel: Channel;
  /** Identifies this client on the channel. It is not a UUID, because every broker would then load node:crypto. */
  readonly #self: string;
  readonly #pending = new PendingCalls<Omit<AttachRequest, 'sequence'>>();
  #requests: AttachRequest[] = [];
  #isClosed = false;

  constructor(
    platform: ChannelPlatform,
    handle: ClusterHandle,
    onNotification: (...notification: ClusterNotification) => void,
  ) {
    if (!isOpen(handle)) throw closedErrorOf(handle);
    this.#self = `${Atomics.add(handle.state, 2, 1)}`;
    this.#handle = handle;
    this.#platform = platform;
    this.#channel = platform.openChannel(channelName(handle), (data) => {
      const message = data as Message;
      if (message.type === 'opened') this.#resendPending();
      if (message.type === 'notification') onNotification(...message.notification);
      this.#settle(message);
    });
  }

  #settle(message: Message): void {
    if (message.type !== 'responses') return;
    for (const { to, sequence, value, error } of message.responses) {
      const pending = to === this.#self ? this.#pending.get(sequence) : undefined;
      if (error === undefined) pending?.resolve(value);
      else pending?.reject(new TidemarkError(error.code, error.message));
    }
  }

  request<Name extends keyof Calls & string>(
    name: Name,
    ...[argument]: ArgumentOf<Calls[Name]>
  ): Promise<ResultOf<Calls[Name]>> {
    return this.#call({ name, argument });
  }

  /** Like request(), but no other thread receives the result. The result is not ordered with notifications. */
  async requestPrivately<Name extends keyof Calls & string>(
    name: Name,
    ...[argument]: ArgumentOf<Calls[Name]>
  ): Promise<ResultOf<Calls[Name]>> {
    const replyTo = `${channelName(this.#handle)} ${this.#self}`;
    const channel = this.#platform.openChannel(replyTo, (data) => this.#settle(data as Message));
    try {
      return await this.#call({ name, argument, replyTo });
    } finally {
      channel.close();
    }
  }

  #call<Result>(request: Omit<AttachRequest, 'sequence'>): Promise<Result> {
    if (this.#isClosed) return Promise.reject(closedErrorOf(this.#handle));
    // Wait a little longer than the request's own timeout, so that the cluster's error arrives first. That error is
    // more helpful: it may say, for example, that there is no quorum.
    const { timeoutMs: changeMs = 0 } = Object(request.argument) as { timeoutMs?: number };
    const timeoutMs = Math.max(changeMs, CONTROL_TIMEOUT_MS) + REQUEST_GRACE_MS;
    const error = () =>
      new TidemarkError(
        'REQUEST_TIMED_OUT',
        `The cluster did not respond within ${timeoutMs} ms. Is the thread that started it blocked?`,
      );
    const send = (sequence: number): void => this.#send({ sequence, ...request });
    return this.#pending.call(request, send, { clock: this.#platform.clock, ms: timeoutMs, error });
  }

  #resendPending(): void {
    const unsent = new Set(this.#requests.map(({ sequence }) => sequence));
    for (const [sequence, { context }] of this.#pending)
      if (!unsent.has(sequence)) this.#send({ sequence, ...context });
  }

  #send(request: AttachRequest): void {
    this.#requests.push(request);
    if (this.#requests.length === 1) queueMicrotask(() => this.#flush());
  }

  #flush(): void {
    if (this.#requests.length === 0) return;
    const requests = this.#requests;
    this.#requests = [];
    this.#channel.postMessage({ type: 'requests', from: this.#self, requests } satisfies Message);
  }

  /** Closes the channel, and rejects the pending requests. */
  close(): void {
    this.#flush();
    this.#isClosed = true;
    this.#channel.close();
    this.#pending.rejectAll(closedErrorOf(this.#handle));
  }
}

function isOpen({ state }: ClusterHandle): boolean {
  return Atomics.load(state, 0) === OPEN;
}

function closedErrorOf(handle: ClusterHandle): TidemarkError {
  return closedError(isOpen(handle) ? 'client' : 'cluster');
}
