import { leaderStopped } from '../../engine/client/common-errors.ts';
import type { Session } from '../../engine/client/session.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../engine/common/limits.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import { nowMs, systemClock } from '../../engine/platform/clock.ts';
import { newUuid } from '../../engine/platform/random.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { Message } from '../../rpc/protocol/schema/types.ts';
import { JobOutcome, receiveJobs } from '../protocol/queues.ts';
import { type Grant, HeldJob } from './held-job.ts';
import { partitionsByLeader, requireServed, visitJobs } from './leaders.ts';
import { LostResponses } from './lost-responses.ts';
import type { QueueSettings } from './queue-options.ts';
import { Settlements } from './settlements.ts';
import type { RateLimit } from './types.ts';

interface HolderHost {
  readonly session: Session;
  readonly topic: string;
  readonly settings: Omit<QueueSettings<unknown>, 'value'>;
  readonly rateLimit?: Required<RateLimit> | undefined;
  /** The lease of a job has ended before its outcome was decided. */
  lost(job: HeldJob): void;
  warn(error: TidemarkError): void;
}

type PartitionResponse = Message<typeof receiveJobs.response.fields>['partitions'][number];

/** The timeout can be short: a leader that hangs cannot hand out jobs either. */
const END_WAIT_MS = 2_000;
const END_TRIES = 10;
const END_PAUSE_MS = 50;
/** How long a keep-alive request waits at a leader, and the pause after a failed one. */
const KEEP_ALIVE_MS = 60_000;
const KEEP_ALIVE_RETRY_MS = 500;
/**
 * How often leases are checked, and the remaining share below which one is renewed. So one renewal may be
 * late.
 */
const CHECKS_PER_LEASE = 4;
const RENEWED_BELOW = 0.6;

/** Outcomes after which the job does not come again. */
const FINAL = new Set<number | undefined>([JobOutcome.DONE, JobOutcome.REJECT]);

/** Gets jobs from their leaders, and holds them for one worker until their outcomes are decided. */
export class JobHolder {
  readonly #host: HolderHost;
  /** No other worker has the same name. */
  readonly #worker = newUuid();
  readonly #settlements: Settlements;
  /** The grants with jobs that are held. */
  readonly #grants = new Set<Grant>();
  #stopRenewals: (() => void) | undefined;
  /** The keep-alive request at each leader: see #keepAlive(). */
  readonly #keepAlives = new Map<number, Promise<void>>();
  #isClosed = false;
  /** Finds the jobs that this worker holds without knowing it. */
  readonly #lostResponses: LostResponses;

