// Checks the promises of a queue. It follows the committed log with a naive model, and compares that with what
// clients have asked for and what they see. Each job has a unique value, its token, so jobs with the same id
// can be told apart.

import { readBaseOffset } from '../../../src/engine/log/batch/record-batch.ts';
import { Decoder, readBody, readNewJob } from '../../../src/queue/core/codec.ts';
import { isFinished, Part, type StoredState } from '../../../src/queue/core/job.ts';
import { type JobOptions, type NewJob, parseJobOptions } from '../../../src/queue/core/job-options.ts';
import { DEFAULT_SETTINGS, type RateLimit } from '../../../src/queue/core/settings.ts';
import { hasEntries } from '../../../src/queue/protocol/entries.ts';
import { type Entry, type JobFields, readEntries } from '../../queue/protocol/read-entries.ts';
import type { Violate } from '../component-run.ts';
import type { Scheduler } from '../scheduler.ts';

/** The leader rounds its clock to milliseconds. */
const ROUNDING_MS = 1;
const NEXT_STATES: Readonly<Record<string, readonly StoredState[]>> = {
  waiting: ['running', 'delayed', 'cancelled'],
  delayed: ['waiting', 'running', 'cancelled'],
  suspended: ['waiting', 'cancelled'],
  running: ['waiting', 'delayed', 'suspended', 'completed', 'failed', 'cancelled'],
  completed: ['waiting'],
  failed: ['waiting'],
  cancelled: ['waiting'],
};

/** What clients know of a job. */
interface Sent {
  readonly job: NewJob;
  /** When its delay ends, on the wall clock. It is set from when the job is stored until it is due. */
  dueMs?: number | undefined;
  /** False while its transaction is open, and for ever if that is aborted. */
  isVisible: boolean;
  stored: 'no' | 'as a successor' | 'as a job';
  /** How often its handlers have failed. */
  failures: number;
  /** The steps and signals that were acknowledged, in that order. */
  readonly entries: string[];
}

/** What the log says of a job. */
interface Logged {
  readonly id: string;
  readonly token: string;
  readonly key: string | undefined;
  options: JobOptions;
  fields: JobFields;
  /** Its last lease. */
  lease: string;
  /** When it last began to wait, on the wall clock. A start that is undone does not count. */
  changedMs: number;
}

interface LoggedLease {
  readonly worker: string;
  readonly job: Logged;
  readonly attempt: number;
  /** Whether it has outlived the run of its job. */
  isDetached: boolean;
}

export interface WorkerFacts {
  readonly process: string;
  readonly leaseMs: number;
  /** The arrival times of the requests that the leader has accepted. */
  readonly arrivalsMs: number[];
}

export interface LoggedEvent {
  readonly offset: number;
  readonly text: string;
}

export const tokenOf = (value: Buffer | null): string => String(value).trimEnd();

export class QueueChecker {
  readonly violate: Violate;
  readonly counts = {
    runs: 0,
    stalls: 0,
    adoptions: 0,
    successors: 0,
    entries: 0,
    failovers: 0,
    deletions: 0,
    replays: 0,
  };
  readonly jobs = new Map<string, Logged>();
  readonly workers = new Map<string, WorkerFacts>();
  readonly events: LoggedEvent[] = [];
  /** The ids of the jobs that an operator may have made due. */
  readonly rescheduled = new Set<string>();
  /** The offset of the last removal of a job. */
  removedAt = -1;
  readonly #scheduler: Scheduler;
  readonly #sent = new Map<string, Sent>();
  readonly #ticks = new Set<string>();
  /** The leases whose outcomes are committed, and those for which a worker has emitted an event. */
  readonly #outcomes = new Map<string, 'completed' | 'failed'>();
  readonly #emitted = new Set<string>();
  readonly #leases = new Map<string, LoggedLease>();
  /** The leases whose handlers were called and have not settled. */
  readonly #handlers = new Set<string>();
  /** Until when `uniqueForMs` holds an id, on the wall clock. */
  readonly #takenUntil = new Map<string, number>();
  readonly #results = new Map<string, string>();
  #starts: { readonly key: string | undefined; readonly atMs: number }[] = [];
  #settings = DEFAULT_SETTINGS;
  #isPaused = false;
  /** When the batch that is being checked was appended, on the monotonic and on the wall clock. */
  #atMs = 0;
  #wallMs = 0;
  /** An unfinished job that the last entry has removed, although no operator has asked for it. */
  #replaced: Logged | undefined;

