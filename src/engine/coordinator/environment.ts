import type { EventEmitter } from 'node:events';
import type { DiskSpace } from '../platform/disk-space.ts';
import type { Platform, Port } from '../platform/ports.ts';
import type { Arena } from '../shared/arena.ts';
import type { BrokerThreadData } from '../shared/control-messages.ts';

/**
 * Runs a broker: a Worker, or a simulated one. Emits 'online', 'message', 'error' and 'exit' as a Worker
 * does.
 */
export interface BrokerThread extends EventEmitter {
  /** Resolves when the thread's clock agrees with the coordinator's. A simulated thread has no clock of its own. */
  readonly clockAdopted?: Promise<void>;
  postMessage(message: unknown, transfer?: readonly object[]): void;
  terminate(): Promise<unknown>;
}

/** What the coordinator needs from the process, or from the simulator. */
export interface ClusterEnvironment extends Platform {
  readonly sizes: {
    readonly tailRingBytes: number;
    readonly requestChannelBytes: number;
    readonly responseChannelBytes: number;
  };
  newArena(): Arena;
  /** Measures the disk that holds this directory. */
  diskSpaceAt(path: string): DiskSpace;
  /** Returns the two ends of a new connection between brokers. */
  connect(): readonly [Port, Port];
  /**
   * Starts threads for these brokers early, so that they load their code while the coordinator starts. Returns a
   * function that ends any prepared threads that startThread() has not used.
   */
  prepareThreads?(brokers: readonly number[]): () => void;
  startThread(data: BrokerThreadData): BrokerThread;
  /** Calls back when one of the application's worker threads exits. Returns a function that stops watching. */
  watchThreads?(onExit: (threadId: number) => void): () => void;
}
