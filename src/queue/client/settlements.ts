import { requireLeader } from '../../engine/client/common-errors.ts';
import type { Session } from '../../engine/client/session.ts';
import { type ErrorCode, responseError, TidemarkError } from '../../engine/common/errors.ts';
import { REQUEST_TIMEOUT_DEFAULT_MS } from '../../engine/common/limits.ts';
import type { PartitionInfo } from '../../engine/common/types.ts';
import { nowMs, queueMicrotask, systemClock } from '../../engine/platform/clock.ts';
import { Alarm } from '../../engine/platform/timers.ts';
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
  /** A leader has refused a settlement that nobody waits for: the lease had ended. */
  lost(job: HeldJob): void;
  /** The leader does not count the job as held any more. */
  over(job: HeldJob): void;
  warn(error: TidemarkError): void;
}

type SettledPartition = Message<typeof settleJobs.response.fields>['partitions'][number];

interface RunsOfPartition {
  readonly partition: number;
  readonly jobs: readonly Run[];
}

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

/** How many outcomes fit one request. */
const SETTLEMENTS_MAX = 20_000;
/**
 * How long jobs that are done wait for others, if nobody waits for them: each request costs as much as some
 * hundred jobs.
 */
const LINGER_MS = 5;
const LINGERING_MAX = 1_000;

/**
 * Tells leaders what becomes of jobs. What is decided while a request to a leader is under way goes with the
 * next one. While a partition has no leader, it waits.
 */
export class Settlements {
  readonly #host: SettlementsHost;
  /** Maps each partition to its outcomes, in the order in which they were decided. */
  readonly #waiting = new Map<number, Settlement[]>();
  /** Brokers with a request under way. */
  readonly #asked = new Set<number>();
  /** The end of this turn sends what is waiting. */
  #isMarked = false;
  /** Something waits for the answer to the request under way. */
  #isHeldUp = false;
  /** Jobs that wait for others, since the last request. */
  #lingering = 0;
  readonly #alarm = new Alarm(systemClock, () => this.#endTurn());
  #failures = 0;
  #failingSinceMs = Number.POSITIVE_INFINITY;
  #open = 0;
  /** Set for good once the jobs are gone. */
  #over: TidemarkError | undefined;
  #onEmpty: (() => void)[] = [];

  constructor(host: SettlementsHost) {
    this.#host = host;
  }

