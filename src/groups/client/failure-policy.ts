import {
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
  textOfThrown,
} from '../../engine/common/errors.ts';
import type { ReadRecord, RecordInput } from '../../engine/common/types.ts';
import { checkTopicName } from '../../engine/core/metadata/topic-name.ts';
import { systemClock } from '../../engine/platform/clock.ts';
import { randomFraction } from '../../engine/platform/random.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { CheckedOptions } from './consumer-options.ts';
import { matches } from './topic-watch.ts';
import type { FailedAttempt, OrderBy } from './types.ts';

export interface RunOptions {
  /** How many records may be processed at the same time. Default: 1. */
  readonly concurrency?: number;
  /**
   * Which records are processed in their order: those with the same key (default), those of a partition, or
   * none.
   */
  readonly orderBy?: OrderBy;
  /** How often a record is tried again after its handler has failed. Default: 5. */
  readonly retries?: number;
  /**
   * What happens after the last try: `run` rejects (default), the record is skipped, or it is sent to another
   * topic.
   */
  readonly onFailure?: 'stop' | 'skip' | { readonly deadLetterTopic: string };
  /**
   * Whether each record counts once, whatever fails: what the handler writes to its second argument is
   * committed together with the record's offset. Needs a group.
   */
  readonly exactlyOnce?: boolean;
}

const OPTIONS = ['concurrency', 'orderBy', 'retries', 'onFailure', 'exactlyOnce'];
const RETRIES = 5;
const BACKOFF_MS = 100;
const BACKOFF_MAX_MS = 10_000;
/** How often a record that waits for its next try looks whether the consumer has closed. */
const LOOK_EVERY_MS = 20;

export interface CheckedRunOptions {
  readonly concurrency: number;
  readonly orderBy: OrderBy;
  readonly retries: number;
  readonly onFailure: NonNullable<RunOptions['onFailure']>;
  readonly exactlyOnce: boolean;
}

/** The options of the consumer with which the options of a run have to agree. */
type RunningConsumer = Pick<CheckedOptions<unknown>, 'names' | 'patterns' | 'group' | 'isolation'>;

export function checkRunOptions(options: RunOptions, consumer: RunningConsumer): CheckedRunOptions {
  requireOptions('run options', options, OPTIONS);
  const { concurrency = 1, orderBy = 'key', retries = RETRIES, onFailure = 'stop' } = options;
  const { exactlyOnce = false } = options;
  requireOneOf('exactlyOnce', exactlyOnce, [true, false]);
  if (exactlyOnce) requireExactlyOnce(consumer);
  const isDeadLetter = typeof onFailure === 'object' && typeof onFailure?.deadLetterTopic === 'string';
  if (onFailure !== 'stop' && onFailure !== 'skip' && !isDeadLetter) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      `onFailure must be 'stop', 'skip' or { deadLetterTopic: 'name' }; got ${show(onFailure)}.`,
    );
  }
  if (typeof onFailure === 'object') checkDeadLetterTopic(onFailure.deadLetterTopic, consumer);
  return {
    concurrency: requireInteger('concurrency', concurrency, 1, 100_000),
    orderBy: requireOneOf('orderBy', orderBy, ['key', 'partition', 'none'] as const),
    retries: requireInteger('retries', retries, 0),
    onFailure,
    exactlyOnce,
  };
}

function requireExactlyOnce({ group, isolation }: RunningConsumer): void {
  if (group === undefined) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'exactlyOnce needs a group, which remembers what is done: give the consumer one.',
    );
  }
  if (isolation === 'read_committed') return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    "exactlyOnce cannot read uncommitted records, which may be aborted later: leave the consumer's option isolation out.",
  );
}

function checkDeadLetterTopic(name: string, { names, patterns }: RunningConsumer): void {
  checkTopicName(name);
  if (!names.includes(name) && !patterns.some((pattern) => matches(pattern, name))) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `This consumer reads the topic '${name}' itself: its dead letters would come back for ever. Choose another deadLetterTopic.`,
  );
}

