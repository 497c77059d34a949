// Parsers for the values of command-line options.
import { InvalidArgumentError } from 'commander';
import { parseAddress } from '../engine/common/address.ts';

export function wholeNumber(text: string): number {
  const number = Number(text);
  if (!/^\d+$/.test(text) || !Number.isSafeInteger(number))
    throw new InvalidArgumentError('It must be a whole number.');
  return number;
}

export function integer(text: string): number {
  const number = Number(text);
  if (/^[-+]?\d+$/.test(text) && Number.isSafeInteger(number)) return number;
  throw new InvalidArgumentError('It must be an integer, such as 100 or -100.');
}

const UNIT_MS = { ms: 1, s: 1_000, min: 60_000, h: 3_600_000, d: 86_400_000 };

/** Parses a duration, such as `30s`, and returns it in milliseconds. */
export function duration(text: string): number {
  const [, count, unit] = /^(\d+)(ms|s|min|h|d)$/.exec(text) ?? [];
  if (count !== undefined) return Number(count) * UNIT_MS[unit as keyof typeof UNIT_MS];
  throw new InvalidArgumentError(
    'It must be a whole number with a unit, such as 500ms, 30s, 5min, 2h or 7d.',
  );
}

export function wholeNumbers(text: string): number[] {
  return text.split(',').map(wholeNumber);
}

export function list(text: string): string[] {
  return text.split(',').map((each) => each.trim());
}

/** Collects the values of a repeatable option. */
export function repeated(text: string, previous: readonly string[] = []): string[] {
  return [...previous, text];
}

/** Collects the `name=value` pairs of a repeatable option. */
export function property(
  text: string,
  previous: Readonly<Record<string, string>> = {},
): Record<string, string> {
  const at = text.indexOf('=');
  if (at < 1) throw new InvalidArgumentError('It must be a name and a value, such as num.partitions=4.');
  return { ...previous, [text.slice(0, at).trim()]: text.slice(at + 1).trim() };
}

/** Parses `port` or `host:port`. */
export function listenAddress(text: string): { readonly host?: string; readonly port: number } {
  const [, address, port] = /^(?:(.+):)?(\d{1,5})$/.exec(text) ?? [];
  const host = parseAddress(address)?.host;
  if (port !== undefined && (address === undefined || host !== undefined))
    return { port: Number(port), ...(host !== undefined && { host }) };
  throw new InvalidArgumentError(
    'It must be a port, such as 8080, or an address with a port, such as 0.0.0.0:8080.',
  );
}

/** A position in a topic, for `consume --from` and `groups reset --to`. */
export type Position = 'earliest' | 'latest' | Date;

/**
 * Matches the start of a date. The year and the month are required, because `new Date()` alone would also accept a
 * number that the user meant as an offset.
 */
const DATE = /^(\d{4})-(\d\d)(?:-(\d+))?/;
const AGE = /^\d+(min|h|d)$/;
export const POSITIONS_HELP =
  'earliest, latest, a time such as 2026-01-31T12:00Z, or an age such as 30min, 2h or 7d';

export function positionOrOffset(text: string): Position | number {
  return /^\d+$/.test(text) ? wholeNumber(text) : position(text);
}

function position(text: string): Position {
  if (text === 'earliest' || text === 'latest') return text;
  const [, year, month, day = 1] = DATE.exec(text) ?? [];
  // Check that the day exists, because `new Date()` silently turns February 31 into March 3.
  const isDay = new Date(Date.UTC(+year, +month - 1, +day)).getUTCDate() === +day;
  const date = new Date(AGE.test(text) ? Date.now() - duration(text) : isDay ? text : Number.NaN);
  if (!Number.isNaN(date.getTime())) return date;
  throw new InvalidArgumentError(`It must be ${POSITIONS_HELP}.`);
}

export interface TopicArgument {
  readonly name: string;
  /** Undefined for the cluster's default. */
  readonly partitions: number | undefined;
}

/** Parses `name` or `name:partitions`. */
export function topic(text: string, previous: readonly TopicArgument[] = []): TopicArgument[] {
  const [, name, partitions] = /^([^:]+)(?::(\d+))?$/.exec(text) ?? [];
  if (name === undefined)
    throw new InvalidArgumentError(
      'It must be a name, or a name and a whole number of partitions: orders:3.',
    );
  const count = partitions === undefined ? undefined : wholeNumber(partitions);
  if (previous.some((other) => other.name === name && other.partitions !== count))
    throw new InvalidArgumentError('The topic is named twice, with different partitions.');
  return [...previous, { name, partitions: count }];
}

/** The partitions that an argument selects: `orders` means all partitions of that topic, and `orders:0,2` means two. */
export interface TopicSelection {
  readonly topic: string;
  readonly partitions: readonly number[] | undefined;
}

export function topicSelection(text: string, previous: readonly TopicSelection[] = []): TopicSelection[] {
  const [topic, partitions] = text.split(':');
  return [
    ...previous,
    { topic, partitions: partitions === undefined ? undefined : wholeNumbers(partitions) },
  ];
}
