export type CodecErrorCode = 'CORRUPT' | 'TOO_LARGE' | 'TRUNCATED';

/** Thrown by all codecs for input that they cannot decode. */
export class CodecError extends Error {
  readonly code: CodecErrorCode;

  constructor(code: CodecErrorCode, message: string) {
    super(message);
    this.name = 'CodecError';
    this.code = code;
  }
}
