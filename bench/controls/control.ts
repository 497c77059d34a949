// The control: bare threads that append as many bytes as the brokers do, with the same syncs. A stall that
// the control has too is due to the machine: its disk, its kernel, or a host that freezes it.
import { once } from 'node:events';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import { freeBytes, newDirectory, removeDirectory } from '../common/machine.ts';
import type { RoundResult } from '../common/round.ts';
import { MAX_KEPT_BYTES, RECORD_OVERHEAD_BYTES } from '../measure/bench-cluster.ts';
import { check, type Scenario } from '../measure/scenario.ts';
import { type Load, loadOf, type Sender } from '../workload/load.ts';
import { RECORD_BYTES } from '../workload/records.ts';
import type { Workload } from '../workload/settings.ts';

const STORED_BYTES = RECORD_BYTES + RECORD_OVERHEAD_BYTES;

export interface ControlWorkerData {
  readonly paths: readonly string[];
  readonly recordBytes: number;
  /** How many records the caller has sent. -1 ends the thread. */
  readonly sent: Int32Array;
  /** How many records this thread has written. */
  readonly written: Int32Array;
}

const newCounter = (): Int32Array => new Int32Array(new SharedArrayBuffer(4));

/** One thread for each replica, with a file for each partition. A call resolves when all threads have written it. */
class Writers implements Sender {
  readonly #directory = newDirectory();
  readonly #sent = newCounter();
  readonly #threads: readonly ControlWorkerData[];
  readonly #workers: readonly Worker[];
  /** The calls in their order, each with the count of records that includes its own. */
  readonly #calls: { readonly end: number; resolve(): void }[] = [];
  #closing: Promise<boolean> | undefined;

  constructor({ brokers, partitions }: Workload) {
    this.#threads = Array.from({ length: brokers }, (_, replica) => ({
      paths: Array.from({ length: partitions }, (_path, at) => join(this.#directory, `${replica}-${at}`)),
      recordBytes: STORED_BYTES,
      sent: this.#sent,
      written: newCounter(),
    }));
    const program = new URL('./control-worker.js', import.meta.url);
    this.#workers = this.#threads.map((workerData) => new Worker(program, { workerData }));
  }

  get sentBytes(): number {
    return Atomics.load(this.#sent, 0) * this.#threads.length * STORED_BYTES;
  }

  async ready(): Promise<void> {
    await Promise.all(this.#workers.map((worker) => once(worker, 'message')));
  }

  send(topic: string, record: unknown): Promise<void> {
    return this.sendBatch(topic, [record]);
  }

  sendBatch(_topic: string, { length }: readonly unknown[]): Promise<void> {
    const end = Atomics.add(this.#sent, 0, length) + length;
    Atomics.notify(this.#sent, 0);
    return new Promise((resolve) => {
      if (this.#calls.push({ end, resolve }) === 1) void this.#acknowledge();
    });
  }

  /** Ends the threads, and removes the files. Returns whether they held all that was sent. */
  close(): Promise<boolean> {
    this.#closing ??= this.#end();
    return this.#closing;
  }

  async #end(): Promise<boolean> {
    const { sentBytes } = this;
    const ended = this.#workers.map((worker) => once(worker, 'exit'));
    Atomics.store(this.#sent, 0, -1);
    Atomics.notify(this.#sent, 0);
    await Promise.all(ended);
    const sizes = readdirSync(this.#directory).map((name) => statSync(join(this.#directory, name)).size);
    removeDirectory(this.#directory);
    return sizes.reduce((sum, size) => sum + size, 0) === sentBytes;
  }

  async #acknowledge(): Promise<void> {
    while (this.#calls.length > 0) {
      const counts = this.#threads.map(({ written }) => Atomics.load(written, 0));
      const least = Math.min(...counts);
      if (this.#calls[0].end <= least) this.#calls.shift()?.resolve();
      else await Atomics.waitAsync(this.#threads[counts.indexOf(least)].written, 0, least).value;
    }
  }
}

export class Control implements Scenario {
  readonly #workload: Workload;
  readonly #load: Load;
  #writers!: Writers;

  constructor(workload: Workload) {
    this.#workload = workload;
    this.#load = loadOf(workload);
  }

  start(): Promise<void> {
    this.#writers = new Writers(this.#workload);
    return this.#writers.ready();
  }

  round(durationMs: number): Promise<RoundResult> {
    return this.#load(
      this.#writers,
      '',
      durationMs,
      (0.75 * freeBytes()) / (this.#workload.brokers * STORED_BYTES),
    );
  }

  async check(isLast: boolean): Promise<undefined> {
    if (!isLast && this.#writers.sentBytes <= MAX_KEPT_BYTES) return;
    check(await this.#writers.close(), 'the files do not hold what was sent');
    await this.start();
  }

  async close(): Promise<void> {
    await this.#writers?.close();
  }
}
