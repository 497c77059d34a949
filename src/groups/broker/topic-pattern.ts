// Subscription patterns use RE2 syntax, as in Kafka. RE2 matches in linear time, whereas JavaScript's regular
// expressions can backtrack catastrophically even on a short name.
import type { RE2JS } from 're2js';
import { packageModule } from '../../engine/common/package-files.ts';

/** Bounds the time to compile a pattern. */
const MAX_PATTERN_LENGTH = 1_000;
/** Bounds the time to match one name. A literal character takes one instruction. */
const MAX_PROGRAM_SIZE = 2_000;
/** Ordinary patterns match 10,000 names in about 20 ms, but a crafted one takes a millisecond per name. */
const MATCH_TIMEOUT_MS = 500;

/** Returns the names that a pattern matches as a whole, or undefined if it is invalid or too expensive. */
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
  if (pattern.length > MAX_PATTERN_LENGTH) return undefined;
  const { RE2JS } = packageModule('re2js') as typeof import('re2js');
  try {
    const expression = RE2JS.compile(pattern);
    return expression.programSize() <= MAX_PROGRAM_SIZE ? expression : undefined;
  } catch {
    return undefined;
  }
}
