// A request may name ten thousand topics, or the same topic ten thousand times. This module removes duplicates, and
// splits long requests so that other requests can run in between.
//
// A *part* is an element of a list in a request, such as a topic. A *slice* is a smaller request with some of the
// parts. A part that has a long list itself, such as a topic with many partitions, can be split into *pieces*.
import type { SliceScheduler } from '../../engine/platform/slice-scheduler.ts';
import type { Fields, Message, Partially } from '../protocol/schema/types.ts';
import type { RequestContext, RequestHandler } from './context.ts';

type EditableBody = Record<string, unknown>;

/** The fields that identify a part of a request. */
const NAMES = [
  ...['topic', 'name', 'topicId', 'groupId', 'partition', 'partitionIndex'],
  ...['resourceType', 'resourceName'],
] as const;

/** The APIs whose duplicate parts are merged. In other APIs, a duplicate may be an error, or have a meaning. */
const REPEATABLE: ReadonlySet<string> = new Set([
  ...['Fetch', 'ListOffsets', 'OffsetForLeaderEpoch', 'OffsetFetch', 'Metadata', 'FindCoordinator'],
  ...['DescribeGroups', 'ConsumerGroupDescribe'],
  ...['DescribeConfigs', 'DescribeLogDirs', 'DescribeProducers', 'DescribeTransactions'],
  ...['DescribeTopicPartitions', 'ListPartitionReassignments'],
  ...['DeleteRecords', 'DeleteGroups', 'ElectLeaders'],
]);

/**
 * The APIs whose requests can be served in slices, because their parts are independent. Each entry names the request's
 * list of parts and the response's list of results. An optional number overrides SLICE_ELEMENTS.
 */
const SLICED: ReadonlyMap<string, readonly [request: string, response: string, elements?: number]> = new Map([
  // A lookup by timestamp may decompress a batch, so these slices are short.
  ['ListOffsets', ['topics', 'topics', 20]],
  ['OffsetFetch', ['groups', 'groups']],
  ['OffsetForLeaderEpoch', ['topics', 'topics']],
  ['FindCoordinator', ['coordinatorKeys', 'coordinators']],
  ['DescribeGroups', ['groups', 'groups']],
  ['ConsumerGroupDescribe', ['groupIds', 'groups']],
  ['DescribeProducers', ['topics', 'topics']],
  ['DescribeTransactions', ['transactionalIds', 'transactionStates']],
  ['DescribeConfigs', ['resources', 'results']],
  ['AlterConfigs', ['resources', 'responses']],
  ['IncrementalAlterConfigs', ['resources', 'responses']],
  ['CreateAcls', ['creations', 'results']],
  ['DeleteAcls', ['filters', 'filterResults']],
  ['CreatePartitions', ['topics', 'results']],
  ['DeleteTopics', ['topics', 'responses']],
  ['DeleteRecords', ['topics', 'topics']],
  ['DeleteGroups', ['groupsNames', 'results']],
  ['WriteTxnMarkers', ['markers', 'markers']],
]);

/** The APIs in which a single part, such as a topic with very many partitions, may be split across slices. */
const SPLIT: ReadonlySet<string> = new Set([...REPEATABLE, 'WriteTxnMarkers']);

/**
 * By default, a slice ends once it has at least this many list elements. Serving this many takes a few milliseconds.
 */
const SLICE_ELEMENTS = 500;

/** Merges the duplicate parts of a request in place, if its API allows that. */
export function withoutDuplicates<Q extends Fields>(api: string, body: Message<Q>): Message<Q> {
  if (REPEATABLE.has(api)) for (const [field, value] of Object.entries(body)) mergeList(body, field, value);
  return body;
}

/** If `owner[field]` is a list, merges its duplicate elements. Does the same for the lists nested in those elements. */
function mergeList(owner: EditableBody, field: string, list: unknown): void {
  if (!Array.isArray(list) || list.length === 0) return;
  const [first] = list;
  if (typeof first !== 'object' || first === null) {
    const distinct = new Set(list);
    if (distinct.size < list.length) owner[field] = [...distinct];
    return;
  }
  const names = NAMES.filter((name) => first[name] !== undefined);
  let parts: readonly EditableBody[] = list;
  if (names.length > 0 && new Set(parts.map((part) => nameOf(part, names))).size < parts.length) {
    parts = merged(parts, names);
    owner[field] = parts;
  }
  const inner = Object.keys(first).filter((name) => typeof first[name] === 'object');
  if (inner.length > 0) for (const part of parts) for (const name of inner) mergeList(part, name, part[name]);
}

