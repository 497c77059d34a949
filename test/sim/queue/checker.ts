// What must hold for the jobs of a queue. The checker sees every response from a leader as it leaves, so in the order in which
// they were committed.
import { JobOutcome, type receiveJobs, type settleJobs } from '../../../src/queue/protocol/queues.ts';
import type { Message } from '../../../src/rpc/protocol/schema/types.ts';
import { jobsIn } from '../../queue/broker/queue-fixtures.ts';

type Sent<T extends typeof receiveJobs | typeof settleJobs> = Message<T['request']['fields']>;
type Received<T extends typeof receiveJobs | typeof settleJobs> = Message<T['response']['fields']>;

/** Queues count in whole milliseconds. */
const CLOCK_MS = 1;

interface KnownJob {
  readonly value: string;
  readonly dueMs: number;
  readonly isRepeated: boolean;
  isCommitted: boolean;
  isDoneAsked: boolean;
  isDone: boolean;
  /** Since it was last handed out. */
  isReleaseAsked: boolean;
  id: number | undefined;
  /** The worker that got it last, at this attempt. */
  worker: string;
  attempt: number;
  /** Until then the worker may rely on its lease, whatever happens to the leader. 0 once it has given the job back. */
  heldUntilMs: number;
  /** The number of failovers when it was handed out. Each may hide an attempt whose worker got an error. */
  failovers: number;
}

export class QueueChecker {
  deliveries = 0;
  settled = 0;
  rejected = 0;
  failovers = 0;
  readonly #jobs = new Map<string, KnownJob>();
  /** The jobs by offset, as settlements name them. */
  readonly #handedOut = new Map<number, KnownJob>();
  readonly violate: (invariant: string, detail: string) => void;

  constructor(violate: (invariant: string, detail: string) => void) {
    this.violate = violate;
  }

  /** `isRepeated`: another job with the same dedupe id was sent shortly before. */
  sent(value: string, dueMs: number, isRepeated = false): void {
    const flags = {
      isCommitted: false,
      isDoneAsked: false,
      isDone: false,
      isReleaseAsked: false,
      id: undefined,
    };
    this.#jobs.set(value, {
      value,
      dueMs,
      isRepeated,
      ...flags,
      worker: '',
      attempt: 0,
      heldUntilMs: 0,
      failovers: 0,
    });
  }

  committed(value: string): void {
    this.#known(value).isCommitted = true;
  }

  received(
    sent: Sent<typeof receiveJobs>,
    response: Received<typeof receiveJobs>,
    requestedMs: number,
    nowMs: number,
  ): void {
    const { worker, leaseMs } = sent;
    for (const { partition, jobs, records } of response.partitions) {
      for (const { value, id, offset, attempt } of jobsIn(partition, jobs, records)) {
        const known = this.#known(value);
        const what = `job ${known.value.trim()} at offset ${offset}, attempt ${attempt}, for ${worker}`;
        this.deliveries++;
        if (known.isRepeated) this.violate('A job is sent only once for each dedupe id', what);
        if (known.isDone) this.violate('A job that is done is not handed out again', what);
        if (nowMs + CLOCK_MS < known.dueMs)
          this.violate('A delayed job is not handed out before its time', what);
        if (nowMs + CLOCK_MS < known.heldUntilMs)
          this.violate('Two workers never hold a job at a time', `${what}; ${known.worker} has it`);
        const isExact = known.failovers === this.failovers;
        // Whether the job was given back, a failover may have hidden too.
        const least = known.isReleaseAsked && !isExact ? known.attempt : known.attempt + 1;
        if (attempt < least || (isExact && attempt !== least))
          this.violate('Attempts are counted right', `${what}; the last attempt was ${known.attempt}`);
        if (known.id !== undefined && known.id !== id)
          this.violate('A job keeps its id', `${what}: ${known.id}, then ${id}`);
        known.isReleaseAsked = false;
        Object.assign(known, {
          id,
          worker,
          attempt,
          heldUntilMs: requestedMs + leaseMs,
          failovers: this.failovers,
        });
        this.#handedOut.set(offset, known);
      }
    }
  }

  /** A worker has asked for these outcomes. From now on it does not count on its lease. */
  settling({ worker, partitions }: Sent<typeof settleJobs>, requestedMs: number): void {
    for (const { jobs } of partitions) {
      for (const { firstOffset, attempt, outcome, delayMs } of jobs) {
        const known = this.#handedOut.get(firstOffset);
        if (known === undefined) continue;
        if (outcome === JobOutcome.DONE) known.isDoneAsked = true;
        if (outcome === JobOutcome.RELEASE) known.isReleaseAsked = true;
        const isHolder = known.worker === worker && known.attempt === attempt;
        // An extension may end a lease sooner, too.
        const untilMs = outcome === JobOutcome.EXTEND ? requestedMs + delayMs : 0;
        if (isHolder) known.heldUntilMs = Math.min(known.heldUntilMs, untilMs);
      }
    }
  }

  settledAs(sent: Sent<typeof settleJobs>, response: Received<typeof settleJobs>, requestedMs: number): void {
    const { worker } = sent;
    for (const [index, { jobs }] of sent.partitions.entries()) {
      const { errorCode, jobErrorCodes } = response.partitions[index];
      // They may be settled all the same.
      if (errorCode !== 0) continue;
      for (const [n, { firstOffset, attempt, outcome, delayMs }] of jobs.entries()) {
        if (jobErrorCodes[n] !== 0) {
          this.rejected++;
          continue;
        }
        this.settled++;
        const known = this.#handedOut.get(firstOffset) as KnownJob;
        const what = `outcome ${outcome} of ${known.value.trim()}, attempt ${attempt}, by ${worker}`;
        if (known.worker !== worker || known.attempt !== attempt)
          this.violate(
            'A late settlement is rejected',
            `${what}; ${known.worker} has attempt ${known.attempt}`,
          );
        if (known.isDone) this.violate('A job is settled once', what);
        if (outcome === JobOutcome.DONE) known.isDone = true;
        if (outcome === JobOutcome.RELEASE) known.attempt--;
        known.heldUntilMs = outcome === JobOutcome.EXTEND ? requestedMs + delayMs : 0;
      }
    }
  }

  /** All faults are over, and workers find no more jobs. */
  checkEnd(dead: ReadonlySet<string>): void {
    for (const { value, isCommitted, isDoneAsked, isRepeated } of this.#jobs.values()) {
      if (isCommitted && !isDoneAsked && !isRepeated && !dead.has(value))
        this.violate('No job is lost', `job ${value.trim()} is neither done nor a dead letter`);
    }
  }

  #known(value: string): KnownJob {
    const known = this.#jobs.get(value);
    if (known === undefined) throw new Error(`the job ${value} was never sent`);
    return known;
  }
}