  add(settlement: Settlement): void {
    if (this.#over !== undefined) {
      settlement.answer?.(this.#over);
      return;
    }
    if (this.#open++ === 0) this.#host.session.hold();
    this.#wait(settlement);
    if (this.#isMarked) return;
    if (this.#mayLinger(settlement) && this.#lingering++ < LINGERING_MAX) {
      if (this.#lingering === 1) this.#alarm.set(nowMs() + LINGER_MS);
      return;
    }
    this.#isMarked = true;
    queueMicrotask(this.#endTurn);
  }

  /** Resolves when all that was decided is committed, or has failed. */
  async settled(): Promise<void> {
    if (this.#open === 0) return;
    this.#endTurn();
    await new Promise<void>((resolve) => this.#onEmpty.push(resolve));
  }

  /** Fails all outcomes, because the jobs are gone. */
  end(error: TidemarkError): void {
    this.#over = error;
    for (const settlement of this.#take([...this.#waiting.keys()])) this.#end(settlement, error);
  }

  /** Sends what waits, after a pause or a change of leaders. */
  resume(): void {
    this.#endTurn();
  }

  /**
   * Whether the outcome may wait for others. It may not if the job was tried before: its leader may hold
   * other jobs back until it is done.
   */
  #mayLinger({ job, outcome, answer }: Settlement): boolean {
    const isAwaited = answer !== undefined || job.attempt > 1 || this.#host.isOrdered;
    return outcome === JobOutcome.DONE && !isAwaited;
  }

  readonly #endTurn = (): void => {
    this.#isMarked = false;
    this.#isHeldUp = false;
    this.#lingering = 0;
    this.#alarm.clear();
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
      if (this.#asked.has(leader)) this.#isHeldUp = true;
      else void this.#send(leader, partitions, infos);
    }
  };

  async #send(leader: number, partitions: number[], infos: readonly PartitionInfo[]): Promise<void> {
    const sent = new Map(partitions.map((partition) => [partition, runsOf(this.#takeSome(partition))]));
    this.#asked.add(leader);
    try {
      requireLeader(infos[partitions[0]]);
      const runs = Array.from(sent, ([partition, jobs]) => ({ partition, jobs }));
      const answers = await this.#ask(leader, runs);
      this.#asked.delete(leader);
      for (const answer of answers) this.#answered(sent.get(answer.partition) ?? [], answer);
    } catch (error) {
      this.#asked.delete(leader);
      for (const runs of sent.values()) this.#failed(runs, error as TidemarkError);
    }
    if (this.#isHeldUp && this.#failures === 0) this.#endTurn();
  }

  async #ask(leader: number, partitions: RunsOfPartition[]): Promise<readonly SettledPartition[]> {
    const { session, topic, worker } = this.#host;
    const options = { timeoutMs: REQUEST_TIMEOUT_DEFAULT_MS };
    const request = { topic, worker, partitions };
    return (await session.requireLink(leader).request(settleJobs, request, options)).partitions;
  }

  #answered(runs: readonly Run[], { errorCode, jobErrorCodes }: SettledPartition): void {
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
        else this.#refused(settlement, responseError(code));
      }
    }
  }

  /**
   * Sends an outcome again, without others, after the leader has refused it together with them, or as that of
   * an earlier attempt. The leader accepts it if the worker still holds the job.
   */
  #sendAlone(settlement: Settlement): void {
    this.#wait({ ...settlement, isAlone: true });
    this.#isHeldUp = true;
  }

  #refused(settlement: Settlement, code: ErrorCode): void {
    const { job, outcome, answer, isRepeated } = settlement;
    // The leader has already done what it refuses now.
    if (isRepeated && outcome !== JobOutcome.EXTEND) {
      this.#end(settlement);
      return;
    }
    // A renewal may come after the outcome, if it had to be sent again.
    if (outcome === JobOutcome.EXTEND && answer === undefined && !job.isHeld) {
      this.#end(settlement);
      return;
    }
    job.lose();
    if (answer === undefined) this.#host.lost(job);
    const sentence = `Job ${job.id} does not belong to this worker any more: its lease has ended, and another worker may process it.`;
    this.#end(settlement, new TidemarkError(code, sentence));
  }

  /** Nobody knows whether the leader has got them: they are sent again, until the time is up. */
  #failed(runs: readonly Run[], error: TidemarkError): void {
    const { session, topic, warn } = this.#host;
    const settlements = runs.flatMap((run) => run.settlements);
    if (this.#over !== undefined) {
      for (const settlement of settlements) this.#end(settlement, this.#over);
      return;
    }
    const now = nowMs();
    this.#failingSinceMs = Math.min(this.#failingSinceMs, now);
    const isOver = now - this.#failingSinceMs >= session.deliveryTimeoutMs;
    if (error instanceof TidemarkError && error.retriable && session.isOpen && !isOver) {
      for (const settlement of settlements) this.#wait(Object.assign(settlement, { isRepeated: true }));
      session.retries.waitAfter(++this.#failures, this);
      return;
    }
    for (const settlement of settlements) this.#end(settlement, error);
    if (session.isOpen && settlements.some(({ answer }) => answer === undefined)) {
      const sentence = `The outcomes of ${settlements.length} jobs of '${topic}' could not be stored; these jobs will come again.`;
      warn(new TidemarkError(error.code ?? 'UNKNOWN_SERVER_ERROR', sentence, { cause: error }));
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
    if (taken.length > SETTLEMENTS_MAX) this.#waiting.set(partition, taken.splice(SETTLEMENTS_MAX));
    return taken;
  }

  #end({ job, outcome, answer }: Settlement, error?: TidemarkError): void {
    if (outcome !== JobOutcome.EXTEND || error !== undefined) this.#host.over(job);
    answer?.(error);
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
