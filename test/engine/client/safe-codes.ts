// The codes after which errors.md says that it is safe to send a record again. Checkers go by these, as users do.
import type { ErrorCode } from '../../../src/engine/common/errors.ts';

export const SAFE_AFTER_SEND_BATCH: readonly ErrorCode[] = [
  'BUFFER_EXHAUSTED',
  'INVALID_ARGUMENT',
  'NOT_CONTROLLER',
  'NOT_ENOUGH_REPLICAS',
];

export const SAFE_AFTER_SEND: readonly ErrorCode[] = [
  ...SAFE_AFTER_SEND_BATCH,
  'INVALID_RECORD',
  'INVALID_TIMESTAMP',
  'MESSAGE_TOO_LARGE',
  'TOPIC_AUTHORIZATION_FAILED',
  'UNSUPPORTED_COMPRESSION_TYPE',
];
