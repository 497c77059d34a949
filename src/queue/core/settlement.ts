import type { JobChange } from './job-queue.ts';
import type { JobSpan } from './job-spans.ts';

/** What a worker decides about jobs that it holds, or a user about jobs that no worker holds. */
export interface Settlement {
  readonly from: number;
  readonly to: number;
  readonly attempts: number;
  /** Undefined if this broker does not know the outcome. */
  readonly outcome: 'done' | 'retry' | 'reject' | 'extend' | 'release' | 'reschedule' | 'remove' | undefined;
  /** If a job is rescheduled, -1 keeps its time. */
  readonly delayMs: number;
  readonly reason: string | undefined;
  /** The new priority of a job that is rescheduled. Undefined keeps the one that it has. */
  readonly priority?: number | undefined;
}

/** The new state of the jobs, which are in this span. Undefined if their state does not allow the outcome. */
export function outcomeOf(
  { from, to, attempts, outcome, delayMs, reason, priority }: Settlement,
  nowMs: number,
  span: Pick<JobSpan, 'state' | 'to' | 'untilMs' | 'reason'>,
): JobChange | undefined {
  const { state } = span;
  const isHeld = state === 'running';
  const waiting = { from, to, state: 'waiting', untilMs: nowMs } as const;
  switch (outcome) {
    case 'done':
    case 'remove':
      return { from, to, state: 'done', attempts, untilMs: 0 };
    case 'reject':
      return { from, to, state: 'dead', attempts, untilMs: 0, reason: reason ?? '' };
    case 'retry': {
      // The attempts of a dead letter begin again at 0.
      const begun = isHeld ? attempts : 0;
      if (delayMs <= 0) return { ...waiting, attempts: begun, reason };
      return { from, to, state: 'delayed', attempts: begun, untilMs: nowMs + delayMs, reason };
    }
    case 'release':
      if (isHeld) return { ...waiting, attempts: attempts - 1 };
      return state === 'delayed' ? { ...waiting, attempts, reason } : undefined;
    case 'extend':
      return isHeld ? { from, to, state: 'running', attempts, untilMs: nowMs + delayMs } : undefined;
    case 'reschedule': {
      // Jobs after this span may have another time.
      if ((state !== 'waiting' && state !== 'delayed') || to > span.to) return undefined;
      const kept = { from, to, attempts, reason: span.reason, priority };
      if (delayMs < 0) return { ...kept, state, untilMs: span.untilMs };
      return { ...kept, state: delayMs > 0 ? 'delayed' : 'waiting', untilMs: nowMs + delayMs };
    }
    default:
      return undefined;
  }
}
