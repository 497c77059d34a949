// Valid requests that ask for as much as the protocol lets them: long lists, long names, and the same name again and again.

import { MAX_REQUEST_ELEMENTS } from '../../../src/kafka/limits.ts';
import type { Api } from '../../../src/rpc/protocol/schema/message.ts';
import type { Fields } from '../../../src/rpc/protocol/schema/types.ts';
import type { Random } from '../../engine/log/seeded-random.ts';
import { versionsOf } from '../../rpc/protocol/wire-fixtures.ts';
import { encodeRequest } from '../../threads/wire-client.ts';

/** What exists in the cluster. Requests that name it get furthest. */
export interface Known {
  readonly topics: readonly string[];
  readonly topicIds: readonly string[];
  readonly groups: readonly string[];
  readonly partitions: number;
  /** Batches that a broker accepts, plain and compressed. */
  readonly batches: readonly Buffer[];
}

/** How a request is greedy. */
export interface Shape {
  /** The length of its longest list. */
  readonly count: number;
  readonly names: 'one' | 'known' | 'invented' | 'long';
}

export const SHAPES: readonly Shape[] = [
  { count: MAX_REQUEST_ELEMENTS, names: 'one' },
  { count: MAX_REQUEST_ELEMENTS, names: 'known' },
  { count: MAX_REQUEST_ELEMENTS, names: 'invented' },
  { count: 500, names: 'long' },
];

const LONG = 30_000;
const MAX_REQUEST_BYTES = 40 << 20;

export function greedyRequest(api: Api, shape: Shape, known: Known, below: Random): Buffer {
  const { fields } = api.request;
  const lists = listsIn(fields);
  // One list is long, the others are short: the product of all would be rejected at once.
  const long = lists[below(Math.max(1, lists.length))];
  const versions = versionsOf(api.request);
  const version = below(3) === 0 ? versions[below(versions.length)] : api.maxVersion;
  // Each of its elements has elements of its own.
  const inner = long?.fields === undefined ? 0 : listsIn(long.fields).length;
  for (let count = Math.floor(shape.count / (1 + inner)); ; count = count >> 1) {
    let next = 0;
    const valueFor = (name: string, type: string, initial: unknown): unknown => {
      const n = next++;
      if (type === 'uuid') return known.topicIds[n % known.topicIds.length];
      if (type === 'string') return nameFor(name, shape, n, known);
      if (type === 'records') return known.batches[n % known.batches.length];
      if (type === 'bytes') return Buffer.alloc(shape.names === 'long' ? LONG : 10);
      if (/partition|index/i.test(name) && type === 'int32') return n % known.partitions;
      if (/timestamp/i.test(name)) return shape.names === 'one' ? 1 : n;
      if (/timeout|wait/i.test(name)) return 500;
      if (/max/i.test(name)) return 0x7fff_ffff;
      if (type === 'bool') return true;
      return initial;
    };
    const structOf = (of: Fields): Record<string, unknown> =>
      Object.fromEntries(
        Object.entries(of).map(([name, field]) => {
          const { type, fields: inner, default: initial } = field;
          const one = (): unknown =>
            inner === undefined ? valueFor(name, type.replace('[]', ''), initial) : structOf(inner);
          if (!type.startsWith('[]')) return [name, one()];
          return [name, Array.from({ length: field === long ? count : 1 }, one)];
        }),
      );
    const encoded = encodeRequest(api, version, structOf(fields) as never);
    if (encoded.length < MAX_REQUEST_BYTES || count <= 1) return encoded;
  }
}

function nameFor(field: string, { names }: Shape, n: number, known: Known): string {
  const existing = /group|^key$|coordinatorKeys/i.test(field) ? known.groups : known.topics;
  if (names === 'one') return existing[0];
  if (names === 'known') return existing[n % existing.length];
  return names === 'long' ? String(n).padEnd(LONG, 'x') : `invented-${n}`;
}

function listsIn(fields: Fields): Fields[string][] {
  return Object.values(fields).flatMap((field) => [
    ...(field.type.startsWith('[]') ? [field] : []),
    ...(field.fields === undefined ? [] : listsIn(field.fields)),
  ]);
}
