// Translates the errors of brokers, which refer to topics and partitions, into errors that refer to queues.

import { type ErrorCode, TidemarkError } from '../../engine/common/errors.ts';

/**
 * Maps a broker's error codes to a queue's error codes. The first matching pattern applies. An unlisted code becomes
 * QUEUE_UNAVAILABLE if the error is retriable, and otherwise UNKNOWN_SERVER_ERROR.
 */
const CODES: readonly (readonly [RegExp, ErrorCode | 'same'])[] = [
  [/^(JOB|QUEUE|DATA_DIRECTORY)_|^INVALID_(ARGUMENT|CONFIG|RECORD|STEP|JOB_STATE)$/, 'same'],
  [/^(CLOSED|UNSUPPORTED|MESSAGE_TOO_LARGE|CORRUPT_MESSAGE|RESTART_REQUIRED|ADDRESS_UNAVAILABLE)$/, 'same'],
  [/STORAGE/, 'STORAGE_FAILED'],
  [/AUTHORIZATION|SASL|ACCESS_DENIED/, 'ACCESS_DENIED'],
  [/^UNKNOWN_TOPIC/, 'QUEUE_NOT_FOUND'],
  [/^INVALID_TOPIC/, 'INVALID_ARGUMENT'],
  [/^INVALID_(PARTITIONS|REPLICA)/, 'INVALID_CONFIG'],
  [/^OFFSET_OUT_OF_RANGE/, 'EVENTS_MISSED'],
  [/^UNKNOWN_MEMBER_ID/, 'QUEUE_UNAVAILABLE'],
];

/** The codes that tell the caller of send() that its job was not stored. A test compares errors.md with them. */
export const JOB_NOT_STORED = ['INVALID_ARGUMENT', 'INVALID_RECORD', 'JOB_EXISTS', 'MESSAGE_TOO_LARGE'];

/**
 * Translates a broker's error into a queue error. An error that needs no translation is returned unchanged. Otherwise
 * the original becomes the new error's `cause`.
 */
export function toQueueError<Thrown>(cause: Thrown): Thrown | TidemarkError {
  if (!(cause instanceof TidemarkError)) return cause;
  const other = cause.retriable ? 'QUEUE_UNAVAILABLE' : 'UNKNOWN_SERVER_ERROR';
  const found = CODES.find(([pattern]) => pattern.test(cause.code))?.[1] ?? other;
  const code = found === 'same' ? cause.code : found;
  // DATA_DIRECTORY_INVALID keeps its code, but its message can name a partition, so it still has to be reworded.
  if (code === cause.code && code !== 'DATA_DIRECTORY_INVALID') return cause;
  const message = cause.message
    .replace(/Partition \d+ of ('\S+') has no leader/, 'The queue $1 is unavailable')
    .replace(/(partition \d+ of|the topic) '/, "the queue '")
    .replace("Topic '", "The queue '")
    .replace(cause.code, code);
  return new TidemarkError(code, message, { cause });
}

export function throwQueueError(error: unknown): never {
  throw toQueueError(error);
}
