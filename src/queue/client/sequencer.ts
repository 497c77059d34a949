// Orders and batches the writes of one Queue object. There are two pipelines, and each runs one batch at a time:
//
//   sends     New jobs, in call order.
//   changes   Changes to single jobs, in call order. Also the second and later pages of a change by filter.
//
// A batch waits for the other pipeline only if that pipeline holds an earlier call for one of the batch's job ids. A
// call that affects the whole queue, such as pause(), is a barrier: later calls in both pipelines wait for it.

import type { EncodedJob } from './backend.ts';

/** Work for the backend. `calledMs` is when the user made the call. For a batch, it is the time of the first call. */
type Operation<Result> = (calledMs: number) => Promise<Result>;

/** How a backend stores the items of a pipeline. Items that arrive while a batch is running go into the next batch. */
export interface Batching<Item, Result> {
  /** Returns the fraction of a batch's capacity that the item uses. At 1 or more, the item gets a batch to itself. */
  shareOf(item: Item): number;
  run(items: readonly Item[], calledMs: number): Promise<Result>;
}

export interface SequencerOptions<Sent, Change> {
  nowMs(): number;
  /** Stores a batch of new jobs. Its `run` resolves to the jobs that were rejected. */
  readonly sends: Batching<Sent, readonly Sent[]>;
  /** Applies a batch of changes. Its `run` resolves to the outcome of each change. */
  readonly changes: Batching<Change, readonly PromiseSettledResult<boolean>[]>;
}

/**
 * Identifies a batch that other batches can wait for. Batches are numbered across both pipelines. A batch waits only
 * for batches with lower numbers, which rules out deadlocks.
 */
interface Ticket {
  readonly pipeline: object;
  readonly number: number;
  readonly settled: Promise<void>;
}

interface Batch<Item, Result> extends Ticket {
  /** The number of the batch in the other pipeline that must settle before this batch starts, or 0 if there is none. */
  readonly follows: number;
  readonly items: Item[];
  readonly ids: string[];
  readonly result: Promise<Result>;
  share: number;
}

class Pipeline<Item, Result> {
  readonly batching: Batching<Item, Result>;
  /** Resolves when everything in the pipeline has succeeded or failed. */
  settled: Promise<void> = Promise.resolve();
  /** The newest batch, while items can still be added to it. Cleared when the batch starts, and by `append`. */
  open: Batch<Item, Result> | undefined;

  constructor(batching: Batching<Item, Result>) {
    this.batching = batching;
  }

  /** Makes all later items wait for this work. */
  append(work: Promise<unknown>): void {
    this.open = undefined;
    this.settled = Promise.allSettled([this.settled, work]).then(ignore);
  }
}

export class Sequencer<
  Sent extends Pick<EncodedJob, 'id' | 'hasOwnId' | 'signal'>,
  Change extends { readonly id: string },