  constructor(scheduler: Scheduler, violate: Violate) {
    this.#scheduler = scheduler;
    this.violate = violate;
  }

  // What clients do and see

  onSend(token: string, job: NewJob, isVisible: boolean): void {
    this.#sent.set(token, {
      job,
      isVisible,
      stored: 'no',
      failures: 0,
      entries: [],
    });
  }

  onCommitting(token: string): void {
    (this.#sent.get(token) as Sent).isVisible = true;
  }

  /** Call this once a job must be in the log, unless its id was taken. */
  requireStored(token: string): void {
    const { job, stored } = this.#sent.get(token) as Sent;
    const mayBeIgnored = job.id !== token && job.ifExists !== 'replace';
    this.#require(stored !== 'no' || mayBeIgnored, 'An acknowledged job is not lost', token);
  }

  /** Call this when a send has resolved. */
  onSent(token: string, isRejected: boolean): void {
    const { job, stored } = this.#sent.get(token) as Sent;
    const isDuplicate = job.ifExists === 'reject' && stored === 'no';
    this.#require(isRejected === isDuplicate, 'A job is rejected if and only if it was not added', token);
    this.requireStored(token);
  }

  /** `result` is what the queue has decided about a change, even if the response is then lost. */
  onResponse(request: string, result: string): void {
    const first = this.#results.get(request) ?? result;
    this.#require(
      first === result,
      'A repeated request gets the same result',
      `${request}: ${first}, ${result}`,
    );
    this.#results.set(request, result);
  }

  onHandlerCalled(lease: string, id: string, token: string, attempt: number): void {
    const logged = this.#leases.get(lease);
    const isSame = logged?.job.id === id && logged.job.token === token && logged.attempt === attempt;
    this.#require(isSame, 'A handler starts only under a committed lease', `${token} under ${lease}`);
    this.#require(!this.#handlers.has(lease), 'A lease has one handler', lease);
    this.#handlers.add(lease);
    this.counts.runs++;
  }

  onHandlerFailed(token: string): void {
    const sent = this.#sent.get(token);
    if (sent !== undefined) sent.failures++;
  }

  onEntryStored(token: string, name: string): void {
    this.#sent.get(token)?.entries.push(name);
  }

  /** Returns the check of a read that starts now. A run reads nothing if its job had no entries when it was leased. */
  onEntriesRead(token: string): (read: ReadonlyMap<string, unknown>) => void {
    const expected = [...(this.#sent.get(token)?.entries ?? [])];
    return (read) => {
      for (const name of read.size === 0 ? [] : expected) {
        this.counts.entries++;
        this.#require(read.get(name) !== undefined, 'No step or signal is lost', `${name} of ${token}`);
      }
    };
  }

  onHandlerSettled(lease: string): void {
    this.#handlers.delete(lease);
  }

  /** A worker that was silent cannot learn what has become of its last request, so it may report a stall for any lease. */
  onEmitted(event: 'completed' | 'failed' | 'stalled', lease: string): void {
    const isStored = event === 'stalled' || this.#outcomes.get(lease) === event;
    this.#require(isStored, "A worker's event reports what is committed", `${event} ${lease}`);
    this.#require(!this.#emitted.has(lease), 'A run has one event', `${event} ${lease}`);
    this.#emitted.add(lease);
  }

  compare(state: string, replayed: string): void {
    this.counts.replays++;
    if (state === replayed) return;
    let at = 0;
    while (state[at] === replayed[at]) at++;
    const [one, other] = [state, replayed].map((text) => text.slice(Math.max(0, at - 200), at + 100));
    this.violate(
      "A replay of the log gives the leader's state",
      `the leader has ${one}, the replay ${other}`,
    );
  }

  // The log

  onCommit(batch: Uint8Array, appendedMs: number, wallMs: number): void {
    if (!hasEntries(batch, 0)) return;
    const offset = readBaseOffset(batch, 0);
    this.#atMs = appendedMs;
    this.#wallMs = wallMs;
    for (const entry of readEntries(batch)) {
      const { kind, name, event, content, job } = entry;
      if (this.#scheduler.isTraced)
        this.#scheduler.note(`${offset}: ${kind} ${name} ${event ?? ''} ${JSON.stringify(job) ?? content}`);
      this.#require(content !== undefined, 'The log is intact', `offset ${offset}`);
      if (event !== undefined) this.events.push({ offset, text: `${event} ${name}` });
      const replaced = this.#replaced;
      this.#replaced = undefined;
      if (replaced !== undefined) this.#checkReplacement(replaced, entry);
      if (kind === 'put') this.#onPut(name, String(content));
      else if (kind === 'remove') this.#onRemove(entry, offset);
      else if (kind === 'add' && !this.jobs.has(name)) this.#onAdd(entry);
      else this.#onChange(entry);
    }
    this.#require(this.#replaced === undefined, 'No unfinished job vanishes', `${this.#replaced?.token}`);
  }

  #onPut(name: string, content: string): void {
    if (name === 'paused') this.#isPaused = content !== '';
    else if (name === 'settings') {
      const ratesOf = ({ limit } = this.#settings) => JSON.stringify([limit.rate, limit.perKey?.rate]);
      const before = ratesOf();
      this.#settings = JSON.parse(content);
      if (ratesOf() !== before) this.#starts = [];
    } else if (name.startsWith('lease ')) {
      const lease = name.slice('lease '.length);
      if (content === '') this.#endLease(lease);
      else (this.#leases.get(lease) as LoggedLease).isDetached = true;
    }
  }

  #onRemove({ name, event }: Entry, offset: number): void {
    const job = this.jobs.get(name) as Logged;
    const { state } = job.fields;
    this.jobs.delete(name);
    this.removedAt = offset;
    this.#require(state !== 'running', 'A running job is not removed', job.token);
    if (event === 'removed' || this.#wallMs >= (this.#takenUntil.get(name) ?? 0))
      this.#takenUntil.delete(name);
    if (event !== 'removed' && (state === 'waiting' || state === 'delayed')) this.#replaced = job;
  }

  #checkReplacement({ id, token, fields }: Logged, { kind, name, content }: Entry): void {
    const next = kind === 'add' && name === id ? this.#sent.get(tokenIn(content)) : undefined;
    const isAllowed = next?.job.ifExists === 'replace' && fields.sinceStartMs === undefined;
    this.#require(isAllowed, 'Only a job that has not started is replaced', token);
  }

  #onAdd({ name: id, content, job }: Entry): void {
    const fields = job as JobFields;
    const token = tokenIn(content);
    const options = parseJobOptions(fields.options as string);
    this.jobs.set(id, { id, token, key: fields.key, options, fields, lease: '', changedMs: this.#wallMs });
    if (fields.state === 'reserved') return;
    const sent = this.#sent.get(token);
    if (sent === undefined) {
      const isNewTick = id.includes('@') && !this.#ticks.has(id);
      this.#require(isNewTick, 'A schedule fires once per tick', id);
      this.#ticks.add(id);
      return;
    }
    this.#require(sent.stored !== 'as a job', 'A job is added once', token);
    this.#require(sent.isVisible, 'Only a committed transaction adds jobs', token);
    const isFree = sent.job.ifExists === 'replace' || !this.#takenUntil.has(id);
    this.#require(isFree, 'An id stays taken for uniqueForMs', token);
    if (sent.stored === 'as a successor') this.counts.successors++;
    this.#takenUntil.delete(id);
    this.#onStored(sent, 'as a job');
    if (fields.state === 'waiting') this.#onDue(sent);
  }

  #onStored(sent: Sent, how: Sent['stored']): void {
    if (sent.stored === 'no' && sent.job.delayMs > 0) sent.dueMs = this.#wallMs + sent.job.delayMs;
    sent.stored = how;
  }

  #onDue(sent: Sent): void {
    const isDue = this.#wallMs >= (sent.dueMs ?? 0) || this.rescheduled.has(sent.job.id);
    this.#require(isDue, 'A job does not start before its delay ends', sent.job.id);
    sent.dueMs = undefined;
  }

  #onChange({ kind, name, event, content, job: changed }: Entry): void {
    const fields = changed as JobFields;
    const job = this.jobs.get(name) as Logged;
    const { token, fields: before } = job;
    const sent = this.#sent.get(token);
    if (kind === 'add') {
      this.#require(tokenIn(content) === token, 'A job keeps its value', token);
      job.options = parseJobOptions(fields.options as string);
    } else if (fields.part === Part.SUCCESSOR && content?.length) this.#onSuccessor(content);
    const isExplained = fields.failures <= (sent?.failures ?? Number.POSITIVE_INFINITY);
    this.#require(isExplained, "Only a handler's failure costs an attempt", token);
    this.#require(fields.failures <= job.options.attempts, 'A job has at most its attempts', token);
    if (fields.state !== before.state) {
      const change = `${token}: from ${before.state} to ${fields.state}`;
      this.#require(NEXT_STATES[before.state].includes(fields.state), 'A job changes as documented', change);
      this.#require(!isFinished(fields.state) || event === fields.state, 'Each outcome is an event', change);
      if (before.state === 'running') this.#onRunEnded(job, fields, content);
      if (fields.state === 'running') this.#onStart(job, fields);
      if (isFinished(fields.state) && job.options.uniqueForMs > 0)
        this.#takenUntil.set(name, this.#wallMs + job.options.uniqueForMs);
      if (isFinished(before.state)) this.rescheduled.add(name);
      if (fields.state === 'waiting' && sent !== undefined) this.#onDue(sent);
      if (fields.state === 'waiting' && before.state !== 'running') job.changedMs = this.#wallMs;
    } else if (fields.sequence !== before.sequence && this.rescheduled.has(name))
      job.changedMs = this.#wallMs;
    job.fields = fields;
  }

  #onSuccessor(content: Buffer): void {
    const decoder = new Decoder(content);
    decoder.number();
    const sent = this.#sent.get(tokenIn(readNewJob(decoder).body)) as Sent;
    this.#require(sent.stored !== 'as a job' && sent.isVisible, 'A job is added once', sent.job.id);
    this.#onStored(sent, 'as a successor');
  }

  #onRunEnded(job: Logged, { state, stalls, failures }: JobFields, content: Buffer | undefined): void {
    const lease = this.#leases.get(job.lease) as LoggedLease;
    if (state === 'completed')
      this.#require(
        String(content) === JSON.stringify(job.lease),
        'A result is that of the lease',
        job.token,
      );
    if (state === 'completed') this.#outcomes.set(job.lease, 'completed');
    else if (failures > job.fields.failures) this.#outcomes.set(job.lease, 'failed');
    if (stalls > job.fields.stalls) {
      this.counts.stalls++;
      this.#require((state === 'failed') === stalls > job.options.maxStalls, 'maxStalls holds', job.token);
      const isDelayed = state === 'failed' || (state === 'delayed') === stalls >= 2;
      this.#require(isDelayed, 'A job is delayed from its second stall on', job.token);
      this.#require(this.#isSilent(lease.worker), 'Only the jobs of a silent worker stall', job.token);
    }
    if (!lease.isDetached) this.#endLease(job.lease);
  }

  #endLease(name: string): void {
    const { worker } = this.#leases.get(name) as LoggedLease;
    const isFree = !this.#handlers.has(name) || this.#isSilent(worker);
    this.#require(isFree, 'A slot and a key are held until the handler has settled', name);
    this.#leases.delete(name);
  }

  #isSilent(worker: string): boolean {
    const { arrivalsMs, leaseMs } = this.workers.get(worker) as WorkerFacts;
    // A batch is checked when it is committed. Heartbeats that arrived after it was appended do not count.
    const heardMs = Math.max(...arrivalsMs.filter((arrivedMs) => arrivedMs <= this.#atMs));
    return this.#atMs + ROUNDING_MS >= heardMs + leaseMs;
  }

  #onStart(job: Logged, fields: JobFields): void {
    const worker = fields.worker as string;
    const lease = `${worker} ${fields.lease}`;
    // A worker that comes back after a stall takes up its lease again, whatever the rules say by then.
    if (lease === job.lease && fields.stalls > 0) this.counts.adoptions++;
    else {
      this.#require(!this.#handlers.has(lease), 'A stale handler does not get its job back', job.token);
      this.#require(job.fields.state === 'waiting', 'Only a waiting job gets a new lease', job.token);
      this.#checkLimits(job);
      this.#checkOrder(job);
    }
    this.#require(!this.#leases.has(lease), 'A lease has one job', lease);
    this.#leases.set(lease, { worker, job, attempt: fields.failures + 1, isDetached: false });
    job.lease = lease;
  }

  #checkLimits(job: Logged): void {
    const { key, token } = job;
    const { orderBy, limit } = this.#settings;
    const leases = [...this.#leases.values()];
    const ofKey = key === undefined ? 0 : leases.filter((other) => other.job.key === key).length;
    const maxOfKey = orderBy === 'key' ? 1 : (limit.perKey?.running ?? Number.POSITIVE_INFINITY);
    this.#require(!this.#isPaused, 'A paused queue starts nothing', token);
    this.#require(leases.length < (limit.running ?? Number.POSITIVE_INFINITY), 'limit.running holds', token);
    this.#require(ofKey < maxOfKey, 'A key has no more handlers than allowed', token);
    const allows = (rate: RateLimit | null | undefined, only?: string): boolean =>
      !rate ||
      this.#starts.filter(({ atMs, key }) => atMs > this.#atMs - rate.perMs && (only ?? key) === key).length <
        rate.jobs;
    const isWithinRates = allows(limit.rate) && (key === undefined || allows(limit.perKey?.rate, key));
    this.#require(isWithinRates, 'Rate limits hold', token);
    this.#starts.push({ key, atMs: this.#atMs });
  }

  #checkOrder(job: Logged): void {
    const { key, token, fields, options, changedMs } = job;
    const { orderBy, limit } = this.#settings;
    const mayExpire = options.expiresInMs > 0 && fields.sinceStartMs === undefined;
    const isExpired = mayExpire && this.#wallMs > changedMs + options.expiresInMs;
    this.#require(!isExpired, 'An expired job does not start', token);
    const isOrdered = orderBy === 'key' && key !== undefined;
    const hasKeyRules = orderBy === 'key' || limit.perKey !== null;
    for (const other of this.jobs.values()) {
      const { state, sequence, sinceStartMs } = other.fields;
      const isInLine =
        state === 'waiting' ||
        (isOrdered && (state === 'delayed' || state === 'suspended') && sinceStartMs !== undefined);
      if (!isInLine || (hasKeyRules && other.key !== key)) continue;
      const lead = (isOrdered ? 0 : other.options.priority - options.priority) || fields.sequence - sequence;
      if (lead > 0) this.violate('Jobs start in their order', `${token} has overtaken ${other.token}`);
    }
  }

  #require(holds: boolean, invariant: string, detail: string): void {
    if (!holds) this.violate(invariant, detail);
  }
}

function tokenIn(body: Buffer | undefined): string {
  return tokenOf(readBody(new Decoder(body as Buffer)).value);
}
