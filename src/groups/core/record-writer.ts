import type { GroupError } from './membership.ts';

type Callback = (error: GroupError, nowMs: number) => void;
type Append<R> = (records: readonly R[], done: Callback) => void;

/**
 * Tracks a group's records, and writes the changed ones. A group changes its state immediately, but responds only when
 * the records of that state are committed. If a write fails, the next write includes its records again.
 */
export class RecordWriter<R extends { readonly value: unknown }> {
  readonly #append: Append<R>;
  readonly #keyOf: (record: R) => string;
  /** The latest record of each key, excluding committed tombstones. */
  readonly #latest = new Map<string, R>();
  readonly #changed = new Set<string>();
  /** The callbacks that wait for the last append. Undefined if no append is pending. */
  #waiting: Callback[] | undefined;

  constructor(append: Append<R>, keyOf: (record: R) => string) {
    this.#append = append;
    this.#keyOf = keyOf;
  }

  put(record: R): void {
    const key = this.#keyOf(record);
    this.#latest.set(key, record);
    this.#changed.add(key);
  }

  /** Applies a record from the log. */
  restore(record: R): void {
    if (record.value === null) this.#latest.delete(this.#keyOf(record));
    else this.#latest.set(this.#keyOf(record), record);
  }

  /** The records of the current state, excluding tombstones. */
  get records(): R[] {
    return [...this.#latest.values()].filter(({ value }) => value !== null);
  }

  /** Writes the changed records. Calls `done` once they and all earlier records are committed, or with an error. */
  write(done: Callback, nowMs: number): void {
    if (this.#changed.size === 0) {
      if (this.#waiting === undefined) done('NONE', nowMs);
      else this.#waiting.push(done);
      return;
    }
    const records = [...this.#changed].map((key) => this.#latest.get(key) as R);
    this.#changed.clear();
    const waiting = [done];
    this.#waiting = waiting;
    this.#append(records, (error, atMs) => {
      for (const record of records) this.#onWritten(record, error);
      if (this.#waiting === waiting) this.#waiting = undefined;
      for (const each of waiting) each(error, atMs);
    });
  }

  #onWritten(record: R, error: GroupError): void {
    const key = this.#keyOf(record);
    const latest = this.#latest.get(key);
    if (error !== 'NONE' && latest !== undefined) this.#changed.add(key);
    if (error !== 'NONE' || latest !== record) return;
    // The key's latest record is now stored. If an earlier write failed and marked the key for a retry, clear the mark.
    this.#changed.delete(key);
    if (record.value === null) this.#latest.delete(key);
  }
}
