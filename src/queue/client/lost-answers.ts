import type { Link } from '../../engine/client/link.ts';
import type { Session } from '../../engine/client/session.ts';
import { REQUEST_TIMEOUT_DEFAULT_MS } from '../../engine/common/limits.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import type { Message } from '../../rpc/protocol/schema/types.ts';
import { JobOutcome, JobState, listJobs, settleJobs } from '../protocol/queues.ts';
import { requireServed } from './leaders.ts';

export interface LostAnswersHost {
  readonly session: Session;
  readonly topic: string;
  readonly worker: string;
  /**
   * The jobs of a partition that the worker knows to hold, each as its offset and its attempt with a space
   * between.
   */
  known(partition: number): ReadonlySet<string>;
}

const LOOK_EVERY_MS = 500;
/** How many jobs one request lists. */
const LISTED_MAX = 10_000;
const PATIENCE = { timeoutMs: REQUEST_TIMEOUT_DEFAULT_MS };

type ListedRun = Message<typeof listJobs.response.fields>['partitions'][number]['jobs'][number];

interface Run {
  readonly firstOffset: number;
  readonly lastOffset: number;
  readonly attempt: number;
  readonly outcome: number;
}

/**
 * Gives back the jobs that a worker holds without knowing it, because the answer with them was lost. Others
 * would get them only at the end of their leases.
 */
export class LostAnswers {
  readonly #host: LostAnswersHost;
  /** Partitions for which an answer was lost. It may have contained jobs. */
  readonly #partitions = new Set<number>();
  /** Jobs that the worker did not know at the last look. Their answer may still have been on its way. */
  #unknown = new Set<string>();
  /** Requests for jobs that are under way now, and their number since the start. */
  #asking = 0;
  #asked = 0;
  #isLooking = false;
  #isClosed = false;
  #stop: (() => void) | undefined;

  constructor(host: LostAnswersHost) {
    this.#host = host;
  }

  /** Watches a request for jobs. Every such request has to be passed to this. */
  async watch<T>(partitions: readonly number[], answer: Promise<T>): Promise<T> {
    this.#asking++;
    this.#asked++;
    try {
      return await answer;
    } catch (error) {
      this.suspect(partitions);
      throw error;
    } finally {
      this.#asking--;
    }
  }

  suspect(partitions: readonly number[]): void {
    for (const partition of partitions) this.#partitions.add(partition);
    if (this.#isClosed) return;
    // Looks by itself too, because the next request may wait for long.
    this.#stop ??= systemClock.every(LOOK_EVERY_MS, () => void this.check().catch(() => undefined));
  }

  /** Rejects while the leader of a suspected partition does not answer. */
  async check(): Promise<void> {
    if (this.#partitions.size === 0 || this.#isLooking) return;
    this.#isLooking = true;
    try {
      const before = this.#unknown;
      this.#unknown = new Set();
      for (const partition of [...this.#partitions]) await this.#lookAt(partition, before);
      if (this.#partitions.size === 0) this.#rest();
    } finally {
      this.#isLooking = false;
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#rest();
  }

  #rest(): void {
    this.#stop?.();
    this.#stop = undefined;
  }

  async #lookAt(partition: number, before: ReadonlySet<string>): Promise<void> {
    const { session, topic, worker } = this.#host;
    const info = session.metadata.known(topic)?.partitions[partition];
    if (info === undefined) {
      this.#partitions.delete(partition);
      return;
    }
    const link = session.requireLink(info.leader);
    const isAsking = this.#asking > 0;
    const asked = this.#asked;
    const running = await this.#listRunning(link, partition);
    // The worker may not know jobs yet whose answer has come meanwhile.
    const isQuiet = !isAsking && this.#asked === asked;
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
    if (released.length > 0) await link.request(settleJobs, release, PATIENCE);
    if (isSure) this.#partitions.delete(partition);
  }

  /** An answer has room for some jobs only, because it has their records too. */
  async #listRunning(link: Link, partition: number): Promise<ListedRun[]> {
    const { topic } = this.#host;
    const found: ListedRun[] = [];
    for (let fromOffset = 0; ; fromOffset = (found.at(-1) as ListedRun).lastOffset + 1) {
      const partitions = [{ partition, fromOffset }];
      const request = { topic, state: JobState.RUNNING, maxJobs: LISTED_MAX, partitions };
      const [answer] = (await link.request(listJobs, request, PATIENCE)).partitions;
      requireServed(topic, answer);
      if (answer.jobs.length === 0) return found;
      found.push(...answer.jobs);
    }
  }
}
