type Callback = ((value: never) => unknown) | null | undefined;

/** The callbacks of `then` that any step has called. */
const called = new WeakSet<object>();
/** Stands for an `await`, whose callbacks cannot be seen. */
const AWAIT: readonly Callback[] = [];

/**
 * The promise of a step, which knows whether the handler is waiting for it. That follows from the language's rules:
 * `await` and the combinators such as `Promise.race` first read a promise's constructor. The combinators then call
 * `then`, and pass the function that ends them to all their promises.
 */
export class StepPromise extends Promise<unknown> {
  onAwaited: (() => void) | undefined;
  readonly #waiters: (readonly Callback[])[] = [];

  get wasAwaited(): boolean {
    return this.#waiters.length > 0;
  }

  /** False for a promise that is only part of a race that another step has won. */
  get isAwaited(): boolean {
    return this.#waiters.some((callbacks) => !callbacks.some((callback) => callback && called.has(callback)));
  }

  /** Keeps a rejection from ending the process, without counting as a waiter. */
  ignoreRejection(): void {
    const { onAwaited } = this;
    this.onAwaited = undefined;
    super.then(undefined, () => undefined);
    this.#waiters.pop();
    this.onAwaited = onAwaited;
  }

  // biome-ignore lint/complexity/useLiteralKeys: A getter can have this name only as a computed one.
  override get ['constructor'](): PromiseConstructor {
    this.#waiters.push(AWAIT);
    this.onAwaited?.();
    return Promise;
  }

  // biome-ignore lint/suspicious/noThenProperty: It is a promise.
  override then<A, B>(
    onValue?: ((value: unknown) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    // The functions of a combinator have no names. One of the application's may be shared by unrelated waits.
    const isCombinator = this.#waiters.at(-1) === AWAIT && onValue?.name === '' && onError?.name === '';
    if (!isCombinator) return this.#then([], onValue, onError);
    this.#waiters.pop();
    return this.#then([onValue, onError], noting(onValue), noting(onError));
  }

  #then<A, B>(waiter: readonly Callback[], ...callbacks: Parameters<typeof this.then<A, B>>): Promise<A | B> {
    // This reads the constructor, and so adds a waiter.
    const next = super.then(...callbacks);
    this.#waiters[this.#waiters.length - 1] = waiter;
    return next;
  }
}

function noting<T>(callback: ((value: unknown) => T) | null | undefined): typeof callback {
  if (typeof callback !== 'function') return callback;
  return (value) => {
    called.add(callback);
    return callback(value);
  };
}
