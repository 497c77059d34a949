import { randomUUID } from 'node:crypto';
import { dirname, join } from 'node:path';
import type { BrokerEnvironment } from '../../../src/engine/broker/broker-services.ts';
import { ThreadMetadataCache } from '../../../src/engine/broker/metadata-cache.ts';
import { SteadyClock, type WallTime, wallTime } from '../../../src/engine/common/wall-time.ts';
import { processEnvironment } from '../../../src/engine/coordinator/process-environment.ts';
import type { DiskFile, OpenMode } from '../../../src/engine/log/files/disk.ts';
import { brokerName } from '../../../src/engine/log/files/file-names.ts';
import { MemoryDisk } from '../../../src/engine/log/files/memory-disk.ts';
import { systemClock, yieldToEventLoop } from '../../../src/engine/platform/clock.ts';
import { FileDisk } from '../../../src/engine/platform/file-disk.ts';
import type { Clock, Platform } from '../../../src/engine/platform/ports.ts';
import { systemPlatform } from '../../../src/engine/platform/system.ts';
import { TEST_DATE_MS } from '../../tools/date.ts';
import { dice } from '../../tools/seed.ts';

/**
 * Real files whose syncs only yield to the event loop. A test cannot tell whether a real sync has happened, and
 * thousands of them take minutes on a slow disk. Tests of durability use FaultyDisk.
 */
class UnsyncedDisk extends FileDisk {
  override open(path: string, mode?: OpenMode): DiskFile {
    return Object.assign(super.open(path, mode), { sync: yieldToEventLoop });
  }

  override syncDirectory(): Promise<void> {
    return yieldToEventLoop();
  }
}

/** The environment of a broker's thread. */
export const threadEnvironment: BrokerEnvironment = {
  clock: systemClock,
  openPeerDisk: ({ path }, id) => new FileDisk(join(dirname(path), brokerName(id))),
  newUuid: randomUUID,
  openDisk: (logDir) =>
    logDir === undefined
      ? new MemoryDisk()
      : new UnsyncedDisk(logDir.path, { isPersistent: !logDir.isTemporary }),
  openMetadata: (cluster) => ThreadMetadataCache.open(cluster, systemPlatform),
  loadExtension: async (...args) => {
    const { MessageServer } = await import('../../../src/cluster/broker/message-server.ts');
    return new MessageServer(...args, 2 ** 32);
  },
};

/** The environment of a coordinator whose brokers run in real threads. */
export const clusterEnvironment = processEnvironment('./broker-thread.cjs');

/** For tests in which the wall clock is not set: times are stored as they are. */
export const steadyClock = new SteadyClock(systemClock);

interface Due {
  atMs: number;
  readonly everyMs: number | undefined;
  readonly callback: () => void;
}

/** A clock that moves only when the test says so. */
export class FakeClock implements Clock {
  #nowMs = 1_000_000;
  #aheadMs = TEST_DATE_MS - this.#nowMs;
  readonly #due = new Set<Due>();

  nowMs(): number {
    return this.#nowMs;
  }

  wallClock(): WallTime {
    return wallTime(this.#nowMs + this.#aheadMs);
  }

  /** Sets the wall clock forwards, or back. Timers are not affected. */
  step(milliseconds: number): void {
    this.#aheadMs += milliseconds;
  }

  schedule(delayMs: number, callback: () => void): () => void {
    return this.#add({ atMs: this.#nowMs + delayMs, everyMs: undefined, callback });
  }

  scheduleKeepAlive(delayMs: number, callback: () => void): () => void {
    return this.schedule(delayMs, callback);
  }

  every(everyMs: number, callback: () => void): () => void {
    return this.#add({ atMs: this.#nowMs + everyMs, everyMs, callback });
  }

  yieldToEventLoop(): Promise<void> {
    return Promise.resolve();
  }

  /** Moves the clock on, and runs no timers: the event loop is busy. They are late then. */
  lag(milliseconds: number): void {
    this.#nowMs += milliseconds;
  }

  /** Moves the clock on, and runs all timers that are due, each at its time. */
  advance(milliseconds: number): void {
    const endMs = this.#nowMs + milliseconds;
    for (let next = this.#next(endMs); next !== undefined; next = this.#next(endMs)) {
      this.#nowMs = Math.max(this.#nowMs, next.atMs);
      if (next.everyMs === undefined) this.#due.delete(next);
      else next.atMs += next.everyMs;
      next.callback();
    }
    this.#nowMs = endMs;
  }

  #add(due: Due): () => void {
    this.#due.add(due);
    return () => this.#due.delete(due);
  }

  #next(endMs: number): Due | undefined {
    let first: Due | undefined;
    for (const due of this.#due)
      if (due.atMs <= endMs && (first === undefined || due.atMs < first.atMs)) first = due;
    return first;
  }
}

/** A platform whose time the test controls, and whose randomness comes from the seed. */
export function fakePlatform(clock = new FakeClock()): Platform {
  return { ...systemPlatform, clock, random: () => dice.fraction() };
}
