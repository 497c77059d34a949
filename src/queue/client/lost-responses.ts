import type { Link } from '../../engine/client/link.ts';
import type { Session } from '../../engine/client/session.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../engine/common/limits.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import type { Message } from '../../rpc/protocol/schema/types.ts';
import { JobOutcome, JobState, listJobs, settleJobs } from '../protocol/queues.ts';
import { requireServed } from './leaders.ts';

export interface LostResponsesHost {
  readonly session: Session;
  readonly topic: string;
  readonly worker: string;
  /**
   * The jobs of a partition that the worker knows to hold, each as its offset and its attempt with a space
   * between.
   */
  known(partition: number): ReadonlySet<string>;
}

const CHECK_INTERVAL_MS = 500;
const MAX_JOBS_PER_REQUEST = 10_000;
const REQUEST_OPTIONS = { timeoutMs: DEFAULT_REQUEST_TIMEOUT_MS };

type ListedRun = Message<typeof listJobs.response.fields>['partitions'][number]['jobs'][number];

interface Run {
  readonly firstOffset: number;
  readonly lastOffset: number;
  readonly attempt: number;
  readonly outcome: number;
}

/**
 * Releases the jobs that a worker holds without knowing it, because the response with them was lost. Other
 * workers would get them only at the end of their leases.
 */
export class LostResponses {
  readonly #host: LostResponsesHost;
  /** Partitions for which a response was lost. It may have contained jobs. */
  readonly #partitions = new Set<number>();
  /** Jobs that the worker did not know at the last check. Their response may still have been in flight. */
  #unknown = new Set<string>();
  /** Requests for jobs that are in flight, and their total since the start. */
  #inFlight = 0;
  #requestCount = 0;
  #isChecking = false;
  #isClosed = false;
  #stop: (() => void) | undefined;

  constructor(host: LostResponsesHost) {
    this.#host = host;
  }

  /** Watches a request for jobs. Every such request has to be passed to this. */
  async watch<T>(partitions: readonly number[], response: Promise<T>): Promise<T> {
    this.#inFlight++;
    this.#requestCount++;
    try {
      return await response;
    } catch (error) {
      this.suspect(partitions);
      throw error;
    } finally {
      this.#inFlight--;
    }
  }

  suspect(partitions: readonly number[]): void {
    for (const partition of partitions) this.#partitions.add(partition);
    if (this.#isClosed) return;
    // Also checks periodically, because the next request may wait for long.
    this.#stop ??= systemClock.every(CHECK_INTERVAL_MS, () => void this.check().catch(() => undefined));
  }

  /** Rejects while the leader of a suspected partition does not respond. */
  async check(): Promise<void> {
    if (this.#partitions.size === 0 || this.#isChecking) return;
    this.#isChecking = true;
    try {
      const before = this.#unknown;
      this.#unknown = new Set();
      for (const partition of [...this.#partitions]) await this.#checkPartition(partition, before);
      if (this.#partitions.size === 0) this.#stopTimer();
    } finally {
      this.#isChecking = false;
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#stopTimer();
  }

  #stopTimer(): void {
    this.#stop?.();
    this.#stop = undefined;
  }

  async #checkPartition(partition: number, before: ReadonlySet<string>): Promise<void> {
    const { session, topic, worker } = this.#host;
    const info = session.metadata.known(topic)?.partitions[partition];
    if (info === undefined) {
      this.#partitions.delete(partition);
      return;
    }
    const link = session.requireLink(info.leader);
    const hadInFlight = this.#inFlight > 0;
    const requestCount = this.#requestCount;
    const running = await this.#listRunning(link, partition);
    // The worker may not know the jobs of a response that has arrived meanwhile.
    const isQuiet = !hadInFlight && this.#requestCount === requestCount;
    const known = this.#host.known(partition);
    const released: Run[] = [];
    let isSure = true;
    for (const run of running) {
      const { attempt } = run;
      for (let offset = run.firstOffset; run.worker === worker && offset <= run.lastOffset; offset++) {
        if (known.has(`${offset} ${attempt}`)) continue;
        const name = `${partition} ${offset} ${attempt}`;
        if (isQuiet || before.has(name)) {
          released.push({ firstOffset: offset, lastOffset: offset, attempt, outcome: JobOutcome.RELEASE });
        } else {
          this.#unknown.add(name);
          isSure = false;
        }
      }
    }
    const release = { topic, worker, partitions: [{ partition, jobs: released }] };
    if (released.length > 0) await link.request(settleJobs, release, REQUEST_OPTIONS);
    if (isSure) this.#partitions.delete(partition);
  }

  /** Lists page by page: a response holds only some jobs, because it has their records too. */
  async #listRunning(link: Link, partition: number): Promise<ListedRun[]> {
    const { topic } = this.#host;
    const found: ListedRun[] = [];
    for (let fromOffset = 0; ; fromOffset = (found.at(-1) as ListedRun).lastOffset + 1) {
      const partitions = [{ partition, fromOffset }];
      const request = { topic, state: JobState.RUNNING, maxJobs: MAX_JOBS_PER_REQUEST, partitions };
      const [response] = (await link.request(listJobs, request, REQUEST_OPTIONS)).partitions;
      requireServed(topic, response);
      if (response.jobs.length === 0) return found;
      found.push(...response.jobs);
    }
  }
}
