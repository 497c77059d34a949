// How a job is stored: as a record, whose headers say what its sender wants. The leader of the partition
// reads them.

import { encodeValue, type ValueEncoder } from '../../engine/client/serializers.ts';
import { partitionOfKey } from '../../engine/client/topic-sender.ts';
import { TidemarkError } from '../../engine/common/errors.ts';
import type { ReadRecord, RecordInput, RecordPlace, SendOptions } from '../../engine/common/types.ts';
import { ATTEMPT_HEADERS, attemptHeaders } from './attempt-settings.ts';
import { attemptSettingsOf } from './queue-options.ts';

const DEDUPE_MS = 300_000;
const PRIORITY_HEADER = 'tidemark-priority';

/** `extra` are further headers. */
export function encodeJob<V>(
  queue: string,
  encoder: ValueEncoder<V>,
  value: V,
  options: SendOptions = {},
  extra?: Readonly<Record<string, string>>,
): RecordInput {
  const { delayMs = 0, priority = 0, key, dedupeId, dedupeMs = DEDUPE_MS } = options;
  if (value === undefined)
    throw new TidemarkError('INVALID_RECORD', 'A job needs a value. Pass null for none.');
  const record = encodeValue(encoder, queue, { key, value });
  const hasOwnAttempts = (options.attempts ?? options.backoff ?? options.timeoutMs) !== undefined;
  const isPlain = delayMs === 0 && priority === 0 && dedupeId === undefined && !hasOwnAttempts;
  if (isPlain && extra === undefined) return record;
  const headers: Record<string, string> = {
    ...extra,
    ...(hasOwnAttempts && attemptHeaders(attemptSettingsOf(options))),
  };
  if (delayMs > 0) headers['tidemark-delay-ms'] = String(delayMs);
  if (priority > 0) headers[PRIORITY_HEADER] = String(priority);
  if (dedupeId !== undefined) {
    headers['tidemark-dedupe-id'] = dedupeId;
    headers['tidemark-dedupe-ms'] = String(dedupeMs);
  }
  return { ...record, headers };
}

/** Whether a stored job has this value, this priority, and these settings for its attempts. */
export function isSameJob({ value, headers }: ReadRecord, other: RecordInput): boolean {
  const wanted = other.headers as Readonly<Record<string, string>> | undefined;
  const names = [PRIORITY_HEADER, ...ATTEMPT_HEADERS];
  const isAlike = (name: string): boolean =>
    headers.find(([each]) => each === name)?.[1]?.toString() === wanted?.[name];
  return Buffer.from(other.value ?? '').equals(value ?? Buffer.alloc(0)) && names.every(isAlike);
}

/**
 * Chooses the partition of a job with a dedupeId. Equal ids go to the same partition, whose leader drops
 * repetitions.
 */
export function placeJob(
  record: RecordInput,
  options: SendOptions | undefined,
  partitions: number,
): RecordInput {
  if (options?.dedupeId === undefined || options.key !== undefined || partitions < 2) return record;
  return { ...record, partition: partitionOfKey(options.dedupeId, partitions) };
}

export function idOf({ partition, offset }: RecordPlace): string {
  return `${partition}-${offset}`;
}

/** Rethrows the error. Replaces the hint in MESSAGE_TOO_LARGE, which is meant for records. */
export function rethrowForJob(error: TidemarkError): never {
  if (error.code !== 'MESSAGE_TOO_LARGE') throw error;
  const message =
    'The job is too large: by default a queue takes up to 1 MB. Store what is large elsewhere, for example in a file, and send its path.';
  throw new TidemarkError('MESSAGE_TOO_LARGE', message, { cause: error });
}
