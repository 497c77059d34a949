// Decides which changes of one queue object wait for which. There are two pipelines, and each runs one batch at a time:
//
//   sends     in the order of their calls
//   changes   of single jobs, in the order of their calls, and the later pages of changes by filter
//
// A call waits for the other pipeline only if that has an earlier call for the same id. So changes never delay
// the sends of other jobs. A call for the whole queue, such as a pause, is ordered in both pipelines.

import type { EncodedJob } from './backend.ts';

/** `calledMs` is when the call was made, or the first call of its batch. */
type Operation<Result> = (calledMs: number) => Promise<Result>;

/** How a backend stores the items of a pipeline. Those that arrive during one batch share the next. */
export interface Batching<Item, Result> {
  /** The fraction of a batch's capacity that an item takes. With 1 or more, it is alone in its batch. */
  shareOf(item: Item): number;
  run(items: readonly Item[], calledMs: number): Promise<Result>;
}

export interface SequencerOptions<Sent, Change> {
  nowMs(): number;
  /** Resolves to the jobs that were rejected. */
  readonly sends: Batching<Sent, readonly Sent[]>;
  /** Resolves to the outcome of each change. */
  readonly changes: Batching<Change, readonly PromiseSettledResult<boolean>[]>;
}

/** A batch's place in the order of all batches. A batch waits only for lower numbers, which rules out a deadlock. */
interface Ticket {
  readonly pipeline: object;
  readonly number: number;
  readonly settled: Promise<void>;
}

interface Batch<Item, Result> extends Ticket {
  /** The batch starts after all batches of the other pipeline up to this number. */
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
  /** The batch that still takes items: the last one, unless it has started or a barrier follows it. */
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
  /** The last batch with a call for each id, until that batch has settled. */
  readonly #lastTickets = new Map<string, Ticket>();
  readonly #walks = new Set<Promise<void>>();
  /** The last call that all later ones wait for. */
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
      // No other call can name a generated id before its send has resolved.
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

  /** Runs after all earlier calls, and before all later ones. */
  exclusive<Result>(run: Operation<Result>): Promise<Result> {
    return this.#runBarrier(Promise.all([this.#sends.settled, this.#changes.settled]), run);
  }

  /** Runs before all later calls. It does not wait for earlier changes, because that would delay later sends. */
  first<Result>(run: Operation<Result>): Promise<Result> {
    return this.#runBarrier(this.#sends.settled, run);
  }

  /**
   * Runs the pages of a change by filter, until one resolves to false. The first page fixes the set of jobs, so it is
   * exclusive. Later pages alternate with the changes of single jobs.
   */
  walk(runPage: Operation<boolean>): Promise<void> {
    const walk = this.#walk(runPage).finally(() => this.#walks.delete(walk));
    this.#walks.add(walk);
    return walk;
  }

  /** Resolves when the calls so far have succeeded or failed. With an id, only those that a change of it would wait for. */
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
