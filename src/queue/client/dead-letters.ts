import type { Serializer } from '../../engine/client/serializers.ts';
import { requireInteger, requireOptions } from '../../engine/common/errors.ts';
import { JobOutcome, JobState } from '../protocol/queues.ts';
import type { JobBrowser } from './listing.ts';
import { DEFAULT_PEEK_JOBS } from './queue-options.ts';
import type { StoredJob } from './types.ts';

/** The jobs of a queue that have failed for good. They stay until they are sent again or dropped. */
export class DeadLetters<V = unknown> {
  readonly #jobs: JobBrowser;
  readonly #value: Serializer<V>;

  /** @internal */
  constructor(jobs: JobBrowser, value: Serializer<V>) {
    this.#jobs = jobs;
    this.#value = value;
  }

  /** Lists the oldest dead letters, at most `max`. Default: 100. */
  async list(options: { readonly max?: number } = {}): Promise<StoredJob<V>[]> {
    requireOptions('list options', options, ['max']);
    const max = requireInteger('max', options.max ?? DEFAULT_PEEK_JOBS, 1);
    return this.#jobs.peek(JobState.DEAD, max, this.#value);
  }

  /**
   * Makes dead letters jobs again, with all their attempts. Default: all of them. Resolves to their number.
   */
  resend(ids?: readonly string[]): Promise<number> {
    return this.#jobs.settleSome([JobState.DEAD], JobOutcome.RETRY, ids ?? 'all');
  }

  /** Deletes dead letters. Default: all of them. Resolves to their number. */
  drop(ids?: readonly string[]): Promise<number> {
    return this.#jobs.settleSome([JobState.DEAD], JobOutcome.REMOVE, ids ?? 'all');
  }
}
