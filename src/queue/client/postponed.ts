declare const postponed: unique symbol;

/** What `job.postpone()` returns, for the handler to return. */
export interface Postponed {
  readonly [postponed]: true;
}

/** @internal */
export const POSTPONED = Object.freeze({}) as Postponed;
