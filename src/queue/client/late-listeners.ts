import { EventEmitter } from 'node:events';
import { isAsyncFunction, isPromise } from 'node:util/types';
import { TidemarkError } from '../../engine/common/errors.ts';
import { inMicrotask } from '../../engine/platform/clock.ts';

const MIN_PRUNED_LENGTH = 1_024;

/**
 * Warns once if listeners reject with CLOSED after close() was called. As unhandled rejections, they would end the
 * process during its shutdown. close() cannot wait for listeners instead, because a listener may itself await close().
 *
 * Node's `captureRejections` does not fit, because it changes programs that never close. It calls `then` on whatever a
 * listener returns, which crashes on Fastify's reply, and it reports rejections that the application has handled.
 */
export class LateListeners {
  readonly #warn: (error: TidemarkError) => void;
  /** Promises that the application may handle itself, and that are therefore left alone until close() is called. */
  #unwatched: { readonly promise: WeakRef<Promise<unknown>>; readonly event: string }[] = [];
  #pruneAt = MIN_PRUNED_LENGTH;
  #state: 'open' | 'closing' | 'warned' = 'open';

  /** Replaces the emitter's emit() with one that sees what the listeners return. */
  constructor(emitter: EventEmitter, warn: (error: TidemarkError) => void) {
    this.#warn = warn;
    const emit = (event: string, ...args: unknown[]): boolean => {
      if (emitter.listenerCount(event) === 0)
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
    // A promise that has rejected earlier was handled or reported then. Its callback runs before the one below.
    let isEarlier = true;
    for (const { promise, event } of this.#unwatched.splice(0))
      this.#watch(promise.deref(), event, () => isEarlier);
    inMicrotask(() => {
      isEarlier = false;
    });
  }

  #remember(promise: Promise<unknown>, event: string): void {
    if (this.#unwatched.push({ promise: new WeakRef(promise), event }) < this.#pruneAt) return;
    this.#unwatched = this.#unwatched.filter((each) => each.promise.deref() !== undefined);
    this.#pruneAt = MIN_PRUNED_LENGTH + 2 * this.#unwatched.length;
  }

  #watch(promise: Promise<unknown> | undefined, event: string, isIgnored?: () => boolean): void {
    promise?.catch((cause) => {
      if (isIgnored?.()) return;
      // Any other error remains an unhandled rejection, as with a plain EventEmitter.
      if (this.#state === 'open' || !(cause instanceof TidemarkError && cause.code === 'CLOSED')) throw cause;
      if (this.#state === 'warned') return;
      this.#state = 'warned';
      const message = `A listener for '${event}' could not finish, because close() does not wait for listeners. Do essential work in the handler.`;
      this.#warn(new TidemarkError('CLOSED', message, { cause }));
    });
  }
}
