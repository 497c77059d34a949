import { requireLeader } from '../../engine/client/common-errors.ts';
import type { Session } from '../../engine/client/session.ts';
import { type ErrorCode, responseError, TidemarkError } from '../../engine/common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../engine/common/limits.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import { nowMs, queueMicrotask, systemClock } from '../../engine/platform/clock.ts';
import { DeadlineTimer } from '../../engine/platform/timers.ts';
import type { Message } from '../../rpc/protocol/schema/types.ts';
import { JobOutcome, settleJobs } from '../protocol/queues.ts';
import type { HeldJob, Settlement } from './held-job.ts';

export interface SettlementsHost {
  readonly session: Session;
  readonly topic: string;
  /** The worker that holds the jobs, by the name that its leaders know. */
  readonly worker: string;
  /** Whether other jobs wait until one is done. */
  readonly isOrdered: boolean;
  /** A leader has rejected a settlement that no caller awaits: the lease had ended. */
  lost(job: HeldJob): void;
  /** The leader does not count the job as held any more. */
  over(job: HeldJob): void;
  warn(error: TidemarkError): void;
}

type SettledPartition = Message<typeof settleJobs.response.fields>['partitions'][number];

/** Jobs of consecutive offsets with the same outcome travel as one. */
interface Run {
  readonly settlements: Settlement[];
  readonly firstOffset: number;
  lastOffset: number;
  readonly attempt: number;
  readonly outcome: number;
  readonly delayMs: number;
  readonly reason: string | null;
}

const MAX_SETTLEMENTS_PER_REQUEST = 20_000;
/**
 * How long completed jobs are batched if no caller awaits them: each request costs as much as some hundred
 * jobs.
 */
const LINGER_MS = 5;
const MAX_LINGERING = 1_000;

/**
 * Sends the outcomes of jobs to their leaders. Outcomes that are decided while a request to a leader is in
 * flight go with the next one. They wait while their partition has no leader.
 */
export class Settlements {
  readonly #host: SettlementsHost;
  /** Maps each partition to its outcomes, in the order in which they were decided. */
  readonly #waiting = new Map<number, Settlement[]>();
  /** Brokers with a request in flight. */
  readonly #inFlight = new Set<number>();
  #isFlushScheduled = false;
  /** Whether settlements wait for the response to a request in flight. */
  #isBlocked = false;
  /** Jobs that wait for others, since the last request. */
  #lingering = 0;
  readonly #timer = new DeadlineTimer(systemClock, () => this.#flush());
  #failures = 0;
  #failingSinceMs = Number.POSITIVE_INFINITY;
  #open = 0;
  #onEmpty: (() => void)[] = [];

  constructor(host: SettlementsHost) {
    this.#host = host;
  }

