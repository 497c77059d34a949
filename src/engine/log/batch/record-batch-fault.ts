/** The faults of a batch's header: small integers, so that the hot path neither throws nor allocates. */
export const BatchFault = {
  /**
   * There are fewer bytes than a header. This is normal at the end of a read, which then has to be repeated
   * with more bytes.
   */
  HEADER_CUT: 1,
  /** The body is incomplete. This is normal at the end of a read, too. */
  BODY_CUT: 2,
  OLD_FORMAT: 3,
  LENGTH_TOO_SMALL: 4,
  TOO_LARGE: 5,
  OFFSET_OUT_OF_RANGE: 6,
  COUNT_OUT_OF_RANGE: 7,
  UNKNOWN_CODEC: 8,
  COUNT_MISMATCH: 9,
  CONTROL_FROM_CLIENT: 10,
  SEQUENCE_MISSING: 11,
  PRODUCER_MISSING: 12,
} as const;
export type BatchFault = (typeof BatchFault)[keyof typeof BatchFault];

const sentences: Record<BatchFault, string> = {
  [BatchFault.HEADER_CUT]: 'The bytes end within the 61-byte header of the batch.',
  [BatchFault.BODY_CUT]: 'The bytes end within the batch.',
  [BatchFault.OLD_FORMAT]: 'The magic byte is not 2: message sets of format 0 and 1 are not supported.',
  [BatchFault.LENGTH_TOO_SMALL]: 'The batch length does not cover the header.',
  [BatchFault.TOO_LARGE]: 'The batch is larger than the limit.',
  [BatchFault.OFFSET_OUT_OF_RANGE]: 'The offsets of the batch are negative or beyond 2^53.',
  [BatchFault.COUNT_OUT_OF_RANGE]: 'The record count does not fit the offsets or the length of the batch.',
  [BatchFault.UNKNOWN_CODEC]: 'The compression codec is unknown.',
  [BatchFault.COUNT_MISMATCH]:
    'The last offset delta must be the record count minus one, because producers number records without gaps.',
  [BatchFault.CONTROL_FROM_CLIENT]: 'Clients may not write control records, nor copies of jobs.',
  [BatchFault.SEQUENCE_MISSING]:
    'A batch with a producer id must carry a sequence number and a producer epoch.',
  [BatchFault.PRODUCER_MISSING]: 'A transactional batch must carry a producer id.',
};

/** Describes the fault in words. */
export function batchFaultSentence(fault: BatchFault): string {
  return sentences[fault];
}

/** A batch that cannot be decoded. */
export class CorruptBatchError extends Error {
  override readonly name = 'CorruptBatchError';
  readonly code = 'CORRUPT_MESSAGE';
}

/** The records are compressed with a codec for which there is no decoder. */
export class UnsupportedCompressionError extends Error {
  override readonly name = 'UnsupportedCompressionError';
  readonly code = 'UNSUPPORTED_COMPRESSION_TYPE';
}