  constructor(host: HolderHost) {
    const { session, topic, settings, lost, warn } = host;
    this.#host = host;
    const over = (job: HeldJob): void => this.#over(job);
    const known = (partition: number): ReadonlySet<string> => this.#known(partition);
    this.#lostResponses = new LostResponses({ session, topic, worker: this.#worker, known });
    this.#settlements = new Settlements({
      session,
      topic,
      worker: this.#worker,
      isOrdered: settings.isOrdered,
      lost,
      over,
      warn,
    });
  }

  /** Renews the leases of all jobs until their outcomes are decided. */
  renew(): void {
    const intervalMs = this.#host.settings.leaseMs / CHECKS_PER_LEASE;
    this.#stopRenewals ??= systemClock.every(intervalMs, () => this.#extend());
  }

  /** Waits for up to `waitMs` for the first job. */
  async receive(
    leader: number,
    partitions: readonly PartitionInfo[],
    max: number,
    waitMs: number,
  ): Promise<HeldJob[]> {
    await this.#lostResponses.check();
    this.#evictExpired();
    // If this thread was blocked, the leader must learn which jobs are done before it hands out more.
    if (this.#isLate) this.#settlements.resume();
    const { settings } = this.#host;
    const { leaseMs } = settings;
    const untilMs = nowMs() + leaseMs;
    const grant = { settlements: this.#settlements, jobs: [], held: 0, untilMs, settings };
    const responses = await this.#request(leader, partitions, max, waitMs);
    let error: unknown;
    for (const response of responses) {
      try {
        requireServed(this.#host.topic, response);
        this.#take(partitions, response, grant);
      } catch (rejection) {
        // A leader that is replaced while it logs the assignment does not know whether it was committed.
        this.#lostResponses.suspect([response.partition]);
        error = rejection;
      }
    }
    const { jobs } = grant;
    if (jobs.length > 0) this.#keepAlive(leader);
    if (jobs.length === 0 && error !== undefined) throw error;
    // The leases have begun when the leader found the jobs.
    grant.untilMs = nowMs() + leaseMs;
    grant.held = jobs.length;
    if (jobs.length > 0) this.#grants.add(grant);
    return jobs.slice();
  }

  /** Ends the requests that wait at these leaders. They may still return jobs. */
  async endWaits(waits: ReadonlyMap<number, Promise<void>>): Promise<void> {
    const request = { topic: this.#host.topic, worker: this.#worker, maxJobs: 0 };
    const ended = Array.from(waits, async ([leader, responded]) => {
      // Over TCP, such a request may overtake the one that it is to end.
      for (let tries = 0; tries < END_TRIES && waits.get(leader) === responded; tries++) {
        await this.#host.session.link(leader)?.request(receiveJobs, request, { timeoutMs: END_WAIT_MS });
        await Promise.race([responded, pause(systemClock, END_PAUSE_MS)]);
      }
    });
    await Promise.allSettled(ended);
  }

  /** Gives back jobs that no handler has started. Their attempts do not count. */
  release(jobs: readonly HeldJob[]): void {
    for (const job of jobs) job.decide(JobOutcome.RELEASE);
  }

  /** Resolves when all outcomes are committed. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#stopRenewals?.();
    this.#lostResponses.close();
    this.#grants.clear();
    await Promise.all([this.#settlements.settled(), this.endWaits(this.#keepAlives)]);
  }

  /**
   * Keeps a request without partitions waiting at a leader. If its connection closes and the worker does not
   * come back, its process has ended: other workers get its jobs before its leases end.
   */
  #keepAlive(leader: number): void {
    if (this.#keepAlives.has(leader) || this.#stopRenewals === undefined) return;
    const { session, topic } = this.#host;
    const request = { topic, worker: this.#worker, maxWaitMs: KEEP_ALIVE_MS, partitions: [] };
    const options = { timeoutMs: KEEP_ALIVE_MS + DEFAULT_REQUEST_TIMEOUT_MS };
    const keepAlive = async (): Promise<void> => {
      while (!this.#isClosed && session.isOpen) {
        const link = session.link(leader);
        if (link === undefined) break;
        await link
          .request(receiveJobs, request, options)
          .catch(() => pause(systemClock, KEEP_ALIVE_RETRY_MS));
      }
      this.#keepAlives.delete(leader);
    };
    this.#keepAlives.set(leader, keepAlive());
  }

  async #request(
    leader: number,
    partitions: readonly PartitionInfo[],
    maxJobs: number,
    maxWaitMs: number,
  ): Promise<readonly PartitionResponse[]> {
    const { session, topic, settings, rateLimit } = this.#host;
    const request = {
      topic,
      worker: this.#worker,
      leaseMs: settings.leaseMs,
      maxWaitMs,
      maxJobs,
      maxAttempts: settings.attempts,
      byKey: settings.isOrdered,
      limitJobs: rateLimit?.jobs,
      limitPerMs: rateLimit?.perMs,
      partitions: partitions.map(({ partition }) => partition),
    };
    const link = session.link(leader);
    if (link === undefined) throw leaderStopped(partitions[0]);
    const timeoutMs = maxWaitMs + DEFAULT_REQUEST_TIMEOUT_MS;
    const pending = this.#lostResponses.watch(
      request.partitions,
      link.request(receiveJobs, request, { timeoutMs }),
    );
    return (await pending).partitions;
  }

  #take(partitions: readonly PartitionInfo[], response: PartitionResponse, grant: Grant): void {
    const info = partitions.find(({ partition }) => partition === response.partition);
    if (info === undefined) return;
    let inHand: ReadonlyMap<string, HeldJob> | undefined;
    const missing = visitJobs(info, response, (record, id, { attempt }) => {
      if (attempt > 1) inHand ??= this.#inHand();
      const same = inHand?.get(id);
      if (same === undefined) grant.jobs.push(new HeldJob(record, id, attempt, grant));
      else same.attempt = attempt;
    });
    if (missing === 0) return;
    const message = `${missing} jobs of partition ${info.partition} of '${info.topic}' are corrupt. They become dead letters once they have been tried ${this.#host.settings.attempts} times.`;
    this.#host.warn(new TidemarkError('CORRUPT_MESSAGE', message));
  }

  /** Evicts grants whose leases have expired without renewal, even if their jobs were never settled. */
  #evictExpired(): void {
    if (this.#stopRenewals !== undefined) return;
    const now = nowMs();
    for (const grant of this.#grants) {
      const isHeld = grant.untilMs >= now || grant.jobs.some(({ extendedUntilMs }) => extendedUntilMs >= now);
      if (!isHeld) this.#grants.delete(grant);
    }
  }

  /** Whether a lease has ended because this thread was blocked, and could not renew it. */
  get #isLate(): boolean {
    const now = nowMs();
    return this.#stopRenewals !== undefined && [...this.#grants].some(({ untilMs }) => untilMs < now);
  }

  /**
   * Maps ids to the jobs whose handlers are running, or whose outcomes are on their way to the leader. If
   * this thread was blocked until their leases had ended, a request that waited meanwhile may bring them
   * again.
   */
  #inHand(): ReadonlyMap<string, HeldJob> {
    const inHand = new Map<string, HeldJob>();
    if (this.#stopRenewals === undefined) return inHand;
    for (const { jobs } of this.#grants)
      for (const job of jobs)
        if (!job.isOver && (job.isHeld || FINAL.has(job.outcome))) inHand.set(job.id, job);
    return inHand;
  }

  #known(partition: number): ReadonlySet<string> {
    const known = new Set<string>();
    for (const { jobs } of this.#grants)
      for (const { record, attempt, isOver } of jobs)
        if (!isOver && record.partition === partition) known.add(`${record.offset} ${attempt}`);
    return known;
  }

  #over(job: HeldJob): void {
    if (job.isOver) return;
    job.isOver = true;
    if (--job.grant.held === 0) this.#grants.delete(job.grant);
  }

  #extend(): void {
    const { leaseMs } = this.#host.settings;
    const now = nowMs();
    // Leaders may have changed since the jobs came.
    const { session, topic } = this.#host;
    if (this.#grants.size > 0)
      for (const leader of partitionsByLeader(session, topic).keys()) this.#keepAlive(leader);
    for (const grant of this.#grants) {
      if (grant.untilMs - now > leaseMs * RENEWED_BELOW) continue;
      grant.untilMs = now + leaseMs;
      for (const job of grant.jobs) if (job.isHeld && job.extendedUntilMs < grant.untilMs) job.renew(leaseMs);
    }
  }
}
