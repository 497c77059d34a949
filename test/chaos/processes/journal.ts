// What the processes of a directory were told, and the checker that compares it with what the directory holds.

export const TOPIC = 'records';
export const GROUP = 'readers';
export const QUEUE = 'jobs';
export const QUEUE_OPTIONS = { leaseMs: 4_000 };

/** Times are those of the monotonic clock, which all processes share. Values are `name:number`. */
export type Entry =
  | { readonly what: 'stored'; readonly record: string; readonly sentMs: number; readonly atMs: number }
  | { readonly what: 'read'; readonly record: string }
  | { readonly what: 'queued' | 'done'; readonly id: string; readonly job: string }
  | { readonly what: 'failed'; readonly message: string };

export interface Anomaly {
  readonly kind: string;
  readonly message: string;
}

/** `log` has the records of the topic, those of each partition in their order. */
export function anomaliesOf(entries: readonly Entry[], log: readonly string[]): Anomaly[] {
  const found: Anomaly[] = [];
  const report = (kind: string, message: string): void => void found.push({ kind, message });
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
    if (entry.what !== 'queued' && entry.what !== 'done') continue;
    const id = ids.get(entry.job) ?? entry.id;
    if (id !== entry.id) report('doubled', `The job ${entry.job} has the ids ${id} and ${entry.id}.`);
    ids.set(entry.job, id);
  }
  return found;
}

/** Returns how long it took after each of these moments until a record that was sent later was acknowledged. */
export function waitsAfter(entries: readonly Entry[], moments: readonly number[]): number[] {
  const stored = entries.filter((entry) => entry.what === 'stored');
  stored.sort((one, other) => one.atMs - other.atMs);
  return moments.map(
    (fromMs) => (stored.find(({ sentMs }) => sentMs > fromMs)?.atMs ?? Number.POSITIVE_INFINITY) - fromMs,
  );
}
