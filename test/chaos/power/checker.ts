// What a cluster has acknowledged, and the checker that compares it with what the directory holds after a power
// failure.
import type { Anomaly } from '../processes/journal.ts';

/** Retention keeps at least this many records of the topic 'retained', even if its tail is lost. */
const MIN_RETAINED = 64;

export type Topic = 'events' | 'retained' | 'compacted' | 'transactions';

/** Ids are unique, and increase with time. */
export type Acknowledged =
  | { readonly what: 'record'; readonly topic: Topic; readonly offset: number; readonly id: number }
  | { readonly what: 'update'; readonly key: string; readonly id: number }
  | { readonly what: 'commit'; readonly offset: number }
  | { readonly what: 'transaction' | 'job' | 'result'; readonly id: number };

/** What the application has done. A power failure does not undo it. */
export type Effect = { readonly what: 'read' | 'ran' | 'aborted'; readonly id: number };

/** A line of the journal. The time is that of the monotonic clock, which all processes share. */
export type Entry = (Acknowledged | Effect | { readonly what: 'failed'; readonly message: string }) & {
  readonly atMs: number;
};

export interface StoredRecord {
  readonly offset: number;
  readonly key: string;
  readonly id: number;
}

/** What the public API shows of a directory. */
export interface Contents {
  /** The committed records of all partitions. */
  readonly topics: Readonly<Record<Topic, readonly StoredRecord[]>>;
  /** The group's offset in the topic 'events'. */
  readonly committed: number;
  /** Maps the ids of jobs to their states. */
  readonly jobs: Readonly<Record<number, string>>;
}

export class Checker {
  /** How many acknowledgements of each kind had to survive. */
  readonly promised: Record<string, number> = {};
  /** How many acknowledgements were lost within the allowed time, and how long before the failure the oldest was. */
  readonly lost = { count: 0, oldestMs: 0 };
  readonly #maxLossMs: number;
  readonly #effects = { read: new Set<number>(), ran: new Set<number>(), aborted: new Set<number>() };
  /** Each with the time until the next power failure. Those that had to survive it are checked after later ones too. */
  #acknowledged: { readonly entry: Acknowledged; readonly ageMs: number }[] = [];

  constructor(maxLossMs: number) {
    this.#maxLossMs = maxLossMs;
  }

  /** Takes the journal of a process that lost power at `failureMs`. */
  add(entries: readonly Entry[], failureMs: number): void {
    for (const entry of entries) {
      const ageMs = failureMs - entry.atMs;
      if (isEffect(entry)) this.#effects[entry.what].add(entry.id);
      else if (ageMs > 0 && entry.what !== 'failed') {
        this.#acknowledged.push({ entry, ageMs });
        if (ageMs > this.#maxLossMs) this.promised[entry.what] = (this.promised[entry.what] ?? 0) + 1;
      }
    }
  }

  check(contents: Contents): Anomaly[] {
    const found: Anomaly[] = [];
    const isKept = keptIn(contents, this.#effects.ran);
    for (const { entry, ageMs } of this.#acknowledged) {
      if (isKept(entry)) continue;
      this.lost.count++;
      this.lost.oldestMs = Math.max(this.lost.oldestMs, Math.round(ageMs));
      if (ageMs > this.#maxLossMs)
        found.push({
          kind: 'lost',
          message: `${JSON.stringify(entry)}, ${ageMs.toFixed(0)} ms before a power failure`,
        });
    }
    this.#acknowledged = this.#acknowledged.filter(
      ({ entry, ageMs }) => ageMs > this.#maxLossMs && isKept(entry),
    );
    const { read, aborted } = this.#effects;
    const { events, transactions } = contents.topics;
    for (const { id } of transactions)
      if (aborted.has(id)) found.push({ kind: 'aborted', message: `Transaction ${id} is visible.` });
    const last = events.findLastIndex(({ id }) => read.has(id));
    for (const { id, offset } of events.slice(0, last + 1))
      if (!read.has(id)) found.push({ kind: 'skipped', message: `The group has not read offset ${offset}.` });
    return found;
  }
}

function isEffect(entry: Entry): entry is Entry & Effect {
  return entry.what === 'read' || entry.what === 'ran' || entry.what === 'aborted';
}

function keptIn({ topics, committed, jobs }: Contents, ran: ReadonlySet<number>) {
  const records = new Set(
    Object.entries(topics).flatMap(([topic, all]) => all.map(({ offset, id }) => `${topic} ${offset} ${id}`)),
  );
  const expiredBelow = topics.retained.length >= MIN_RETAINED ? topics.retained[0].offset : 0;
  const latest = new Map(topics.compacted.map(({ key, id }) => [key, id]));
  const parts = new Map<number, number>();
  for (const { id } of topics.transactions) parts.set(id, (parts.get(id) ?? 0) + 1);
  return (entry: Acknowledged): boolean => {
    switch (entry.what) {
      case 'record':
        if (entry.topic === 'retained' && entry.offset < expiredBelow) return true;
        return records.has(`${entry.topic} ${entry.offset} ${entry.id}`);
      case 'update':
        return (latest.get(entry.key) ?? 0) >= entry.id;
      case 'commit':
        return committed >= entry.offset;
      case 'transaction':
        return parts.get(entry.id) === 2;
      // The queue removes the oldest completed jobs.
      case 'job':
        return entry.id in jobs || ran.has(entry.id);
      case 'result':
        return (jobs[entry.id] ?? 'completed') === 'completed';
    }
  };
}
