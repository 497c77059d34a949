declare const postponed: unique symbol;

/** The return type of `job.postpone()`. It lets a handler write `return job.postpone(ms)` instead of a result. */
export interface Postponed {
  readonly [postponed]: true;
}

/** @internal */
export const POSTPONED = Object.freeze({}) as Postponed;