export interface FailureHost {
  /** Reports a failed attempt. Returns whether a listener has heard of it. */
  attemptFailed(attempt: FailedAttempt): boolean;
  warn(error: TidemarkError): void;
  /** `from` is the record as it was read. */
  sendDeadLetter(topic: string, record: RecordInput, from: ReadRecord): Promise<unknown>;
}

/**
 * Calls a handler for records, and again after a failure. Finally it does with the record what `onFailure`
 * says.
 */
export class RecordProcessor {
  readonly #handler: (record: ReadRecord) => unknown;
  readonly #options: CheckedRunOptions;
  readonly #host: FailureHost;
  #hasWarned = false;

  constructor(handler: (record: ReadRecord) => unknown, options: CheckedRunOptions, host: FailureHost) {
    this.#handler = handler;
    this.#options = options;
    this.#host = host;
  }

  /**
   * Returns whether the record is done. It is not if it was given up because of `isOver`. If the handler's
   * last error stops the run, throws it or rejects with it. Returns a promise only if the handler has made
   * one, or has failed.
   */
  process(record: ReadRecord, isOver: () => boolean): boolean | Promise<boolean> {
    try {
      const result = this.#handler(record);
      if (!isPromise(result)) return true;
      return Promise.resolve(result).then(isDone, (error) => this.#failed(record, error, isOver));
    } catch (error) {
      return this.#failed(record, error, isOver);
    }
  }

  async #failed(record: ReadRecord, firstError: unknown, isOver: () => boolean): Promise<boolean> {
    const { retries, onFailure } = this.#options;
    let error = firstError;
    let isHeard = this.#report(record, error, 1);
    for (let n = 0; n < retries; n++) {
      const endMs = systemClock.nowMs() + backoffMs(n);
      while (systemClock.nowMs() < endMs) {
        if (isOver()) return false;
        await pause(systemClock, LOOK_EVERY_MS);
      }
      try {
        await this.#handler(record);
        return true;
      } catch (newError) {
        error = newError;
        isHeard = this.#report(record, error, n + 2);
      }
    }
    if (onFailure === 'stop') throw error ?? new Error('The handler has failed without an error.');
    if (onFailure !== 'skip')
      await this.#host.sendDeadLetter(onFailure.deadLetterTopic, deadLetterOf(record, error), record);
    else if (!isHeard) this.#warnOfSkipped(record, error);
    return true;
  }

  #report(record: ReadRecord, error: unknown, attempt: number): boolean {
    return this.#host.attemptFailed({ record, error, attempt, isLast: attempt > this.#options.retries });
  }

  /** Warns only once for each run, because a faulty handler may skip every record. */
  #warnOfSkipped({ topic, partition, offset }: ReadRecord, error: unknown): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    const sentence = `The record at offset ${offset} in partition ${partition} of '${topic}' was skipped, because its handler failed: ${textOfThrown(error)}. Listen to the event 'failed' to hear of each failure.`;
    this.#host.warn(new TidemarkError('HANDLER_FAILED', sentence, { cause: error }));
  }
}

const isDone = (): boolean => true;

export function isPromise(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as { then?: unknown } | null | undefined)?.then === 'function';
}

function backoffMs(failures: number): number {
  return Math.min(BACKOFF_MAX_MS, BACKOFF_MS * 2 ** failures) * (0.5 + randomFraction());
}

/**
 * The record for the dead-letter topic: the original, with headers that say where it comes from and what
 * failed.
 */
function deadLetterOf(
  { topic, partition, offset, key, value, headers }: ReadRecord,
  error: unknown,
): RecordInput {
  const origin: [string, string][] = [
    ['tidemark.topic', topic],
    ['tidemark.partition', String(partition)],
    ['tidemark.offset', String(offset)],
    ['tidemark.error', textOfThrown(error)],
  ];
  return { key, value, headers: [...headers, ...origin] };
}
