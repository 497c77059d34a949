// The interfaces that the simulator replaces. The other files of this folder wrap what Node and the operating
// system provide: time, randomness, files, threads and processes.

import type { WallTime } from '../common/wall-time.ts';

/** Time for brokers and the coordinator: the time of the process, or a simulated one. */
export interface Clock {
  /** Returns milliseconds on the same scale in all threads of a cluster. */
  nowMs(): number;
  /** Returns the time for what is written down. It may be set, forwards or back. */
  wallClock(): WallTime;
  /**
   * Calls back once, after about this delay. Returns a function that cancels it. Does not keep the process
   * alive.
   */
  schedule(delayMs: number, callback: () => void): () => void;
  /** Does the same, and keeps the process alive until then. */
  scheduleKept(delayMs: number, callback: () => void): () => void;
  /** Calls back repeatedly. Returns a function that ends it. Does not keep the process alive. */
  every(periodMs: number, callback: () => void): () => void;
  /** Resolves after ports, sockets and other timers have had their turn. */
  turn(): Promise<void>;
}

/** One end of a connection between two threads: a MessagePort, or a simulated one. */
export interface Port {
  postMessage(message: unknown, transfer?: readonly object[]): void;
  on(event: 'message', listener: (message: unknown) => void): unknown;
  close(): void;
}
