import { isUtf8 } from 'node:buffer';
import { inspect } from 'node:util';
import { isUint8Array } from 'node:util/types';
import type { Role } from '../cluster/http-roles.ts';
import { argumentError, messageOfThrown, TidemarkError } from '../engine/common/errors.ts';
import type { Shown } from './calls.ts';
import { isRounded, stringifyExact } from './exact-json.ts';

/**
 * The handler of each call, and the role that the call requires. Arguments are untrusted, so a handler must validate
 * them, unless it passes them to a public API that does so.
 */
export type Handlers<Calls> = {
  readonly [Name in keyof Calls]: Calls[Name] extends [infer Arguments, infer Result]
    ? { readonly role: Role; run(given: Arguments): Promise<Result> }
    : never;
};

/** How many characters of a value are shown in a table, and in the view of one job or record. */
export const PREVIEW_LENGTH = 200;
export const DETAIL_LENGTH = 100_000;
const MAX_INDENTED_LENGTH = 20_000;

/** Prepares a value for display, shortened to `maxLength` characters. */
export function shown(value: unknown, maxLength: number): Shown {
  if (isUint8Array(value)) {
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.length);
    const isText = isUtf8(bytes);
    const end = isText ? maxLength : Math.min(maxLength / 2, 4_096);
    // Truncation may have split the last character, so drop a trailing replacement character.
    const text = bytes.toString(isText ? 'utf8' : 'hex', 0, end).replace(/\ufffd$/, '');
    return { text, type: isText ? 'text' : 'binary', ...(bytes.length > end && { fullBytes: bytes.length }) };
  }
  const compact = asJson(value, 0);
  // Only small values are indented, because the cost grows with a value's size multiplied by its depth.
  const isIndented =
    maxLength > PREVIEW_LENGTH && compact !== undefined && compact.length <= MAX_INDENTED_LENGTH;
  const json = isIndented ? asJson(value, 2) : compact;
  const text = json ?? inspect(value);
  return {
    text: text.slice(0, maxLength),
    type: json === undefined ? 'text' : 'json',
    ...(text.length > maxLength && { fullBytes: Buffer.byteLength(compact ?? text) }),
  };
}

/** Returns undefined if JSON cannot represent the value, which can happen with a custom serializer. */
function asJson(value: unknown, indent: number): string | undefined {
  try {
    return stringifyExact(value, indent);
  } catch {
    return undefined;
  }
}

/** Parses the bytes as JSON. If that fails, returns them unchanged, because the application may use any serializer. */
export function decodeAny(bytes: Buffer | null): unknown {
  try {
    return bytes && JSON.parse(bytes.toString());
  } catch {
    return bytes;
  }
}

export function parseJson(text: unknown): unknown {
  if (typeof text !== 'string') throw argumentError('json must be a string', text);
  try {
    return JSON.parse(text);
  } catch (cause) {
    throw new TidemarkError('INVALID_ARGUMENT', `That is not JSON: ${messageOfThrown(cause)}.`);
  }
}

/**
 * Parses the body of a signal. Throws if a number would be rounded: the job's handler receives the body as a JavaScript
 * value, so the exact digits cannot be preserved.
 */
export function parseSignal(json: string): unknown {
  const body = parseJson(json);
  if (!isRounded(json)) return body;
  throw new TidemarkError(
    'INVALID_ARGUMENT',
    'The body has a number that JavaScript would round. Pass it as a string.',
  );
}
