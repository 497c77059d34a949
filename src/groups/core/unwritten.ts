import type { GroupError } from './membership.ts';

type Answer = (error: GroupError, nowMs: number) => void;
type Append<R> = (records: readonly R[], done: Answer) => void;

/**
 * The records of a group that differ from the log. A group changes its state at once, and answers when the
 * records of that state are committed. Records that could not be written are written with the next ones.
 */
export class Unwritten<R extends { readonly value: unknown }> {
  readonly #append: Append<R>;
  readonly #keyOf: (record: R) => string;
  /** The newest record of each key, without deletions that are committed. */
  readonly #latest = new Map<string, R>();
  readonly #changed = new Set<string>();
  /** The callers that wait for the last append. Undefined if all are answered. */
  #waiting: Answer[] | undefined;

  constructor(append: Append<R>, keyOf: (record: R) => string) {
    this.#append = append;
    this.#keyOf = keyOf;
  }

  put(record: R): void {
    const key = this.#keyOf(record);
    this.#latest.set(key, record);
    this.#changed.add(key);
  }

  /** Restores a record of the log. */
  restore(record: R): void {
    if (record.value === null) this.#latest.delete(this.#keyOf(record));
    else this.#latest.set(this.#keyOf(record), record);
  }

  /** All records of the present state, without deletions. */
  get records(): R[] {
    return [...this.#latest.values()].filter(({ value }) => value !== null);
  }

  /** Writes what has changed. Answers once that and everything before it are committed. */
  write(answer: Answer, nowMs: number): void {
    if (this.#changed.size === 0) {
      if (this.#waiting === undefined) answer('NONE', nowMs);
      else this.#waiting.push(answer);
      return;
    }
    const records = [...this.#changed].map((key) => this.#latest.get(key) as R);
    this.#changed.clear();
    const waiting = [answer];
    this.#waiting = waiting;
    this.#append(records, (error, atMs) => {
      for (const record of records) this.#written(record, error);
      if (this.#waiting === waiting) this.#waiting = undefined;
      for (const each of waiting) each(error, atMs);
    });
  }

  #written(record: R, error: GroupError): void {
    const key = this.#keyOf(record);
    const latest = this.#latest.get(key);
    if (error !== 'NONE' && latest !== undefined) this.#changed.add(key);
    if (error !== 'NONE' || latest !== record) return;
    // An earlier write of this key may have failed since this one began.
    this.#changed.delete(key);
    if (record.value === null) this.#latest.delete(key);
  }
}
