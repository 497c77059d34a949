import type { Serializer } from '../../engine/client/serializers.ts';
import type { Session } from '../../engine/client/session.ts';
import { show, TidemarkError } from '../../engine/common/errors.ts';
import { DEFAULT_REQUEST_TIMEOUT_MS } from '../../engine/common/limits.ts';
import type { ReadRecord, RecordPlace } from '../../engine/common/types.ts';
import { sinceEpochMs } from '../../engine/common/wall-time.ts';
import type { Message, Partially } from '../../rpc/protocol/schema/types.ts';
import { JobOutcome, JobState, listJobs, settleJobs } from '../protocol/queues.ts';
import { requestFromLeader, requireServed, visitJobs } from './leaders.ts';
import type { JobStatus, QueueStats, RescheduleOptions, StoredJob } from './types.ts';

/** A job that no worker of this client holds. */
export interface ListedJob {
  readonly id: string;
  readonly record: ReadRecord;
  /** How many attempts have begun. */
  readonly attempt: number;
  readonly reason: string | null;
  /** Until when a delayed job waits, and a running one is held. */
  readonly untilMs: number;
  readonly priority: number;
}

type PartitionJobs = Message<typeof listJobs.response.fields>['partitions'][number];
type RequestedPartition = Partially<Message<typeof listJobs.request.fields>['partitions'][number]> & {
  readonly partition: number;
};

/** How many jobs one request lists. */
const PAGE_JOBS = 1_000;
/** How many single jobs are looked up concurrently. */
const MAX_CONCURRENT_LOOKUPS = 100;
const LIVE_STATES = ['waiting', 'delayed', 'running', 'dead'] as const;
const REQUEST_OPTIONS = { timeoutMs: DEFAULT_REQUEST_TIMEOUT_MS };

/** Shows the jobs of a queue in any state, and changes those that no worker holds. */
export class JobBrowser {
  readonly #session: Session;
  readonly #queue: string;
  readonly #ready: () => Promise<void>;
  /** Maps each partition to the dedupe ids that the next request asks for. */
  readonly #pendingLookups = new Map<
    number,
    { readonly dedupeIds: string[]; readonly response: Promise<PartitionJobs> }
  >();

  /** `ready` resolves when the queue exists. */
  constructor(session: Session, queue: string, ready: () => Promise<void>) {
    this.#session = session;
    this.#queue = queue;
    this.#ready = ready;
  }

  async stats(): Promise<QueueStats> {
    const total = { waiting: 0, delayed: 0, running: 0, dead: 0, donePerMinute: 0, failedPerMinute: 0 };
    let oldestWaitingMs = 0;
    let isPaused = false;
    for (const partition of await this.#partitions()) {
      const found = await this.#request({ partition, fromOffset: 0 }, JobState.WAITING, 0);
      for (const name of Object.keys(total) as (keyof typeof total)[]) total[name] += found[name];
      oldestWaitingMs = Math.max(oldestWaitingMs, found.oldestWaitingMs);
      isPaused ||= found.isPaused;
    }
    return { ...total, oldestWaitingMs, isPaused };
  }

  /**
   * Resolves to the place of the job that was first sent with this dedupeId. That is `place`, unless the job
   * there repeats another. Jobs that were stored together are asked for together.
   */
  async firstOf(place: RecordPlace, dedupeId: string): Promise<RecordPlace> {
    const { partition, offset } = place;
    let pending = this.#pendingLookups.get(partition);
    if (pending === undefined) {
      const dedupeIds: string[] = [];
      const response = Promise.resolve().then(() => {
        this.#pendingLookups.delete(partition);
        const from = { partition, fromOffset: Number.MAX_SAFE_INTEGER, dedupeIds };
        return this.#request(from, JobState.WAITING, 1);
      });
      pending = { dedupeIds, response };
      this.#pendingLookups.set(partition, pending);
    }
    const index = pending.dedupeIds.push(dedupeId) - 1;
    // A client without read permission does not learn the first id.
    const { firstIds } = await pending.response.catch(() => ({ firstIds: [-1] }));
    const first = firstIds[index] ?? -1;
    // A later job may have got the same dedupeId meanwhile.
    return first === -1 || first > offset ? place : { ...place, offset: first };
  }

  /** Lists all jobs in a state (one of JobState) page by page, in offset order within each partition. */
  async *pages(state: number): AsyncGenerator<ListedJob[], void, undefined> {
    for (const partition of await this.#partitions()) {
      for (let from = 0; from !== -1; ) {
        const response = await this.#request({ partition, fromOffset: from }, state, PAGE_JOBS);
        const page = this.#jobsIn(response);
        if (page.length > 0) yield page;
        from = Math.max(-1, ...response.jobs.map(({ lastOffset }) => lastOffset + 1));
      }
    }
  }

  /** At most `max` jobs in a state. */
  async peek<V>(state: number, max: number, serializer: Serializer<V>): Promise<StoredJob<V>[]> {
    const jobs: StoredJob<V>[] = [];
    for await (const page of this.pages(state)) {
      jobs.push(...page.slice(0, max - jobs.length).map((job) => storedJob(job, state, serializer)));
      if (jobs.length === max) break;
    }
    return jobs;
  }

  async find<V>(id: string, serializer: Serializer<V>): Promise<JobStatus<V>> {
    checkJobId(id);
    const { state, job } = await this.#lookUp(id);
    if (job !== undefined) return { state: LIVE_STATES[state], ...storedJob(job, state, serializer) };
    if (LIVE_STATES[state] !== undefined)
      throw new TidemarkError(
        'CORRUPT_MESSAGE',
        `Job ${id} of '${this.#queue}' is there, but its record cannot be read.`,
      );
    return { id, state: state === JobState.DONE ? 'done' : 'unknown' };
  }

