// Subscription patterns use RE2 syntax, as in Kafka. RE2 matches in linear time, whereas JavaScript's regular
// expressions can backtrack catastrophically even on a short name.
import type { RE2JS } from 're2js';
import { runCachedScript } from '../../engine/platform/file-cache.ts';

const MAX_PATTERN_LENGTH = 1_000;
/**
 * The maximum length of a pattern with its `{n}` repetitions written out. It limits the time to compile, because RE2
 * expands the repetitions before MAX_PROGRAM_SIZE can be checked.
 */
const MAX_EXPANDED_LENGTH = 100_000;
/**
 * The maximum number of instructions in a compiled pattern, which limits the time to match one name. A literal
 * character compiles to one instruction.
 */
const MAX_PROGRAM_SIZE = 2_000;
/**
 * The time limit for matching all topic names. Ordinary patterns match 10,000 names in about 20 ms, but a malicious
 * pattern can take a millisecond per name.
 */
const MATCH_TIMEOUT_MS = 500;

/** Splits a pattern into counted repetitions, quoted text, escapes, character classes and single characters. */
const TOKENS = /\{(\d{1,4})(?:,(\d{0,4}))?\}|\\Q.*?(?:\\E|$)|\\.|\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]\\])*\]|./gs;

let re2: typeof import('re2js') | undefined;

/** Returns the names that fully match the pattern, or undefined if the pattern is invalid or too expensive. */
export function matchTopics(
  pattern: string,
  names: Iterable<string>,
  nowMs: () => number,
): string[] | undefined {
  const expression = compile(pattern);
  if (expression === undefined) return undefined;
  const deadlineMs = nowMs() + MATCH_TIMEOUT_MS;
  const matched: string[] = [];
  for (const name of names) {
    if (nowMs() > deadlineMs) return undefined;
    if (expression.testExact(name)) matched.push(name);
  }
  return matched;
}

function compile(pattern: string): RE2JS | undefined {
  if (pattern.length > MAX_PATTERN_LENGTH || expandedLength(pattern) > MAX_EXPANDED_LENGTH) return undefined;
  re2 ??= runCachedScript('./re2js.cjs') as typeof import('re2js');
  try {
    const expression = re2.RE2JS.compile(pattern);
    return expression.programSize() <= MAX_PROGRAM_SIZE ? expression : undefined;
  } catch {
    return undefined;
  }
}

/** Returns about how long the pattern would be with its counted repetitions written out. */
function expandedLength(pattern: string): number {
  const groupStarts: number[] = [];
  let length = 0;
  let operandStart = 0;
  for (const [token, min, max] of pattern.matchAll(TOKENS)) {
    if (min !== undefined) {
      length += (length - operandStart) * Math.max(0, Number(max || min) - 1);
      continue;
    }
    if (token === '(') groupStarts.push(length);
    operandStart = token === ')' ? (groupStarts.pop() ?? 0) : length;
    length += token.length;
  }
  return length;
}