  add(settlement: Settlement): void {
    if (this.#open++ === 0) this.#host.session.hold();
    this.#wait(settlement);
    if (this.#isFlushScheduled) return;
    if (this.#mayLinger(settlement) && this.#lingering++ < MAX_LINGERING) {
      if (this.#lingering === 1) this.#timer.set(nowMs() + LINGER_MS);
      return;
    }
    this.#isFlushScheduled = true;
    queueMicrotask(this.#flush);
  }

  /** Resolves when all that was decided is committed, or has failed. */
  async settled(): Promise<void> {
    if (this.#open === 0) return;
    this.#flush();
    await new Promise<void>((resolve) => this.#onEmpty.push(resolve));
  }

  /** Sends what waits, after a pause or a change of leaders. */
  resume(): void {
    this.#flush();
  }

  /**
   * Whether the outcome may wait for others. It may not if the job was tried before: its leader may hold
   * other jobs back until it is done.
   */
  #mayLinger({ job, outcome, onSettled }: Settlement): boolean {
    const isAwaited = onSettled !== undefined || job.attempt > 1 || this.#host.isOrdered;
    return outcome === JobOutcome.DONE && !isAwaited;
  }

  readonly #flush = (): void => {
    this.#isFlushScheduled = false;
    this.#isBlocked = false;
    this.#lingering = 0;
    this.#timer.clear();
    const { session, topic } = this.#host;
    const infos = session.isOpen ? (session.metadata.known(topic)?.partitions ?? []) : [];
    // A topic that was created again may have fewer partitions.
    const gone = [...this.#waiting.keys()].filter((partition) => infos[partition] === undefined);
    if (gone.length > 0) {
      const error = new TidemarkError('CLOSED', `The queue '${topic}' is gone: it was closed or deleted.`);
      for (const settlement of this.#take(gone)) this.#end(settlement, error);
    }
    const byLeader = new Map<number, number[]>();
    for (const partition of this.#waiting.keys()) {
      const { leader } = infos[partition];
      const partitions = byLeader.get(leader);
      if (partitions === undefined) byLeader.set(leader, [partition]);
      else partitions.push(partition);
    }
    for (const [leader, partitions] of byLeader) {
      if (this.#inFlight.has(leader)) this.#isBlocked = true;
      else void this.#send(leader, partitions, infos);
    }
  };

  async #send(leader: number, partitions: number[], infos: readonly PartitionInfo[]): Promise<void> {
    const sent = new Map(partitions.map((partition) => [partition, runsOf(this.#takeSome(partition))]));
    this.#inFlight.add(leader);
    try {
      requireLeader(infos[partitions[0]]);
      const { session, topic, worker } = this.#host;
      const request = {
        topic,
        worker,
        partitions: Array.from(sent, ([partition, jobs]) => ({ partition, jobs })),
      };
      const options = { timeoutMs: DEFAULT_REQUEST_TIMEOUT_MS };
      const { partitions: responses } = await session
        .requireLink(leader)
        .request(settleJobs, request, options);
      this.#inFlight.delete(leader);
      for (const response of responses) this.#onResponse(sent.get(response.partition) ?? [], response);
    } catch (error) {
      this.#inFlight.delete(leader);
      for (const runs of sent.values()) this.#failed(runs, error as TidemarkError);
    }
    if (this.#isBlocked && this.#failures === 0) this.#flush();
  }

  #onResponse(runs: readonly Run[], { errorCode, jobErrorCodes }: SettledPartition): void {
    if (errorCode !== 0) {
      const code = responseError(errorCode);
      this.#failed(runs, new TidemarkError(code, `The outcome of a job was not taken: ${code}.`));
      return;
    }
    this.#failures = 0;
    this.#failingSinceMs = Number.POSITIVE_INFINITY;
    for (const [n, run] of runs.entries()) {
      const code = jobErrorCodes[n] ?? 0;
      for (const settlement of run.settlements) {
        if (code === 0) this.#end(settlement);
        else if (run.settlements.length > 1 || settlement.job.attempt !== run.attempt)
          this.#sendAlone(settlement);
        else this.#onRejected(settlement, responseError(code));
      }
    }
  }

  /**
   * Sends an outcome again, without others, after the leader has rejected it together with them, or as that
   * of an earlier attempt. The leader accepts it if the worker still holds the job.
   */
  #sendAlone(settlement: Settlement): void {
    this.#wait({ ...settlement, isAlone: true });
    this.#isBlocked = true;
  }

  #onRejected(settlement: Settlement, code: ErrorCode): void {
    const { job, outcome, onSettled, isRepeated } = settlement;
    // The leader has already done what it rejects now.
    if (isRepeated && outcome !== JobOutcome.EXTEND) {
      this.#end(settlement);
      return;
    }
    // A renewal may come after the outcome, if it had to be sent again.
    if (outcome === JobOutcome.EXTEND && onSettled === undefined && !job.isHeld) {
      this.#end(settlement);
      return;
    }
    job.lose();
    if (onSettled === undefined) this.#host.lost(job);
    const message = `Job ${job.id} does not belong to this worker any more: its lease has ended, and another worker may process it.`;
    this.#end(settlement, new TidemarkError(code, message));
  }

  /**
   * The leader may or may not have received these outcomes, so they are sent again until the delivery
   * timeout.
   */
  #failed(runs: readonly Run[], error: TidemarkError): void {
    const { session, topic, warn } = this.#host;
    const settlements = runs.flatMap((run) => run.settlements);
    const now = nowMs();
    this.#failingSinceMs = Math.min(this.#failingSinceMs, now);
    const isOver = now - this.#failingSinceMs >= session.deliveryTimeoutMs;
    if (error instanceof TidemarkError && error.retriable && session.isOpen && !isOver) {
      for (const settlement of settlements) this.#wait(Object.assign(settlement, { isRepeated: true }));
      session.retries.waitAfter(++this.#failures, this);
      return;
    }
    for (const settlement of settlements) this.#end(settlement, error);
    if (session.isOpen && settlements.some(({ onSettled }) => onSettled === undefined)) {
      const message = `The outcomes of ${settlements.length} jobs of '${topic}' could not be stored; these jobs will come again.`;
      warn(new TidemarkError(error.code ?? 'UNKNOWN_SERVER_ERROR', message, { cause: error }));
    }
  }

  #wait(settlement: Settlement): void {
    const { partition } = settlement.job.record;
    const waiting = this.#waiting.get(partition);
    if (waiting === undefined) this.#waiting.set(partition, [settlement]);
    else waiting.push(settlement);
  }

  #take(partitions: readonly number[]): Settlement[] {
    const taken = partitions.flatMap((partition) => this.#waiting.get(partition) ?? []);
    for (const partition of partitions) this.#waiting.delete(partition);
    return taken;
  }

  #takeSome(partition: number): Settlement[] {
    const taken = this.#take([partition]);
    if (taken.length > MAX_SETTLEMENTS_PER_REQUEST)
      this.#waiting.set(partition, taken.splice(MAX_SETTLEMENTS_PER_REQUEST));
    return taken;
  }

  #end({ job, outcome, onSettled }: Settlement, error?: TidemarkError): void {
    if (outcome !== JobOutcome.EXTEND || error !== undefined) this.#host.over(job);
    onSettled?.(error);
    if (--this.#open > 0) return;
    this.#host.session.release();
    for (const resolve of this.#onEmpty.splice(0)) resolve();
  }
}

/** Sorts the settlements, because handlers may end in any order. */
function runsOf(settlements: Settlement[]): Run[] {
  const offsetOf = ({ job }: Settlement): number => job.record.offset;
  if (settlements.some((each, n) => n > 0 && offsetOf(each) < offsetOf(settlements[n - 1])))
    settlements.sort((one, other) => offsetOf(one) - offsetOf(other));
  const runs: Run[] = [];
  let run: Run | undefined;
  for (const settlement of settlements) {
    const { job, outcome, delayMs, reason, isAlone } = settlement;
    const { offset } = job.record;
    const fits =
      run !== undefined &&
      isAlone !== true &&
      run.settlements[0].isAlone !== true &&
      offset === run.lastOffset + 1 &&
      job.attempt === run.attempt &&
      outcome === run.outcome &&
      delayMs === run.delayMs &&
      reason === run.reason;
    if (run !== undefined && fits) {
      run.lastOffset = offset;
      run.settlements.push(settlement);
    } else {
      const { attempt } = job;
      run = {
        settlements: [settlement],
        firstOffset: offset,
        lastOffset: offset,
        attempt,
        outcome,
        delayMs,
        reason,
      };
      runs.push(run);
    }
  }
  return runs;
}
