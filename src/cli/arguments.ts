// Reads the values of command-line options.
import { InvalidArgumentError } from 'commander';
import { parseAddress } from '../engine/common/address.ts';

export function wholeNumber(text: string): number {
  const number = Number(text);
  if (!/^\d+$/.test(text) || !Number.isSafeInteger(number))
    throw new InvalidArgumentError('It must be a whole number.');
  return number;
}

/** Reads whole numbers with commas between them. */
export function wholeNumbers(text: string): number[] {
  return text.split(',').map(wholeNumber);
}

/** Collects the values of an option that can be repeated. */
export function repeated(text: string, before: readonly string[] = []): string[] {
  return [...before, text];
}

/** Reads `key=value` pairs, such as properties with Kafka's names. */
export function property(
  text: string,
  before: Readonly<Record<string, string>> = {},
): Record<string, string> {
  const at = text.indexOf('=');
  if (at < 1) throw new InvalidArgumentError('It must be a name and a value, such as num.partitions=4.');
  return { ...before, [text.slice(0, at).trim()]: text.slice(at + 1).trim() };
}

/** Reads a port, or an address with a port. */
export function listenAddress(text: string): { readonly host?: string; readonly port: number } {
  const [, address, port] = /^(?:(.+):)?(\d{1,5})$/.exec(text) ?? [];
  const host = parseAddress(address)?.host;
  if (port !== undefined && (address === undefined || host !== undefined))
    return { port: Number(port), ...(host !== undefined && { host }) };
  throw new InvalidArgumentError(
    'It must be a port, such as 8080, or an address with a port, such as 0.0.0.0:8080.',
  );
}

/** The place in a topic where a command begins. */
export type Position = 'earliest' | 'latest' | Date;

/**
 * Every date begins with a year and a month. JavaScript would take numbers that users mean as offsets for
 * months.
 */
const DATE = /^\d{4}-\d\d/;
const SPAN = /^(\d+)(min|h|d)$/;
const SPAN_MS = { min: 60_000, h: 3_600_000, d: 86_400_000 };
/** Describes the positions in the help of options. */
export const POSITIONS = 'earliest, latest, a time such as 2026-01-31T12:00Z, or how long ago: 30min, 2h, 7d';

/** Reads the place in a partition where a command begins. */
export function positionOrOffset(text: string): Position | number {
  return /^\d+$/.test(text) ? wholeNumber(text) : position(text);
}

function position(text: string): Position {
  if (text === 'earliest' || text === 'latest') return text;
  const [, count, unit] = SPAN.exec(text) ?? [];
  const date =
    count === undefined
      ? new Date(DATE.test(text) ? text : Number.NaN)
      : new Date(Date.now() - Number(count) * SPAN_MS[unit as keyof typeof SPAN_MS]);
  if (!Number.isNaN(date.getTime())) return date;
  throw new InvalidArgumentError(`It must be ${POSITIONS}.`);
}

export interface TopicArgument {
  readonly name: string;
  /** Undefined: the cluster's default applies. */
  readonly partitions: number | undefined;
}

/** Reads `name` or `name:partitions`. */
export function topic(text: string, before: readonly TopicArgument[] = []): TopicArgument[] {
  const [, name, partitions] = /^([^:]+)(?::(\d+))?$/.exec(text) ?? [];
  if (name === undefined)
    throw new InvalidArgumentError(
      'It must be a name, or a name and a whole number of partitions: orders:3.',
    );
  return [...before, { name, partitions: partitions === undefined ? undefined : wholeNumber(partitions) }];
}

/** `topic` for all its partitions, or `topic:0,2` for some. */
export interface TopicPart {
  readonly topic: string;
  readonly partitions: readonly number[] | undefined;
}

export function topicPart(text: string, before: readonly TopicPart[] = []): TopicPart[] {
  const [topic, partitions] = text.split(':');
  return [...before, { topic, partitions: partitions === undefined ? undefined : wholeNumbers(partitions) }];
}
