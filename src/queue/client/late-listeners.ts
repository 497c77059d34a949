import { EventEmitter } from 'node:events';
import { inspect } from 'node:util';
import { isAsyncFunction, isPromise } from 'node:util/types';
import { TidemarkError } from '../../engine/common/errors.ts';

const MAX_UNWATCHED = 10_000;

/**
 * Warns once if listeners reject with CLOSED after close() was called. As unhandled rejections, they would end the
 * process during its shutdown. close() cannot wait for listeners instead, because a listener may itself await close().
 *
 * Node's `captureRejections` does not fit, because it changes programs that never close. It calls `then` on whatever a
 * listener returns, which crashes on Fastify's reply, and it reports rejections that the application has handled.
 */
export class LateListeners {
  readonly #warn: (error: TidemarkError) => void;
  /** A ring of the newest promises that the application may handle itself. They are left alone until close(). */
  readonly #unwatched: { readonly promise: WeakRef<Promise<unknown>>; readonly event: string }[] = [];
  #nextSlot = 0;
  #state: 'open' | 'closing' | 'warned' = 'open';

  /** Replaces the emitter's emit() with one that sees what the listeners return. */
  constructor(emitter: EventEmitter, warn: (error: TidemarkError) => void) {
    this.#warn = warn;
    const emit = (event: string, ...args: unknown[]): boolean => {
      if (event === 'error' || emitter.listenerCount(event) === 0)
        return EventEmitter.prototype.emit.call(emitter, event, ...args);
      for (const listener of emitter.rawListeners(event)) {
        const result = listener.apply(emitter, args);
        if (!isPromise(result)) continue;
        // Only the emitter has the promise of an async function, so watching it early changes nothing.
        if (this.#state !== 'open' || isAsyncFunction(listener)) this.#watch(result, event);
        else this.#remember(result, event);
      }
      return true;
    };
    Object.defineProperty(emitter, 'emit', { value: emit, writable: true, configurable: true });
  }

  onClosing(): void {
    if (this.#state !== 'open') return;
    this.#state = 'closing';
    // A listener may return the same promise for every event, and inspecting a large result is slow.
    const events = new Map(this.#unwatched.splice(0).map(({ promise, event }) => [promise.deref(), event]));
    for (const [promise, event] of events)
      if (promise !== undefined && isPending(promise)) this.#watch(promise, event);
  }

  #remember(promise: Promise<unknown>, event: string): void {
    this.#unwatched[this.#nextSlot] = { promise: new WeakRef(promise), event };
    this.#nextSlot = (this.#nextSlot + 1) % MAX_UNWATCHED;
  }

  #watch(promise: Promise<unknown>, event: string): void {
    promise.catch((cause) => {
      // Any other error remains an unhandled rejection, as with a plain EventEmitter.
      if (this.#state === 'open' || !(cause instanceof TidemarkError && cause.code === 'CLOSED')) throw cause;
      if (this.#state === 'warned') return;
      this.#state = 'warned';
      const message = `A listener for '${event}' could not finish, because close() does not wait for listeners. Do essential work in the handler.`;
      this.#warn(new TidemarkError('CLOSED', message, { cause }));
    });
  }
}

/** Only inspect() reads a promise's state without adding a handler, which would hide a rejection from Node.js. */
function isPending(promise: Promise<unknown>): boolean {
  try {
    const text = inspect(promise, { depth: 0, maxStringLength: 0, colors: false, customInspect: false });
    return /^[^{]*\{\s*<pending>/.test(text);
  } catch {
    // A getter of the promise's result has thrown, so the promise has settled.
    return false;
  }
}