> {
  readonly #nowMs: () => number;
  readonly #sends: Pipeline<Sent, ReadonlySet<Sent>>;
  readonly #changes: Pipeline<Change, readonly PromiseSettledResult<boolean>[]>;
  /** Maps a job id to the newest unsettled batch that contains a call for that job. */
  readonly #lastTickets = new Map<string, Ticket>();
  readonly #walks = new Set<Promise<void>>();
  /** Resolves when the latest barrier has settled. A barrier is a call that all later calls must wait for. */
  #barrier: Promise<void> = Promise.resolve();
  #batches = 0;

  constructor({ nowMs, sends, changes }: SequencerOptions<Sent, Change>) {
    this.#nowMs = nowMs;
    this.#sends = new Pipeline({
      shareOf: sends.shareOf,
      run: async (jobs, calledMs) => {
        const aborted = new Set(jobs.filter(({ signal }) => signal?.aborted));
        const wanted = aborted.size === 0 ? jobs : jobs.filter((job) => !aborted.has(job));
        return wanted.length === 0 ? aborted : new Set([...aborted, ...(await sends.run(wanted, calledMs))]);
      },
    });
    this.#changes = new Pipeline(changes);
  }

  /** Resolves to the indexes of the jobs that were rejected, or whose signal aborted before their batch started. */
  async send(jobs: readonly Sent[]): Promise<number[]> {
    const results: Promise<ReadonlySet<Sent>>[] = [];
    for (const job of jobs) {
      // Track only ids that the caller chose. A generated id is unknown to other calls until this send has resolved.
      const { result } = this.#add(this.#sends, job, job.hasOwnId ? job.id : undefined);
      if (results.at(-1) !== result) results.push(result);
    }
    const unsent = results.length === 1 ? [await results[0]] : await Promise.all(results);
    if (unsent.every(({ size }) => size === 0)) return [];
    return jobs.flatMap((job, index) => (unsent.some((batch) => batch.has(job)) ? [index] : []));
  }

  async change(change: Change): Promise<boolean> {
    const { items, result } = this.#add(this.#changes, change, change.id);
    const index = items.length - 1;
    const outcome = (await result)[index];
    if (outcome.status === 'rejected') throw outcome.reason;
    return outcome.value;
  }

  /** Runs an operation after everything that is in either pipeline now, and before all later calls. */
  exclusive<Result>(run: Operation<Result>): Promise<Result> {
    return this.#runBarrier(Promise.all([this.#sends.settled, this.#changes.settled]), run);
  }

  /**
   * Runs an operation after earlier sends, and before all later calls. Unlike `exclusive`, it does not wait for earlier
   * changes, because later sends would then have to wait for those changes too.
   */
  first<Result>(run: Operation<Result>): Promise<Result> {
    return this.#runBarrier(this.#sends.settled, run);
  }

  /**
   * Runs a change by filter, by calling `runPage` until it resolves to false. The first page determines which jobs are
   * included, so it runs through `exclusive`. Later pages alternate with changes to single jobs.
   */
  walk(runPage: Operation<boolean>): Promise<void> {
    const walk = this.#walk(runPage).finally(() => this.#walks.delete(walk));
    this.#walks.add(walk);
    return walk;
  }

  /**
   * Resolves when all earlier calls have succeeded or failed. With `id`, waits only for the calls for that job, and for
   * the latest barrier.
   */
  flush(id?: string): Promise<void> {
    if (id !== undefined && !this.#lastTickets.has(id)) return this.#barrier;
    return Promise.allSettled(
      id === undefined
        ? [this.#sends.settled, this.#changes.settled, ...this.#walks]
        : [this.#barrier, this.#lastTickets.get(id)?.settled],
    ).then(ignore);
  }

  async #walk(runPage: Operation<boolean>): Promise<void> {
    for (let page = this.exclusive(runPage); await page; ) {
      page = this.#runAfter(this.#changes.settled, runPage);
      this.#changes.append(page);
    }
  }

  #runBarrier<Result>(before: Promise<unknown>, run: Operation<Result>): Promise<Result> {
    const result = this.#runAfter(before, run);
    this.#sends.append(result);
    this.#changes.append(result);
    this.#barrier = result.then(ignore, ignore);
    return result;
  }

  #runAfter<Result>(before: Promise<unknown>, run: Operation<Result>): Promise<Result> {
    const calledMs = this.#nowMs();
    return before.then(() => run(calledMs));
  }

  #add<Item, Result>(
    pipeline: Pipeline<Item, Result>,
    item: Item,
    id: string | undefined,
  ): Batch<Item, Result> {
    const last = id === undefined ? undefined : this.#lastTickets.get(id);
    const other = last?.pipeline === pipeline ? undefined : last;
    const share = pipeline.batching.shareOf(item);
    let batch = pipeline.open;
    if (batch === undefined || batch.share + share > 1 || batch.follows < (other?.number ?? 0))
      batch = this.#openBatch(pipeline, other);
    batch.items.push(item);
    batch.share += share;
    if (id !== undefined) {
      batch.ids.push(id);
      this.#lastTickets.set(id, batch);
    }
    return batch;
  }

  #openBatch<Item, Result>(pipeline: Pipeline<Item, Result>, other: Ticket | undefined): Batch<Item, Result> {
    const before = other === undefined ? pipeline.settled : Promise.all([pipeline.settled, other.settled]);
    const result = this.#runAfter(before, (calledMs) => {
      if (pipeline.open === batch) pipeline.open = undefined;
      return pipeline.batching.run(batch.items, calledMs);
    });
    const forget = (): void => {
      for (const id of batch.ids) if (this.#lastTickets.get(id) === batch) this.#lastTickets.delete(id);
    };
    const batch: Batch<Item, Result> = {
      pipeline,
      number: ++this.#batches,
      follows: other?.number ?? 0,
      items: [],
      ids: [],
      share: 0,
      result,
      settled: result.then(forget, forget),
    };
    pipeline.open = batch;
    pipeline.settled = batch.settled;
    return batch;
  }
}

function ignore(): void {}
