// A bell lets one thread (the sleeper) sleep until another thread (a waker) has work for it. No other file in this
// folder waits.
//
// A bell is one Int32 word, AWAKE (0) or ASLEEP (1), or CLOSED (2) while the sleeper's thread ends.
//
//   sleeper                                 waker
//   1  word := ASLEEP                       1  publish the work (an Atomics.store)
//   2  has work? then word := AWAKE         2  word is ASLEEP?
//   3  wait while the word is ASLEEP        3  exchange it for AWAKE, and notify if it was ASLEEP
//
// Each side writes before it reads, with sequentially consistent operations. So at least one of them sees
// what the other wrote, and no wake-up is lost. Waking a thread that is awake costs one load.
//
// A bell is the only shared word in this folder that several threads write. They use compare-and-exchange, so if
// several threads wake the sleeper together, only one finds the bell ASLEEP and notifies. Neither waking nor sleeping
// overwrites CLOSED.

/** The sleeper is running, or has been woken and is about to run. */
export const AWAKE = 0;

/** The sleeper is waiting or about to wait, and wants to be woken. */
export const ASLEEP = 1;

const CLOSED = 2;

const DONE: Promise<void> = Promise.resolve();

/**
 * Wakes the sleeper of this bell if it sleeps. Call it after publishing the work with an Atomics operation.
 * Returns whether it notified, which costs a system call.
 */
export function wakeSleeper(int32: Int32Array, index: number): boolean {
  // The load is atomic, so that the bell is read after the store that published the work.
  if (Atomics.load(int32, index) !== ASLEEP) return false;
  if (!markAwake(int32, index)) return false;
  // Notify all waiters: a waiter left by a terminated thread could swallow a single notification.
  Atomics.notify(int32, index);
  return true;
}

/**
 * Wakes the sleeper even if the bell is marked AWAKE. Call this when one of its wakers has died. That thread may
 * have marked the bell AWAKE and died before notifying, after which wakeSleeper() would never notify again.
 */
export function forceWake(int32: Int32Array, index: number): void {
  markAwake(int32, index);
  Atomics.notify(int32, index);
}

/**
 * Closes a bell. Call this before the sleeper's thread ends, if other threads may still wake the sleeper. It ends the
 * pending wait and makes later waits return immediately, so from now on the sleeper spins instead of sleeping.
 *
 * Node 20 can end the process with SIGSEGV if Atomics.notify() finds a pending Atomics.waitAsync() of a thread
 * that is exiting: it posts a task to an event loop that is being closed (nodejs/node#56236).
 */
export function closeBell(int32: Int32Array, index: number): void {
  Atomics.store(int32, index, CLOSED);
  Atomics.notify(int32, index);
}

/** Makes a closed bell usable for a new sleeper. Call this only after the previous sleeper's thread has exited. */
export function reopenBell(int32: Int32Array, index: number): void {
  Atomics.compareExchange(int32, index, CLOSED, AWAKE);
}

/** Changes the bell from ASLEEP to AWAKE. Returns false if it was not ASLEEP. */
function markAwake(int32: Int32Array, index: number): boolean {
  return Atomics.compareExchange(int32, index, ASLEEP, AWAKE) === ASLEEP;
}

/** Lets a thread sleep on a bell. Each bell has only one sleeper. */
export class Sleeper {
  readonly #int32: Int32Array;
  readonly #index: number;
  #asleep = false;
  /**
   * Whether an Atomics.waitAsync() is pending. wake() ends a sleep but cannot cancel that wait. The next sleep reuses
   * the pending wait, so that waits do not pile up.
   */
  #isWaiting = false;
  #resume: () => void = () => undefined;
  /** Whether this thread called wake(), which ends the sleep even without work. */
  #isWoken = false;

  constructor(int32: Int32Array, index: number) {
    if (!(int32 instanceof Int32Array) || !(int32.buffer instanceof SharedArrayBuffer)) {
      throw new TypeError('A bell is a word of an Int32Array over a SharedArrayBuffer.');
    }
    if (!Number.isInteger(index) || index < 0 || index >= int32.length) {
      throw new RangeError(
        `The index of a bell must be within its array of ${int32.length} words, not ${index}.`,
      );
    }
    this.#int32 = int32;
    this.#index = index;
  }

