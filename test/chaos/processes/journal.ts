// What the processes of a directory were told, and the checker that compares it with what the directory holds.

export const TOPIC = 'records';
export const GROUP = 'readers';
export const QUEUE = 'jobs';
export const QUEUE_OPTIONS = { leaseMs: 4_000, attempts: 1_000 };
/** A worker renews its leases when 1.4 s are left at least. So a shorter stall is no excuse for losing one. */
export const STALL_MS = 1_000;

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

/** Times are those of the monotonic clock, which all processes share. Values are `name:number`. */
export type Entry =
  | { readonly what: 'stored'; readonly record: string; readonly sentMs: number; readonly atMs: number }
  | { readonly what: 'read'; readonly record: string }
  | { readonly what: 'queued'; readonly id: string; readonly job: string }
  | Attempt
  | { readonly what: 'done'; readonly job: string }
  | ({ readonly what: 'stalled' } & Period)
  | { readonly what: 'failed'; readonly message: string };

interface Attempt {
  readonly what: 'begun';
  readonly id: string;
  readonly job: string;
  readonly attempt: number;
  readonly atMs: number;
}

export interface Journal {
  readonly name: string;
  readonly entries: readonly Entry[];
  readonly killedMs?: number;
}

export interface Anomaly {
  readonly kind: string;
  readonly message: string;
}

/** `log` has the records of the topic, those of each partition in their order. */
export function anomaliesOf(journals: readonly Journal[], log: readonly string[]): Anomaly[] {
  const found: Anomaly[] = [];
  const report = (kind: string, message: string): void => void found.push({ kind, message });
  const entries = journals.flatMap((journal) => journal.entries);
  const next = new Map<string, number>();
  for (const record of log) {
    const [name, number] = record.split(':');
    const expected = next.get(name) ?? 0;
    if (Number(number) < expected) report('doubled', `The record ${record} is in the log twice.`);
    if (Number(number) > expected) report('gap', `The log lacks the records before ${record}.`);
    next.set(name, Math.max(expected, Number(number) + 1));
  }
  const stored = new Set(log);
  const read = new Set(entries.flatMap((entry) => (entry.what === 'read' ? [entry.record] : [])));
  const done = new Set(entries.flatMap((entry) => (entry.what === 'done' ? [entry.job] : [])));
  for (const record of log) if (!read.has(record)) report('skipped', `The group has not read ${record}.`);
  const ids = new Map<string, string>();
  for (const entry of entries) {
    if (entry.what === 'failed') report('failed', `A call has failed: ${entry.message}`);
    if (entry.what === 'stored' && !stored.has(entry.record))
      report('lost', `The record ${entry.record} is gone.`);
    if (entry.what === 'queued' && !done.has(entry.job))
      report('lost', `The job ${entry.job} was never done.`);
    if (entry.what !== 'queued' && entry.what !== 'begun') continue;
    const id = ids.get(entry.job) ?? entry.id;
    if (id !== entry.id) report('doubled', `The job ${entry.job} has the ids ${id} and ${entry.id}.`);
    ids.set(entry.job, id);
  }
  return [...found, ...heldTwice(journals)];
}

/** A job may be begun again only if its worker was killed, or stood still for long enough to lose the lease. */
function heldTwice(journals: readonly Journal[]): Anomaly[] {
  const byJob = new Map<string, (Attempt & { readonly by: Journal; readonly stalls: readonly Period[] })[]>();
  for (const by of journals) {
    const stalls = by.entries.filter((entry) => entry.what === 'stalled');
    for (const entry of by.entries)
      if (entry.what === 'begun')
        byJob.set(entry.id, [...(byJob.get(entry.id) ?? []), { ...entry, by, stalls }]);
  }
  const found: Anomaly[] = [];
  for (const attempts of byJob.values()) {
    attempts.sort((one, other) => one.attempt - other.attempt);
    for (const [n, later] of attempts.slice(1).entries()) {
      const { job, attempt, atMs, by, stalls } = attempts[n];
      const isDead = (by.killedMs ?? Number.POSITIVE_INFINITY) <= later.atMs;
      // A worker takes jobs ahead, so the stall may also be before the handler has begun.
      const hasStalled = stalls.some(
        ({ fromMs, toMs }) =>
          fromMs < later.atMs && toMs > Math.min(atMs, later.atMs) - QUEUE_OPTIONS.leaseMs,
      );
      if (later.attempt > attempt && (isDead || hasStalled)) continue;
      const message = `${by.name} began attempt ${attempt} of ${job} at ${Math.round(atMs)}, and still had its lease when ${later.by.name} began attempt ${later.attempt} at ${Math.round(later.atMs)}.`;
      found.push({ kind: 'held twice', message });
    }
  }
  return found;
}

/** Returns how long it took after each of these moments until a record that was sent later was acknowledged. */
export function waitsAfter(journals: readonly Journal[], moments: readonly number[]): number[] {
  const stored = journals.flatMap(({ entries }) => entries.filter((entry) => entry.what === 'stored'));
  stored.sort((one, other) => one.atMs - other.atMs);
  return moments.map(
    (fromMs) => (stored.find(({ sentMs }) => sentMs > fromMs)?.atMs ?? Number.POSITIVE_INFINITY) - fromMs,
  );
}
