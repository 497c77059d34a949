// The least that one acknowledged send can take: threads that only wake each other, along the same path.
//
//   caller --> leader --> two followers --> leader --> caller
//
// Like a producer, the caller does not block its thread.
import { once } from 'node:events';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import { callInLoops } from './load.ts';
import type { RoundResult, Scenario } from './scenario.ts';

/** Each of these words counts the signals to its threads, and has a cache line of its own. */
const [CALLER, LEADER, FOLLOWERS] = [0, 32, 64];
/** The leader gets a signal from the caller, and one from each follower. */
const LEADER_SIGNALS = 3;
const ENDED = -1;

function signal(words: Int32Array, word: number): void {
  Atomics.add(words, word, 1);
  Atomics.notify(words, word);
}

/** Returns false if the thread has to end. */
function waitFor(words: Int32Array, word: number, count: number): boolean {
  for (let seen = Atomics.load(words, word); seen < count; seen = Atomics.load(words, word)) {
    if (seen === ENDED) return false;
    Atomics.wait(words, word, seen);
  }
  return true;
}

function lead(words: Int32Array): void {
  for (let sends = 0; waitFor(words, LEADER, LEADER_SIGNALS * sends + 1); sends++) {
    signal(words, FOLLOWERS);
    waitFor(words, LEADER, LEADER_SIGNALS * (sends + 1));
    signal(words, CALLER);
  }
}

function follow(words: Int32Array): void {
  for (let sends = 1; waitFor(words, FOLLOWERS, sends); sends++) signal(words, LEADER);
}

export class WakeUpScenario implements Scenario {
  readonly #words = new Int32Array(new SharedArrayBuffer(512));
  #sends = 0;

  async start(): Promise<void> {
    const workers = [true, false, false].map(
      (isLeader) => new Worker(new URL(import.meta.url), { workerData: { words: this.#words, isLeader } }),
    );
    await Promise.all(workers.map((worker) => once(worker, 'message')));
  }

  round(durationMs: number): Promise<RoundResult> {
    return callInLoops(1, durationMs, 1, async () => {
      signal(this.#words, LEADER);
      await Atomics.waitAsync(this.#words, CALLER, this.#sends++).value;
      // A notification can arrive late, and then ends the wait of the next send.
      while (Atomics.load(this.#words, CALLER) < this.#sends)
        await Atomics.waitAsync(this.#words, CALLER, this.#sends - 1).value;
    });
  }

  async verify(): Promise<boolean> {
    return Atomics.load(this.#words, LEADER) === LEADER_SIGNALS * this.#sends;
  }

  async close(): Promise<void> {
    for (const word of [LEADER, FOLLOWERS]) {
      Atomics.store(this.#words, word, ENDED);
      Atomics.notify(this.#words, word);
    }
  }
}

if (!isMainThread) {
  parentPort?.postMessage('ready');
  (workerData.isLeader ? lead : follow)(workerData.words);
}