  /**
   * Resolves once hasWork() returns true, or this thread calls wake(). hasWork() is called immediately, and again
   * whenever another thread wakes this one. It must use Atomics operations.
   *
   * The pending promise does not keep the event loop alive. To keep the thread from exiting, hold a referenced handle,
   * such as an open port or a timer.
   */
  sleep(hasWork: () => boolean): Promise<void> {
    this.#checkAwake();
    if (hasWork() || this.#recheckBeforeWait(hasWork)) return DONE;
    return this.#waitAsync(hasWork);
  }

  /** Blocks until hasWork() returns true or timeoutMs has elapsed. Returns the last result of hasWork(). */
  sleepSync(hasWork: () => boolean, timeoutMs = Number.POSITIVE_INFINITY): boolean {
    this.#checkAwake();
    if (!(timeoutMs >= 0)) throw new RangeError(`A timeout must be 0 ms or more, not ${timeoutMs}.`);
    if (hasWork()) return true;
    const timed = timeoutMs !== Number.POSITIVE_INFINITY;
    // biome-ignore lint/plugin/effects: A wait that is woken early needs its remaining time.
    const deadlineMs = timed ? performance.now() + timeoutMs : timeoutMs;
    let remainingMs = timeoutMs;
    while (!this.#recheckBeforeWait(hasWork)) {
      // The wait returns immediately if another thread has marked the bell AWAKE in the meantime.
      Atomics.wait(this.#int32, this.#index, ASLEEP, remainingMs);
      // biome-ignore lint/plugin/effects: A wait that is woken early needs its remaining time.
      if (timed) remainingMs = Math.max(0, deadlineMs - performance.now());
      if (remainingMs === 0) {
        markAwake(this.#int32, this.#index);
        return hasWork();
      }
    }
    return hasWork();
  }

  /** Whether a sleep() is pending. */
  get isAsleep(): boolean {
    return this.#asleep;
  }

  /**
   * Ends the pending sleep(), if any, even without work. Only the sleeper's own thread may call it, for
   * example when a socket has received data. Unlike a notification, it needs no system call.
   */
  wake(): void {
    if (!this.#asleep) return;
    this.#isWoken = true;
    this.#resume();
  }

  /** Calls `resume` after the next wake-up. */
  readonly #wait = (resume: () => void): void => {
    this.#resume = resume;
    if (this.#isWaiting) return;
    // The wait returns immediately if another thread has marked the bell AWAKE in the meantime. It has no timeout,
    // because the timer for the timeout would remain after a notification.
    const waiting = Atomics.waitAsync(this.#int32, this.#index, ASLEEP);
    if (!waiting.async) {
      resume();
      return;
    }
    this.#isWaiting = true;
    void waiting.value.then(() => {
      this.#isWaiting = false;
      this.#resume();
    });
  };

  #checkAwake(): void {
    if (this.#asleep) throw new Error('This sleeper is already sleeping. Wait for its promise first.');
  }

  /** Marks the bell ASLEEP and checks for work once more. If there is work, marks the bell AWAKE and returns true. */
  #recheckBeforeWait(hasWork: () => boolean): boolean {
    // Mark the bell before checking, so that a thread that publishes work after the check finds the bell ASLEEP.
    Atomics.compareExchange(this.#int32, this.#index, AWAKE, ASLEEP);
    let found = true;
    try {
      found = this.#isWoken || hasWork();
    } finally {
      if (found) markAwake(this.#int32, this.#index);
    }
    return found;
  }

  async #waitAsync(hasWork: () => boolean): Promise<void> {
    this.#asleep = true;
    try {
      do await new Promise<void>(this.#wait);
      while (!this.#recheckBeforeWait(hasWork));
    } finally {
      this.#asleep = false;
      this.#isWoken = false;
    }
  }
}