/** Merges parts that have the same name into the first such part, by concatenating their lists. */
function merged(parts: readonly EditableBody[], names: readonly string[]): readonly EditableBody[] {
  const byName = new Map<unknown, EditableBody>();
  for (const part of parts) {
    const name = nameOf(part, names);
    const first = byName.get(name);
    // `errorFor()` in authorization.ts puts the same array into several fields. This set ensures that such an array is
    // extended only once.
    const extended = new Set<unknown>();
    if (first === undefined) byName.set(name, part);
    else
      for (const [field, value] of Object.entries(part)) {
        const list = first[field];
        // Two values override those of the first part: null, because a null list means "all", and an error code,
        // because an error applies to the whole part.
        if (value === null || (field === 'errorCode' && value !== 0)) first[field] = value;
        else if (Array.isArray(value) && Array.isArray(list) && !extended.has(list)) {
          extended.add(list);
          if (list.length === 0) first[field] = value;
          else for (const each of value) list.push(each);
        }
      }
  }
  return [...byName.values()];
}

function nameOf(part: EditableBody, names: readonly string[]): unknown {
  return names.length === 1 ? part[names[0]] : names.map((name) => part[name]).join('\n');
}

export interface Slices {
  readonly requests: readonly Message<Fields>[];
  /** Combines the responses to all slices into one. */
  join(responses: readonly Partially<Message<Fields>>[]): Partially<Message<Fields>>;
}

/** Splits a long request into smaller requests. Returns undefined if it is short, or has to be served as a whole. */
export function slicesOf(api: string, body: Message<Fields>, elements: number): Slices | undefined {
  const [requestField, responseField, sliceElements = SLICE_ELEMENTS] = SLICED.get(api) ?? [];
  if (elements <= sliceElements || requestField === undefined || responseField === undefined)
    return undefined;
  const parts = (body as EditableBody)[requestField];
  if (!Array.isArray(parts)) return undefined;
  const requests: EditableBody[] = [];
  const pieces = SPLIT.has(api) ? parts.flatMap((part) => inPieces(part, sliceElements)) : parts;
  const isSplit = pieces.length > parts.length;
  let slice: unknown[] = [];
  let size = 0;
  for (const part of pieces) {
    if (size === 0) requests.push({ ...body, [requestField]: slice });
    slice.push(part);
    size += sizeOf(part);
    if (size < sliceElements) continue;
    slice = [];
    size = 0;
  }
  if (requests.length < 2) return undefined;
  const join = (responses: readonly EditableBody[]): EditableBody => {
    const results = responses.flatMap(
      (response) => (response[responseField] as EditableBody[] | undefined) ?? [],
    );
    if (!isSplit || results.length === 0) return { ...responses[0], [responseField]: results };
    const names = NAMES.filter((name) => results[0][name] !== undefined);
    return { ...responses[0], [responseField]: names.length === 0 ? results : merged(results, names) };
  };
  return { requests, join } as unknown as Slices;
}

function sizeOf(part: unknown): number {
  if (typeof part !== 'object' || part === null) return 1;
  return Object.values(part).reduce((sum, value) => sum + (Array.isArray(value) ? value.length : 0), 1);
}

/**
 * Splits a large part, such as a topic with very many partitions, into copies that each have a section
 * of its longest list.
 */
function inPieces(part: unknown, elements: number): readonly unknown[] {
  if (sizeOf(part) <= elements) return [part];
  const long = Object.entries(part as EditableBody).filter(([, value]) => Array.isArray(value)) as [
    string,
    unknown[],
  ][];
  const [field, list] = long.reduce((one, other) => (other[1].length > one[1].length ? other : one));
  const pieces: EditableBody[] = [];
  for (let at = 0; at < list.length; at += elements)
    pieces.push({ ...(part as EditableBody), [field]: list.slice(at, at + elements) });
  return pieces;
}

/** Serves one slice after the other. Stops if the client disconnects. */
export async function serveSlices(
  handler: RequestHandler,
  context: RequestContext,
  { requests, join }: Slices,
  scheduler: SliceScheduler,
): Promise<Partially<Message<Fields>>> {
  const { waits } = context.client;
  let isDisconnected = false;
  const stop = (): void => {
    isDisconnected = true;
  };
  waits.add(stop);
  const responses: Partially<Message<Fields>>[] = [];
  try {
    for (const request of requests) {
      await scheduler.next();
      if (isDisconnected) break;
      const served = new Promise<Partially<Message<Fields>>>((resolve, reject) =>
        handler.handle({ ...context, onError: reject }, request, resolve),
      );
      responses.push(await served);
    }
  } finally {
    waits.delete(stop);
  }
  return join(responses);
}
