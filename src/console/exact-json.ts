// JSON whose numbers keep their digits. JSON.parse() rounds 1234567890123456789, and Node.js 20 lacks JSON.rawJSON().
import { randomUUID } from 'node:crypto';
import { isPlainObject } from '../engine/common/errors.ts';

/** Marks a string that stands for a number while the built-in functions run. It is random, so no data contains it. */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}([^"]*)"`, 'g');
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** A number that JavaScript would print differently. JSON.stringify() and its replacers see the rounded number. */
class ExactNumber {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }

  toJSON(): number {
    return Number(this.text);
  }
}

/** Like JSON.parse(), for a value that is passed on to stringifyExact(). */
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

/** Whether JSON.parse() changes the value of a number, and not only its spelling. */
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
 * Gives the numbers of a value back the digits that they have in the JSON from which it was made. So a schema or `redact`
 * can work on plain numbers in between. Numbers that have changed or moved stay as they are.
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