  /**
   * Gives these jobs an outcome, which is one of JobOutcome. Resolves to the number of jobs that had not been
   * started or changed meanwhile.
   */
  async settle(jobs: readonly ListedJob[], outcome: number, plan: RescheduleOptions = {}): Promise<number> {
    let settled = 0;
    for (const partition of new Set(jobs.map(({ record }) => record.partition))) {
      const ofPartition = jobs.filter(({ record }) => record.partition === partition);
      const runs = ofPartition.map(({ record: { offset }, attempt, reason: last }) => {
        const kept = outcome === JobOutcome.RELEASE ? last : null;
        return { firstOffset: offset, lastOffset: offset, attempt, outcome, reason: kept, ...plan };
      });
      const request = { topic: this.#queue, partitions: [{ partition, jobs: runs }] };
      settled += await requestFromLeader(this.#session, this.#queue, partition, async (link) => {
        const { partitions } = await link.request(settleJobs, request, REQUEST_OPTIONS);
        requireServed(this.#queue, partitions[0]);
        return partitions[0].jobErrorCodes.filter((code) => code === 0).length;
      });
    }
    return settled;
  }

  /** Changes a job that waits or is delayed. Resolves to false if it is in another state by now. */
  async reschedule(id: string, { delayMs = -1, priority = -1 }: RescheduleOptions): Promise<boolean> {
    checkJobId(id);
    const { job } = await this.#lookUp(id);
    if (job === undefined) return false;
    return (await this.settle([job], JobOutcome.RESCHEDULE, { delayMs, priority })) === 1;
  }

  /** Gives an outcome to jobs in these states: to all of them, or to those with these ids. */
  async settleSome(
    states: readonly number[],
    outcome: number,
    ids: readonly string[] | 'all',
  ): Promise<number> {
    checkJobIds(ids);
    let settled = 0;
    if (ids === 'all') {
      for (const state of states)
        for await (const page of this.pages(state)) settled += await this.settle(page, outcome);
      return settled;
    }
    const wanted = [...new Set(ids)];
    while (wanted.length > 0) {
      const found = await Promise.all(wanted.splice(0, MAX_CONCURRENT_LOOKUPS).map((id) => this.#lookUp(id)));
      const chosen = found.flatMap(({ state, job }) =>
        job === undefined || !states.includes(state) ? [] : [job],
      );
      settled += await this.settle(chosen, outcome);
    }
    return settled;
  }

  /**
   * Looks a job up by its id. The job is undefined if it is done (the state is DONE), or if it never existed
   * (the state is -1).
   */
  async #lookUp(id: string): Promise<{ readonly state: number; readonly job: ListedJob | undefined }> {
    const [partition, number] = /^\d+-\d+$/.test(id) ? id.split('-').map(Number) : [-1, -1];
    if (!(await this.#partitions()).includes(partition) || !Number.isSafeInteger(number))
      return { state: -1, job: undefined };
    const response = await this.#request({ partition, fromOffset: 0, id: number }, JobState.WAITING, 1);
    return { state: response.state, job: this.#jobsIn(response)[0] };
  }

  #jobsIn(response: PartitionJobs): ListedJob[] {
    const info = this.#session.metadata.known(this.#queue)?.partitions[response.partition];
    const jobs: ListedJob[] = [];
    if (info !== undefined)
      visitJobs(info, response, (record, id, { attempt, reason, untilMs, priority }) =>
        jobs.push({ id, record, attempt, reason, untilMs: sinceEpochMs(untilMs), priority }),
      );
    return jobs;
  }

  async #partitions(): Promise<number[]> {
    await this.#ready();
    const { partitions } = this.#session.metadata.known(this.#queue) ?? { partitions: [] };
    return partitions.map(({ partition }) => partition);
  }

  #request(pending: RequestedPartition, state: number, maxJobs: number): Promise<PartitionJobs> {
    const request = { topic: this.#queue, state, maxJobs, partitions: [pending] };
    return requestFromLeader(this.#session, this.#queue, pending.partition, async (link) => {
      const { partitions } = await link.request(listJobs, request, REQUEST_OPTIONS);
      requireServed(this.#queue, partitions[0]);
      return partitions[0];
    });
  }
}

function checkJobId(id: string): void {
  if (typeof id !== 'string')
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `The id of a job must be a string, as send() resolves to it; got ${show(id)}.`,
    );
}

function checkJobIds(ids: readonly string[] | 'all'): void {
  if (ids === 'all' || (Array.isArray(ids) && ids.every((id) => typeof id === 'string'))) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `The ids of jobs must be an array of strings; got ${show(ids)}.`,
  );
}

function storedJob<V>(
  { id, record, attempt, reason, untilMs, priority }: ListedJob,
  state: number,
  serializer: Serializer<V>,
): StoredJob<V> {
  const { key, value, timestamp } = record;
  return {
    id,
    value: decodedValue(value, serializer) as V,
    key: key?.toString() ?? null,
    timestamp,
    attempts: attempt,
    reason: reason ?? '',
    priority,
    ...(state === JobState.DELAYED && { dueMs: untilMs }),
  };
}

/** Decodes a value, or returns its text if that fails. */
function decodedValue(value: Buffer | null, serializer: Serializer<unknown>): unknown {
  try {
    return serializer.decode(value);
  } catch {
    return value?.toString();
  }
}
