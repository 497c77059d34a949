import {
  isUnrecoverable,
  requireInteger,
  requireOneOf,
  requireOptions,
  show,
  TidemarkError,
  textOfThrown,
} from '../../engine/common/errors.ts';
import type { ReadRecord, RecordInput } from '../../engine/common/types.ts';
import { checkTopicName } from '../../engine/core/metadata/topic-name.ts';
import type { Platform } from '../../engine/platform/ports.ts';
import { pause } from '../../engine/platform/timers.ts';
import type { CheckedConsumerOptions } from './consumer-options.ts';
import { matches } from './topic-watch.ts';
import type { FailedAttempt, OrderBy } from './types.ts';

export interface RunOptions {
  /** How many records may be processed concurrently. Default: 1. */
  readonly concurrency?: number;
  /**
   * Which records are processed in order: those with the same key (default), those of a partition, or none.
   */
  readonly orderBy?: OrderBy;
  /**
   * How many times the handler is called for a record that keeps failing, including the first call. An
   * UnrecoverableError makes its attempt the last. Default: 6.
   */
  readonly attempts?: number;
  /**
   * What happens after the last attempt: `run` rejects (default), the record is skipped, or it is sent to a
   * dead-letter topic.
   */
  readonly onFailure?: 'stop' | 'skip' | { readonly deadLetterTopic: string };
  /**
   * Whether each record takes effect exactly once, even across failures: what the handler writes to its
   * second argument is committed together with the record's offset. Requires a group.
   */
  readonly exactlyOnce?: boolean;
}

const OPTIONS = ['concurrency', 'orderBy', 'attempts', 'onFailure', 'exactlyOnce'];
const RETRIES_HINT = 'Use attempts, which counts the first call too: retries: 2 is attempts: 3.';
const OPTION_HINTS = { retries: RETRIES_HINT, retry: RETRIES_HINT };
const DEFAULT_ATTEMPTS = 6;
const BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 10_000;
/** How often a record that waits for a retry checks whether the consumer has closed. */
const POLL_INTERVAL_MS = 20;

export type CheckedRunOptions = Required<RunOptions>;

/** The consumer options that the options of a run must be compatible with. */
type RunningConsumer = Pick<CheckedConsumerOptions<unknown>, 'names' | 'patterns' | 'group' | 'isolation'>;

export function checkRunOptions(options: RunOptions, consumer: RunningConsumer): CheckedRunOptions {
  requireOptions('run options', options, OPTIONS, OPTION_HINTS);
  const { concurrency = 1, orderBy = 'key', attempts = DEFAULT_ATTEMPTS, onFailure = 'stop' } = options;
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
    attempts: requireInteger('attempts', attempts, 1),
    onFailure,
    exactlyOnce,
  };
}

function requireExactlyOnce({ group, isolation }: RunningConsumer): void {
  if (group === undefined) {
    throw new TidemarkError(
      'INVALID_ARGUMENT',
      'exactlyOnce needs a group to commit offsets to: set the group option of the consumer.',
    );
  }
  if (isolation === 'read_committed') return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    "exactlyOnce cannot read uncommitted records, which may be aborted later: remove the consumer's isolation option.",
  );
}

function checkDeadLetterTopic(name: string, { names, patterns }: RunningConsumer): void {
  checkTopicName(name);
  if (!names.includes(name) && !patterns.some((pattern) => matches(pattern, name))) return;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    `This consumer reads the topic '${name}' itself: its dead letters would loop forever. Choose another deadLetterTopic.`,
  );
}

export interface FailureReporter {
  /** Emits the 'failed' event, and returns whether the event had a listener. */
  onAttemptFailed(attempt: FailedAttempt): boolean;
  warn(error: TidemarkError): void;
  /** Writes `record` to the dead-letter topic. `from` is the consumed record whose handler failed. */
  sendDeadLetter(topic: string, record: RecordInput, from: ReadRecord): Promise<unknown>;
}

/** Calls the handler for a record, retries after failures, and finally applies `onFailure`. */
export class RecordProcessor {
  readonly #handler: (record: ReadRecord) => unknown;
  readonly #options: CheckedRunOptions;
  readonly #reporter: FailureReporter;
  readonly #platform: Platform;
  #hasWarned = false;

  constructor(
    handler: (record: ReadRecord) => unknown,
    options: CheckedRunOptions,
    platform: Platform,
    reporter: FailureReporter,
  ) {
    this.#handler = handler;
    this.#options = options;
    this.#reporter = reporter;
    this.#platform = platform;
  }

  /**
   * Processes a record. The result is true if the record is done, and false if it was cancelled. With `onFailure:
   * 'stop'`, rejects with the error of the last attempt. If the handler succeeds synchronously, the result is returned
   * without a promise.
   */
  process(record: ReadRecord, isCancelled: () => boolean): boolean | Promise<boolean> {
    try {
      const result = this.#handler(record);
      if (!isPromise(result)) return true;
      return Promise.resolve(result).then(isDone, (error) => this.#retry(record, error, isCancelled));
    } catch (error) {
      return this.#retry(record, error, isCancelled);
    }
  }

  async #retry(record: ReadRecord, firstError: unknown, isCancelled: () => boolean): Promise<boolean> {
    const { attempts, onFailure } = this.#options;
    let error = firstError;
    for (let attempt = 1; ; attempt++) {
      const isExhausted = attempt >= attempts || isUnrecoverable(error);
      // A cancelled record is never skipped or sent to dead letters, because a shutdown may have caused its failure.
      const isLast = isExhausted && (onFailure === 'stop' || !isCancelled());
      const hasListener = this.#reporter.onAttemptFailed({ record, error, attempt, isLast });
      if (isLast) return this.#applyOnFailure(record, error, hasListener);
      await this.#backOff(attempt, isCancelled);
      if (isCancelled()) return false;
      try {
        await this.#handler(record);
        return true;
      } catch (newError) {
        error = newError;
      }
    }
  }

  async #backOff(attempt: number, isCancelled: () => boolean): Promise<void> {
    const { clock, random } = this.#platform;
    const endMs = clock.nowMs() + retryDelayMs(attempt - 1, random());
    while (clock.nowMs() < endMs && !isCancelled()) await pause(clock, POLL_INTERVAL_MS);
  }

  async #applyOnFailure(record: ReadRecord, error: unknown, hasListener: boolean): Promise<true> {
    const { onFailure } = this.#options;
    if (onFailure === 'stop') throw error ?? new Error('The handler has failed without an error.');
    if (onFailure !== 'skip')
      await this.#reporter.sendDeadLetter(onFailure.deadLetterTopic, deadLetterOf(record, error), record);
    else if (!hasListener) this.#warnSkipped(record, error);
    return true;
  }

  /** Warns only once per run, because a faulty handler may fail on every record. */
  #warnSkipped({ topic, partition, offset }: ReadRecord, error: unknown): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    const message = `The record at offset ${offset} in partition ${partition} of '${topic}' was skipped, because its handler failed: ${textOfThrown(error)}. Listen to the 'failed' event to see every failure.`;
    this.#reporter.warn(new TidemarkError('HANDLER_FAILED', message, { cause: error }));
  }
}

const isDone = (): boolean => true;

export function isPromise(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as { then?: unknown } | null | undefined)?.then === 'function';
}

function retryDelayMs(failures: number, random: number): number {
  return Math.min(MAX_BACKOFF_MS, BACKOFF_MS * 2 ** failures) * (0.5 + random);
}

/** Returns the original record with headers that describe its origin and the error. */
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
