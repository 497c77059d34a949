import { defineLayout, Sleeper, wakeSleeper } from '../../../native-free/sharedarraybuffer-utils/index.ts';
import { MAX_BROKERS } from '../common/limits.ts';
import type { ArenaView } from './arena.ts';

/**
 * One broker's heartbeat. The coordinator fences a broker whose heartbeats stop. `paused` and `bell` let the main
 * thread simulate a hang.
 */
const layout = defineLayout('heartbeat', [
  { field: 'beat', type: 'int32', writer: 'broker' },
  { field: 'paused', type: 'int32', writer: 'main thread, and the broker when it blocks' },
  { field: 'bell', type: 'int32', writer: 'broker while it sleeps, main thread to wake it' },
  { field: 'metadata', type: 'int32', writer: 'broker' },
]);

/** The values of `paused`. */
const RUNNING = 0;
const PAUSING = 1;
const BLOCKED = 2;

export const HEARTBEAT_BYTES = layout.bytes;

/**
 * Converts a time to a 32-bit word. The value wraps around, but the difference between two nearby times stays correct.
 */
const wordOf = (ms: number): number => Math.trunc(ms) | 0;

export class Heartbeat {
  readonly #int32: Int32Array;
  readonly #base: number;

  constructor(arena: ArenaView, address: number) {
    this.#int32 = arena.int32;
    this.#base = address / 4;
  }

  /**
   * Records a heartbeat. Call this from the broker's event loop, so that heartbeats stop when the thread hangs. An idle
   * broker passes a time in the future (see Ticker).
   */
  beat(nowMs: number): void {
    // Never store 0, which means that there was no heartbeat yet.
    Atomics.store(this.#int32, this.#base + layout.index.beat, wordOf(nowMs) || 1);
  }

  /**
   * Returns the time of the last beat, or undefined before the first one. Correct for 24 days after the beat.
   */
  lastBeatMs(nowMs: number): number | undefined {
    const word = Atomics.load(this.#int32, this.#base + layout.index.beat);
    return word === 0 ? undefined : Math.trunc(nowMs) - ((wordOf(nowMs) - word) | 0);
  }

  /** Records that the broker has applied the metadata log up to this offset. */
  storeMetadata(offset: number): void {
    Atomics.store(this.#int32, this.#base + layout.index.metadata, offset);
  }

  /** Returns the offset up to which the broker has applied the metadata log, or 0 if it has applied nothing yet. */
  loadMetadata(): number {
    return Atomics.load(this.#int32, this.#base + layout.index.metadata);
  }

  get isPaused(): boolean {
    return Atomics.load(this.#int32, this.#base + layout.index.paused) !== RUNNING;
  }

  /** Whether the broker was told to pause, but is still in an iteration of its loop. */
  get isPausing(): boolean {
    return Atomics.load(this.#int32, this.#base + layout.index.paused) === PAUSING;
  }

  pause(): void {
    Atomics.store(this.#int32, this.#base + layout.index.paused, PAUSING);
    // Wake a broker that is still blocked by an earlier pause, so that it confirms this pause too.
    wakeSleeper(this.#int32, this.#base + layout.index.bell);
  }

  resume(): void {
    Atomics.store(this.#int32, this.#base + layout.index.paused, RUNNING);
    wakeSleeper(this.#int32, this.#base + layout.index.bell);
  }

  /**
   * If a pause was requested, confirms to the main thread that the broker has stopped. Returns whether it is paused.
   */
  confirmPause(): boolean {
    const paused = this.#base + layout.index.paused;
    return Atomics.compareExchange(this.#int32, paused, PAUSING, BLOCKED) !== RUNNING;
  }

  /** Blocks the broker's thread, including its event loop, while it is paused. */
  blockWhilePaused(): void {
    const sleeper = new Sleeper(this.#int32, this.#base + layout.index.bell);
    while (!sleeper.sleepSync(() => !this.confirmPause()));
  }
}

/**
 * The size of NetworkPartitions, which has one word per broker id. No broker has id 0, so word 0 counts the changes.
 */
export const NETWORK_PARTITIONS_BYTES = MAX_BROKERS * 4;
const CHANGES = 0;
/** The side of a simulated network partition that has the coordinator and all brokers that are not isolated. */
export const COORDINATOR_SIDE = 0;

/**
 * Simulated network partitions: the side on which each broker is. The main thread writes it, every thread
 * reads it. Brokers use each other's memory and ports only while they are on the same side, and the
 * coordinator exchanges messages only with brokers on its own side. A broker that restarts stays on its side.
 */
export class NetworkPartitions {
  readonly #int32: Int32Array;
  readonly #base: number;

  constructor(arena: ArenaView, address: number) {
    this.#int32 = arena.int32;
    this.#base = address / 4;
  }

  /** The number of changes so far. Brokers poll this counter in every iteration, instead of reading all sides. */
  get changes(): number {
    return Atomics.load(this.#int32, this.#base + CHANGES);
  }

  sideOf(broker: number): number {
    return Atomics.load(this.#int32, this.#base + broker);
  }

  areLinked(one: number, other: number): boolean {
    return this.sideOf(one) === this.sideOf(other);
  }

  isWithCoordinator(broker: number): boolean {
    return this.sideOf(broker) === COORDINATOR_SIDE;
  }

  /**
   * Moves brokers to a side. The counter is incremented last, so that a thread that sees the new count also sees the
   * new sides.
   */
  moveToSide(brokers: readonly number[], side: number): void {
    for (const broker of brokers) Atomics.store(this.#int32, this.#base + broker, side);
    Atomics.add(this.#int32, this.#base + CHANGES, 1);
  }
}
