// Parses and writes JSON without rounding its numbers. JSON.parse() rounds a number such as 1234567890123456789, and
// Node.js 20 lacks JSON.rawJSON().
import { randomUUID } from 'node:crypto';
import { isPlainObject } from '../engine/common/errors.ts';

/**
 * To pass through JSON.parse() or JSON.stringify() unchanged, a number is temporarily turned into a string with this
 * prefix. The prefix is random, so that no real data contains it.
 */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}([^"]*)"`, 'g');
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/**
 * Keeps the original text of a JSON number that JavaScript would print differently. JSON.stringify() and its replacers
 * see the rounded number.
 */
class ExactNumber {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }

  toJSON(): number {
    return Number(this.text);
  }
}

/** Like JSON.parse(), but keeps the original text of numbers, so that stringifyExact() can write them unchanged. */
export function parseExact(text: string): unknown {
  const rounded: unknown = JSON.parse(text);
  const marked = text.replace(STRING_OR_NUMBER, (token) =>
    token.startsWith('"') || `${Number(token)}` === token ? token : `"${MARK}${token}"`,
  );
  if (marked === text) return rounded;
  return JSON.parse(marked, (_, value) =>
    typeof value === 'string' && value.startsWith(MARK) ? new ExactNumber(value.slice(MARK.length)) : value,
  );
}

/** Whether JSON.parse() would round any number in `json`. A change of notation, such as 1.0 to 1, does not count. */
export function isRounded(json: string): boolean {
  const digitsOf = (number: string): string => number.replace(/e.*|\D/gi, '').replace(/^0+|0+$/g, '');
  const numbers = json.match(STRING_OR_NUMBER)?.filter((token) => !token.startsWith('"')) ?? [];
  return numbers.some((token) => digitsOf(token) !== digitsOf(`${Number(token)}`));
}

/** Like JSON.stringify(), but writes the numbers of parseExact() as they were read. */
export function stringifyExact(value: unknown, indent?: number): string {
  function mark(this: Record<string, unknown>, name: string, converted: unknown): unknown {
    const original = this[name];
    return original instanceof ExactNumber ? MARK + original.text : converted;
  }
  return JSON.stringify(value, mark, indent)?.replace(MARKED, '$1');
}

/**
 * Undoes the rounding of the numbers in `value`, which was parsed from `json`. This lets a schema or `redact` work on
 * plain numbers first. A number that they changed or moved is not restored.
 */
export function restoreDigits(value: unknown, json: string): unknown {
  const restore = (rounded: unknown, exact: unknown): unknown => {
    if (exact instanceof ExactNumber) return exact.toJSON() === rounded ? exact : rounded;
    if (Array.isArray(rounded) && Array.isArray(exact))
      return rounded.map((item, index) => restore(item, exact[index]));
    if (!isPlainObject(rounded) || !isPlainObject(exact)) return rounded;
    return Object.fromEntries(
      Object.entries(rounded).map(([name, item]) => [name, restore(item, exact[name])]),
    );
  };
  try {
    return restore(value, parseExact(json));
  } catch {
    return value;
  }
}
