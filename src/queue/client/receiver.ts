import type { Session } from '../../engine/client/session.ts';
import type { TidemarkError } from '../../engine/common/errors.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { HeldJob } from './held-job.ts';
import { JobHolder } from './holder.ts';
import { type Job, openJob } from './job.ts';
import { partitionsByLeader } from './leaders.ts';
import type { QueueSettings } from './queue-options.ts';

const RETRY_MS = 20;
/** How often to poll when the queue has several leaders. */
const POLL_INTERVAL_MS = 20;

export interface ReceiverHost<V> {
  readonly session: Session;
  readonly queue: string;
  readonly settings: QueueSettings<V>;
  /** Resolves when the queue exists. */
  ready(): Promise<void>;
}

/** Gets jobs for callers of receive(), who settle them by themselves, and holds the jobs until then. */
export class Receiver<V> {
  readonly #host: ReceiverHost<V>;
  #holder: JobHolder | undefined;
  /** Calls that have not returned. */
  readonly #receiving = new Set<Promise<Job<V>[]>>();
  #isOpen = true;

  constructor(host: ReceiverHost<V>) {
    this.#host = host;
  }

  /** Waits for the first job. Ends early if the queue closes. */
  receive(max: number, waitMs: number): Promise<Job<V>[]> {
    const received = this.#receive(max, nowMs() + waitMs);
    this.#receiving.add(received);
    return received.finally(() => this.#receiving.delete(received));
  }

  /**
   * Ends the calls that wait for jobs, because the queue is closing. Jobs that were received can still be
   * settled.
   */
  async end(): Promise<void> {
    this.#isOpen = false;
    const leaders = [...partitionsByLeader(this.#host.session, this.#host.queue).keys()];
    const ended = Array.from(this.#receiving, async (received) => {
      const waits = new Map<number, Promise<void>>();
      const responded = received.then(
        () => waits.clear(),
        () => waits.clear(),
      );
      for (const leader of leaders) waits.set(leader, responded);
      await this.#holder?.endWaits(waits);
    });
    await Promise.all(ended);
  }

  /** Resolves when what was settled is committed. */
  async close(): Promise<void> {
    await this.#holder?.close();
  }

  async #receive(max: number, untilMs: number): Promise<Job<V>[]> {
    const { session, ready } = this.#host;
    await ready();
    session.hold();
    try {
      while (this.#isOpen) {
        const jobs = await this.#poll(max, Math.max(0, Math.ceil(untilMs - nowMs())));
        if (jobs.length > 0 || nowMs() >= untilMs) return jobs;
      }
      return [];
    } finally {
      session.release();
    }
  }

  /**
   * Polls once for jobs. A single leader waits for a job. Several leaders are polled one by one, without
   * waiting.
   */
  async #poll(max: number, waitMs: number): Promise<Job<V>[]> {
    const { session, queue, settings } = this.#host;
    const warn = (error: TidemarkError): void => process.emitWarning(error.message, { code: error.code });
    this.#holder ??= new JobHolder({ session, topic: queue, settings, lost: () => undefined, warn });
    const holder = this.#holder;
    const leaders = [...partitionsByLeader(session, queue)];
    const isAlone = leaders.length === 1;
    const jobs: HeldJob[] = [];
    let error: unknown;
    for (const [leader, partitions] of leaders) {
      if (jobs.length === max) break;
      await holder.receive(leader, partitions, max - jobs.length, isAlone ? waitMs : 0).then(
        (received) => jobs.push(...received),
        (rejection) => {
          error = rejection;
        },
      );
    }
    if (jobs.length === 0 && (leaders.length === 0 || error !== undefined)) {
      if (error instanceof Error && (error as TidemarkError).retriable !== true) throw error;
      await pause(systemClock, RETRY_MS);
    }
    if (jobs.length === 0 && waitMs > 0 && !isAlone) await pause(systemClock, POLL_INTERVAL_MS);
    if (!this.#isOpen) holder.release(jobs.splice(0));
    return jobs.flatMap((held) => {
      try {
        return [openJob(held, settings.value)];
      } catch {
        return [];
      }
    });
  }
}
