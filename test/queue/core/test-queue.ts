// A queue's state machine with a journal in memory, and clocks that the test moves.

import { Decoder, encodeBody, readBody } from '../../../src/queue/core/codec.ts';
import type { EventType, IndexedJob, Journal, Location } from '../../../src/queue/core/job.ts';
import { JobIndex } from '../../../src/queue/core/job-index.ts';
import { DEFAULT_JOB_OPTIONS, newJob, type SendOptions } from '../../../src/queue/core/job-options.ts';
import type { Outcome } from '../../../src/queue/core/outcomes.ts';
import type { SettingsInput } from '../../../src/queue/core/settings.ts';
import { QueueStateMachine } from '../../../src/queue/core/state-machine.ts';
import type { Task } from '../../../src/queue/core/task.ts';
import type { Worker } from '../../../src/queue/core/workers.ts';

export const LEASE_MS = 1_000_000;
const COMPLETED = { type: 'completed', result: '1' } as const;
export const FAILED = { type: 'failed', error: { name: 'Error', message: 'It failed.' } } as const;

export function finish<Result>(task: Task<Result>): Result {
  for (;;) {
    const { done, value } = task.next();
    if (done) return value;
  }
}

class MemoryJournal implements Journal {
  readonly originMs = Date.UTC(2026, 11, 31);
  readonly events: string[] = [];
  readonly #contents: Uint8Array[] = [];

  add(job: IndexedJob, body: Uint8Array): void {
    job.offset = this.#contents.push(body) - 1;
  }

  update(job: IndexedJob, event?: EventType, name?: string, content: Uint8Array | string = ''): void {
    if (event !== undefined) this.events.push(`${event} ${job.id}`);
    if (name === undefined) return;
    const part = { name, offset: this.#contents.push(Buffer.from(content)) - 1, position: 0, bytes: 0 };
    job.ensureHistory().setPart(name, content.length === 0 ? undefined : part);
  }

  putPart(job: IndexedJob, name: string, content: Uint8Array | string): void {
    this.update(job, undefined, name, content);
  }

  deletePart(job: IndexedJob, name: string): void {
    this.putPart(job, name, '');
  }

  remove(job: IndexedJob, event?: EventType): void {
    if (event !== undefined) this.events.push(`${event} ${job.id}`);
  }

  read({ offset }: Location): Uint8Array {
    return this.#contents[offset];
  }

  put(): void {}

  putBytes(): void {}

  get(): undefined {}

  expire(): void {}
}

export class TestQueue {
  readonly journal = new MemoryJournal();
  readonly jobs: QueueStateMachine;
  readonly warnings: string[] = [];
  wallMs = Date.UTC(2027, 0, 1);
  #nowMs = 0;
  /** The last lease of each job. */
  readonly #leases = new Map<string, readonly [Worker, number]>();

  constructor(settings: SettingsInput = {}) {
    this.jobs = new QueueStateMachine(
      'q',
      this.journal,
      new JobIndex(),
      this.#nowMs,
      this.wallMs,
      (message) => this.warnings.push(message),
    );
    this.configure(settings);
  }

  configure(settings: SettingsInput): void {
    this.jobs.configure(settings);
    finish(this.jobs.advance());
  }

  /** Lets time pass. As on a leader, the queue advances only when it says that something is due. */
  pass(durationMs: number): void {
    const endMs = this.#nowMs + durationMs;
    while (this.jobs.dueMs <= endMs) {
      const stepMs = Math.max(0, this.jobs.dueMs - this.#nowMs);
      this.jump(stepMs, stepMs);
    }
    this.jump(endMs - this.#nowMs, endMs - this.#nowMs);
  }

  /** Moves each clock in one step. */
  jump(steadyMs: number, wallMs: number): void {
    this.#nowMs += steadyMs;
    this.wallMs += wallMs;
    this.jobs.setTime(this.#nowMs, this.wallMs);
    finish(this.jobs.advance());
  }

  /** Sends a job for each of the ids, which spaces separate. */
  send(ids: string, options: SendOptions = {}, value = ''): void {
    const body = encodeBody({ sentAt: this.wallMs, trace: undefined, value });
    for (const id of ids.split(' '))
      this.jobs.send(newJob({ id, ...options }, DEFAULT_JOB_OPTIONS, String), body);
  }

  /** Lets a worker join with the leases of these jobs. */
  join(name: string, held: readonly string[] = []) {
    const identity = {
      id: name,
      concurrency: 1,
      process: name,
      client: name,
      leaseMs: LEASE_MS,
      epoch: 0,
    };
    const leases = new Map(held.map((id) => [this.#leaseOf(id)[1], id]));
    const { worker, losses } = finish(this.jobs.workers.join(identity, 0, leases, this.#nowMs));
    worker.isActive = true;
    for (const [number, id] of leases) this.#leases.set(id, [worker, number]);
    return Object.fromEntries([...losses].map(([number, loss]) => [leases.get(number), loss]));
  }

  /** Starts jobs in a worker, and returns their ids. */
  take(max = Number.POSITIVE_INFINITY, name = 'w'): string {
    if (this.jobs.workers.get(name) === undefined) this.join(name);
    const worker = this.jobs.workers.get(name) as Worker;
    const ids: string[] = [];
    for (let job = this.jobs.next(worker); job && ids.length < max; job = this.jobs.next(worker)) {
      ids.push(job.id);
      this.#leases.set(job.id, [worker, this.jobs.start(job, worker)]);
    }
    return ids.join(' ');
  }

  settle(id: string, outcome: Outcome = COMPLETED, isRunning = false): boolean {
    return this.jobs.workers.settle(...this.#leaseOf(id), outcome, isRunning);
  }

  /** Lets the leases of a worker expire. */
  stall(name = 'w'): void {
    this.jobs.workers.expireAt(this.jobs.workers.get(name) as Worker, this.#nowMs);
    this.pass(0);
  }

  state(id: string): string | undefined {
    return this.jobs.get(id)?.state;
  }

  value(id: string): string {
    return String(readBody(new Decoder(this.journal.read(this.jobs.get(id) as IndexedJob))).value);
  }

  errors(id: string): { readonly code?: string; readonly attempt: number }[] {
    const parts = this.jobs.get(id)?.history?.parts.filter(({ name }) => name.startsWith('error')) ?? [];
    return parts.map((part) => JSON.parse(String(this.journal.read(part))));
  }

  /** The ids of all jobs, in the order of a list. */
  ids(): string[] {
    return finish(this.jobs.search({}, 0, 1e6, 1e6)).jobs.map(({ id }) => id);
  }

  #leaseOf(id: string): readonly [Worker, number] {
    return this.#leases.get(id) as readonly [Worker, number];
  }
}
