// Calls to another thread or process. The caller numbers each request, and the response repeats that number.
import { TidemarkError } from '../common/errors.ts';
import type { Clock } from '../platform/ports.ts';
import { withTimeout } from '../platform/timers.ts';

// A protocol is described by an interface with one method per call. Each method takes at most one argument. The serving
// side implements the interface.

export type ArgumentOf<Method> = Method extends (...argument: infer Argument) => unknown ? Argument : never;
export type ResultOf<Method> = Method extends (argument: never) => infer Result ? Awaited<Result> : never;

/** The calling side of a protocol. */
export interface Caller<Calls> {
  request<Name extends keyof Calls & string>(
    name: Name,
    ...argument: ArgumentOf<Calls[Name]>
  ): Promise<ResultOf<Calls[Name]>>;
}

/**
 * Calls the method `name` of `calls`. The method may not exist, because the caller may run another version of Tidemark.
 */
export function dispatch(calls: object, name: string, argument: unknown): unknown {
  if (!Object.hasOwn(calls, name))
    throw new TidemarkError('UNSUPPORTED', `The cluster does not know the request '${name}'.`);
  return (calls as Record<string, (argument: unknown) => unknown>)[name](argument);
}

export interface CallTimeout {
  readonly clock: Clock;
  readonly ms: number;
  error(): Error;
}

interface PendingCall<Context> {
  /** What the caller needs to know about the call when its response arrives, or its connection ends. */
  readonly context: Context;
  resolve(result: unknown): void;
  reject(error: Error): void;
}

/** The calls over one port or socket that wait for their response. */
export class PendingCalls<Context = undefined> {
  readonly #calls = new Map<number, PendingCall<Context>>();
  #sequence = 0;

  get size(): number {
    return this.#calls.size;
  }

  /**
   * Starts a call: assigns it a sequence number, and passes that number to `send`. The promise settles when the pending
   * call is resolved, is rejected or times out.
   */
  call<Result>(context: Context, send: (sequence: number) => void, timeout?: CallTimeout): Promise<Result> {
    const sequence = ++this.#sequence;
    const response = new Promise<Result>((resolve, reject) => {
      this.#calls.set(sequence, { context, resolve, reject });
      // If this throws, the call rejects and is removed like any other.
      send(sequence);
    });
    const result = timeout ? withTimeout(timeout.clock, response, timeout.ms, timeout.error) : response;
    return result.finally(() => this.#calls.delete(sequence));
  }

  /** Returns a pending call, or undefined if the call has already ended, for example by timing out. */
  get(sequence: number): PendingCall<Context> | undefined {
    return this.#calls.get(sequence);
  }

  [Symbol.iterator](): IterableIterator<[sequence: number, call: PendingCall<Context>]> {
    return this.#calls.entries();
  }

  rejectAll(error: Error): void {
    for (const { reject } of this.#calls.values()) reject(error);
  }
}
